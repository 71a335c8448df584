//! Rules with state on a node whose date steps, and that restarts or freezes.

use std::time::Duration;

use outpost_model::node_time::{Observed, Stamp};
use outpost_model::{Date, MessageId, NodeId, Time};
use outpost_rule_sql::{Absence, Event, Held, Moment, Step, Wired};

use crate::support::{Running, message, outcome};

/// A midnight.
const START_S: u64 = 20_000 * 86_400;
const HOURS_3: i64 = 3 * 3_600;

const DEBOUNCE: &str = "SELECT VALUE debounce(true, 600) FROM 't'";
const POLLED: Held = Held::Reading { interval_ms: 1_000, limit_ms: None };

#[test]
fn a_hold_time_counts_no_step_of_the_date() {
    for by_s in [HOURS_3, -HOURS_3, 30] {
        let mut node = Node::new(DEBOUNCE);
        assert_eq!(node.send_after(1), "false");
        node.step(by_s);
        assert_eq!([node.send_after(599), node.send_after(1)], ["false", "true"], "{by_s}");
    }
}

#[test]
fn a_hold_time_starts_from_zero_after_the_rule_was_off() {
    let mut node = Node::new(DEBOUNCE);
    node.send_after(1);
    node.rule.plan.end_holds(&mut node.rule.state, Absence::Stop);
    let results = [700, 599, 1].map(|seconds| node.send_after(seconds));
    assert_eq!(results, ["false", "false", "true"]);
}

#[test]
fn a_hold_time_pauses_over_a_restart() {
    let mut node = Node::new(DEBOUNCE);
    assert_eq!([node.send_after(1), node.send_after(400)], ["false", "false"]);
    node.rule.save();
    node.stand_still(1_800);
    node.rule.restart();
    assert_eq!([node.send_after(199), node.send_after(1)], ["false", "true"]);
}

#[test]
fn the_hold_time_of_a_steady_value_pauses_over_a_freeze() {
    let mut node = Node::new(DEBOUNCE);
    node.held = Some(POLLED);
    node.send_after(1);
    node.pass(100);
    node.stand_still(1_000);
    node.pass(499);
    assert!(node.closed.is_empty(), "{:?}", node.closed);
    node.pass(1);
    assert_eq!(node.closed, ["true"]);
}

#[test]
fn a_backlog_counts_the_ages_of_its_readings_and_not_the_downtime_of_its_node() {
    let mut node = Node::new(DEBOUNCE);
    let mut send = |second: u64, seq: u64| {
        let origin = Some(MessageId { node: NodeId(7), seq });
        let moment = Moment { stamp: Stamp::from_ms(second * 1_000), observed: None, origin };
        node.rule.step(&Event { source: Some(7), moment: Some(moment), ..message("") })
    };
    let restarted = 1 << 35;
    let outcomes =
        [(0, 1), (400, 2), (9_000, restarted), (9_199, restarted + 1), (9_200, restarted + 2)];
    assert_eq!(
        outcomes.map(|(second, seq)| send(second, seq)),
        ["false", "false", "false", "false", "true"]
    );
}

#[test]
fn a_sliding_window_and_a_session_keep_their_lengths() {
    for by_s in [HOURS_3, -HOURS_3] {
        let mut node = Node::new("SELECT VALUE count(*) FROM 't' GROUP BY SLIDINGWINDOW(ss, 60)");
        node.send_after(1);
        node.step(by_s);
        assert_eq!([node.send_after(50), node.send_after(20)], ["2", "2"], "{by_s}");

        let mut node = Node::new("SELECT VALUE count(*) FROM 't' GROUP BY SESSIONWINDOW(mi, 9, 1)");
        node.send_after(1);
        node.step(by_s);
        node.send_after(50);
        node.pass(60);
        assert_eq!(node.closed, ["2"], "{by_s}");
    }
}

#[test]
fn a_correction_shows_that_the_messages_of_an_earlier_process_are_old() {
    let mut node = Node::new("SELECT VALUE count(*) FROM 't' GROUP BY SLIDINGWINDOW(mi, 10)");
    node.send_after(1);
    node.pass(1);
    node.started = node.time.stamp;
    assert_eq!(node.send_after(10), "2");
    node.step(HOURS_3);
    assert_eq!(node.send_after(10), "2");
}

#[test]
fn the_windows_of_the_calendar_around_a_step_are_marked_and_count_each_message_once() {
    for by_s in [HOURS_3 + 100, -HOURS_3 + 100] {
        let mut node = Node::new("SELECT VALUE count(*) FROM 't' GROUP BY TUMBLINGWINDOW(mi, 10)");
        node.send_after(1);
        node.send_after(1);
        node.step(by_s);
        assert_eq!(node.closed, ["2 uncertain"]);
        node.send_after(1);
        node.rule.save();
        node.rule.restart();
        node.send_after(600);
        node.pass(600);
        assert_eq!(node.closed, ["2 uncertain", "1 uncertain", "1"], "{by_s}");
    }
}

#[test]
fn a_fine_correction_splits_no_window() {
    let mut node = Node::new("SELECT VALUE count(*) FROM 't' GROUP BY TUMBLINGWINDOW(mi, 10)");
    node.send_after(100);
    node.step(-15);
    node.send_after(1);
    node.pass(600);
    assert_eq!(node.closed, ["2"]);
}

#[test]
fn a_window_inherits_the_mark_of_any_message() {
    let sql = "SELECT VALUE count(*) FROM 't' GROUP BY TUMBLINGWINDOW(mi, 10)";
    let mut node = Node::new(sql);
    let wall_ms = node.time.date.unix_ms();
    node.rule.step(&Event { wall_ms, is_time_uncertain: true, ..message("") });
    node.send_after(1);
    node.send_after(600);
    node.pass(600);
    assert_eq!(node.closed, ["2 uncertain", "1"]);
}

#[test]
fn the_function_for_the_mark_gives_that_of_the_window() {
    let sql =
        "SELECT VALUE [time_uncertain(), CASE WHEN time_uncertain() THEN -1 ELSE 5 END, topic(2)]
               FROM 't' GROUP BY TUMBLINGWINDOW(mi, 10)";
    let mut node = Node::new(sql);
    node.send_after(1);
    node.step(HOURS_3);
    node.send_after(1_200);
    node.pass(600);
    assert_eq!(node.closed, [r#"[true,-1,"p7"] uncertain"#, r#"[false,5,"p7"]"#]);
}

#[test]
fn a_held_value_goes_on_after_a_step_and_gains_no_weight() {
    let mut node = Node::new("SELECT VALUE avg(payload) FROM 't' GROUP BY TUMBLINGWINDOW(mi, 1)");
    node.held = Some(POLLED);
    node.send_after(1);
    node.step(HOURS_3);
    node.pass(120);
    assert_eq!(node.closed, ["5.0 uncertain", "5.0 uncertain", "5.0"]);

    let mean = |by_s: i64| {
        let mut node = Node::new("SELECT VALUE ewma(payload, 0.01) FROM 't'");
        node.held = Some(POLLED);
        node.send_after(1);
        node.payload = "9";
        node.send_after(10);
        node.step(by_s);
        node.send_after(10)
    };
    assert_eq!(mean(HOURS_3), mean(0));
}

/// Drives a rule as the engine does.
struct Node {
    rule: Running,
    time: Time,
    started: Stamp,
    held: Option<Held>,
    payload: &'static str,
    /// The outcomes of windows and repeats, each with its mark.
    closed: Vec<String>,
}

impl Node {
    fn new(sql: &str) -> Self {
        let stamp = Stamp::from_ms(START_S * 1_000 - 77_000);
        let date = Date::new(START_S * 1_000, false);
        let time = Time { mono_ms: 0, stamp, observed: Observed::from_ms(5_000_000), date };
        let plan = crate::support::compile(outpost_rule_sql::Dialect::Emqx, sql);
        let rule = Running::within(crate::support::ROOMY, plan);
        Self { rule, time, started: stamp, held: None, payload: "5", closed: Vec::new() }
    }

    fn send_after(&mut self, seconds: u64) -> String {
        self.pass(seconds);
        let wall_ms = self.time.date.unix_ms();
        let wired = self.held.map(|_| Wired::Number);
        self.rule.step(&Event { wall_ms, wired, held: self.held, ..message(self.payload) })
    }

    fn pass(&mut self, seconds: u64) {
        self.time.observed = self.time.observed + Duration::from_secs(seconds);
        self.stand_still(seconds);
    }

    /// Time passes that the node does not observe.
    fn stand_still(&mut self, seconds: u64) {
        self.time.stamp = self.time.stamp + Duration::from_secs(seconds);
        self.time.date = Date::new(self.time.date.unix_ms() + seconds * 1_000, false);
        self.rule.state.set_time(self.time);
        self.close();
    }

    fn step(&mut self, by_s: i64) {
        let at_ms = self.time.date.unix_ms();
        let started_ms = self.time.offset().unix_ms_of(self.started);
        let step = Step { at_ms, by_ms: by_s * 1_000, started_ms };
        self.rule.state.set_time(Time { date: Date::new(at_ms, true), ..self.time });
        if self.rule.plan.begin_step(&mut self.rule.state, step) {
            self.close();
        }
        self.rule.plan.end_step(&mut self.rule.state, step);
        self.time.date = Date::new(step.after_ms(), false);
    }

    fn close(&mut self) {
        let Running { plan, state, host, .. } = &mut self.rule;
        let mut results = Vec::new();
        while let Some(closed) =
            plan.close_window(state, self.time.date.unix_ms(), host, &mut results)
        {
            let mark = if closed.is_time_uncertain { " uncertain" } else { "" };
            self.closed.push(outcome(closed.verdict, &std::mem::take(&mut results)) + mark);
        }
    }
}
