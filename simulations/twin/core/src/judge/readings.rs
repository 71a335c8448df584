//! The checks of readings: rows of sensors and of polls, the history, and the last presence.

use super::actions::{Due, Seen, Series, Timing};
use super::allowed::DELAY;
use super::{Case, Excuse, Flaw, moment, shown};
use crate::names::{self, SINK};
use crate::plan::{Harm, Layout};
use crate::record::Row;
use crate::time::{MINUTE, Ms, SECOND, Span};
use crate::world::{Device, PERIOD, Role};

impl Case<'_> {
    pub(super) fn check_rows(&mut self) {
        for device in &self.world.devices {
            let rows = self.rows_on(&names::readings_of(device.name));
            let series = prompt(format!("rows of {}", device.name), &[SINK]);
            let due = |(at, _)| Due::new(at, at, self.excuse_for_reading(device, at));
            let dues: Vec<_> = self.world.readings(device).into_iter().map(due).collect();
            let readings = self.check_readings(&series.name, device, &rows);
            let seen: Vec<_> =
                readings.map(|(at, row)| Seen { key: at, at: row.arrived }).collect();
            self.compare(&series, &dues, &seen);
        }
    }

    pub(super) fn check_history(&mut self) {
        // A member exports the history of all members.
        let count = if self.plan.layout == Layout::Leaf { 2 } else { 1 };
        for (node, name) in self.plan.node_names().iter().enumerate().take(count) {
            let export = self.record.exports.get(node).map_or(&[][..], Vec::as_slice);
            for device in &self.world.devices {
                let topic = names::readings_of(device.name);
                let rows: Vec<_> = export.iter().filter(|row| row.topic == topic).collect();
                let series = prompt(format!("history of {} at {name}", device.name), &["history"]);
                let due = |(at, _)| {
                    let excuse = self.excuse_for_reading(device, at);
                    Due::new(at, at, excuse.or_else(|| self.unwritten_minute(node, at)))
                };
                let dues: Vec<_> = self.world.readings(device).into_iter().map(due).collect();
                let readings = self.check_readings(&series.name, device, &rows);
                let seen: Vec<_> = readings.map(|(at, _)| Seen { key: at, at }).collect();
                self.compare(&series, &dues, &seen);
            }
        }
    }

    /// The meter's register holds the true second, so each row says when it was really read.
    pub(super) fn check_polls(&mut self) {
        let span = self.world.span().widened(-SECOND, 0);
        let mut reads = self.signals(names::METER);
        reads.retain(|(at, _)| span.has(*at));
        for from in span.widened(0, -DELAY - PERIOD).every(PERIOD) {
            let stretch = Span::lasting(from, PERIOD + DELAY);
            if reads.iter().any(|(at, _)| stretch.has(*at)) {
                self.agree();
                continue;
            }
            let excuse = self.gap(stretch).or_else(|| self.problem(&["meter"], from));
            self.differ(excuse, Flaw::Missing, || format!("no poll follows {}", shown(from)));
        }
        self.check_copies(names::RULE_POLLS, &reads, "/values/second", "/timestamp");
        self.check_copies(names::RULE_VALUES, &reads, "/value", "/time_ms");
    }

    pub(super) fn check_presence(&mut self) {
        let end = self.world.length;
        for device in self.world.with_role(Role::Presence).filter(|it| it.dies.is_none()) {
            let rows = self.rows_on(&names::presence_of(device.name));
            // A table of latest values goes by the time of the rows.
            let last = rows.iter().max_by_key(|row| row.date).map(|row| &row.payload);
            self.require(last.is_some_and(|last| last == "online"), Flaw::WrongValue, || {
                format!(
                    "{} is connected at {}, and its last row is {last:?}",
                    device.name,
                    shown(end)
                )
            });
        }
    }

    /// A reading that its node has acknowledged is owed.
    pub(super) fn excuse_for_reading(&self, device: &Device, at: Ms) -> Option<Excuse> {
        let sent = self.record.sent.iter().find(|it| it.at == at && it.device == device.name);
        self.gap(moment(at)).filter(|_| !sent.is_some_and(|sent| sent.is_acknowledged))
    }

    /// The history is written once a minute, so the gap of a power cut begins a minute earlier there.
    fn unwritten_minute(&self, node: usize, at: Ms) -> Option<Excuse> {
        let mut cuts = self.plan.faults.iter().filter(|fault| fault.harm == Harm::PowerCut);
        let is_lost = cuts.any(|cut| {
            let is_own = cut.node == node || self.plan.layout == Layout::Members;
            is_own && Span::lasting(cut.span.from, 0).widened(MINUTE + DELAY, 1).has(at)
        });
        is_lost.then_some(Excuse::Gap)
    }

    /// Checks the values and the times. Returns the compared rows, each with the true time of its reading.
    fn check_readings<'r>(
        &mut self,
        name: &str,
        device: &Device,
        rows: &[&'r Row],
    ) -> impl Iterator<Item = (Ms, &'r Row)> + use<'r> {
        let mut readings = Vec::new();
        for row in rows {
            let at = row.number("/n").unwrap_or(-1) * SECOND;
            if at >= self.world.length {
                continue;
            }
            let is_true = device.reading(at).is_some_and(|value| row.number("/v") == Some(value));
            self.require(is_true, Flaw::WrongValue, || format!("{name}: {}", row.payload));
            self.check_date(name, Some(row.date), row.is_uncertain, moment(at));
            readings.push((at, *row));
        }
        readings.into_iter()
    }

    /// A rule copies each poll or value to the sink. `second` and `date` point into its payload.
    fn check_copies(&mut self, rule: &str, reads: &[(Ms, i64)], second: &str, date: &str) {
        let subjects = ["meter", rule, SINK];
        let series = prompt(format!("rows of {rule}"), &subjects);
        let mut seen = Vec::new();
        for row in self.rows_on(&names::results_of(rule)) {
            // A device that stops has a last record without values.
            let Some(key) = row.number(second) else { continue };
            if !(1..self.world.length / SECOND).contains(&key) {
                continue;
            }
            let truth = Span::lasting(key * SECOND, SECOND);
            self.check_date(&series.name, Some(row.date), row.is_uncertain, truth);
            let payload = format!("payloads of {rule}");
            self.check_date(&payload, row.number(date), row.has_any_mark(), truth);
            seen.push(Seen { key, at: row.arrived });
        }
        self.forget_calm_times(&series);
        let due = |(at, second): &(Ms, i64)| Due::new(*second, *at, self.gap(moment(*at)));
        let dues: Vec<_> = reads.iter().map(due).collect();
        self.compare(&series, &dues, &seen);
    }
}

pub(super) fn prompt<'a>(name: String, subjects: &'a [&'a str]) -> Series<'a> {
    Series { name, subjects, timing: Timing::Prompt, is_local: false, slack: 0 }
}
