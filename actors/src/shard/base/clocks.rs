//! The clocks of a node. `shard/time.rs` carries out what a setting of the clock means for sessions, and `peers/peer_clocks.rs` compares them with those of its peers.
//!
//! Messages, sessions and wills age by [`outpost_model::age_clock`], which no setting moves.
//! `Shard::now` and stamps in queues use it. Retained messages and displayed times use the wall
//! clock. `clocks/times.rs` corrects the times of readings, and gives the date that the other parts of the node read.

mod leaps;
mod observed;
pub(crate) mod times;

use std::sync::Arc;

use outpost_bridge::age;
use outpost_model::age_clock::{AgeClock, ClockSet, SavedAges};
use outpost_model::node_time::{Observed, Stamp};
use outpost_model::{Hlc, HlcClock, Message, Now, Time};
use outpost_store::{ReadError, Space};

use crate::record::{self, AgesRecord};
use crate::shard::base::clocks::leaps::Leaps;
use crate::shard::base::clocks::observed::ObservedClock;
use crate::shard::base::clocks::times::{EndRecord, Times};
use crate::shard::base::config::ShardConfig;
use crate::shard::base::journal::Journal;

/// Key of [`AgesRecord`] in `Space::Meta`.
const AGES_KEY: &[u8] = b"ages";

/// Clocks of two nodes within this count as equal. Lower: most messages between nodes are
/// restamped; higher: expiry is wrong by as much.
pub(crate) const EQUAL_MS: u64 = 2_000;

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
    observed: ObservedClock,
}

impl Clocks {
    pub(crate) fn new(now: Now) -> Self {
        Self {
            stamps: HlcClock::new(Hlc::default()),
            leaps: Leaps::new(now),
            ages: AgeClock::begin(None, 0, now),
            has_settled_ages: false,
            times: Times::new(),
            observed: ObservedClock::begin(Observed::default(), now),
        }
    }

    /// At start, before anything is read that has an age. The next message gets the number `next_seq`. A row that cannot be decoded is
    /// skipped, and its error is passed to `warn`.
    pub(crate) fn recover<H>(
        &mut self,
        floor_ms: u64,
        next_seq: u64,
        config: &ShardConfig,
        journal: &Journal<H>,
        now: Now,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), ReadError> {
        let mut kept: Option<AgesRecord> = read_row("age", AGES_KEY, journal, warn)?;
        let spans = kept.as_mut().and_then(|record| record.spans.take()).unwrap_or_default();
        self.ages = AgeClock::begin(kept.map(SavedAges::from), floor_ms, now);
        let end: Option<EndRecord> = read_row("last stamp", times::END_KEY, journal, warn)?;
        self.observed = ObservedClock::begin(end.map_or_default(EndRecord::observed_after), now);
        self.begin_times(&spans, end, next_seq, config, self.time(now));
        self.leaps.before =
            read_row("clock leap", leaps::LEAPS_KEY, journal, warn)?.unwrap_or_default();
        Ok(())
    }

    /// Takes the driver's time. `Some`: the wall clock was set since the last call.
    pub(crate) fn observe(&mut self, now: Now) -> Option<ClockSet> {
        self.ages.observe(now)
    }

    /// The driver has not called the shard for so long.
    pub(crate) fn handle_gap(&mut self, gap_ms: u64) {
        self.observed.handle_gap(gap_ms);
    }

    pub(crate) fn observed(&self, now: Now) -> Observed {
        self.observed.at(now)
    }

    /// All clocks at this time of `Shard::now`.
    pub(crate) fn node_time(&self, now: Now) -> Time {
        Time {
            mono_ms: now.mono_ms,
            stamp: Stamp::from_ms(now.wall_ms),
            observed: self.observed(now),
            date: self.date(now),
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
    pub(crate) fn keep_ages<H>(&mut self, is_due: bool, journal: &mut Journal<H>, now: Now) {
        self.times.keep_end(self.observed(now), journal, now);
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

    pub(crate) fn wall_ms(&self, now: Now) -> u64 {
        self.to_wall(now.wall_ms)
    }

    /// Marks a command whose age no clock can show, for a peer.
    pub(crate) fn mark_unknown_age(&self, message: &mut Arc<Message>, now: Now) {
        if !self.ages.is_wall_right()
            && age::is_command(&message.topic)
            && self.has_unknown_age(message, now)
        {
            let Message { topic, properties, .. } = Arc::make_mut(message);
            age::add(topic, properties, age::UNKNOWN);
        }
    }

    /// Converts a queued message.
    pub(crate) fn in_wall_time(&self, message: &Arc<Message>) -> Arc<Message> {
        restamped(message, self.ages.to_wall(message.accepted_wall_ms))
    }

    /// A retained message on its way into a queue.
    pub(crate) fn in_own_time(&self, message: &Arc<Message>) -> Arc<Message> {
        restamped(message, self.ages.from_wall(message.accepted_wall_ms))
    }

    /// A new stamp for a retained message or for cluster state.
    pub(crate) fn new_stamp<H>(&mut self, journal: &mut Journal<H>, now: Now) -> Hlc {
        let wall = self.wall_now(now);
        let before = self.last_stamp();
        let stamp = self.stamps.tick(wall);
        self.note_leap(before, journal, now);
        stamp
    }

    /// Raises the clock above a peer's stamp. For one too far ahead, nothing changes and the error
    /// gives the distance.
    pub(crate) fn observe_stamp<H>(
        &mut self,
        stamp: Hlc,
        journal: &mut Journal<H>,
        now: Now,
    ) -> Result<(), String> {
        let wall = self.wall_now(now);
        let before = self.last_stamp();
        let observed = self.stamps.observe(stamp, wall, CLOCK_AHEAD_MS_MAX);
        self.note_leap(before, journal, now);
        observed.map_err(|error| error.to_string())
    }
}

fn read_row<T: for<'b> minicbor::Decode<'b, ()>, H>(
    what: &'static str,
    key: &[u8],
    journal: &Journal<H>,
    warn: &mut dyn FnMut(String),
) -> Result<Option<T>, ReadError> {
    let row = journal.store().get(Space::Meta, key)?;
    Ok(row.and_then(|row| record::decode(what, &row).map_err(|error| warn(error.to_string())).ok()))
}

fn restamped(message: &Arc<Message>, accepted_wall_ms: u64) -> Arc<Message> {
    if message.accepted_wall_ms == accepted_wall_ms {
        return Arc::clone(message);
    }
    Arc::new(Message { accepted_wall_ms, ..(**message).clone() })
}
