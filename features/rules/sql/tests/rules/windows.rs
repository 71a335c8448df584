//! Windows, groups and aggregates.

use outpost_rule_sql::{Closed, Dialect, Event, Verdict};

use crate::support::{ROOMY, Running, compile, message, table};

const BOUNDS: &str = "SELECT VALUE [window_start(), window_end(), sum(t)] FROM 't' GROUP BY";

#[test]
fn a_tumbling_window_holds_its_start_and_not_its_end() {
    let mut rule = Running::new(&format!("{BOUNDS} TUMBLINGWINDOW(ss, 2)"));
    assert_eq!(rule.series("1 2 4 8 16"), ["Collected"; 5].join(" "));
    assert_eq!(rule.state.next_deadline_ms(), Some(6000));
    assert_eq!(rule.finish(), "[0,2000,3] [2000,4000,12] [4000,6000,16]");
    assert_eq!((rule.state.figures().bytes, rule.state.next_deadline_ms()), (0, None));
}

#[test]
fn hopping_windows_overlap_and_skip_empty_time() {
    let mut rule = Running::new(&format!("{BOUNDS} HoppingWindow(SS, 3, 2)"));
    rule.series("1 2 4 8");
    rule.send(61_000, "a", r#"{"t":16}"#);
    let expected = "[0,2000,3] [1000,4000,14] [3000,6000,8] [59000,62000,16] [61000,64000,16]";
    assert_eq!(rule.finish(), expected);
}

#[test]
fn a_session_ends_after_a_pause_or_at_its_length() {
    let mut rule = Running::new(&format!("{BOUNDS} SESSIONWINDOW(ss, 4, 2)"));
    rule.series("1 2 4 8 16");
    rule.send(6000, "a", r#"{"t":32}"#);
    assert_eq!(rule.finish(), "[0,4000,15] [4000,6000,16] [6000,8000,32]");
}

#[test]
fn each_group_has_its_own_session_and_its_own_count() {
    for (window, expected) in [
        (
            "SESSIONWINDOW(ss, 60, 3)",
            "Collected Collected Collected Collected [1000,4000,2] [0,7000,3]",
        ),
        ("COUNTWINDOW(2)", "Collected Collected [0,2000,2] Collected "),
    ] {
        let mut rule = Running::new(&format!("{BOUNDS} t, {window}"));
        let outcomes = [(0, 1), (1000, 2), (2000, 1), (4000, 1)]
            .map(|(wall_ms, t)| rule.send(wall_ms, "gateway", &format!(r#"{{"t":{t}}}"#)));
        assert_eq!(format!("{} {}", outcomes.join(" "), rule.finish()), expected);
    }
}

#[test]
fn count_and_sliding_windows_end_with_a_message() {
    table(
        "COUNTWINDOW(1) => [0,0,1] [1000,1000,2] [2000,2000,4] [3000,3000,8] [4000,4000,16]
         COUNTWINDOW(2) => - [0,1000,3] - [2000,3000,12] -
         COUNTWINDOW(3, 1) => - - [0,2000,7] [1000,3000,14] [2000,4000,28]
         COUNTWINDOW(3, 2) => - - [0,2000,7] - [2000,4000,28]
         SLIDINGWINDOW(ss, 2) => [0,0,1] [0,1000,3] [0,2000,6] [1000,3000,12] [2000,4000,24]",
        |window| {
            let mut rule = Running::new(&format!("{BOUNDS} {window}"));
            let outcomes = rule.series("1 2 4 8 16").replace("Collected", "-");
            assert_eq!(rule.state.next_deadline_ms(), None);
            outcomes
        },
    );
}

#[test]
fn a_busy_sliding_window_stays_small_and_states_its_true_start() {
    let sql = "SELECT VALUE [window_start(), count(*)] FROM 't' GROUP BY SLIDINGWINDOW(ss, 1)";
    let mut rule = Running::new(sql);
    for wall_ms in 0..1500 {
        let [start_ms, count]: [u64; 2] =
            serde_json::from_str(&rule.send(wall_ms, "a", "")).unwrap();
        assert!(count.abs_diff(wall_ms - start_ms) <= 1 && count <= 1010, "{wall_ms}: {count}");
    }
    assert!(rule.state.figures().bytes < 2000);
}

#[test]
fn aggregates_skip_values_that_they_cannot_use() {
    table(
        r#"count(*) of 1 null "x" => 3
           count(t) of 1 null "x" => 2
           count(u) of 1 2 => 0
           sum(t) of 1 "2" "x" true => 3
           sum(t) of 1 0.5 => 1.5
           sum(t) of 9007199254740993 2 => 9007199254740995
           sum(t) of 1e308 1e308 1 => Empty
           sum(t) > 3e38 of 170141183460469231731687303715884105727 170141183460469231731687303715884105727 => true
           sum(t) of null null => Empty
           avg(t) of 1 null 2 => 1.5
           min(t) of 3 -1.5 "x" 2 => -1.5
           max(t) of 3 "10" 2 => 10
           first(t) of null "a" [1] => "a"
           last(t) of "a" {"b":[1]} null => {"b":[1]}
           last(*).t of 1 2 => 2
           stddev(t) of 2 4 4 4 5 5 7 9 => 2.0
           stddev(t) of 5 => 0.0
           var(t) of 1000000001 1000000003 => 1.0
           vars(t) of 1 3 5 => 4.0
           stddevs(t) of 1 3 5 => 2.0
           stddevs(t) of 5 => Empty
           stddev(t) of 1e308 -1e308 1 => Empty
           max(t) - min(t * 2) of 1 5 => 3
           sum(t - lag(t)) of 1 5 6 => 5
           (SELECT VALUE n + timestamp() FROM last(t)) of [{"n":1}] [{"n":2}] => [1002]"#,
        |line| {
            let (term, values) = line.split_once(" of ").unwrap();
            let sql = format!("SELECT VALUE {term} FROM 't' GROUP BY TUMBLINGWINDOW(mi, 1)");
            let mut rule = Running::new(&sql);
            rule.series(values);
            rule.finish()
        },
    );
}

#[test]
fn groups_close_one_by_one_with_the_fields_of_their_last_message() {
    let mut rule = Running::new(
        "SELECT dev, topic(2) AS line, username() AS user, avg(t) AS t FROM 'plant/#'
         WHERE t < 100 GROUP BY dev, TUMBLINGWINDOW(ss, 10) HAVING t > 20",
    );
    rule.send(1, "x", r#"{"dev":1,"t":20}"#);
    rule.send(2, "y", r#"{"dev":1.0,"t":30}"#);
    assert_eq!(rule.send(3, "z", r#"{"dev":1,"t":999}"#), "Filtered");
    assert_eq!(rule.send(4, "z", "{"), "NotJson");
    let mut results = Vec::new();
    let Running { plan, state, host, .. } = &mut rule;
    assert_eq!(plan.close_window(state, 9_999, host, &mut results), None);
    let topic = "plant/p7/data".into();
    let client_id = "y".into();
    let closed = Closed {
        topic,
        client_id,
        wired: None,
        payload: None,
        end_ms: 10_000,
        is_time_uncertain: false,
        sources: outpost_rule_sql::Sources::Local,
        is_early: false,
        is_partial: false,
        verdict: Ok(Verdict::Fired),
    };
    assert_eq!(plan.close_window(state, 10_000, host, &mut results), Some(closed));
    assert_eq!(results, [br#"{"dev":1.0,"line":"p7","user":"ada","t":25.0}"#]);

    rule.send(10_001, "x", r#"{"dev":1,"t":1}"#);
    rule.send(10_002, "x", r#"{"dev":"1","t":2}"#);
    rule.send(10_003, "x", r#"{"t":3}"#);
    assert_eq!(rule.finish(), "Filtered Filtered Filtered");
}

#[test]
fn emqx_groups_by_columns_and_aliases() {
    let sql = r#"SELECT clientid, first(split(topic, '/')) AS levels, avg(payload.t) AS mean FROM "t"
        WHERE first(split(topic, '/')) = 'plant' GROUP BY clientid, COUNTWINDOW(2) HAVING mean > 1"#;
    let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, sql));
    let result = r#"{"clientid":"a","levels":["plant","p7","data"],"mean":2.5}"#;
    assert_eq!(rule.series("1 1 2 3"), format!("Collected Collected Collected {result}"));
}

#[test]
fn payloads_that_are_not_json_can_be_counted_averaged_and_sampled() {
    table("VALUE count(*) => 2\n VALUE avg(*) => 21.5\n * => OFF", |selection| {
        let mut rule =
            Running::new(&format!("SELECT {selection} FROM 't' GROUP BY COUNTWINDOW(2)"));
        rule.send(0, "a", "21.5");
        rule.send(1, "a", "OFF")
    });
}

#[test]
fn having_reads_the_shadow_once_for_each_window() {
    let mut rule = Running::new(
        "SELECT VALUE max(t) FROM 't' GROUP BY TUMBLINGWINDOW(ss, 2)
         HAVING max(t) > shadow(topic(2)).desired.limit",
    );
    rule.series("29 30 31 5");
    assert_eq!((&*rule.finish(), rule.host.calls), ("Filtered 31", 2));
}

#[test]
fn series_functions_over_aggregates_follow_each_group() {
    let mut rule = Running::new(
        "SELECT VALUE [avg(t), lag(avg(t))] FROM 't' GROUP BY dev, TUMBLINGWINDOW(ss, 1)
         HAVING changed(avg(t) > 30) AND avg(t) > 30",
    );
    for (second, t) in (0..).zip([10, 40, 50, 20, 60]) {
        rule.send(second * 1000, "gateway", &format!(r#"{{"dev":1,"t":{t}}}"#));
        rule.send(second * 1000, "gateway", r#"{"dev":2,"t":0}"#);
    }
    rule.close(5000);
    rule.closed.retain(|outcome| outcome != "Filtered");
    assert_eq!(rule.finish(), "[40.0,10.0] [60.0,20.0]");
}

#[test]
fn a_window_whose_selection_fails_is_gone() {
    let mut rule =
        Running::new("SELECT wasm('trap', count(*)) FROM 't' GROUP BY TUMBLINGWINDOW(ss, 1)");
    rule.series("1");
    assert_eq!((&*rule.finish(), rule.state.figures().keys), ("module trap has trapped", 0));
}

#[test]
fn a_step_closes_no_window_and_keeps_overdue_ones_apart() {
    for window in ["TUMBLINGWINDOW(ss, 1)", "SESSIONWINDOW(ss, 1, 1)"] {
        let mut rule = Running::new(&format!("{BOUNDS} {window}"));
        for wall_ms in [0, 500, 7000] {
            assert_eq!(rule.step(&Event { wall_ms, ..message(r#"{"t":1}"#) }), "Collected");
        }
        assert_eq!(rule.finish(), "[0,1000,2] [7000,8000,1]");
    }
}

#[test]
fn new_sql_closes_the_open_windows_as_partial() {
    let ended = |window: &str| {
        let columns = "sum(t) AS t, window_start() AS a, window_end() AS b";
        let mut rule = Running::new(&format!("SELECT {columns} FROM 't' GROUP BY {window}"));
        rule.series("1 2 4");
        rule.closed.clear();
        rule.plan.begin_ending(&mut rule.state, 2_500);
        rule.finish()
    };
    assert_eq!(ended("TUMBLINGWINDOW(hh, 1)"), r#"{"t":7,"a":0,"b":2500,"partial":true}"#);
    assert_eq!(ended("SESSIONWINDOW(ss, 60, 5)"), r#"{"t":7,"a":0,"b":2500,"partial":true}"#);
    assert_eq!(ended("COUNTWINDOW(2)"), r#"{"t":4,"a":2000,"b":2000,"partial":true}"#);
    assert_eq!(ended("COUNTWINDOW(3, 1)"), "", "each message is in a result");
    assert_eq!(ended("SLIDINGWINDOW(ss, 9)"), "");
}
