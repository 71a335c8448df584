//! The clocks of a node. `peers/peer_clocks.rs` compares them with those of its peers.
//!
//! Messages, sessions and wills age by [`outpost_model::age_clock`], which no setting moves.
//! `Shard::now` and stamps in queues use it. Retained messages and displayed times use the wall
//! clock. `clocks/times.rs` corrects the times of readings.

mod leaps;
pub(super) mod times;

use std::sync::Arc;

use outpost_bridge::age;
use outpost_membership::takeover::ClockLead;
use outpost_model::age_clock::{AgeClock, AgeCorrection, ClockSet, SavedAges};
use outpost_model::{Hlc, HlcClock, Message, NodeId, Now};
use outpost_store::{ReadError, Space};

use crate::record::{self, AgesRecord};
use crate::shard::clocks::leaps::Leaps;
use crate::shard::clocks::times::Times;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{CONNECT_STALL_MS_MAX, LogLevel, Peers, Shard, ShardJournal};

/// Key of [`AgesRecord`] in `Space::Meta`.
const AGES_KEY: &[u8] = b"ages";

/// Clocks of two nodes within this count as equal. Lower: most messages between nodes are
/// restamped; higher: expiry is wrong by as much.
const EQUAL_MS: u64 = 2_000;

/// Entries whose stamps are further in the future than this are refused, milliseconds.
pub(crate) const CLOCK_AHEAD_MS_MAX: u64 = 60_000;

/// The driver's own clocks come in as [`Now`].
pub(crate) struct Clocks {
    /// Stamps of retained messages and cluster state.
    stamps: HlcClock,
    leaps: Leaps,
    /// Ages of messages, sessions and wills.
    ages: AgeClock,
    /// The first minutes after the start are over, or nothing waited then; see [`outpost_model::age_clock`].
    has_settled_ages: bool,
    times: Times,
}

impl Clocks {
    pub(crate) fn new(now: Now) -> Self {
        Self {
            stamps: HlcClock::new(Hlc::default()),
            leaps: Leaps::new(now),
            ages: AgeClock::begin(None, 0, now),
            has_settled_ages: false,
            times: Times::new(),
        }
    }

    /// At start: new stamps are above this one.
    pub(crate) fn restore_stamps(&mut self, floor: Hlc) {
        self.stamps = HlcClock::new(floor);
    }

    /// The clock for stamps, to compare with the clocks of peers.
    pub(crate) fn stamps(&self) -> &HlcClock {
        &self.stamps
    }

    pub(crate) fn stamps_mut(&mut self) -> &mut HlcClock {
        &mut self.stamps
    }

    pub(crate) fn last_stamp(&self) -> Hlc {
        self.stamps.floor()
    }

    /// Skips stamps that an earlier process may have issued without storing them.
    pub(crate) fn skip_stamps(&mut self, count: u64) {
        self.stamps.raise_to(Hlc(self.stamps.floor().0 + count));
    }

    /// At start: whether no message waits whose age may still change.
    pub(crate) fn set_ages_settled(&mut self, are_settled: bool) {
        self.has_settled_ages = are_settled;
    }

    /// Whether stamps on disk need no correction, now or later.
    pub(crate) fn are_ages_exact(&self) -> bool {
        self.has_settled_ages && !self.ages.has_corrections()
    }

    /// Corrects a stamp from disk by the node's downtime.
    pub(crate) fn correct_age(&self, stamp_ms: u64) -> u64 {
        self.ages.correct(stamp_ms)
    }

    pub(crate) fn age_clock(&self) -> &AgeClock {
        &self.ages
    }

    /// The wall clock's time for a time of `Shard::now`.
    pub(crate) fn to_wall(&self, ms: u64) -> u64 {
        self.ages.to_wall(ms)
    }

    /// `Shard::now` for the driver's time.
    pub(crate) fn time(&self, now: Now) -> Now {
        self.ages.time(now)
    }

    #[cfg(debug_assertions)]
    pub(crate) fn check(&self, now: Now) {
        let there_and_back = self.ages.from_wall(self.ages.to_wall(now.wall_ms));
        assert_eq!(there_and_back, now.wall_ms, "the clocks for ages and for people disagree");
    }

    pub(crate) fn wall_now(&self, now: Now) -> Now {
        Now { wall_ms: self.ages.to_wall(now.wall_ms), ..now }
    }

    /// Whether certificates can be judged by the wall clock alone.
    pub(crate) fn is_wall_clock_right(&self) -> bool {
        self.ages.is_wall_right()
    }

    /// Stores the time when due, only together with other rows.
    pub(crate) fn keep_ages(&mut self, is_due: bool, journal: &mut ShardJournal, now: Now) {
        self.times.keep_end(journal, now);
        if let Some(kept) = self.ages.save_due(is_due, self.wall_now(now)) {
            let mut record = AgesRecord::from(kept);
            record.spans = Some(self.times.records(now));
            let row = record::encode(&record);
            if is_due {
                journal.put(Space::Meta, AGES_KEY, row);
            } else {
                journal.put_lazily(Space::Meta, AGES_KEY, row);
            }
        }
    }

    /// When the first minutes after the start are over.
    pub(crate) fn ages_due_ms(&self) -> Option<u64> {
        self.ages.settled_at_ms().filter(|_| !self.has_settled_ages)
    }

    /// Whether it is still uncertain if a message that was on disk at the start has expired.
    pub(crate) fn is_age_open(&self, message: &Message, now: Now) -> bool {
        !self.has_settled_ages && self.ages.is_expiry_uncertain(message, self.wall_now(now))
    }

    /// Whether a retained message may have expired unnoticed, as the wall clock is behind the last time in the store.
    pub(crate) fn is_from_the_future(&self, message: &Message, now: Now) -> bool {
        message.expiry_s.is_some()
            && !self.ages.is_wall_right()
            && message.accepted_wall_ms > self.wall_now(now).wall_ms.saturating_add(EQUAL_MS)
    }

    pub(crate) fn command_age_ms(&self, message: &Message, now: Now) -> u64 {
        if self.has_unknown_age(message, now) {
            return age::UNKNOWN;
        }
        let here_ms = now.wall_ms.saturating_sub(message.accepted_wall_ms);
        here_ms.saturating_add(age::earlier_ms(message.properties.as_deref()))
    }

    /// Whether a message has waited on disk for an unknown downtime, or has the stamp of a wrong clock.
    fn has_unknown_age(&self, message: &Message, now: Now) -> bool {
        let lasting = || Message { expiry_s: Some(u32::MAX), ..message.clone() };
        message.accepted_wall_ms > now.wall_ms.saturating_add(CLOCK_AHEAD_MS_MAX)
            || self.times.has_unknown_wait(message)
            || (!self.ages.is_wall_right()
                && self.ages.is_expiry_uncertain(&lasting(), self.wall_now(now)))
    }

    /// Converts a queued message.
    pub(crate) fn in_wall_time(&self, message: &Arc<Message>) -> Arc<Message> {
        restamped(message, self.ages.to_wall(message.accepted_wall_ms))
    }

    /// A retained message on its way into a queue.
    pub(crate) fn in_own_time(&self, message: &Arc<Message>) -> Arc<Message> {
        restamped(message, self.ages.from_wall(message.accepted_wall_ms))
    }

    /// Released nodes support only wall-clock times.
    pub(crate) fn for_peer(
        &self,
        id: NodeId,
        mut message: Arc<Message>,
        peers: &Peers,
        now: Now,
    ) -> Arc<Message> {
        if !self.ages.is_wall_right()
            && age::is_command(&message.topic)
            && self.has_unknown_age(&message, now)
        {
            let Message { topic, properties, .. } = Arc::make_mut(&mut message);
            age::add(topic, properties, age::UNKNOWN);
        }
        if peers.hub() == Some(id) {
            self.state_time_for_hub(&mut message);
        }
        let has_age_offset = peers.all.get(&id).is_some_and(|peer| peer.ages_ahead_ms().is_some());
        if has_age_offset { message } else { self.in_wall_time(&message) }
    }

    /// Preserves the age that the message had at the peer.
    pub(crate) fn take_age(&self, id: NodeId, message: &mut Arc<Message>, peers: &Peers) {
        let ahead_ms = peers.all.get(&id).and_then(Peer::ages_ahead_ms);
        let accepted_ms = match ahead_ms {
            Some(ahead_ms) => {
                message.accepted_wall_ms.saturating_add_signed(ahead_ms.saturating_neg())
            }
            None => self.ages.from_wall(message.accepted_wall_ms),
        };
        if accepted_ms != message.accepted_wall_ms {
            Arc::make_mut(message).accepted_wall_ms = accepted_ms;
        }
    }

    /// A new stamp for a retained message or for cluster state.
    pub(crate) fn new_stamp(&mut self, journal: &mut ShardJournal, now: Now) -> Hlc {
        let (wall, before) = (self.wall_now(now), self.last_stamp());
        let stamp = self.stamps.tick(wall);
        self.note_leap(before, journal, now);
        stamp
    }

    /// Raises the clock above a peer's stamp. For one too far ahead, nothing changes and the error
    /// gives the distance.
    pub(crate) fn observe_stamp(
        &mut self,
        stamp: Hlc,
        journal: &mut ShardJournal,
        now: Now,
    ) -> Result<(), String> {
        let (wall, before) = (self.wall_now(now), self.last_stamp());
        let observed = self.stamps.observe(stamp, wall, CLOCK_AHEAD_MS_MAX);
        self.note_leap(before, journal, now);
        observed.map_err(|error| error.to_string())
    }
}

impl Peers {
    /// The time by the clock that a peer's messages are stamped with.
    pub(crate) fn note_ages(&mut self, id: NodeId, ages_ms: u64, now: Now) {
        if let Some(peer) = self.all.get_mut(&id) {
            let ahead_ms = ages_ms.cast_signed().saturating_sub_unsigned(now.wall_ms);
            // The time may have been on its way since the link came up. The peer then seems to be behind by as much.
            let linked_for_ms = now.mono_ms.saturating_sub(peer.linked_ms);
            let delay_ms = if ahead_ms < 0 { linked_for_ms } else { 0 };
            let is_equal = ahead_ms.unsigned_abs() <= EQUAL_MS + delay_ms;
            // The lead of the last link stays if the delay explains the difference.
            let possible = ahead_ms..=ahead_ms.saturating_add_unsigned(linked_for_ms);
            let known_ms = peer.lead().map(|lead| lead.ahead_ms).filter(|ms| possible.contains(ms));
            let ages_ahead_ms = match known_ms {
                Some(ms) if ms.unsigned_abs() > EQUAL_MS => ms,
                _ if is_equal => 0,
                _ => ahead_ms,
            };
            peer.set_lead(ClockLead { ahead_ms, measured_ms: now.wall_ms }, ages_ahead_ms);
        }
    }
}

impl Shard {
    /// Whether certificates can be judged by the wall clock alone.
    pub fn is_wall_clock_right(&self) -> bool {
        self.clocks.is_wall_clock_right()
    }

    /// Called at the beginning of every operation.
    pub(crate) fn set_now(&mut self, now: Now) {
        if now.mono_ms >= self.now.mono_ms + CONNECT_STALL_MS_MAX {
            self.wake(now);
        }
        let set = self.clocks.ages.observe(now);
        self.now = self.clocks.ages.time(now);
        if let Some(set) = set {
            self.clock_was_set(&set);
        }
        self.access.follow_gate(&mut self.router, &*self.gate);
    }

    /// At start, before anything is read that has an age.
    pub(crate) fn recover_ages(&mut self, floor_ms: u64) -> Result<(), ReadError> {
        let now = self.now;
        let row = self.journal.store().get(Space::Meta, AGES_KEY)?;
        let mut kept = row.and_then(|row| match record::decode::<AgesRecord>("age", &row) {
            Ok(record) => Some(record),
            Err(error) => {
                self.events.log(LogLevel::Warn, error.to_string());
                None
            }
        });
        let spans = kept.as_mut().and_then(|record| record.spans.take()).unwrap_or_default();
        self.clocks.ages = AgeClock::begin(kept.map(SavedAges::from), floor_ms, now);
        self.now = self.clocks.ages.time(now);
        self.recover_times(&spans)?;
        if self.clocks.ages.settled_at_ms().is_none() {
            let text = "the clock is behind the time that the store knows: until it is right, queued messages that expire wait";
            self.events.log(LogLevel::Warn, text.to_owned());
        }
        self.clocks.keep_ages(true, &mut self.journal, self.now);
        self.clocks.recover_leaps(&self.journal, &mut self.events)
    }

    fn clock_was_set(&mut self, set: &ClockSet) {
        let text = format!(
            "the clock was set by {} s; messages and sessions expire by the time that has passed",
            set.by_ms / 1_000
        );
        self.events.log(LogLevel::Info, text);
        self.begin_span();
        self.clocks.keep_ages(true, &mut self.journal, self.now);
        for id in self.peers.ids() {
            self.clocks.offer_wall_clock(id, &self.peers, &mut self.journal, self.now);
        }
        self.replica().restamp_expiring(set);
        self.judge_ages(&set.correction);
    }

    /// Rechecks expiry after the downtime became more certain.
    fn judge_ages(&mut self, correction: &AgeCorrection) {
        let (ages, now) = (self.clocks.ages.clone(), self.clocks.wall_now(self.now));
        let owed = self.sessions.iter().filter(|(_, slot)| slot.queued > 0);
        let owed: Vec<(u32, _)> = owed.map(|(index, slot)| (index, slot.cell)).collect();
        for (session, cell) in owed {
            if let Some(body) = self.scheduler.session_mut(cell) {
                body.outbound
                    .recheck_expiry(correction, |message| ages.is_expiry_uncertain(message, now));
            }
            self.transmit_again(session);
        }
    }

    pub(crate) fn ages_timeout(&mut self) {
        if self.clocks.ages_due_ms().is_some_and(|due_ms| due_ms <= self.now.mono_ms) {
            self.clocks.has_settled_ages = true;
            self.judge_ages(&AgeCorrection { before_ms: 0, older_ms: 0 });
        }
    }

    /// Milliseconds since a delivered command was published, also beyond bridges. [`age::UNKNOWN`] if no clock tells.
    pub fn age_ms(&mut self, message: &Message, now: Now) -> u64 {
        self.set_now(now);
        self.clocks.command_age_ms(message, self.now)
    }

    /// The wall clock may have been set.
    pub fn handle_clock_set(&mut self, now: Now) {
        self.set_now(now);
        self.clocks.stamps_mut().observe_wall_clock(now);
        self.stamps().set_stamps_back();
        self.settle();
    }
}

fn restamped(message: &Arc<Message>, accepted_wall_ms: u64) -> Arc<Message> {
    if message.accepted_wall_ms == accepted_wall_ms {
        return Arc::clone(message);
    }
    Arc::new(Message { accepted_wall_ms, ..(**message).clone() })
}
