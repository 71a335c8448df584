//! The turn of a rule in a round: its entries, timers and windows, in the order of their times.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::held::Pace;
use outpost_actors::rules::{ResultOrigin, content_type};
use outpost_actors::shard::{FeedEntry, LocalPublish, is_of_each_node};
use outpost_bridge::age;
use outpost_model::node_time::Stamp;
use outpost_model::{Date, NodeId, Now, QoS, Time};
use outpost_peripherals::plant::Demand;
use outpost_rule_sql::{Event, Moment, Verdict};
use outpost_shadow::is_notification;
use serde::Deserialize;
use tracing::warn;

use super::watch::WATCH_MS;
use super::{BATCH_ENTRIES, Rule};
use crate::action::{Output, Target};
use crate::backlog::Link;
use crate::cluster::{Cluster, Origin};
use crate::judge::{Fault, Judge, Judgement};
use crate::lineage::{self, RULE_CHAIN_MAX, Tokens};
use crate::request::Reading;
use crate::strikes::Publisher;
use crate::{Commit, KeptAside, Program, Sample, held, wired};

/// CPU time after which a turn takes no further event. Other rules wait that long.
const TURN_CPU_US: u64 = 10_000;

/// Outputs, and their bytes, after which a turn takes no further event. The shard routes them without a pause.
const TURN_OUTPUTS: usize = 1_024;
const TURN_OUTPUT_BYTES: usize = 1 << 20;

/// Wait of a rule that cannot read, evaluate or deliver now.
pub(super) const RETRY_MS: u64 = 50;

/// Wait of a rule that needs the disk during a stall.
const STALLED_MS: u64 = 500;

/// Interval at which a window that has ended looks whether its sources have come as far.
const HELD_MS: u64 = 250;

/// Longest wait for a window or a timer, so that a set clock is noticed.
const LOOK_EVERY_MS: u64 = 10_000;

/// The parts of the engine that all turns of a round share.
pub(crate) struct Round<'a> {
    pub judge: Judge<'a>,
    pub tokens: &'a mut Tokens,
    pub commit: &'a mut Commit,
    pub cluster: &'a Cluster,
    /// The rules that read the events of single messages.
    pub observers: &'a [Arc<Program>],
    /// The monotonic clock and the date of `time`.
    pub now: Now,
    pub time: Time,
    /// The start of the shard.
    pub started: Stamp,
    pub me: NodeId,
}

/// The source of a rule's results.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause<'a> {
    /// A message with its lineage, or a tick.
    Message(&'a [u8]),
    Window,
}

/// The column that names the message of an event.
#[derive(Deserialize)]
struct Subject<'a> {
    #[serde(borrow)]
    topic: Cow<'a, str>,
}

pub(super) struct Turn<'t, 'a> {
    pub rule: &'t mut Rule,
    pub program: &'t Program,
    pub round: &'t mut Round<'a>,
    pub shared: Option<SharedTurn<'t>>,
    /// The entries are from memory, and nothing may wait for the disk.
    is_live: bool,
    cpu_us: u64,
    outputs: usize,
    output_bytes: usize,
}

/// The additions for the runner of a shared rule.
#[derive(Debug, Clone, Copy)]
pub(super) struct SharedTurn<'t> {
    /// Of the other members that share the rule, except the keepers that are linked or stopped.
    pub links: &'t BTreeMap<u64, Link>,
    /// The time by which all windows stay behind for the other keepers.
    pub lag_ms: u64,
    /// A member may still have messages from before this run, so no time passes.
    pub is_catching_up: bool,
}

impl Rule {
    /// Returns the time of the next turn. `None`: when the feed has new entries.
    pub fn take_turn(
        &mut self,
        program: &Program,
        reading: Reading,
        held: Option<held::Present>,
        round: &mut Round<'_>,
    ) -> Option<u64> {
        let now = round.now;
        let is_live = matches!(reading, Reading::Live { .. });
        let (entries, is_all) = match reading {
            Reading::Entries { entries, is_all } | Reading::Live { entries, is_all } => {
                (entries, is_all)
            }
            Reading::Waiting(entries) => return Some(self.look_at(program, &entries, now.mono_ms)),
            other => return Some(self.wait_after(&other, now.mono_ms)),
        };
        self.congestion = None;
        self.obstacle = None;
        self.begin_timers(program, round);
        let is_last = round.cluster.is_leaving && !is_live;
        let mut turn = Turn::new(self, program, round, is_live);
        let taken = entries.iter().take_while(|entry| turn.take(entry, None)).count();
        let is_done = taken == entries.len() && is_all && turn.advance_to_now(is_last);
        turn.watch_inputs();
        if let Some(present) = held.filter(|_| is_done) {
            self.begin_holds(program, &present, round);
        }
        let last = entries[..taken].last().map(|last| (Arc::clone(&self.feed), last.seq));
        if is_live {
            self.overtaken_upto = last.as_ref().map_or(self.overtaken_upto, |(_, seq)| *seq);
            round.commit.live_cursors.extend(last);
        } else {
            round.commit.cursors.extend(last);
            self.save(round.commit);
        }
        round.commit.note_failure(&self.state);
        // Entries that a turn does not reach are read again.
        self.batch =
            if taken < entries.len() { 2 * taken } else { 2 * self.batch }.clamp(1, BATCH_ENTRIES);
        // The feed reports its unsynced entries after their sync.
        let next_ms = self.next_turn_ms(is_done, entries.is_empty() && !is_all, now);
        let is_paused = self.strikes.paused_until_ms(now.mono_ms).is_some();
        let watch_ms =
            program.holds().next().filter(|_| !is_paused).map(|_| now.mono_ms + WATCH_MS);
        next_ms.into_iter().chain(watch_ms).min()
    }

    /// Returns the time of the next turn, after a reading without entries.
    pub(super) fn wait_after(&mut self, reading: &Reading, now_ms: u64) -> u64 {
        match reading {
            Reading::Stalled => {
                self.obstacle = Some("the disk takes no write".to_owned());
                return now_ms + STALLED_MS;
            }
            Reading::Unreadable(error) => self.obstacle = Some(error.to_string()),
            _ => {}
        }
        now_ms + RETRY_MS
    }

    pub(super) fn begin_timers(&mut self, program: &Program, round: &mut Round<'_>) {
        // The rule may not have followed a step of the date yet.
        let offset = *self.date_offset.get_or_insert(round.time.offset());
        let date = Date::new(offset.unix_ms_of(round.time.stamp), round.time.date.is_uncertain());
        let rows = self.timers.begin(&program.timers, date, round.time.observed).into_iter();
        round.commit.rows.extend(rows.map(|(key, value)| (self.row_key(&key), Some(value))));
    }

    /// `is_done`: the turn has come to the present. `awaits_entries`: it has not, and their arrival starts the next one.
    pub(super) fn next_turn_ms(
        &self,
        is_done: bool,
        awaits_entries: bool,
        now: Now,
    ) -> Option<u64> {
        match self.strikes.paused_until_ms(now.mono_ms) {
            Some(_) => Some(self.strikes.reads_at_ms(now.mono_ms)),
            None if self.obstacle.is_some() => Some(now.mono_ms + RETRY_MS),
            None if is_done => self.due_ms().map(|due_ms| {
                let wait_ms = due_ms.checked_sub(now.wall_ms).unwrap_or(HELD_MS);
                now.mono_ms + wait_ms.clamp(1, LOOK_EVERY_MS)
            }),
            None if awaits_entries => Some(now.mono_ms + LOOK_EVERY_MS),
            None => Some(now.mono_ms),
        }
    }

    /// Whether the runner gets the message of this entry by another way, or has a copy of its own.
    pub(super) fn is_left_to_others(
        &self,
        entry: &FeedEntry,
        is_runner: bool,
        cluster: &Cluster,
    ) -> bool {
        // A feed that subscribes on all nodes gets this node's copy of each shadow change.
        let has_own_copy =
            self.reads_cluster == Some(true) && is_notification(&entry.message.topic);
        match self.reads_cluster.map_or(Origin::Feed, |_| cluster.origin(entry)) {
            Origin::Feed if has_own_copy => entry.arrived_ms.is_some(),
            Origin::Feed => !is_runner && is_of_each_node(&entry.message.topic),
            Origin::WithoutRules => !is_runner,
            Origin::Copy => true,
        }
    }

    pub(super) fn begin_holds(
        &mut self,
        program: &Program,
        present: &held::Present,
        round: &mut Round<'_>,
    ) {
        self.needs_held = false;
        for (sample, source) in &present.values {
            let event = Event { source: *source, ..sample.event() };
            round.judge.begin_hold(program, &mut self.state, &event);
        }
        if present.is_cut {
            self.counts.add("starts_incomplete", 1);
            warn!(
                "RULE_RETAINED_MAX is reached: rule {:?} counts some held values only from their next message; narrow its filter",
                self.name()
            );
        }
    }

    /// Looks for the message of another device behind a quarantine. Returns the time of the next turn.
    fn look_at(&mut self, program: &Program, entries: &[FeedEntry], now_ms: u64) -> u64 {
        for entry in entries {
            let topic = program.topic_for(&entry.message.topic).unwrap_or_default();
            self.strikes
                .handle_waiting(entry.seq, Publisher::of(&Event { topic, ..event_of(entry) }));
        }
        self.strikes.paused_until_ms(now_ms).filter(|_| entries.is_empty()).unwrap_or(now_ms)
    }

    fn due_ms(&self) -> Option<u64> {
        self.timers.next_ms().into_iter().chain(self.state.next_deadline_ms()).min()
    }

    pub(super) fn save(&mut self, commit: &mut Commit) {
        let changes = self.state.take_changes().into_iter();
        commit.rows.extend(changes.map(|(key, value)| (self.row_key(&key), value)));
    }
}

impl<'t, 'a> Turn<'t, 'a> {
    pub(super) fn new(
        rule: &'t mut Rule,
        program: &'t Program,
        round: &'t mut Round<'a>,
        is_live: bool,
    ) -> Self {
        Self { rule, program, round, shared: None, is_live, cpu_us: 0, outputs: 0, output_bytes: 0 }
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.shared.is_some_and(|shared| shared.is_catching_up)
    }

    /// `false`: the entry waits for another turn. `done`: another runner has sent the entry's results, and closed the windows that
    /// end before this date.
    pub(super) fn take(&mut self, entry: &FeedEntry, done: Option<u64>) -> bool {
        if !self.advance_to_entry(entry) || self.is_over() {
            return false;
        }
        self.rule.strikes.handle_entry(entry.seq);
        self.rule.has_ended_windows = false;
        // An earlier version of the rule may have had other filters.
        let topic = self.program.topic_for(&entry.message.topic);
        let is_end = held::is_end(&self.program.plan, &entry.message.topic, &entry.message.payload);
        if topic.is_none() && !is_end {
            return true;
        }
        if self.shared.is_none() && self.rule.is_left_to_others(entry, true, self.round.cluster) {
            return true;
        }
        let lineage = self.round.tokens.lineage_of(entry);
        if lineage::contains(&lineage, lineage::mark(self.rule.name())) || self.is_echo(entry) {
            self.rule.counts.add("own_results", 1);
            return true;
        }
        if is_end {
            held::handle_end(&self.program.plan, &mut self.rule.state, &event_of(entry));
        }
        let Some(topic) = topic else { return true };
        let is_own = self.shared.is_none() && entry.source.is_none_or(|it| it == self.round.me);
        let event = Event { topic, moment: Some(moment_of(entry, is_own)), ..event_of(entry) };
        if let Some(open_from_ms) = done {
            return self.replay(&event, open_from_ms);
        }
        if lineage::is_full(&lineage) {
            let cause =
                format!("the message has passed {RULE_CHAIN_MAX} rules already (RULE_CHAIN_MAX)");
            self.rule.counts.add("failed", 1);
            self.rule.report(&cause, self.round.now.mono_ms);
            self.keep_aside(entry, cause);
            return true;
        }
        self.note_source(&event);
        let mut judgement = self.round.judge.event(self.program, &mut self.rule.state, &event);
        for Output { message, .. } in &mut judgement.outputs {
            message.inherit_age(&entry.message);
            // The command would undo a later one.
            if entry.seq < self.rule.overtaken_upto {
                age::add(&message.topic, &mut message.properties, age::UNKNOWN);
            }
        }
        if let Err(Fault::Unavailable(cause)) = judgement.verdict {
            self.rule.obstacle = Some(cause);
            return false;
        }
        if judgement.is_miss() {
            self.rule.last_miss = Some(entry.clone());
        }
        let error = judgement.error().map(str::to_owned);
        self.settle(&event, judgement, Cause::Message(&lineage));
        error.into_iter().for_each(|cause| self.keep_aside(entry, cause));
        true
    }

    /// Whether an entry reports the delivery of a message that such a report may have caused. A delivery has no lineage, and may
    /// happen on another node, so the topic decides.
    fn is_echo(&self, entry: &FeedEntry) -> bool {
        let topic = &*entry.message.topic;
        let observers = self.round.observers;
        matches!(
            topic,
            "$events/message_delivered" | "$events/message_acked" | "$events/delivery_dropped"
        ) && serde_json::from_slice::<Subject<'_>>(&entry.message.payload)
            .is_ok_and(|subject| observers.iter().any(|rule| rule.may_publish(&subject.topic)))
    }

    /// Adds a message to the state, and sends nothing.
    fn replay(&mut self, event: &Event<'_>, open_from_ms: u64) -> bool {
        let plan = &self.program.plan;
        let is_closed = plan.last_window_end_ms(event.wall_ms).is_some_and(|ms| ms < open_from_ms);
        if plan.is_stateful() && !is_closed {
            let judgement = self.round.judge.event(self.program, &mut self.rule.state, event);
            self.cpu_us += judgement.cpu_us;
            if let Err(Fault::Unavailable(cause)) = judgement.verdict {
                self.rule.obstacle = Some(cause);
                return false;
            }
        }
        self.rule.counts.add("replayed", 1);
        true
    }

    pub(super) fn is_over(&self) -> bool {
        self.cpu_us >= TURN_CPU_US
            || self.outputs >= TURN_OUTPUTS
            || self.output_bytes >= TURN_OUTPUT_BYTES
            || self.rule.strikes.paused_until_ms(self.round.now.mono_ms).is_some()
            || self.rule.state.failure().is_some()
    }

    pub(super) fn settle(&mut self, event: &Event<'_>, judgement: Judgement, cause: Cause<'_>) {
        // The commit will fail, and a demand would not wait for it.
        if self.rule.state.failure().is_some() {
            return;
        }
        if self.rule.state.take_refusal() && judgement.error().is_some() {
            self.rule.counts.add("state_refused", 1);
        }
        self.cpu_us += judgement.cpu_us;
        self.rule.counts.add(judgement.name(), 1);
        self.rule.trace.record(event, &judgement, self.rule.version);
        if let Some(notice) = &judgement.spoiled {
            self.rule.counts.add("spoiled", 1);
            self.rule.report(&format!("{}: {notice}", event.topic), self.round.now.mono_ms);
        }
        if let Some(cause) = judgement.error() {
            self.rule.report(cause, self.round.now.mono_ms);
            self.rule.outcomes.refuse(self.round.now.mono_ms);
        } else if !matches!(judgement.verdict, Ok(Verdict::Filtered | Verdict::NotJson)) {
            self.rule.outcomes.accept();
        }
        if let Some(topic) = &judgement.withheld {
            self.rule.counts.add("commands_withheld", 1);
            let cause = format!("a wired value has failed, so its command on {topic} is withheld");
            self.rule.report(&cause, self.round.now.mono_ms);
            self.rule.decide_anew();
        }
        self.count_strike(event, &judgement);
        if judgement.outputs.is_empty() {
            return;
        }
        let (lineage, is_window) = match cause {
            Cause::Message(lineage) => (lineage, false),
            Cause::Window => (&[][..], true),
        };
        let lineage = Bytes::from([lineage, &lineage::mark(self.rule.name())].concat());
        let origin = ResultOrigin {
            lineage,
            wall_ms: event.wall_ms,
            is_time_uncertain: event.is_time_uncertain,
            is_window,
            source: event.source.map(NodeId),
        };
        drop(judgement.results);
        for mut output in judgement.outputs {
            if let Target::Hold { demand, lease_ms } = output.target {
                self.demand(&output.message, demand, lease_ms, event.wall_ms);
                continue;
            }
            if let Some(topic) = output.command_topic() {
                self.rule.last_command = Some(topic.to_owned());
                output.name_rule(self.rule.name());
            }
            if self.is_live {
                output.message.qos = QoS::AtMostOnce;
            }
            if output.target == Target::Shadow {
                let token = self.round.judge.surroundings.random();
                self.round.tokens.issue(&mut output.message, &origin.lineage, token);
            }
            self.outputs += 1;
            self.output_bytes += output.message.payload.len();
            self.round.commit.outputs.push((Arc::clone(&self.rule.feed), origin.clone(), output));
        }
    }

    /// A lease counts from the time of its event, so the backlog of a rule starts no machine.
    fn demand(&mut self, message: &LocalPublish, demand: Demand, lease_ms: u64, event_ms: u64) {
        let earlier_ms = age::earlier_ms(message.properties.as_deref());
        let age_ms = self.round.now.wall_ms.saturating_sub(event_ms).saturating_add(earlier_ms);
        let Some(rest_ms) = lease_ms.checked_sub(age_ms) else { return };
        let plant = self.round.judge.surroundings.plant();
        if let Err(why) = plant.hold(&message.topic, self.rule.name(), demand, rest_ms) {
            let cause = format!("it cannot hold {}: {why}", message.topic);
            self.rule.report(&cause, self.round.now.mono_ms);
        }
    }

    /// A message that the rule or its module has rejected is no strike.
    fn count_strike(&mut self, event: &Event<'_>, judgement: &Judgement) {
        let cause = match (&judgement.verdict, self.round.judge.settings.slowness(judgement.cpu_us))
        {
            (Err(Fault::Rule(cause)), _) => cause.clone(),
            (Ok(_), Some(cause)) => cause,
            // A filtered message may not have reached the part that fails.
            (Ok(Verdict::Filtered), None) if self.rule.strikes.cause().is_none() => return,
            (Ok(_), None) => return self.rule.strikes.handle_success(Publisher::of(event)),
            (Err(_), _) => return,
        };
        if let Some(pause_ms) =
            self.rule.strikes.handle_failure(Publisher::of(event), &cause, self.round.now.mono_ms)
        {
            self.rule.counts.add("quarantines", 1);
            let name = self.rule.name();
            let seconds = pause_ms / 1_000;
            warn!(
                "rule {name} is quarantined for {seconds} s, and its messages wait: {}",
                cause.escape_debug()
            );
        }
    }

    fn keep_aside(&mut self, entry: &FeedEntry, cause: String) {
        if self.is_live {
            return self.rule.counts.add("aside_dropped", 1);
        }
        let seq = entry.seq;
        let event = &event_of(entry);
        let kept = KeptAside { seq, cause, message: Sample::of(event, usize::MAX) };
        let name = self.rule.name().to_owned();
        self.rule.aside.keep(&name, kept, self.round.commit);
        self.output_bytes += event.payload.len();
    }
}

/// The message of another node counts at its own age, because it may be part of a backlog.
fn moment_of(entry: &FeedEntry, is_own: bool) -> Moment {
    Moment {
        stamp: Stamp::from_ms(entry.message.accepted_wall_ms),
        observed: entry.observed.filter(|_| is_own),
        origin: (!is_own).then(|| entry.message.origin()),
    }
}

pub(crate) fn event_of(entry: &FeedEntry) -> Event<'_> {
    let client_id = entry.client_id.as_deref().unwrap_or_default();
    Event {
        // The clock of another node may be ahead.
        wall_ms: entry.wall_ms.min(entry.arrived_ms.unwrap_or(u64::MAX)),
        source: entry.arrived_ms.and(entry.source).map(|node| node.0),
        is_time_uncertain: entry.is_time_uncertain,
        remote: entry.remote,
        wired: wired::type_of(&entry.message.topic, content_type(&entry.message)),
        held: held::kind_of(&entry.message.topic, &entry.message.payload, Pace::of(&entry.message)),
        ..Event::of(&entry.message, client_id, entry.user.as_deref())
    }
}
