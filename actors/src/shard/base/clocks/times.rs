//! The times of readings, as hubs, rules, sinks and the history get them. [`outpost_membership::timeline`] decides them.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use minicbor::{Decode, Encode};
use outpost_bridge::age;
use outpost_membership::timeline::property::StatedTime;
use outpost_membership::timeline::{AGREE_MS, Basis, DATED_MS, Dated, EXACT_MS, Moment, Timeline};
use outpost_model::node_time::{Observed, Stamp};
use outpost_model::{Date, Message, MessageProperties, NodeId, Now};
use outpost_store::Space;

use crate::record::{self, SpanRecord};
use crate::rules::ResultOrigin;
use crate::shard::base::clocks::Clocks;
use crate::shard::base::config::ShardConfig;
use crate::shard::base::journal::Journal;

/// Key of [`EndRecord`] in `Space::Meta`.
pub(super) const END_KEY: &[u8] = b"ages_end";

/// Interval at which that stamp joins other rows. Lower: more bytes are written; higher: an uncertain time may lie before the
/// last reading of the boot before.
const END_EVERY_MS: u64 = 1_000;

/// The last time that the store has seen.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(super) struct EndRecord {
    /// The first stamp of the span, which names it.
    #[n(0)]
    began_ms: u64,
    #[n(1)]
    stamp_ms: u64,
    /// Missing in the row of an earlier release.
    #[n(2)]
    observed: Option<Observed>,
}

impl EndRecord {
    /// A count that no stored row has passed.
    pub(super) fn observed_after(self) -> Observed {
        self.observed.unwrap_or_default() + Duration::from_millis(END_EVERY_MS)
    }
}

/// What the driver knows about the clocks of the machine at the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct MachineClock {
    /// Differs for each boot. 0: unknown.
    pub boot: u64,
    /// The time since the boot, minus the monotonic clock of [`Now`].
    pub uptime_less_mono_ms: i64,
    /// The time service has reached its server in this boot.
    pub is_synchronized: bool,
    /// The node is a leaf, so its wall clock counts only after a comparison.
    pub needs_comparison: bool,
}

pub(super) struct Times {
    timeline: Timeline,
    node: NodeId,
    machine: MachineClock,
    started_ms: u64,
    end_kept_ms: u64,
    /// The hub's clock minus the stamps, as of the last link.
    hub_shift_ms: Option<i64>,
    uncertain: Cell<u64>,
}

impl Times {
    /// A stand-in until the store is read.
    pub(super) fn new() -> Self {
        let at = Moment { seq: 0, stamp_ms: 0, wall_ms: 0, uptime_ms: 0 };
        Self {
            timeline: Timeline::begin(Vec::new(), 0, at, Basis::Own),
            node: NodeId(0),
            machine: MachineClock::default(),
            started_ms: 0,
            end_kept_ms: 0,
            hub_shift_ms: None,
            uncertain: Cell::new(0),
        }
    }

    pub(super) fn records(&mut self, now: Now) -> Vec<SpanRecord> {
        self.timeline.reach(now.wall_ms);
        self.timeline.spans().iter().map(SpanRecord::from).collect()
    }

    /// The row causes no write of its own, and does not pile up in a stall.
    pub(super) fn keep_end<H>(&mut self, observed: Observed, journal: &mut Journal<H>, now: Now) {
        if now.wall_ms.abs_diff(self.end_kept_ms) >= END_EVERY_MS
            && journal.batch_len() > 0
            && journal.stalled().is_none()
        {
            self.end_kept_ms = now.wall_ms;
            let end = EndRecord {
                began_ms: self.timeline.present().began_ms,
                stamp_ms: now.wall_ms,
                observed: Some(observed),
            };
            journal.put_lazily(Space::Meta, END_KEY, record::encode(&end));
        }
    }

    /// Whether a message has waited through a power cut whose length no comparison has shown yet.
    pub(super) fn has_unknown_wait(&self, message: &Message) -> bool {
        self.machine.needs_comparison
            && !self.timeline.present().is_known()
            && message.accepted_wall_ms < self.started_ms
    }

    /// Whether a time of the wall clock gets no estimate. A node without a hub or a time server has no better clock than its own.
    fn stays(&self, wall_ms: u64, basis: Basis) -> bool {
        basis == Basis::None && wall_ms.cast_signed() >= DATED_MS && !self.has_better_clock()
    }

    fn has_better_clock(&self) -> bool {
        self.machine.needs_comparison || self.machine.is_synchronized
    }

    /// The date minus the wall clock, which shows this time now.
    fn error_ms(&self, wall_ms: u64) -> i64 {
        let present = self.timeline.present();
        if self.stays(wall_ms, present.basis) { 0 } else { present.error_ms }
    }

    fn dated(&self, message: &Message) -> Option<Dated> {
        let dated = self.timeline.by_stamp(message.id.seq, message.accepted_wall_ms);
        dated.filter(|_| message.id.node == self.node)
    }

    fn count(&self, is_uncertain: bool) {
        self.uncertain.set(self.uncertain.get() + u64::from(is_uncertain));
    }
}

impl Clocks {
    /// Whether this node has accepted a message before its start.
    pub(crate) fn is_of_earlier_process(&self, message: &Message) -> bool {
        message.id.node == self.times.node
            && !self.times.dated(message).is_some_and(|dated| dated.is_of_this_process)
    }

    /// How often a time was marked as uncertain: for the hub, for a feed or for the history, or by a leaf of this node.
    pub(crate) fn uncertain_times(&self) -> u64 {
        self.times.uncertain.get()
    }

    pub(crate) fn count_time_of_leaf(&self, message: &Message) {
        self.times.count(StatedTime::of(message).is_some_and(|time| time.is_uncertain));
    }

    /// The time of a message, by its own statement or else by its age.
    pub(crate) fn accepted_ms(&self, message: &Message) -> u64 {
        let by_age = || self.to_wall(message.accepted_wall_ms);
        StatedTime::of(message).map_or_else(by_age, |time| time.wall_ms)
    }

    /// Gives a message from disk its age. Two trusted clocks show the length of a power cut, however late the second one comes.
    /// A wrong one must revive nothing, so a command or a message that expires never becomes younger.
    pub(crate) fn restore_age(&self, message: &mut Message) {
        let is_trusted = |basis: Basis| basis >= Basis::Hub;
        let dated = self.times.dated(message).filter(|dated| {
            !dated.is_of_this_process
                && is_trusted(dated.basis)
                && is_trusted(self.times.timeline.present().basis)
        });
        let by_age_ms = self.correct_age(message.accepted_wall_ms);
        message.accepted_wall_ms = dated.map_or(by_age_ms, |dated| {
            let is_perishable = message.expiry_s.is_some() || age::is_command(&message.topic);
            let latest_ms = if is_perishable { by_age_ms } else { self.times.started_ms };
            self.ages.from_wall(dated.wall_ms).min(latest_ms)
        });
    }

    /// Like [`Clocks::restore_age`]. A message of an earlier process also gets its time, unless its age tells the hub as much.
    pub(crate) fn restore_for_hub(&self, message: &mut Message) {
        let dated = self.times.dated(message).filter(|dated| !dated.is_of_this_process);
        self.restore_age(message);
        let Some(Dated { wall_ms, basis, .. }) = dated else { return };
        let is_uncertain = basis == Basis::None;
        if is_uncertain {
            age::add(&message.topic, &mut message.properties, age::UNKNOWN);
        }
        if StatedTime::of(message).is_none()
            && (is_uncertain || self.misleads_hub(message, wall_ms, EXACT_MS))
        {
            self.times.count(is_uncertain);
            StatedTime { wall_ms, is_uncertain }.write(message.properties.get_or_insert_default());
        }
    }

    /// The age of a message of this process is exact. So the message needs its time only if the hub's clock is the wrong one.
    pub(crate) fn state_time_for_hub(&self, message: &mut Arc<Message>) {
        if let Some(Dated { wall_ms, basis, is_of_this_process: true }) = self.times.dated(message)
            && basis >= Basis::Hub
            && self.misleads_hub(message, wall_ms, AGREE_MS)
            && StatedTime::of(message).is_none()
        {
            let properties = Arc::make_mut(message).properties.get_or_insert_default();
            StatedTime { wall_ms, is_uncertain: false }.write(properties);
        }
    }

    /// A hub announces a setting of its clock a minute late. This node's wall clock has followed that setting at once.
    fn misleads_hub(&self, message: &Message, wall_ms: u64, within_ms: u64) -> bool {
        let stamp_ms = message.accepted_wall_ms;
        let at_hub_ms = self.times.hub_shift_ms.map(|ms| stamp_ms.saturating_add_signed(ms));
        let mut by_age = at_hub_ms.into_iter().chain([self.to_wall(stamp_ms)]);
        by_age.any(|ms| ms.abs_diff(wall_ms) > within_ms)
    }

    /// The best estimate of the date at this time of `Shard::now`.
    pub(crate) fn date(&self, now: Now) -> Date {
        Date::new(self.date_ms(now.wall_ms, now), self.is_uncertain())
    }

    /// The date of a stamp, by the present estimate.
    fn date_ms(&self, stamp_ms: u64, now: Now) -> u64 {
        self.to_wall(stamp_ms).saturating_add_signed(self.times.error_ms(self.wall_ms(now)))
    }

    /// The date of a message, by its own statement or else by its age.
    pub(crate) fn date_of(&self, message: &Message, now: Now) -> StatedTime {
        StatedTime::of(message).unwrap_or_else(|| StatedTime {
            wall_ms: self.date_ms(message.accepted_wall_ms, now),
            is_uncertain: self.is_uncertain(),
        })
    }

    /// The date of a time that the wall clock has shown when a feed got its entry `seq`.
    pub(crate) fn date_in_feed(&self, seq: u64, wall_ms: u64) -> Date {
        let Some(dated) = self.times.timeline.by_wall(seq, wall_ms) else {
            return Date::new(wall_ms, false);
        };
        let stays = self.times.stays(wall_ms, dated.basis);
        Date::new(if stays { wall_ms } else { dated.wall_ms }, dated.basis == Basis::None)
    }

    /// The stamp of such a time, if this process has written the entry.
    pub(crate) fn stamp_in_feed(&self, seq: u64, wall_ms: u64) -> Option<Stamp> {
        self.times.timeline.stamp_ms(seq, wall_ms).map(Stamp::from_ms)
    }

    /// The time that a feed stores for a result of this date. It is corrected when it is read, unless the result states it.
    pub(crate) fn result_ms(&self, result: &Message, date_ms: u64, now: Now) -> u64 {
        let error_ms = self.times.error_ms(self.wall_ms(now));
        let by_wall = || date_ms.saturating_add_signed(error_ms.saturating_neg());
        StatedTime::of(result).map_or_else(by_wall, |time| time.wall_ms)
    }

    pub(crate) fn count_time(&self, is_uncertain: bool) {
        self.times.count(is_uncertain);
    }

    /// The result of a rule has the time of its cause. It must state that time if the two would otherwise get different
    /// corrections or marks.
    pub(crate) fn date_result(
        &self,
        properties: &mut Option<Box<MessageProperties>>,
        cause: &ResultOrigin,
        now: Now,
    ) {
        let timeline = &self.times.timeline;
        let corrected_from_ms = match self.basis() {
            Basis::None | Basis::Inferred => self.date_ms(timeline.present().began_ms, now),
            Basis::Own => timeline.first_ms_of_boot(),
            Basis::Hub | Basis::Synchronized => 0,
        };
        let keeps_mark = cause.is_time_uncertain && (cause.is_window || !self.is_uncertain());
        if keeps_mark || cause.wall_ms < corrected_from_ms {
            let time = StatedTime { wall_ms: cause.wall_ms, is_uncertain: cause.is_time_uncertain };
            time.write(properties.get_or_insert_default());
        }
    }

    /// The time for the history, which is never corrected later. `of_leaf` is the message if a leaf has sent it.
    pub(crate) fn time_to_record(&self, of_leaf: Option<&Message>, now: Now) -> StatedTime {
        let now_ms = self.date(now).unix_ms();
        let own = StatedTime { wall_ms: now_ms, is_uncertain: self.is_uncertain() };
        let time = of_leaf.map_or(own, |message| self.date_of(message, now));
        // A time in the future would keep its file from retention.
        let is_uncertain = time.is_uncertain || time.wall_ms > now_ms.saturating_add(AGREE_MS);
        self.times.count(is_uncertain);
        StatedTime { wall_ms: time.wall_ms.min(now_ms), is_uncertain }
    }
}

/// The spans of the timeline. `next_seq` is the number of the next message, and `now` the time of the shard.
impl Clocks {
    /// The reason to believe the date.
    pub(crate) fn basis(&self) -> Basis {
        self.times.timeline.present().basis
    }

    /// Whether the date may be wrong now.
    pub(crate) fn is_uncertain(&self) -> bool {
        self.basis() == Basis::None
    }

    /// The start of this process.
    pub(crate) fn started(&self) -> Stamp {
        Stamp::from_ms(self.times.started_ms)
    }

    /// At a leaf: a link begins with the hub's clock, or with 0 from a hub that doubts its own. Returns whether the clocks agree.
    pub(crate) fn compare_with_hub(&mut self, hub_ms: u64, now: Now) -> bool {
        self.times.hub_shift_ms = Some(hub_ms.cast_signed().saturating_sub_unsigned(now.wall_ms));
        hub_ms.cast_signed() >= DATED_MS && hub_ms.abs_diff(self.to_wall(now.wall_ms)) <= AGREE_MS
    }

    /// A trusted clock agrees with the wall clock.
    pub(crate) fn confirm<H>(
        &mut self,
        basis: Basis,
        next_seq: u64,
        journal: &mut Journal<H>,
        now: Now,
    ) {
        self.times.machine.is_synchronized |= basis == Basis::Synchronized;
        if self.times.timeline.present().basis < basis {
            let at = self.moment(next_seq, now);
            self.times.timeline.observe(at, basis);
            self.keep_ages(true, journal, now);
        }
    }

    /// The wall clock was set. The caller stores the spans.
    pub(crate) fn begin_span(&mut self, next_seq: u64, is_alone: bool, now: Now) {
        let at = self.moment(next_seq, now);
        let basis = match self.times.has_better_clock() {
            true if self.is_wall_clock_right() => Basis::Inferred,
            false if at.wall_ms.cast_signed() >= DATED_MS => Basis::Own,
            _ => Basis::None,
        };
        if is_alone && basis == Basis::Own {
            self.times.timeline.observe_alone(at);
        } else {
            self.times.timeline.observe(at, basis);
        }
    }

    /// At start, after the clock for ages. `end` is the row of [`END_KEY`].
    pub(super) fn begin_times(
        &mut self,
        kept: &[SpanRecord],
        end: Option<EndRecord>,
        next_seq: u64,
        config: &ShardConfig,
        now: Now,
    ) {
        let mut spans: Vec<_> = kept.iter().map(SpanRecord::span).collect();
        if let Some(last) = spans.last_mut() {
            let end = end.filter(|end| end.began_ms == last.began_ms);
            let end_ms = end.map_or(0, |end| end.stamp_ms);
            last.ended_ms = last.ended_ms.max(end_ms).saturating_add(END_EVERY_MS);
        }
        let machine = config.machine_clock;
        let basis = match machine {
            MachineClock { is_synchronized: true, .. } => Basis::Synchronized,
            MachineClock { needs_comparison: false, .. } if self.is_wall_clock_right() => {
                Basis::Own
            }
            _ => Basis::None,
        };
        let node = config.node;
        let started_ms = now.wall_ms;
        self.times = Times { node, machine, started_ms, end_kept_ms: started_ms, ..Times::new() };
        self.times.timeline =
            Timeline::begin(spans, machine.boot, self.moment(next_seq, now), basis);
    }

    fn moment(&self, seq: u64, now: Now) -> Moment {
        Moment {
            seq,
            stamp_ms: now.wall_ms,
            wall_ms: self.to_wall(now.wall_ms),
            uptime_ms: now.mono_ms.saturating_add_signed(self.times.machine.uptime_less_mono_ms),
        }
    }
}
