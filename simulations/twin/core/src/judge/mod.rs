//! The judge. It holds the calm run against the world, and the disturbed run against the world and the calm run.
//!
//! `allowed` has the fixed list of differences, and `actions` pairs the due actions with the seen ones. The other
//! files turn one kind of far end into such actions.

mod actions;
mod alarms;
mod allowed;
#[cfg(test)]
mod ideal;
mod levels;
mod outputs;
mod readings;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use allowed::Excuse;

use crate::part::Part;
use crate::plan::Plan;
use crate::record::{Record, Row};
use crate::time::{Ms, SECOND, Span};
use crate::world::World;

#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    pub plan: &'a Plan,
    pub record: &'a Record,
}

#[derive(Debug, Clone, Default)]
pub struct Verdict {
    /// The comparisons of the disturbed run, with the excused and the failed ones.
    pub comparisons: u64,
    pub excused: BTreeMap<Excuse, u64>,
    pub failures: Vec<Failure>,
}

#[derive(Debug, Clone)]
pub struct Failure {
    pub is_of_calm_run: bool,
    /// `None` for a failure of a whole node.
    pub part: Option<Part>,
    pub flaw: Flaw,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    Missing,
    Extra,
    Early,
    Late,
    WrongValue,
    WrongTime,
    Crash,
}

pub fn judge(world: &World, calm: Run<'_>, disturbed: Run<'_>) -> Verdict {
    let mut first = Case::new(world, calm, None);
    first.check_all();
    let mut second = Case::new(world, disturbed, Some(first.done));
    second.check_all();
    second.verdict.failures.splice(..0, first.verdict.failures);
    second.verdict
}

/// The time of each action that a run has done, by its series and its place among the due actions.
type Done = BTreeMap<(String, usize), Ms>;

/// One run before the judge.
struct Case<'a> {
    world: &'a World,
    plan: &'a Plan,
    record: &'a Record,
    /// The rows without their repeats.
    rows: Vec<&'a Row>,
    /// `None` while the calm run itself is judged.
    calm: Option<Done>,
    done: Done,
    /// The part that is being checked.
    part: Option<Part>,
    verdict: Verdict,
}

impl<'a> Case<'a> {
    fn new(world: &'a World, run: Run<'a>, calm: Option<Done>) -> Self {
        Self {
            world,
            plan: run.plan,
            record: run.record,
            rows: Vec::new(),
            calm,
            done: Done::new(),
            part: None,
            verdict: Verdict::default(),
        }
    }

    fn check_all(&mut self) {
        for crash in &self.record.crashes {
            self.fail(Flaw::Crash, crash.clone());
        }
        self.drop_repeats();
        if self.calm.is_none() {
            self.check_calm_status();
        }
        let disturbance = self.plan.disturbance;
        for part in self.world.parts.iter().filter(|part| disturbance.can_test(**part)) {
            self.part = Some(*part);
            self.check(*part);
        }
    }

    fn check(&mut self, part: Part) {
        match part {
            Part::Rows => self.check_rows(),
            Part::Polls => self.check_polls(),
            Part::History => self.check_history(),
            Part::Presence => self.check_presence(),
            Part::Windows => self.check_windows(),
            Part::Holds => self.check_holds(),
            Part::WiredHolds => self.check_wired_holds(),
            Part::Ticks => self.check_ticks(),
            Part::Means => self.check_means(),
            Part::Alarms => self.check_alarms(),
            Part::Flapping => self.check_flapping(),
            Part::NodeAlarms => self.check_node_alarms(),
            Part::Relay => self.check_relay(),
            Part::Interlock => self.check_interlock(),
            Part::Tank => self.check_tank(),
            Part::Probe => self.check_probe(),
            Part::Shadows => self.check_shadows(),
            Part::Jobs => self.check_jobs(),
        }
    }

    fn drop_repeats(&mut self) {
        let mut first_of = BTreeMap::<&str, &Row>::new();
        for row in &self.record.rows {
            let Some(first) = first_of.get(row.id.as_str()) else {
                first_of.insert(&row.id, row);
                self.rows.push(row);
                continue;
            };
            let is_same = (&first.topic, &first.payload) == (&row.topic, &row.payload);
            let excuse = self.repeat(first.arrived, row.arrived).filter(|_| is_same);
            self.differ(excuse, Flaw::Extra, || {
                format!("the id {} came twice: {}", row.id, row.topic)
            });
        }
    }

    fn rows_on(&self, topic: &str) -> Vec<&'a Row> {
        self.rows.iter().copied().filter(|row| row.topic == topic).collect()
    }

    /// The time and the value of each signal with this name.
    fn signals(&self, name: &str) -> Vec<(Ms, i64)> {
        let signals = self.record.signals.iter().filter(|signal| signal.name == name);
        signals.map(|signal| (signal.at, signal.value)).collect()
    }

    /// A date must lie in `truth`, or have the mark.
    fn check_date(&mut self, what: &str, date: Option<i64>, is_marked: bool, truth: Span) {
        let Some(at) = date.map(|date| self.world.time_of(date)) else {
            return self
                .fail(Flaw::WrongTime, format!("{what} at {} has no time", shown(truth.from)));
        };
        if truth.widened(allowed::TIME_ERROR, allowed::TIME_ERROR).has(at) {
            return self.agree();
        }
        self.differ(self.uncertain_time(is_marked), Flaw::WrongTime, || {
            let error = shown(at - truth.from);
            format!(
                "{what} at {} has a time that is off by {error}, and no mark",
                shown(truth.from)
            )
        });
    }

    fn require(&mut self, holds: bool, flaw: Flaw, text: impl FnOnce() -> String) {
        if holds { self.agree() } else { self.fail(flaw, text()) }
    }

    fn agree(&mut self) {
        self.verdict.comparisons += 1;
    }

    fn differ(&mut self, excuse: Option<Excuse>, flaw: Flaw, text: impl FnOnce() -> String) {
        // The calm run has no fault, and so no excuse.
        match excuse.filter(|_| self.calm.is_some()) {
            Some(excuse) => {
                self.verdict.comparisons += 1;
                *self.verdict.excused.entry(excuse).or_default() += 1;
            }
            None => self.fail(flaw, text()),
        }
    }

    fn fail(&mut self, flaw: Flaw, text: String) {
        self.verdict.comparisons += 1;
        let is_of_calm_run = self.calm.is_none();
        self.verdict.failures.push(Failure { is_of_calm_run, part: self.part, flaw, text });
    }
}

fn moment(at: Ms) -> Span {
    Span::lasting(at, 1)
}

fn shown(at: Ms) -> String {
    format!("{} s", at / SECOND)
}
