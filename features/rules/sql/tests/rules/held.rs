//! Values that are published only on change count by their time.

use outpost_rule_sql::{Absence, Dialect, Event, Held, Wired};
use proptest::prelude::*;

use crate::support::{ROOMY, Running, compile, seeded, table};

const POWER: &str = "hw/press/power";
const POLLED: Held = Held::Reading { interval_ms: 1_000, limit_ms: Some(30_000) };

/// Each line has the terms, the rest of the rule, and the messages as `second=payload`.
#[test]
fn aggregates_weigh_a_value_by_its_time() {
    table(
        "avg(payload) | TUMBLINGWINDOW(ss, 20) | 0=98 1=99 2=101 3=102 4=0 => 20.0 0.0
         avg(payload), count(*) | TUMBLINGWINDOW(ss, 10) | 5=7 => 7.0,1 7.0,0 7.0,0 7.0,0
         min(payload), max(payload) | TUMBLINGWINDOW(ss, 20) | 19=9 25=1 26=2 27= => 9,9 1,9
         last(payload) - first(payload) | TUMBLINGWINDOW(ss, 20) | 0=10 25=14 => 0 4 0
         stddev(payload), vars(payload) | TUMBLINGWINDOW(ss, 20) | 0=2 1=2 2=2 10=6 20= => 2.0,4.0 -
         avg(payload) | TUMBLINGWINDOW(ss, 20) | 0=10 2= 14=50 20= => 40.0 -
         avg(payload) | HOPPINGWINDOW(ss, 20, 10) | 0=8 15=0 30= => 8.0 6.0 2.0 0.0 -
         avg(payload) | SESSIONWINDOW(ss, 60, 8) | 0=10 1=10 2=0 => 2.0
         avg(payload) | SLIDINGWINDOW(ss, 10) | 0=10 12=0 20=5 => 10.0 10.0 2.0
         avg(payload) | COUNTWINDOW(3) | 0=10 2=0 10=7 => 2.0
         count(*), sum(payload) | TUMBLINGWINDOW(ss, 10) | 0=3 1=4 => 2,7",
        |line| {
            let [terms, groups, messages] = line.split(" | ").collect::<Vec<_>>()[..] else {
                panic!("a line has three parts")
            };
            let mut rule =
                running(&format!("SELECT VALUE [{terms}] FROM 'hw/+/+' GROUP BY {groups}"));
            let mut all: Vec<_> = send_all(&mut rule, messages).collect();
            all.retain(|outcome| outcome != "Collected");
            all.push(rule.finish());
            let results = all.join(" ");
            results.split_whitespace().map(rounded).collect::<Vec<_>>().join(" ")
        },
    );
}

#[test]
fn a_value_leaves_its_group_when_the_next_one_goes_to_another() {
    let sql =
        "SELECT VALUE max(payload) FROM 'hw/+/+' GROUP BY payload > 5, TUMBLINGWINDOW(ss, 20)";
    let mut rule = running(sql);
    send_all(&mut rule, "0=9 20=1").for_each(drop);
    assert_eq!(rule.finish(), "9 1 1");
}

#[test]
fn a_value_from_before_the_rule_counts_unless_a_message_has_come() {
    let sql = "SELECT VALUE [avg(payload), min(payload), count(*)] FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 20)";
    let mut rule = running(sql);
    for payload in ["0", "7"] {
        rule.plan.begin_hold(&mut rule.state, &reading(10, payload), &mut rule.host);
    }
    send_all(&mut rule, "30=10 40=").for_each(drop);
    assert_eq!(rule.finish(), "[0.0,0,0] [5.0,0,1] [1]");
}

#[test]
fn a_rejected_value_ends_the_one_before_it() {
    let sql =
        "SELECT VALUE avg(payload) FROM 'hw/+/+' WHERE payload > 5 GROUP BY TUMBLINGWINDOW(ss, 20)";
    let mut rule = running(sql);
    send_all(&mut rule, "0=10 3=50 4=0").for_each(drop);
    assert_eq!(rule.finish(), "20.0");
}

#[test]
fn a_withdrawal_ends_a_value_with_a_timestamp() {
    let sql = "SELECT VALUE avg(payload.value) FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 20)";
    let mut rule = running(sql);
    send_all(&mut rule, r#"0={"value":10} 3={"value":50} 4="#).for_each(drop);
    assert_eq!(rule.finish(), "20.0");
}

#[test]
fn each_topic_of_a_group_holds_its_own_value_until_its_device_is_offline() {
    let mut rule =
        running("SELECT VALUE avg(payload) FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 10)");
    rule.step(&reading(0, "30"));
    rule.step(&Event { topic: "hw/saw/power", ..reading(0, "0") });
    rule.close(15_000);
    rule.plan.end_device(&mut rule.state, "hw/saw", 15_000);
    assert_eq!(rule.finish(), "15.0 20.0 30.0");
}

#[test]
fn the_time_in_which_the_node_was_off_has_no_value() {
    let mut rule =
        running("SELECT VALUE avg(payload) FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 10)");
    send_all(&mut rule, "0=4 2=90").for_each(drop);
    rule.save();
    rule.restart();
    rule.plan.end_holds(&mut rule.state, Absence::Restart);
    send_all(&mut rule, "25=6 29=").for_each(drop);
    assert_eq!(rule.finish(), "4.0 6.0");
    assert_eq!(rule.state.figures().keys, 0);
}

#[test]
fn the_backlog_of_a_site_gives_each_window_its_own_values() {
    let sql = "SELECT VALUE [avg(payload), payload] FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 10)";
    let mut rule = running(sql);
    for (second, payload) in [(0, "8"), (25, "0"), (30, "")] {
        rule.step(&Event { source: Some(7), ..reading(second, payload) });
        rule.save();
        rule.restart();
        rule.plan.end_holds(&mut rule.state, Absence::Restart);
    }
    assert_eq!(rule.finish(), r#"[8.0,"8"] [8.0,"8"] [4.0,"0"] [""]"#);
}

#[test]
fn a_field_of_a_shadow_holds_over_updates_of_other_fields() {
    let sql = "SELECT VALUE avg(state.reported.kw) FROM 't' GROUP BY TUMBLINGWINDOW(ss, 10)";
    let mut rule = Running::new(sql);
    for (second, section) in [(0, r#"{"kw":10}"#), (92, r#"{"kw":0}"#), (95, r#"{"on":true}"#)] {
        let payload = format!(r#"{{"state":{{"reported":{section}}}}}"#);
        rule.close(second * 1_000);
        rule.step(&Event { wired: None, held: Some(Held::Shadow), ..reading(second, &payload) });
    }
    assert_eq!(rule.finish(), "10.0 2.0");
}

#[test]
fn debounce_ends_on_time_without_a_further_message() {
    let condition = "debounce(payload = 1, 5)";
    let sql =
        format!("SELECT VALUE timestamp FROM 'hw/+/+' WHERE {condition} AND changed({condition})");
    let mut rule = running(&sql);
    let outcomes: Vec<_> = send_all(&mut rule, "0=true 4=false 10=true 20=false 30=true").collect();
    assert_eq!(outcomes, ["Filtered"; 5]);
    rule.plan.end_device(&mut rule.state, "hw/press", 32_000);
    assert_eq!(send_all(&mut rule, "50=true").collect::<Vec<_>>(), ["Filtered"]);
    rule.save();
    rule.restart();
    assert_eq!(rule.finish(), "15000 55000");
}

#[test]
fn a_debounce_that_was_over_is_no_new_change_after_a_restart() {
    let condition = "debounce(payload = 1, 5)";
    let sql =
        format!("SELECT VALUE timestamp FROM 'hw/+/+' WHERE {condition} AND changed({condition})");
    let mut rule = running(&sql);
    send_all(&mut rule, "0=true 6=true").for_each(drop);
    rule.plan.end_holds(&mut rule.state, Absence::Restart);
    send_all(&mut rule, "20=true 30=false 40=true").for_each(drop);
    assert_eq!(rule.finish(), "5000 Filtered 45000");
}

#[test]
fn a_value_ends_at_the_removal_of_the_device_in_its_topic_or_of_its_login() {
    let sql = "SELECT VALUE avg(payload) FROM 'hw/+/+' GROUP BY TUMBLINGWINDOW(ss, 10)";
    // The messages before the one at `known_from` are evaluated before the rule has the removal.
    for (name, known_from) in [("press", 0), ("press", 2), ("press", 38), ("plc", 38)] {
        let mut rule = running(sql);
        for (second, payload) in [(0, "10"), (2, "0"), (38, "5"), (39, "")] {
            if second == known_from {
                rule.host.removed.insert(name, 4_000);
            }
            rule.close(second * 1_000);
            let held = Some(Held::Reading { interval_ms: 1_000, limit_ms: None });
            rule.step(&Event { held, username: Some("plc"), ..reading(second, payload) });
            rule.save();
            rule.restart();
        }
        assert_eq!(rule.finish(), "5.0 5.0", "{name} {known_from}");
    }
}

#[test]
fn the_next_holder_of_a_name_has_no_field_of_the_last_shadow() {
    let sql = "SELECT VALUE [avg(a), avg(b)] FROM 't' GROUP BY TUMBLINGWINDOW(ss, 10)";
    let mut rule = Running::new(sql);
    let update = |second, payload| Event {
        wired: None,
        held: Some(Held::Shadow),
        ..reading(second, payload)
    };
    rule.step(&update(0, r#"{"a":1,"b":7}"#));
    rule.host.removed.insert("press", 4_000);
    rule.step(&update(6, r#"{"a":3}"#));
    rule.close(10_000);
    rule.step(&update(10, r#"{"a":3}"#));
    assert_eq!(rule.finish(), "[2.0,7.0] [3.0]");
}

#[test]
fn debounce_does_not_fire_for_a_removed_device() {
    let mut rule = running("SELECT VALUE timestamp FROM 'hw/+/+' WHERE debounce(payload = 1, 5)");
    rule.step(&reading(0, "1"));
    rule.host.removed.insert("press", 4_000);
    assert_eq!(rule.finish(), "");
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn changes_give_the_results_of_all_polls(
        stretches in prop::collection::vec((0..50_u8, 1..20_u64), 1..12),
        window in prop::sample::select(&["TUMBLINGWINDOW(ss, 7)", "HOPPINGWINDOW(ss, 9, 2)"]),
    ) {
        let aggregates = "avg(payload), stddev(payload), min(payload), max(payload), int(first(payload))";
        let rules = [
            format!("SELECT VALUE [{aggregates}] FROM 'hw/+/+' GROUP BY {window}"),
            "SELECT VALUE [ewma(payload, 0.2), zscore(payload, 12)] FROM 'hw/+/+'".to_owned(),
        ];
        for sql in rules {
            let mut changes = running(&sql);
            let mut polls = running(&sql);
            let mut second = 0;
            for (value, seconds) in &stretches {
                let payload = value.to_string();
                changes.close(second * 1_000);
                let found = changes.step(&reading(second, &payload));
                for offset in 0..*seconds {
                    polls.close((second + offset) * 1_000);
                    let expected = polls.step(&Event { held: None, ..reading(second + offset, &payload) });
                    prop_assert!(offset > 0 || is_near(&found, &expected), "{found} for {expected}");
                }
                second += seconds;
            }
            changes.plan.end_device(&mut changes.state, "hw/press", second * 1_000);
            let found = changes.finish();
            let expected = polls.finish();
            prop_assert!(is_near(&found, &expected), "{found} for {expected}");
        }
    }
}

/// The elements of an array, without the last digits of floats. `-` stands for none.
fn rounded(array: &str) -> String {
    let round = |element: &str| match element.parse::<f64>() {
        Ok(float) if element.contains('.') => format!("{:?}", (float * 1e6).round() / 1e6),
        _ if element.is_empty() => "-".to_owned(),
        _ => element.to_owned(),
    };
    array.trim_matches(['[', ']']).split(',').map(round).collect::<Vec<_>>().join(",")
}

fn is_near(found: &str, expected: &str) -> bool {
    let parts =
        |text: &str| text.split(['[', ']', ',', ' ']).map(str::to_owned).collect::<Vec<_>>();
    let found = parts(found);
    let expected = parts(expected);
    let is_same = |(a, b): (&String, &String)| match (a.parse::<f64>(), b.parse::<f64>()) {
        (Ok(a), Ok(b)) => (a - b).abs() < 1e-6 * b.abs().max(1.0),
        _ => a == b,
    };
    found.len() == expected.len() && found.iter().zip(&expected).all(is_same)
}

fn running(sql: &str) -> Running {
    Running::within(ROOMY, compile(Dialect::Emqx, sql))
}

fn send_all(rule: &mut Running, messages: &str) -> impl Iterator<Item = String> {
    messages.split(' ').map(move |message| {
        let (second, payload) = message.split_once('=').unwrap();
        let event = reading(second.parse().unwrap(), payload);
        rule.close(event.wall_ms);
        rule.step(&event)
    })
}

fn reading(second: u64, payload: &str) -> Event<'_> {
    Event {
        topic: POWER,
        payload: payload.as_bytes(),
        wall_ms: second * 1_000,
        wired: Some(Wired::Number),
        held: Some(POLLED),
        ..Event::default()
    }
}
