//! The results of a device's checks. Each check raises and ends an alarm of its own.

use std::borrow::Cow;
use std::time::Duration;

use minicbor::{Decode, Encode};
use outpost_model::node_time::{Observed, whole_ms};

use crate::own_checks::OF_VALUE;
use crate::relapses::{Relapses, Setback};
use crate::{Cause, Health, Id, Ms, Thing, Trouble, UNAVAILABLE, duration, glob_matches};

/// The key of a check from the row of an earlier release, which has only the name of the check.
const NO_KEY: u32 = 0;

/// Failing checks of a device that other nodes get.
const REPORTED_CHECKS: usize = 16;

/// A recovery starts a hold time again when it lasts for this part of the time so far, and for [`SHORT_MS`]. A compressor that
/// runs for a third of the time has not stopped.
const HOLD_PARTS: u64 = 5;

/// A little over the five minutes between the reports of many devices, so that one true result is a short recovery.
const SHORT_MS: u64 = 330_000;

/// Bytes of a text about one check.
const FAILURE_BYTES: usize = 240;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Passes,
    /// The condition is true. A failing check passes only when that has lasted for so many milliseconds.
    Recovers(u64),
    /// With the values that the check has read.
    Fails(String),
    /// A value is missing, so the last result stands. With the paths of the values.
    Unread(String),
    /// The same, where the device has no such value at all any more.
    Gone(String),
    /// The values are there, but decide nothing, as a text in place of a number does. The last result stands.
    Unusable(String),
    /// The check passes, and would fail with these values, which may be out of date or those of another device.
    Doubtful(String),
    /// The check only turns off the device's own checks of that name.
    Off,
}

#[derive(Debug, Clone)]
pub struct CheckResult<'a> {
    /// Stands for the check also after a restart. Never 0.
    pub key: u32,
    pub name: Cow<'a, str>,
    pub outcome: Outcome,
    /// The check fails only after its condition has been false for so long.
    pub hold_ms: u64,
}

/// Why a check decides nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Blindness {
    #[n(0)]
    Unread,
    #[n(1)]
    Unusable,
    /// The check has run, and has only a note.
    #[n(2)]
    Passing,
}

/// A check that has been unable to run, for the next judge of its device.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct BlindCheck {
    #[n(0)]
    key: u32,
    #[n(1)]
    name: String,
    #[n(2)]
    blind_spot: String,
    #[n(3)]
    blindness: Blindness,
    #[n(4)]
    passed_ms: u64,
}

/// How the checks of a device have changed since its last event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    Began,
    Ended,
    /// The failing checks no longer apply or are paused, so the device may still be at fault.
    Removed,
}

/// A check of a device. The one that began to fail last comes first.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Check {
    #[n(0)]
    pub key: u32,
    /// Empty until the check fails, or lacks its values.
    #[n(1)]
    pub name: String,
    #[n(2)]
    failure: Option<String>,
    /// The last event has named the check as failing.
    #[n(3)]
    is_announced: bool,
    /// A sentence on why the check would notice no failure.
    #[n(4)]
    blind_spot: Option<String>,
    /// The result comes from another node. The watch of the check may name the device here only with its next message.
    #[n(5)]
    is_reported: bool,
    /// The check has ceased to apply while it failed.
    #[cbor(skip)]
    is_removed: bool,
    #[n(6)]
    held: Option<Box<Held>>,
    #[n(7)]
    recovery: Option<Recovery>,
    #[cbor(n(8), default)]
    pub is_paused: bool,
    /// The kind of `blind_spot`. Missing in the rows of earlier releases.
    #[n(9)]
    blindness: Option<Blindness>,
    /// When [`Health::survey_guards`] has found that the check decides nothing.
    #[n(10)]
    pub blind_since: Option<Observed>,
    #[n(11)]
    setback: Option<Setback>,
    /// Only for a built-in or a vital check. Any other check has its margin, and `CLEAR`.
    #[n(12)]
    relapses: Option<Box<Relapses>>,
    #[cbor(n(13), default)]
    pub is_built_in: bool,
    /// A plain pause leaves it on. Only the device's node has the watch that says so.
    #[cbor(n(14), default)]
    pub is_vital: bool,
    /// Its condition has been true at this node.
    #[cbor(n(15), default)]
    pub has_passed: bool,
}

/// The condition of a check with a hold time is false.
#[derive(Debug, Clone, Encode, Decode)]
struct Held {
    /// Releases up to 0.3 have stored this date in place of `since`.
    #[n(0)]
    since_date_ms: Option<u64>,
    #[n(1)]
    hold_ms: u64,
    #[n(2)]
    values: String,
    /// Later than the first false result by the length of the recoveries since.
    #[cbor(n(3), default)]
    since: Observed,
}

/// The hold time of a check that does not fail yet, for the node to which its device moves.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct RunningHold {
    #[n(0)]
    key: u32,
    #[n(1)]
    name: String,
    #[n(2)]
    values: String,
    #[n(3)]
    hold_ms: u64,
    #[n(4)]
    passed_ms: u64,
}

/// The condition of a check that fails, or that waits for its hold time, is true again.
#[derive(Debug, Clone, Copy, Encode, Decode)]
struct Recovery {
    #[n(0)]
    since: Observed,
    /// The check passes, and its hold time starts again, when the recovery has lasted so long.
    #[n(1)]
    needed_ms: u64,
}

impl Check {
    fn new(key: u32) -> Self {
        Self {
            key,
            name: String::new(),
            failure: None,
            is_announced: false,
            blind_spot: None,
            is_reported: false,
            is_removed: false,
            held: None,
            recovery: None,
            is_paused: false,
            blindness: None,
            blind_since: None,
            setback: None,
            relapses: None,
            is_built_in: false,
            is_vital: false,
            has_passed: false,
        }
    }

    /// Whether the check has failed, even if it is paused.
    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether the next event ends the alarm of this check.
    pub fn has_ended(&self) -> bool {
        self.is_announced && !self.fails()
    }

    /// `None`: the check has read its values.
    pub fn blindness(&self) -> Option<Blindness> {
        let blindness = self.blindness.unwrap_or(Blindness::Unread);
        (self.blind_spot.is_some() && blindness != Blindness::Passing).then_some(blindness)
    }

    fn fails(&self) -> bool {
        self.failure.is_some() && !self.is_paused
    }

    /// A built-in check that fails again and again passes only after a calm.
    fn calmed(&mut self, outcome: Outcome, least_ms: u64, now: Observed) -> Outcome {
        if self.failure.is_none() {
            self.relapses = self.relapses.take().filter(|it| it.recent(now).is_some());
        }
        let calm_ms = self.relapses.as_ref().map_or(0, |it| it.calm_ms(least_ms, self.is_vital));
        match outcome {
            Outcome::Passes if calm_ms > 0 && self.failure.is_some() => Outcome::Recovers(calm_ms),
            Outcome::Recovers(ms) if self.is_built_in => Outcome::Recovers(ms.max(calm_ms)),
            other => other,
        }
    }

    /// Returns whether the check has begun or ceased to fail.
    fn take(&mut self, result: CheckResult<'_>, is_first: bool, now: Observed) -> bool {
        let CheckResult { name, outcome, hold_ms, .. } = result;
        let was_failing = self.failure.is_some();
        match outcome {
            Outcome::Off => self.pass(),
            Outcome::Passes => self.recover(None, now),
            Outcome::Recovers(needed_ms) => self.recover(Some(needed_ms), now),
            Outcome::Doubtful(values) => {
                self.recover(None, now);
                let note = format!("passes, but would fail with another source: {values}");
                self.set_blind(&name, Blindness::Passing, &note);
            }
            Outcome::Fails(values) => self.fail(&name, cut(&values), hold_ms, now),
            Outcome::Unread(paths) | Outcome::Gone(paths) if is_first => {
                self.set_blind(
                    &name,
                    Blindness::Unread,
                    &format!("has read nothing: it needs {paths}"),
                );
            }
            Outcome::Gone(paths) if self.blind_spot.is_none() => {
                let note = format!("has lost its value: it needs {paths}");
                self.set_blind(&name, Blindness::Unread, &note);
            }
            // Earlier releases have stored no name for such a check.
            Outcome::Unread(_) | Outcome::Gone(_) if self.name.is_empty() => self.name = cut(&name),
            Outcome::Unread(_) | Outcome::Gone(_) => {}
            Outcome::Unusable(values) => {
                // A described value may be away for the night, and has a check of its own.
                let is_away = values.contains(UNAVAILABLE);
                let blindness = if is_away { Blindness::Passing } else { Blindness::Unusable };
                self.set_blind(&name, blindness, &format!("cannot use its values: {values}"));
            }
        }
        was_failing != self.failure.is_some()
    }

    fn fail(&mut self, name: &str, values: String, hold_ms: u64, now: Observed) {
        self.end_if_recovered(now);
        if self.failure.is_none() || self.recovery.is_some() {
            let well_since = self.recovery.map(|recovery| recovery.since);
            self.relapses.iter_mut().for_each(|it| **it = it.after_failure(well_since, now));
        }
        let recovery = self.recovery.take().map(|it| now - it.since.min(now));
        if let Some(recovery) = recovery.filter(|_| self.failure.is_some()) {
            self.setback = Some(Setback { since: now, recovered_ms: whole_ms(recovery) });
        }
        let recovery = recovery.unwrap_or_default();
        let since = self.held.take().map_or(now, |held| (held.since + recovery).min(now));
        self.name = cut(name);
        self.end_blindness();
        if hold_ms == 0 {
            self.failure = Some(values);
        } else {
            self.held = Some(Held { since_date_ms: None, hold_ms, values, since }.into());
            self.fail_if_held(now);
        }
    }

    /// A short recovery only pauses a hold time. `clear_ms` is the recovery that the result asks for.
    fn recover(&mut self, clear_ms: Option<u64>, now: Observed) {
        self.end_blindness();
        self.has_passed = true;
        let hold_ms = self.held.as_ref().map_or(0, |held| held.hold_ms);
        let resumed = self.setback.take().map_or(now, |it| it.resumed(hold_ms, now));
        let since = self.recovery.map_or(resumed, |recovery| recovery.since);
        let needed_ms = match &self.held {
            _ if self.failure.is_some() => clear_ms.unwrap_or(0),
            Some(held) => {
                let so_far_ms = whole_ms(since - held.since.min(since));
                so_far_ms.min(clear_ms.unwrap_or((so_far_ms / HOLD_PARTS).max(SHORT_MS)))
            }
            None => 0,
        };
        self.recovery = Some(Recovery { since, needed_ms });
        self.end_if_recovered(now);
    }

    fn end_if_recovered(&mut self, now: Observed) {
        if self.recovery.is_some() && self.due().is_some_and(|(due, _)| due <= now) {
            if self.failure.take().is_some() && (self.is_built_in || self.is_vital) {
                let before = self.relapses.take().map(|it| *it);
                self.relapses = Some(Relapses::after_end(before, now).into());
            }
            self.held = None;
            self.recovery = None;
        }
    }

    fn set_blind(&mut self, name: &str, blindness: Blindness, note: &str) {
        self.name = cut(name);
        self.blindness = Some(blindness);
        self.blind_spot = Some(cut(&format!("The check {name} {note}")));
    }

    fn end_blindness(&mut self) {
        self.blind_spot = None;
        self.blindness = None;
        self.blind_since = None;
    }

    fn is_open(&self) -> bool {
        self.failure.is_some()
            || self.held.is_some()
            || self.is_announced
            || self.relapses.is_some()
    }

    fn pass(&mut self) {
        self.failure = None;
        self.held = None;
        self.recovery = None;
        self.setback = None;
        self.end_blindness();
    }

    /// The end and the length of a recovery or a hold time that runs.
    fn due(&self) -> Option<(Observed, u64)> {
        let held = self.held.as_ref().filter(|_| self.failure.is_none());
        let recovery = self.recovery.map(|recovery| (recovery.since, recovery.needed_ms));
        let (since, wait_ms) = recovery.or(held.map(|held| (held.since, held.hold_ms)))?;
        Some((since + Duration::from_millis(wait_ms), wait_ms))
    }

    fn fail_if_held(&mut self, now: Observed) {
        let is_due = self.recovery.is_none() && self.due().is_none_or(|(due, _)| due <= now);
        if let Some(Held { since, hold_ms, values, .. }) = self.held.as_deref().filter(|_| is_due) {
            let time = duration(whole_ms(now - *since).max(*hold_ms));
            self.failure = Some(format!("{values} for {time}"));
        }
    }
}

impl Health {
    /// The outcomes of all checks of a device.
    pub fn handle_checks(&mut self, id: Id, mut results: Vec<CheckResult<'_>>) {
        let mut own = self.own_checks(id);
        own.retain(|own| !results.iter().any(|result| glob_matches(&result.name, &own.name)));
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        let is_replaced = |name: &str| results.iter().any(|it| glob_matches(&it.name, name));
        let is_awaited = |it: &&Check| {
            // The values of these checks may come with a later message, or from the former judge.
            let is_of_value = Trouble::WORDS.contains(&&*it.name) || it.name.starts_with(OF_VALUE);
            it.is_reported
                && (self.settings.check_keys.contains(&it.key)
                    || (it.is_built_in && is_of_value && !is_replaced(&it.name)))
        };
        let mut keys: Vec<u32> = checks.iter().filter(is_awaited).map(|check| check.key).collect();
        results.retain(|result| result.outcome != Outcome::Off);
        let first_own = results.len();
        results.extend(own);
        keys.extend(results.iter().map(|result| result.key));
        let blind = |checks: &[Check]| checks.iter().filter(|it| it.blind_spot.is_some()).count();
        let blind_before = blind(&checks);
        let mut has_news = false;
        let now = self.observed(self.now);
        let held = |checks: &[Check]| checks.iter().filter_map(Check::due).min();
        let held_before = held(&checks);
        for (place, mut result) in results.into_iter().enumerate() {
            let key = result.key;
            // An edited check goes on with its alarm.
            let is_edited = |it: &Check| it.name == result.name && !keys.contains(&it.key);
            let same = checks.iter().position(|check| check.key == key);
            let known = same.or_else(|| checks.iter().position(is_edited));
            let at = known.unwrap_or(checks.len());
            checks.extend(known.is_none().then(|| Check::new(key)));
            checks[at].key = key;
            checks[at].is_reported = false;
            checks[at].is_removed = false;
            checks[at].is_built_in = place >= first_own;
            checks[at].is_vital = self.is_vital(id, &result.name);
            let calm_ms = self.settings.flapping_calm_ms as u64;
            result.outcome = checks[at].calmed(result.outcome, calm_ms, now);
            if checks[at].take(result, same.is_none(), now) {
                has_news = true;
                checks[..=at].rotate_right(1);
            }
        }
        hand_failures_on(&mut checks, &keys);
        for removed in checks.iter_mut().filter(|check| !keys.contains(&check.key)) {
            removed.is_removed = true;
            has_news |= removed.failure.is_some();
            removed.pass();
        }
        checks.retain(|check| check.is_announced || keys.contains(&check.key));
        let blind_now = blind(&checks);
        if held(&checks) != held_before {
            self.touch(id);
            self.mark_dirty(id);
        }
        self.set_checks(id, checks);
        let has_evidence = self.note_evidence(id);
        if has_news {
            // A further check may change the verdict of a paused device.
            self.touch(id);
            self.publish(id);
        } else if blind_now != blind_before || has_evidence {
            self.report_again(id);
        }
    }

    /// Ends the hold times and the recoveries that have passed without a further message.
    pub(crate) fn watch_held_checks(&mut self, id: Id) {
        let Some((due, wait_ms)) = self.view(id).checks().filter_map(Check::due).min() else {
            return;
        };
        // After an outage of this node, the device gets time for a new value.
        let due = self.monotonic_at(due).max(self.at(id).hold_until.ms());
        if due > self.now {
            self.keep_time_for(id, wait_ms.min(1 << 60) as Ms);
            return self.wake_by(id, due);
        }
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        let now = self.observed(self.now);
        checks.iter_mut().for_each(|check| check.end_if_recovered(now));
        checks.iter_mut().filter(|it| it.failure.is_none()).for_each(|it| it.fail_if_held(now));
        self.set_checks(id, checks);
        self.publish(id);
        self.touch(id);
        self.mark_dirty(id);
    }

    /// The next result of each such check counts as its first one.
    pub(crate) fn forget_passing_checks(&mut self, id: Id) {
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        checks.retain(Check::is_open);
        self.keep_checks(id, checks);
    }

    /// Whether the check with this key fails, waits for its hold time, has an alarm that no event has ended, or has had one lately.
    pub(crate) fn has_open_check(&self, id: Id, key: u32) -> bool {
        self.view(id).checks().any(|check| check.key == key && check.is_open())
    }

    /// Whether only the former judge has a result for this check.
    pub(crate) fn has_reported_check(&self, id: Id, key: u32) -> bool {
        self.view(id).checks().any(|check| check.key == key && check.is_reported)
    }

    /// The failing checks of a device, for the node to which it may move.
    pub(crate) fn reported_checks(&self, id: Id) -> Vec<Check> {
        let failing = self.view(id).checks().filter(|check| check.fails());
        let without_times = |check: &Check| Check {
            held: None,
            recovery: None,
            setback: None,
            relapses: None,
            ..check.clone()
        };
        failing.take(REPORTED_CHECKS).map(without_times).collect()
    }

    /// Another node judges the device. Its failures stand if the device comes here, until a message has new values.
    pub(crate) fn take_reported_checks(&mut self, id: Id, reported: &[Check]) {
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        checks.retain(|own| own.failure.is_none() && reported.iter().all(|it| it.key != own.key));
        let copy = |check: &Check| Check {
            name: cut(&check.name),
            failure: check.failure.as_deref().map(cut),
            is_reported: true,
            is_built_in: check.is_built_in,
            is_vital: check.is_vital,
            ..Check::new(check.key)
        };
        checks.splice(..0, reported.iter().take(REPORTED_CHECKS).map(copy));
        self.set_checks(id, checks);
    }

    /// Ends the hold times here, because they would run on without the messages of the device.
    pub(crate) fn take_running_holds(&mut self, id: Id) -> Vec<RunningHold> {
        let now = self.observed(self.now);
        let take = |check: &mut Check| {
            let is_paused = check.recovery.take().is_some();
            let Held { hold_ms, values, since, .. } = *check.held.take().filter(|_| !is_paused)?;
            let passed_ms = whole_ms(now - since.min(now));
            Some(RunningHold {
                key: check.key,
                name: check.name.clone(),
                values,
                hold_ms,
                passed_ms,
            })
        };
        let checks = self.checks.get_mut(&id).into_iter().flatten();
        checks.filter(|check| check.failure.is_none()).filter_map(take).collect()
    }

    /// A hold goes on, unless a message has come here and has passed its check.
    pub(crate) fn continue_holds(&mut self, id: Id, holds: Vec<RunningHold>, has_message: bool) {
        let now = self.observed(self.now);
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        for hold in holds.into_iter().take(REPORTED_CHECKS) {
            let RunningHold { key, name, values, hold_ms, passed_ms } = hold;
            let since = now - Duration::from_millis(passed_ms.min(now.ms()));
            if !has_message && checks.iter().all(|check| check.key != key) {
                checks.push(Check::new(key));
            }
            let is_meant = |check: &&mut Check| check.key == key && check.failure.is_none();
            let Some(check) = checks.iter_mut().find(is_meant) else { continue };
            if let Some(held) = &mut check.held {
                held.since = held.since.min(since);
            } else if !has_message {
                check.name = cut(&name);
                let values = cut(&values);
                check.held = Some(Held { since_date_ms: None, hold_ms, values, since }.into());
            }
        }
        self.keep_checks(id, checks);
    }

    pub(crate) fn blind_checks_to_move(&self, id: Id) -> Vec<BlindCheck> {
        let now = self.observed(self.now);
        let blind = |check: &Check| {
            Some(BlindCheck {
                key: check.key,
                name: check.name.clone(),
                blindness: check.blindness()?,
                blind_spot: check.blind_spot.clone()?,
                passed_ms: check.blind_since.map_or(0, |since| whole_ms(now - since.min(now))),
            })
        };
        self.view(id).checks().filter_map(blind).take(REPORTED_CHECKS).collect()
    }

    /// The time of grace goes on, unless a message has come here with the values.
    pub(crate) fn continue_blindness(&mut self, id: Id, all: Vec<BlindCheck>, has_message: bool) {
        let now = self.observed(self.now);
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        for BlindCheck { key, name, blind_spot, blindness, passed_ms } in
            all.into_iter().take(REPORTED_CHECKS)
        {
            if !has_message && checks.iter().all(|check| check.key != key) {
                checks.push(Check::new(key));
            }
            let is_blind = |check: &&mut Check| {
                check.key == key && (!has_message || check.blindness().is_some())
            };
            let Some(check) = checks.iter_mut().find(is_blind) else { continue };
            check.name = cut(&name);
            check.blind_spot = Some(cut(&blind_spot));
            check.blindness = Some(blindness);
            check.blind_since = Some(now - Duration::from_millis(passed_ms.min(now.ms())));
        }
        self.keep_checks(id, checks);
    }

    pub(crate) fn set_checks(&mut self, id: Id, mut checks: Vec<Check>) {
        // Another node has applied the pauses of its devices.
        for check in checks.iter_mut().filter(|_| !self.at(id).is_remote()) {
            check.is_paused = self.is_check_paused(id, &check.name);
        }
        match failures(checks.iter()) {
            Some(note) => self.set_fault(id, Cause::Check, &note),
            None => self.clear_fault(id, Cause::Check),
        }
        self.keep_checks(id, checks);
    }

    pub(crate) fn count_checks_as_announced(&mut self, id: Id) {
        let checks = self.checks.get_mut(&id).into_iter().flatten();
        checks.for_each(|check| check.is_announced = check.fails());
    }

    /// The sentence about the checks that have changed since the last event.
    pub(crate) fn take_check_news(&mut self, id: Id) -> Option<(String, Turn)> {
        let checks = self.checks.get_mut(&id)?;
        let began = failures(checks.iter().filter(|check| !check.is_announced));
        let ended = checks.iter().filter(|check| check.has_ended());
        let is_removal = ended.clone().all(|check| check.is_removed || check.has_failed());
        let ended: Vec<&str> = ended.map(|check| &*check.name).collect();
        let ended = ended.join(" and the check ");
        checks.iter_mut().for_each(|check| check.is_announced = check.fails());
        Some(match (began, &*ended) {
            (None, "") => return None,
            (None, _) if is_removal => {
                (format!("Is no longer judged by the check {ended}"), Turn::Removed)
            }
            (None, _) => (format!("No longer fails the check {ended}"), Turn::Ended),
            (Some(began), "") => (format!("Fails the check {began}"), Turn::Began),
            (Some(began), _) => {
                (format!("Fails the check {began}; no longer fails the check {ended}"), Turn::Began)
            }
        })
    }

    pub(crate) fn restore_checks(&mut self, id: Id, mut checks: Vec<Check>) {
        for held in checks.iter_mut().filter_map(|check| check.held.as_deref_mut()) {
            if let Some(date_ms) = held.since_date_ms.take() {
                held.since = self.observed(self.monotonic(date_ms).min(self.now));
            }
        }
        self.keep_checks(id, checks);
    }

    pub(crate) fn keep_checks(&mut self, id: Id, mut checks: Vec<Check>) {
        if !checks.is_empty() {
            checks.shrink_to_fit();
            self.checks.insert(id, checks);
        }
    }

    /// The row of an earlier release has the first failing check in a note, as `NAME: VALUES`.
    pub(crate) fn restore_noted_check(&mut self, id: Id) {
        let Some((name, values)) = self.note(id, Some(Cause::Check)).split_once(": ") else {
            return;
        };
        let name = name.to_owned();
        let failure = Some(values.to_owned());
        self.keep_checks(
            id,
            vec![Check { name, failure, is_announced: true, ..Check::new(NO_KEY) }],
        );
    }
}

impl<'a> Thing<'a> {
    /// The names of the checks that fail.
    pub fn failing_checks(self) -> impl Iterator<Item = &'a str> {
        self.checks().filter(|check| check.fails()).map(|check| &*check.name)
    }

    /// The text that follows the words "Fails the check", and the keys of the failing checks with this name.
    pub(crate) fn failure_of(self, name: &str) -> (String, Vec<u32>) {
        let named = || self.checks().filter(|check| check.name == name && check.fails());
        (failures(named()).unwrap_or_default(), named().map(|check| check.key).collect())
    }

    /// Whether its messages fail a check, lack the values for one, or stay out.
    pub fn has_bad_values(self) -> bool {
        matches!(self.entry.verdict.cause, Some(Cause::Check | Cause::Silent | Cause::Stuck))
            || self.failing_checks().next().is_some()
            || !self.unread_values().is_empty()
    }

    /// A sentence for each check that would notice no failure.
    pub(crate) fn blind_checks(self) -> impl Iterator<Item = &'a str> {
        self.checks().filter_map(|check| check.blind_spot.as_deref())
    }

    pub(crate) fn checks(self) -> impl Iterator<Item = &'a Check> {
        self.health.checks.get(&self.id).into_iter().flatten()
    }
}

/// While an edit reaches the members one by one, a site has both versions of a check. The new one goes on with the alarm of the old.
fn hand_failures_on(checks: &mut [Check], keys: &[u32]) {
    for old in 0..checks.len() {
        if checks[old].failure.is_none() || keys.contains(&checks[old].key) {
            continue;
        }
        let is_heir = |it: &Check| {
            let is_false = it.failure.is_some() || (it.held.is_some() && it.recovery.is_none());
            it.name == checks[old].name && keys.contains(&it.key) && is_false
        };
        let Some(new) = checks.iter().position(is_heir) else { continue };
        let failure = checks[old].failure.take();
        checks[new].is_announced |= std::mem::take(&mut checks[old].is_announced);
        checks[new].failure = checks[new].failure.take().or(failure);
    }
}

/// The failing ones of these checks, to follow the words "Fails the check".
fn failures<'a>(checks: impl Iterator<Item = &'a Check>) -> Option<String> {
    let text = |check: &Check| {
        let recovery = if check.recovery.is_some() { " (recovering)" } else { "" };
        Some(format!("{}: {}{recovery}", check.name, check.failure.as_ref()?))
    };
    let all: Vec<String> = checks.filter(|check| check.fails()).filter_map(text).collect();
    (!all.is_empty()).then(|| all.join("; and the check "))
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(FAILURE_BYTES)].replace(char::is_control, " ")
}
