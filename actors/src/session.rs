//! The session: the actor of one client id. It follows the rules of MQTT for one client, over any number of connections.
//!
//! ```text
//!  connection ─ packets ──────▶ session ─ effects ─▶ out buffer, channels, subscribers, rows on disk
//!  subscribers ─ deliveries ──▶
//!  journal ─ rows are durable ▶
//! ```
//! `core/mqtt/src/session.rs` has the decisions. After a panic, in a handler or in its effects, the client is disconnected,
//! and a persistent session is read back from the disk.

use outpost_model::{Now, QoS};
use outpost_mqtt::packet::{Connack, Connect, Packet, PacketId, Publish, ReasonCode};
use outpost_mqtt::session::{Effect, End, Session, SessionLimits};
use outpost_mqtt::window::{Delivery, SendProgress};

/// The slot of a session in its shard. A slot is used again after the end of its session, so work that outlives a turn also keeps the
/// session's number, which is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionId(u32);

/// For the tables of crates that know no sessions, such as timers, budgets and spans.
impl From<SessionId> for u32 {
    fn from(session: SessionId) -> Self {
        session.0
    }
}

impl SessionId {
    pub const FIRST: Self = Self(0);

    pub const fn at(index: usize) -> Self {
        Self(index as u32)
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Debug)]
pub(crate) enum SessionMsg {
    /// From the connection: the client is admitted, and all that this CONNACK promises is durable.
    Connect(Box<Connect>, Box<Connack>),
    /// From the connection.
    Packet(Packet),
    /// From the connection: a PUBLISH above a limit of the decoder.
    Rejected(Box<Publish>, ReasonCode),
    /// From the connection: it has ended.
    LinkLost,
    /// From the connection: a delivery could not be written, and ends.
    Skip(PacketId, QoS, End),
    /// From the connection: the window has room.
    Transmit,
    /// From a subscriber. `durable`: its row is written; `waits`: held until [`SessionMsg::RowsSynced`].
    Deliver { delivery: Delivery, durable: bool, waits: bool },
    /// From a subscriber: the delivery with this sequence number is written, and memory has no room for it.
    Stored(u64),
    /// From the routing: a publish of the client is settled.
    Accepted { id: PacketId, qos: QoS, reason: ReasonCode, same_link: bool },
    /// From the routing: the answer to a SUBSCRIBE or (`true`) an UNSUBSCRIBE.
    Subscribed(PacketId, Vec<ReasonCode>, bool),
    /// From the journal: the deliveries from `from` to `next`. The expiry of those in `open` is not certain yet.
    Loaded { from: u64, rows: Vec<(Delivery, SendProgress)>, next: u64, open: Vec<u64> },
    /// From the journal: the rows for deliveries below this sequence number are durable.
    RowsSynced(u64),
    /// From a peer: a delivery that it has begun to send.
    Restored(Delivery, SendProgress),
}

impl SessionMsg {
    /// Whether a client waits for the outcome.
    pub(crate) fn is_from_client(&self) -> bool {
        matches!(self, Self::Packet(_) | Self::Rejected(..) | Self::Connect(..))
    }
}

#[derive(Debug)]
pub(crate) struct SessionActor {
    /// The session's slot in the shard, which has all that outlives a panic.
    pub(crate) slot: SessionId,
    pub(crate) state: Box<Session>,
}

impl SessionActor {
    pub(crate) fn new(slot: SessionId) -> Self {
        Self { slot, state: Box::default() }
    }

    pub(crate) fn handle(
        &mut self,
        message: SessionMsg,
        limits: &SessionLimits,
        now: Now,
        fx: &mut Vec<Effect>,
    ) {
        let state = &mut *self.state;
        match message {
            SessionMsg::Packet(packet) => return state.handle_packet(packet, limits, now, fx),
            SessionMsg::Rejected(publish, reason) => {
                return state.handle_publish(publish, Some(reason), limits, fx);
            }
            SessionMsg::LinkLost => return state.handle_connection_lost(),
            SessionMsg::Deliver { delivery, durable, waits } => {
                return state.handle_delivery(delivery, durable, waits, now, fx);
            }
            SessionMsg::Accepted { id, qos, reason, same_link } => {
                return state.handle_accepted(id, qos, reason, same_link, fx);
            }
            SessionMsg::Subscribed(id, reasons, false) => {
                return state.handle_subscribed(id, reasons, fx);
            }
            SessionMsg::Subscribed(id, reasons, true) => {
                return state.handle_unsubscribed(id, reasons, fx);
            }
            SessionMsg::RowsSynced(upto) => return state.handle_rows_synced(upto, now, fx),
            // After each of the following, the window may have something to send.
            SessionMsg::Connect(connect, connack) => {
                state.handle_connect(&connect, *connack, limits, fx)
            }
            SessionMsg::Skip(id, qos, end) => state.skip(id, qos, end, fx),
            SessionMsg::Loaded { from, rows, next, open } => {
                state.outbound.load(from, rows, next);
                state.outbound.hold(&open);
            }
            SessionMsg::Restored(delivery, progress) => state.outbound.restore(delivery, progress),
            SessionMsg::Stored(seq) => state.outbound.push_cold(seq),
            SessionMsg::Transmit => {}
        }
        state.transmit(now, fx);
    }

    pub(crate) fn restart(&mut self) {
        *self.state = Session::default();
    }
}
