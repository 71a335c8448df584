//! Client connections: bytes in, packets to sessions, packets out. The driver owns the sockets.

pub(crate) mod auth;
mod before_login;
pub(crate) mod close;
pub(crate) mod connect;
pub(crate) mod enter;
mod extras;
mod gateway;
pub(crate) mod hand_over;
mod held_publishes;
pub(crate) mod io;
pub(crate) mod outrun;
mod pacing;
mod protection;
mod rations;
mod redirect;
pub(crate) mod refused;
pub(crate) mod reject;
mod slot;
pub(crate) mod stop;
pub(crate) mod traffic;
mod welcome;
mod writer;

use std::collections::{BTreeMap, VecDeque};

use outpost_flow::TimerWheel;
use outpost_flow::breaker::Breakers;
use outpost_flow::duplicate_id::DuplicateIds;
use outpost_mqtt::packet::{Connect, ReasonCode};
use slab::Slab;

#[cfg(debug_assertions)]
use crate::shard::CHECKED_MAX;
use crate::shard::ConnId;
use crate::shard::connection::slot::Phase;
use crate::shard::connection::traffic::{ListenerStats, Totals};

pub(crate) use slot::Connection;

/// Resolution of connect time-outs and keep alives. Coarser: dead connections stay longer; finer: more turns.
const DEADLINE_TICK_MS: u64 = 100;

/// Resolution of the timers that pace publishers. Coarser: publishers are read in larger bursts; finer: more turns.
const PACE_TICK_MS: u64 = 10;

/// All connections of a shard, with their timers and counters.
pub(crate) struct Connections {
    slots: Slab<Connection>,
    /// Given to the newest connection; tells connections that shared a slot apart.
    generation: u32,
    /// Connect time-outs and keep alives.
    deadlines: TimerWheel,
    /// When paced publishers are read again.
    paced: TimerWheel,
    /// Connections with bytes to write. One is listed again only after the driver has looked at its out buffer. Most of a
    /// driver's work, so a queue of its own beside the events.
    flushes: VecDeque<ConnId>,
    /// Connections that hold publishes back until a receiver has room.
    holding: Vec<ConnId>,
    /// A receiver may have room again: held publishes are tried at the end of the turn.
    retry_held: bool,
    /// Connections to close when all cells have run, with the reason and text of DISCONNECT.
    cut_off: BTreeMap<ConnId, (ReasonCode, &'static str)>,
    /// Connections that have sent much before their login. Some may have logged in or ended since.
    large_logins: Vec<ConnId>,
    wake: outrun::Wake,
    breakers: Breakers,
    duplicate_ids: DuplicateIds,
    listeners: Vec<ListenerStats>,
    totals: Totals,
}

impl Connections {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            slots: Slab::new(),
            generation: 0,
            deadlines: TimerWheel::new(DEADLINE_TICK_MS, now_ms),
            paced: TimerWheel::new(PACE_TICK_MS, now_ms),
            flushes: VecDeque::new(),
            holding: Vec::new(),
            retry_held: false,
            cut_off: BTreeMap::new(),
            large_logins: Vec::new(),
            wake: outrun::Wake::of_start(now_ms),
            breakers: Breakers::default(),
            duplicate_ids: DuplicateIds::default(),
            listeners: Vec::new(),
            totals: Totals::default(),
        }
    }

    pub(crate) fn get(&self, conn: ConnId) -> Option<&Connection> {
        self.slots.get(conn.index as usize).filter(|c| c.generation == conn.generation)
    }

    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Connection> {
        self.slots.get_mut(conn.index as usize).filter(|c| c.generation == conn.generation)
    }

    /// Connections that are open, in any phase.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Has a connection closed by `Shard::settle`, for the first reason given. A delivery that fails ends here and closes
    /// nothing itself: the will of a closed client is a delivery too, and may fail again.
    pub(crate) fn cut_off(&mut self, conn: ConnId, reason: ReasonCode, text: &'static str) {
        self.cut_off.entry(conn).or_insert((reason, text));
    }

    /// Whether `Shard::settle` has connections to close.
    pub(crate) fn has_cut_off(&self) -> bool {
        !self.cut_off.is_empty()
    }

    /// A connection waits until `due_ms` for its session, which comes from another node. `false`: it is gone.
    pub(crate) fn await_session(
        &mut self,
        conn: ConnId,
        connect: Box<Connect>,
        due_ms: u64,
    ) -> bool {
        let Some(connection) = self.get_mut(conn) else { return false };
        connection.phase = Phase::Fetching;
        connection.extras.set_connect(connect);
        self.deadlines.set(conn.index, due_ms);
        true
    }

    /// The connection that a timer names.
    pub(crate) fn at(&self, index: u32) -> Option<ConnId> {
        Some(ConnId::new(index, self.slots.get(index as usize)?.generation))
    }

    pub(crate) fn poll_flush(&mut self) -> Option<ConnId> {
        self.flushes.pop_front()
    }

    pub(crate) fn poll_flushes(&mut self, count_max: usize, into: &mut Vec<ConnId>) {
        let count = count_max.min(self.flushes.len());
        into.extend(self.flushes.drain(..count));
    }

    pub(crate) fn flushes_waiting(&self) -> usize {
        self.flushes.len()
    }

    /// Slots of connections whose deadline has passed.
    pub(crate) fn poll_deadlines(&mut self, now_ms: u64, due: &mut Vec<u32>) {
        self.deadlines.poll_expired(now_ms, due);
    }

    /// Slots of connections whose publishes have waited long enough.
    pub(crate) fn poll_paced(&mut self, now_ms: u64, due: &mut Vec<u32>) {
        self.paced.poll_expired(now_ms, due);
    }

    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.poll_timeout()
    }

    pub(crate) fn next_paced_ms(&self) -> Option<u64> {
        self.paced.poll_timeout()
    }

    /// Allocates for as many connections, once all slots are taken. `false`: there are free slots.
    pub(crate) fn reserve_when_full(&mut self, connections: usize) -> bool {
        if self.slots.len() < self.slots.capacity() {
            return false;
        }
        self.slots.reserve_exact(connections.saturating_sub(self.slots.len()));
        self.deadlines.reserve(connections);
        true
    }

    pub(crate) fn shrink(&mut self) {
        self.slots.shrink_to_fit();
        self.flushes.shrink_to_fit();
    }
}

#[cfg(debug_assertions)]
impl Connections {
    /// Holds between two turns of the shard.
    pub(crate) fn check(&self) {
        assert!(self.cut_off.is_empty(), "connections that were cut off are still open");
        self.check_holding();
        self.slots.iter().take(CHECKED_MAX).for_each(|(index, _)| self.check_one(index as u32));
        if self.slots.len() <= CHECKED_MAX {
            let open = self.slots.iter().filter(|(_, c)| c.session().is_some()).count();
            assert_eq!(self.totals.connected, open, "connections with a session");
        }
    }

    /// Bytes charged for all buffers, unless there are more connections than that.
    pub(crate) fn charged(&self, connections_max: usize) -> Option<u64> {
        let all = self.slots.iter().map(|(_, connection)| u64::from(connection.charged));
        (self.slots.len() <= connections_max).then(|| all.sum())
    }

    fn check_holding(&self) {
        let mut holding: Vec<ConnId> = self.holding.iter().take(CHECKED_MAX).copied().collect();
        holding.sort_unstable();
        let is_unique = holding.windows(2).all(|pair| pair[0] != pair[1]);
        assert!(is_unique, "a connection is listed twice as holding publishes");
        for conn in holding {
            let connection = self.get(conn).expect("a connection that holds publishes is there");
            let is_closing = connection.phase == Phase::Closing;
            assert!(is_closing || connection.held_publishes() > 0, "{conn:?} holds no publish");
        }
    }

    fn check_one(&self, index: u32) {
        let connection = &self.slots[index as usize];
        let conn = ConnId { index, generation: connection.generation };
        let is_listed = self.holding.contains(&conn);
        assert!(
            is_listed || connection.held_publishes() == 0,
            "publishes of {conn:?} wait for ever"
        );
        assert!(self.listener_of(connection).is_some(), "{conn:?} came from no listener");
        let is_timed = connection.session().is_none() || connection.keep_alive_s > 0;
        let has_deadline = self.deadlines.deadline_ms(index).is_some();
        assert!(has_deadline || !is_timed, "{conn:?} has no deadline: {:?}", connection.phase);
    }
}
