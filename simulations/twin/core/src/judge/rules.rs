//! The checks of rules that depend on time: windows, hold times, ticks and means.

use std::collections::BTreeSet;

use super::actions::{Due, Seen, Series, Timing};
use super::allowed::TIME_ERROR;
use super::readings::prompt;
use super::{Case, Excuse, Flaw, moment, shown};
use crate::names::{self, SINK};
use crate::plan::{Fault, Harm, SITE};
use crate::record::Row;
use crate::time::{DAY, MINUTE, Ms, SECOND, Span};
use crate::world::{self, Device, HOLD, PERIOD, Role, WINDOW};

/// A mean may differ by so many kilowatts from the world's, because a poll can miss the edge of a second.
const MEAN_ERROR: i64 = 5;
/// A node counts up to 4 s of a freeze, and the lab moves in steps.
const FREEZE_COUNTED: Ms = 5 * SECOND;

impl Case<'_> {
    /// Each reading of the counter must count in exactly one result.
    pub(super) fn check_windows(&mut self) {
        let Some(counter) = self.world.with_role(Role::Counter).next() else { return };
        for rule in names::RULES_OF_WINDOWS {
            let subjects = [rule, SINK];
            let name = format!("windows of {rule}");
            let series = Series { timing: Timing::Calendar, ..prompt(name, &subjects) };
            let mut seen = Vec::new();
            let mut closed = BTreeSet::new();
            for row in self.rows_on(&names::results_of(rule)) {
                let counted = self.check_window(&series.name, counter, row, &mut closed);
                seen.extend(counted.into_iter().map(|key| Seen { key, at: row.arrived }));
            }
            let due = |(at, _): (Ms, i64)| {
                let end = window_of(at).until;
                let excuse = self.excuse_for_reading(counter, at).or(self.once(window_of(at)));
                Due { cause: Span { from: at, until: Ms::MAX }, ..Due::new(at, end, excuse) }
            };
            let dues: Vec<_> = self.world.readings(counter).into_iter().map(due).collect();
            self.compare(&series, &dues, &seen);
        }
    }

    /// The rule fires once in each episode that outlasts the hold time, and the row names the deciding reading.
    pub(super) fn check_holds(&mut self) {
        let rows = self.rows_on(&names::results_of(names::RULE_HOLD));
        for device in self.world.with_role(Role::Pressure) {
            let subjects = [names::RULE_HOLD, SINK];
            let name = format!("stops for {}", device.name);
            let series = Series { timing: Timing::Wait, slack: PERIOD, ..prompt(name, &subjects) };
            let mut seen = Vec::new();
            for row in rows.iter().filter(|row| row.payload["device"] == device.name) {
                let at = row.number("/n").unwrap_or(-1) * SECOND;
                let episode = device.episodes.iter().find(|episode| episode.has(at));
                let from = episode.map_or(at, |episode| episode.from);
                self.require(at - from >= HOLD, Flaw::Early, || {
                    let held = shown(at - from);
                    format!("{}: the hold time ended at {}, after {held}", series.name, shown(at))
                });
                self.check_date(&series.name, Some(row.date), row.is_uncertain, moment(at));
                seen.push(Seen { key: from, at: row.arrived });
            }
            let due = |episode: &Span| {
                let at = device.next_turn(device.next_turn(episode.from) + HOLD);
                Due { key: episode.from, at, cause: *episode, if_missing: None }
            };
            let long = device.episodes.iter().filter(|episode| episode.length() > HOLD);
            let dues: Vec<_> = long.map(due).collect();
            self.compare(&series, &dues, &seen);
        }
    }

    /// Each rule writes its register once in each episode that outlasts the hold time.
    pub(super) fn check_wired_holds(&mut self) {
        let episodes = self.world.gauge_episodes();
        for (rule, register) in names::WIRED_HOLDS {
            let subjects = [rule];
            let series = prompt(format!("trips of {rule}"), &subjects);
            let series = Series { timing: Timing::Wait, is_local: true, slack: PERIOD, ..series };
            let trip = |(at, _)| {
                let episode = episodes.iter().rfind(|episode| episode.from <= at);
                Seen { key: episode.map_or(at, |episode| episode.from), at }
            };
            let seen: Vec<_> = self.signals(register).into_iter().map(trip).collect();
            let long = episodes.iter().filter(|episode| episode.length() > HOLD);
            let dues: Vec<_> =
                long.map(|episode| self.due_trip(&series, *episode, &seen)).collect();
            for trip in &seen {
                let due = dues.iter().find(|due| due.key == trip.key);
                let from = due.map_or(trip.key, |due| due.cause.from);
                let held = self.observed(Span { from, until: trip.at });
                self.require(held >= HOLD, Flaw::Early, || {
                    let [at, held] = [trip.at, held].map(shown);
                    format!("{}: the hold time ended at {at}, after {held}", series.name)
                });
            }
            self.forget_calm_times(&series);
            self.compare(&series, &dues, &seen);
        }
    }

    pub(super) fn check_ticks(&mut self) {
        let minutes = self.world.span().widened(-MINUTE, 0).every(MINUTE).collect();
        self.check_pulses(names::RULE_MINUTE, names::DOSE_MINUTE, MINUTE, minutes);
        self.check_pulses(names::RULE_DAY, names::DOSE_DAY, DAY, vec![self.world.midnight]);
    }

    pub(super) fn check_means(&mut self) {
        let rows = self.rows_on(&names::results_of(names::RULE_MEAN));
        for window in self.world.span().every(WINDOW).map(window_of) {
            let samples = window.every(SECOND).map(|at| i64::from(world::power_of_press(at)));
            let truth = samples.sum::<i64>() / (WINDOW / SECOND);
            let end = self.world.date(window.until);
            let row = rows.iter().find(|row| row.number("/ends") == Some(end));
            let mean = row.and_then(|row| row.number("/mean"));
            if mean.is_some_and(|mean| (mean - truth).abs() <= MEAN_ERROR) {
                self.agree();
                continue;
            }
            let is_marked = row.map_or(self.has_wrong_clock(window.until), |it| it.has_any_mark());
            let excuse = self.gap(window).or(self.uncertain_time(is_marked));
            self.differ(excuse, Flaw::WrongValue, || {
                format!("the mean until {} is {mean:?}, and truly {truth}", shown(window.until))
            });
        }
    }

    /// Checks one result, and returns the times of its readings. `closed` has the windows with an unmarked result.
    fn check_window(
        &mut self,
        name: &str,
        counter: &Device,
        row: &Row,
        closed: &mut BTreeSet<Ms>,
    ) -> Vec<Ms> {
        let number = |pointer| row.number(pointer).unwrap_or(-1);
        let first = number("/oldest") * SECOND;
        let last = number("/newest") * SECOND;
        if first >= self.world.length {
            return Vec::new();
        }
        let sent = self.record.sent.iter().filter(|sent| sent.device == counter.name);
        let counted: Vec<_> =
            sent.map(|it| it.at).filter(|at| (first..=last).contains(at)).collect();
        let sum: i64 = counted.iter().filter_map(|at| counter.reading(*at)).sum();
        let adds_up = (number("/readings"), number("/total")) == (counted.len() as i64, sum);
        self.require(adds_up, Flaw::WrongValue, || format!("{name}: {} is not {sum}", row.payload));

        let window = window_of(first);
        let is_marked = row.has_any_mark();
        self.check_date(name, row.number("/ends"), is_marked, moment(window.until));
        // The edges of a marked window are wrong times.
        let is_whole = window.has(last) && (is_marked || closed.insert(window.from));
        if is_whole && row.arrived >= window.until - TIME_ERROR {
            self.agree();
        } else {
            let excuse = self.uncertain_time(is_marked).or(self.once(window));
            self.differ(excuse, Flaw::Extra, || {
                let arrived = shown(row.arrived);
                format!(
                    "{name}: {} at {arrived} is not one whole window, and has no mark",
                    row.payload
                )
            });
        }
        counted.into_iter().filter(|at| *at < self.world.length).collect()
    }

    /// A restart before the trip starts the hold time from zero, because the value may have changed.
    fn due_trip(&self, series: &Series<'_>, episode: Span, seen: &[Seen]) -> Due {
        let starting = |from| Due {
            key: episode.from,
            at: from + HOLD + PERIOD / 2,
            cause: Span { from, ..episode },
            if_missing: None,
        };
        let is_restart =
            |it: &&Fault| it.node == SITE && it.harm.stops_node() && it.harm != Harm::Freeze;
        let mut due = starting(episode.from);
        for down in self.plan.faults.iter().filter(is_restart).map(|fault| fault.span) {
            let wait = Span { from: due.cause.from, until: self.end_of_wait(series, &due, due.at) };
            let has_tripped = seen.iter().any(|trip| trip.key == due.key && trip.at < down.until);
            if down.overlaps(wait) && !has_tripped {
                due = starting(down.until);
            }
        }
        due
    }

    /// The most that the site may have counted of this time.
    fn observed(&self, span: Span) -> Ms {
        let freezes =
            self.plan.faults.iter().filter(|it| it.node == SITE && it.harm == Harm::Freeze);
        let frozen = freezes.map(|it| it.span.until.min(span.until) - it.span.from.max(span.from));
        span.length() - frozen.map(|time| (time - FREEZE_COUNTED).max(0)).sum::<Ms>()
    }

    /// A timer's rule writes a register, which sees the true moment of each tick.
    fn check_pulses(&mut self, rule: &str, register: &str, period: Ms, ticks: Vec<Ms>) {
        let subjects = [rule, "doser"];
        let name = format!("pulses of {rule}");
        let series = Series { timing: Timing::Calendar, is_local: true, ..prompt(name, &subjects) };
        let compared = self.world.span().widened(-MINUTE / 2, -MINUTE / 2);
        let pulses = self.signals(register).into_iter().filter(|(at, _)| compared.has(*at));
        let seen: Vec<_> = pulses.map(|(at, _)| Seen { key: 0, at }).collect();
        let due = |at: Ms| {
            // Under an uncertain date, a tick within half a period before the true one stands for it.
            let is_near = |it: &Seen| (at - period / 2..at - TIME_ERROR).contains(&it.at);
            let has_fired = seen.iter().any(|it| is_near(it) && self.has_wrong_clock(it.at));
            Due::new(0, at, self.gap(moment(at)).or(has_fired.then_some(Excuse::UncertainTime)))
        };
        let dues: Vec<_> = ticks.into_iter().map(due).collect();
        self.compare(&series, &dues, &seen);
    }
}

fn window_of(at: Ms) -> Span {
    Span::lasting(at - at.rem_euclid(WINDOW), WINDOW)
}
