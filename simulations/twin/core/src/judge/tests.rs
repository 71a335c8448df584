//! Each check fails on a planted record, and each allowed difference passes.

use serde_json::json;

use super::ideal::{alarm, ideal, row};
use super::*;
use crate::disturbance::Disturbance;
use crate::names;
use crate::part::PARTS;
use crate::plan::{CLOUD, Fault, Harm, Layout, SITE};
use crate::record::{Problem, Signal};
use crate::time::{HOUR, MINUTE};
use crate::world::{CYCLE, Role};

const INLET: &str = "site/dev/site-inlet/data";
const WINDOWS: &str = "site/out/count-at-site";
const STOPS: &str = "site/out/dry-run";
const POLLS: &str = "site/out/copy-polls";

#[test]
fn an_ideal_run_passes_without_an_excuse() {
    for seed in 0..4 {
        let verdict = Trial::with_seed(seed, &PARTS.map(|(part, ..)| part)).verdict();
        assert!(verdict.failures.is_empty() && verdict.excused.is_empty(), "{verdict:?}");
        assert!(verdict.comparisons > 3_000);
    }
}

#[test]
fn a_row_must_come_once_and_in_time_with_its_value_and_its_time() {
    let trial = Trial::of(Part::Rows);
    trial.clone().without(INLET, 9).fails(Flaw::Missing);
    trial.clone().copied(INLET, 9, "new").fails(Flaw::Extra);
    trial.clone().changed(INLET, 9, |row| row.arrived += 11 * SECOND).fails(Flaw::Late);
    trial.clone().changed(INLET, 9, |row| row.payload["v"] = json!(7)).fails(Flaw::WrongValue);
    trial.changed(INLET, 9, |row| row.date -= HOUR).fails(Flaw::WrongTime);
}

#[test]
fn a_wrong_time_is_allowed_with_the_mark_and_never_in_the_calm_run() {
    let mut trial = Trial::of(Part::Rows).changed(INLET, 9, |row| {
        row.date -= HOUR;
        row.is_uncertain = true;
    });
    trial.is_excused(Excuse::UncertainTime);
    std::mem::swap(&mut trial.calm, &mut trial.record);
    assert!(trial.verdict().failures[0].is_of_calm_run);
}

#[test]
fn a_delay_ends_15_s_after_a_fault_on_the_path() {
    let cut = Trial::of(Part::Rows).fault(SITE, Harm::Cut, 80, 200);
    cut.clone().changed(INLET, 9, |row| row.arrived = 215 * SECOND).is_excused(Excuse::Delay);
    cut.changed(INLET, 9, |row| row.arrived = 216 * SECOND).fails(Flaw::Late);
}

#[test]
fn only_a_gap_of_its_own_node_excuses_a_reading_and_never_an_acknowledged_one() {
    let mut trial = Trial::of(Part::Rows).without(INLET, 9);
    trial.clone().fault(SITE, Harm::PowerCut, 80, 110).fails(Flaw::Missing);
    trial.record.sent.iter_mut().for_each(|sent| sent.is_acknowledged = false);
    trial.clone().fault(SITE, Harm::PowerCut, 80, 110).is_excused(Excuse::Gap);
    trial.clone().fault(CLOUD, Harm::PowerCut, 80, 110).fails(Flaw::Missing);
    trial.fault(SITE, Harm::Cut, 80, 110).fails(Flaw::Missing);
}

#[test]
fn a_repeat_needs_the_same_id_and_a_fault() {
    let trial = Trial::of(Part::Rows);
    trial.clone().copied(INLET, 9, "").fails(Flaw::Extra);
    let restarted = trial.fault(CLOUD, Harm::Restart, 80, 110);
    restarted.clone().copied(INLET, 9, "").is_excused(Excuse::Repeat);
    restarted.copied(INLET, 9, "new").fails(Flaw::Extra);
}

#[test]
fn a_problem_excuses_only_a_missing_action_that_it_names_within_a_minute() {
    let missing = Trial::of(Part::Rows).without(INLET, 9);
    missing.clone().problem(120, "sink archive: fails").is_excused(Excuse::Problem);
    missing.clone().problem(120, "site site: is away").fails(Flaw::Missing);
    missing.problem(200, "sink archive: fails").fails(Flaw::Missing);
    Trial::of(Part::Rows).copied(INLET, 9, "new").problem(120, "sink archive").fails(Flaw::Extra);
}

#[test]
fn polls_must_go_on_and_have_the_true_time_in_their_payloads() {
    let mut trial = Trial::of(Part::Polls);
    trial
        .clone()
        .changed(POLLS, 9, |row| row.payload["timestamp"] = json!(9))
        .fails(Flaw::WrongTime);
    trial.clone().without(POLLS, 9).fails(Flaw::Missing);
    let pause = Span::lasting(MINUTE, MINUTE);
    trial.record.signals.retain(|signal| !pause.has(signal.at));
    trial.record.rows.retain(|row| !pause.has(row.arrived));
    trial.fails(Flaw::Missing);
}

#[test]
fn the_history_keeps_all_but_the_minute_before_a_power_cut() {
    let mut trial = Trial::of(Part::History);
    trial.record.exports[SITE].retain(|row| !(90..100).contains(&row.number("/n").unwrap()));
    trial.clone().fault(SITE, Harm::PowerCut, 120, 150).is_excused(Excuse::Gap);
    trial.clone().fault(SITE, Harm::PowerCut, 200, 230).fails(Flaw::Missing);
    trial.fault(SITE, Harm::Restart, 120, 150).fails(Flaw::Missing);
}

#[test]
fn a_window_counts_each_reading_once_and_closes_at_its_true_end() {
    let trial = Trial::of(Part::Windows);
    trial.clone().without(WINDOWS, 1).fails(Flaw::Missing);
    trial.clone().copied(WINDOWS, 1, "new").fails(Flaw::Extra);
    trial
        .clone()
        .changed(WINDOWS, 1, |row| row.payload["readings"] = json!(7))
        .fails(Flaw::WrongValue);
    trial
        .clone()
        .changed(WINDOWS, 1, |row| row.payload["total"] = json!(7))
        .fails(Flaw::WrongValue);
    trial.clone().changed(WINDOWS, 1, |row| row.payload["ends"] = json!(7)).fails(Flaw::WrongTime);
    let early = trial.changed(WINDOWS, 1, |row| row.arrived -= 20 * SECOND);
    early.fails(Flaw::Extra);
    early.changed(WINDOWS, 1, |row| row.is_uncertain = true).is_excused(Excuse::UncertainTime);
}

#[test]
fn a_hold_time_never_ends_early_and_a_gap_adds_once() {
    let trial = Trial::of(Part::Holds);
    trial.clone().without(STOPS, 0).fails(Flaw::Missing);
    trial.clone().copied(STOPS, 0, "new").fails(Flaw::Extra);
    let start = trial.world.devices[0].episodes[0].from / SECOND;
    let moved = |by: i64| {
        let trial = trial.clone().fault(SITE, Harm::Restart, start + 30, start + 70);
        trial.changed(STOPS, 0, |row| {
            row.payload["n"] = json!(row.number("/n").unwrap() + by);
            row.date += by * SECOND;
            row.arrived += by * SECOND;
        })
    };
    moved(-60).fails(Flaw::Early);
    moved(40).is_excused(Excuse::Delay);
    moved(80).fails(Flaw::Late);
}

#[test]
fn a_hold_time_on_a_wired_value_ends_once_and_only_a_restart_starts_it_from_zero() {
    let trial = Trial::of(Part::WiredHolds);
    let start = trial.world.gauge_episodes()[0].from / SECOND;
    let register = names::WIRED_HOLDS[0].1;
    trial.clone().silenced(register).fails(Flaw::Missing);
    let restarted = trial.clone().fault(SITE, Harm::Restart, start + 130, start + 140);
    restarted.signal(start + 270, register, 1).fails(Flaw::Extra);
    let tripped = |node, harm, after: i64| {
        let mut trial = trial.clone().fault(node, harm, start + 60, start + 80);
        let first = trial.record.signals.iter_mut().filter(|it| it.at / SECOND == start + 125);
        first.for_each(|trip| trip.at = (start + after) * SECOND);
        trial
    };
    assert!(tripped(SITE, Harm::PowerCut, 210).verdict().failures.is_empty());
    tripped(SITE, Harm::PowerCut, 204).fails(Flaw::Early);
    tripped(SITE, Harm::PowerCut, 250).fails(Flaw::Late);
    tripped(CLOUD, Harm::PowerCut, 210).fails(Flaw::Late);
    tripped(SITE, Harm::Freeze, 155).is_excused(Excuse::Delay);
    tripped(SITE, Harm::Freeze, 139).fails(Flaw::Early);
    tripped(SITE, Harm::Freeze, 210).fails(Flaw::Late);
    let step = Harm::WrongClock { by: HOUR, is_set_right: true };
    tripped(SITE, step, 124).fails(Flaw::Early);
    tripped(SITE, step, 155).fails(Flaw::Late);
}

#[test]
fn a_tick_fires_once() {
    let trial = Trial::of(Part::Ticks);
    let midnight = trial.world.midnight / SECOND;
    let twice = trial.clone().signal(midnight + 30, names::DOSE_DAY, 1);
    let wrong_clock = Harm::WrongClock { by: -HOUR, is_set_right: true };
    twice.clone().fault(SITE, wrong_clock, midnight + 5, midnight + 30).fails(Flaw::Extra);
    let mut twice = twice.fault(CLOUD, Harm::Cut, midnight - 5, midnight + 30);
    twice.fails(Flaw::Extra);
    twice.plan.disturbance = Disturbance::Once;
    twice.is_excused(Excuse::Once);
    let never = trial.silenced(names::DOSE_DAY);
    never.clone().fault(SITE, wrong_clock, midnight - 5, midnight + 30).fails(Flaw::Missing);
    never.fault(SITE, Harm::Freeze, midnight - 5, midnight + 30).is_excused(Excuse::Gap);
}

#[test]
fn a_wrong_clock_at_the_hub_excuses_no_tick_at_the_site() {
    let trial = Trial::of(Part::Ticks).silenced(names::DOSE_DAY);
    let midnight = trial.world.midnight / SECOND;
    let late = trial.signal(midnight + 30, names::DOSE_DAY, 1);
    let wrong_clock = Harm::WrongClock { by: -HOUR, is_set_right: true };
    late.clone().fault(SITE, wrong_clock, midnight - 5, midnight + 30).is_excused(Excuse::Delay);
    late.fault(CLOUD, wrong_clock, midnight - 5, midnight + 30).fails(Flaw::Late);
}

#[test]
fn alarms_have_the_sequence_and_the_times_of_the_world() {
    let trial = Trial::of(Part::Alarms);
    let changed = |change: fn(&mut Row)| trial.clone().changed(names::ALARMS, 0, change);
    changed(|row| row.arrived -= MINUTE).fails(Flaw::Early);
    changed(|row| row.arrived += MINUTE).fails(Flaw::Late);
    changed(|row| row.payload["since"] = json!(7)).fails(Flaw::WrongTime);
    trial.clone().without(names::ALARMS, 0).fails(Flaw::Missing);
    trial
        .clone()
        .without(names::ALARMS, 1)
        .fault(SITE, Harm::Restart, 200, 210)
        .fails(Flaw::Missing);
    trial.clone().alarm(names::MOTE, 100, "down").alarm(names::MOTE, 110, "ok").fails(Flaw::Extra);
}

#[test]
fn an_alarm_may_wait_only_while_each_status_names_its_device() {
    let trial = Trial::of(Part::Alarms);
    let death = trial.world.with_role(Role::Mote).next().unwrap().dies.unwrap() / SECOND;
    let mut late = trial.fault(SITE, Harm::Restart, death + 20, death + 40);
    late.record.rows.retain(|row| row.payload["device"] != names::MOTE);
    let never = late.clone();
    let late = late.alarm(names::MOTE, death + 195, "down");
    let listed = |trial: &Trial, times: &[i64], cause: &str| {
        let text = format!("{}: {cause}", names::MOTE);
        times.iter().fold(trial.clone(), |trial, at| trial.problem(death + at, &text))
    };
    let always = [80, 100, 120, 140, 160, 180];
    let overdue = "has not been heard since this node was down or frozen";
    late.fails(Flaw::Late);
    listed(&late, &always, overdue).is_excused(Excuse::Problem);
    listed(&late, &always, "down (silent)").fails(Flaw::Late);
    listed(&late, &always, "is down, in new words").fails(Flaw::Late);
    listed(&late, &[100, 120, 160, 180], overdue).fails(Flaw::Late);
    listed(&late, &[100, 120, 140], overdue).fails(Flaw::Late);
    listed(&never, &always, overdue).fails(Flaw::Missing);
}

#[test]
fn a_dead_device_and_a_dead_member_end_as_down() {
    Trial::of(Part::Flapping).alarm(names::PLUG, 1_300, "ok").fails(Flaw::Missing);
    let mut trial = Trial::of(Part::NodeAlarms).fault(CLOUD, Harm::PowerCut, 100, 190);
    trial.plan.layout = Layout::Members;
    let trial = trial.alarm("cloud", 115, "down");
    assert!(trial.verdict().failures.is_empty());
    trial.alarm("cloud", 130, "ok").fails(Flaw::Missing);
}

#[test]
fn the_last_presence_of_a_connected_device_is_online() {
    let mut trial = Trial::of(Part::Presence);
    let will = row(&trial.world, MINUTE, names::presence_of(names::LAMP), json!("offline"));
    trial.record.rows.push(will);
    trial.fails(Flaw::WrongValue);
}

#[test]
fn a_relay_may_rest_only_during_a_gap() {
    let off = Trial::of(Part::Relay).fault(SITE, Harm::Restart, 80, 110).signal(111, names::FAN, 0);
    off.fails(Flaw::Missing);
    off.signal(120, names::FAN, 1).is_excused(Excuse::SafeValue);
    let pulse = Trial::of(Part::Relay).signal(222, names::FAN, 1).signal(224, names::FAN, 0);
    pulse.problem(230, "fan: is failing").fails(Flaw::Extra);
}

#[test]
fn pump_tank_heater_and_mean_face_the_truth() {
    Trial::of(Part::Interlock).signal(186, names::PUMP, 1).fails(Flaw::Extra);
    Trial::of(Part::Interlock).silenced(names::PUMP).fails(Flaw::Missing);
    let overflow = Trial::of(Part::Tank).signal(130, names::OVERFLOW, 1);
    overflow.fails(Flaw::Missing);
    assert!(overflow.problem(120, "pump: a command is unconfirmed").verdict().failures.is_empty());
    Trial::of(Part::Probe).signal(125, names::HEATER, 1).fails(Flaw::Extra);
    let mean = |row: &mut Row| row.payload["mean"] = json!(79.6);
    Trial::of(Part::Means).changed("site/out/mean-power", 1, mean).fails(Flaw::WrongValue);
}

#[test]
fn an_older_order_never_returns_and_a_job_runs_once_on_its_targets() {
    let cut = Trial::of(Part::Shadows).fault(SITE, Harm::Cut, 90, 150);
    cut.signal(155, names::MOTOR, 1).signal(158, names::MOTOR, 2).fails(Flaw::Extra);
    let [worker, _, latecomer] = names::WORKERS;
    Trial::of(Part::Jobs).signal(400, worker, 1).fails(Flaw::Extra);
    Trial::of(Part::Jobs).signal(2 * CYCLE / SECOND, latecomer, 1).fails(Flaw::Extra);
    Trial::of(Part::Jobs).silenced(worker).fails(Flaw::Missing);
}

#[test]
fn no_node_crashes_and_the_calm_status_names_only_faults_of_the_world() {
    let mut trial = Trial::of(Part::Alarms);
    let harmed = trial.world.with_role(Role::Door).next().unwrap().name;
    trial.calm.problems.push(problem(0, &format!("{harmed}: is silent")));
    assert!(trial.verdict().failures.is_empty());
    trial.calm.problems.push(problem(0, "clock: is uncertain"));
    trial.fails(Flaw::Extra);
    trial.record.crashes.push("site has ended".to_owned());
    trial.fails(Flaw::Crash);
}

/// Two ideal runs, into which a test plants a difference. Its times are in seconds.
#[derive(Clone)]
struct Trial {
    world: World,
    plan: Plan,
    calm: Record,
    record: Record,
}

impl Trial {
    fn of(part: Part) -> Self {
        Self::with_seed(1, &[part])
    }

    fn with_seed(seed: u64, parts: &[Part]) -> Self {
        let world = World::new(seed, parts.iter().copied().collect(), 24 * MINUTE);
        let plan = Plan { layout: Layout::Leaf, ..Plan::new(&world, Disturbance::Calm) };
        Self { plan, calm: ideal(&world), record: ideal(&world), world }
    }

    fn fault(mut self, node: usize, harm: Harm, from: i64, until: i64) -> Self {
        let span = Span { from: from * SECOND, until: until * SECOND };
        self.plan.faults.push(Fault { node, harm, span });
        self
    }

    fn place(&self, topic: &str, nth: usize) -> usize {
        let mut places =
            (0..self.record.rows.len()).filter(|at| self.record.rows[*at].topic == topic);
        places.nth(nth).expect("the ideal run has that row")
    }

    fn changed(mut self, topic: &str, nth: usize, change: impl FnOnce(&mut Row)) -> Self {
        let place = self.place(topic, nth);
        change(&mut self.record.rows[place]);
        self
    }

    fn without(mut self, topic: &str, nth: usize) -> Self {
        self.record.rows.remove(self.place(topic, nth));
        self
    }

    fn copied(mut self, topic: &str, nth: usize, id_suffix: &str) -> Self {
        let mut copy = self.record.rows[self.place(topic, nth)].clone();
        copy.id += id_suffix;
        self.record.rows.push(copy);
        self
    }

    fn alarm(mut self, device: &str, at: i64, state: &str) -> Self {
        self.record.rows.push(alarm(&self.world, device, at * SECOND, state));
        self.record.rows.sort_by_key(|row| row.arrived);
        self
    }

    fn signal(mut self, at: i64, name: &'static str, value: i64) -> Self {
        self.record.signals.push(Signal { at: at * SECOND, name, value });
        self.record.signals.sort_by_key(|signal| signal.at);
        self
    }

    fn silenced(mut self, name: &str) -> Self {
        self.record.signals.retain(|signal| signal.name != name);
        self
    }

    fn problem(mut self, at: i64, text: &str) -> Self {
        self.record.problems.push(problem(at * SECOND, text));
        self
    }

    fn verdict(&self) -> Verdict {
        let calm = Run { plan: &Plan::new(&self.world, Disturbance::Calm), record: &self.calm };
        judge(&self.world, calm, Run { plan: &self.plan, record: &self.record })
    }

    #[track_caller]
    fn fails(&self, flaw: Flaw) {
        let verdict = self.verdict();
        assert!(verdict.failures.iter().any(|failure| failure.flaw == flaw), "{verdict:?}");
    }

    #[track_caller]
    fn is_excused(&self, excuse: Excuse) {
        let verdict = self.verdict();
        assert!(
            verdict.failures.is_empty() && verdict.excused.contains_key(&excuse),
            "{verdict:?}"
        );
    }
}

/// `text` has the form `PART: CAUSE`.
fn problem(at: Ms, text: &str) -> Problem {
    let (part, cause) = text.split_once(": ").unwrap_or((text, ""));
    Problem { at, part: part.to_owned(), cause: cause.to_owned() }
}
