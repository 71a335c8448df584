//! The limits of a state, and its rows in a store.

use outpost_rule_sql::{Dialect, State, StateFigures, StateLimits};

use crate::support::{ROOMY, Running, compile};

const LAG: &str = "SELECT VALUE lag(t) OVER (PARTITION BY clientid()) FROM 't'";

fn send_to_each(rule: &mut Running, clients: usize, t: u32) -> Vec<String> {
    let payload = format!(r#"{{"t":{t}}}"#);
    (0..clients).map(|client| rule.send(0, &client.to_string(), &payload)).collect()
}

#[test]
fn a_key_that_has_left_memory_comes_back_from_the_store() {
    let mut rule = Running::within(StateLimits { keys: 2, ..ROOMY }, compile(Dialect::Aws, LAG));
    send_to_each(&mut rule, 3_000, 1);
    rule.save();
    assert_eq!(rule.state.figures().rows_in_memory, 3_000, "the store does not show them yet");
    assert!(rule.state.needs_sync());
    rule.sync();
    assert!(matches!(rule.state.figures(), StateFigures { keys: 3_000, rows_in_memory: 2, .. }));
    assert_eq!(send_to_each(&mut rule, 3_000, 2), vec!["1"; 3_000]);
    rule.save();
    rule.restart();
    assert!(matches!(rule.state.figures(), StateFigures { keys: 3_000, rows_in_memory: 2, .. }));
    assert_eq!(send_to_each(&mut rule, 3_000, 3), vec!["2"; 3_000]);
}

#[test]
fn a_pass_over_the_state_reaches_the_keys_in_the_store() {
    let sql = "SELECT VALUE changed(t) OVER (PARTITION BY clientid()) FROM 't'";
    let mut rule = Running::within(StateLimits { keys: 2, ..ROOMY }, compile(Dialect::Aws, sql));
    send_to_each(&mut rule, 3_000, 1);
    rule.save();
    rule.sync();
    rule.plan.forget_changes(&mut rule.state);
    assert_eq!(rule.state.figures(), StateFigures::default());
    assert_eq!(send_to_each(&mut rule, 3_000, 1), vec!["true"; 3_000]);
}

#[test]
fn a_state_that_is_never_saved_asks_its_rule_to_wait() {
    let limits = StateLimits { bytes: 10_000, ..ROOMY };
    let mut rule = Running::within(limits, compile(Dialect::Aws, LAG));
    send_to_each(&mut rule, 50, 1);
    assert!(!rule.state.is_overfull());
    send_to_each(&mut rule, 100, 1);
    assert!(rule.state.is_overfull());
    rule.save();
    rule.sync();
    assert!(!rule.state.is_overfull());
}

#[test]
fn a_full_state_refuses_new_keys_and_serves_the_others() {
    let limits = StateLimits { keys: 2, disk_bytes: 500, ..ROOMY };
    let mut rule = Running::within(limits, compile(Dialect::Aws, LAG));
    let first = send_to_each(&mut rule, 20, 1);
    let admitted = first.iter().take_while(|outcome| *outcome == "Empty").count();
    assert_eq!(admitted, 9);
    assert!(rule.state.take_refusal() && !rule.state.take_refusal());
    rule.save();
    rule.sync();
    let second = send_to_each(&mut rule, 20, 2_000);
    assert_eq!(second[..admitted], vec!["1"; admitted]);
    assert!(second[admitted..].iter().all(|it| it.contains("(rules.state_disk_bytes_max)")));
    let text = format!(r#"{{"t":"{}"}}"#, "x".repeat(1_000));
    assert_eq!(rule.send(0, "0", &text), "2000");
    assert!(rule.send(0, "1", &text).contains("(rules.state_disk_bytes_max)"));
}

#[test]
fn a_row_that_cannot_be_read_is_a_failure_of_the_state() {
    let mut rule = Running::within(StateLimits { keys: 1, ..ROOMY }, compile(Dialect::Aws, LAG));
    send_to_each(&mut rule, 2, 1);
    rule.save();
    rule.sync();
    *rule.disk.0.lock().unwrap() = None;
    assert_eq!((&*rule.send(0, "1", r#"{"t":2}"#), rule.state.failure()), ("1", None));
    rule.send(0, "0", r#"{"t":2}"#);
    assert_eq!(rule.state.failure().unwrap().0, "bad sector");
}

#[test]
fn an_error_leaves_the_state_unchanged() {
    let sql = "SELECT VALUE [lag(t), CASE WHEN t = 0 THEN wasm('trap', t) END] FROM 't'";
    let mut rule =
        Running::within(StateLimits { bytes: 1000, ..ROOMY }, compile(Dialect::Aws, sql));
    rule.series("1");
    rule.save();
    let text = |bytes| format!(r#"{{"t":"{}"}}"#, "x".repeat(bytes));
    assert_eq!(rule.series("0"), "module trap has trapped");
    assert!(rule.send(0, "a", &text(2000)).ends_with("limit is 1000 (rules.state_bytes_max)"));
    assert!(rule.send(0, "b", &text(20_000)).ends_with("(STATE_VALUE_BYTES_MAX)"));
    assert_eq!(rule.state.take_changes(), vec![]);
    assert_eq!(rule.series("2"), "[1]");
}

#[test]
fn a_value_too_deep_to_be_read_again_is_not_kept() {
    let mut rule = Running::new("SELECT last([[t]]) FROM 't' GROUP BY COUNTWINDOW(9)");
    assert!(rule.series(&("[".repeat(63) + &"]".repeat(63))).ends_with("(JSON_DEPTH_MAX)"));
}

#[test]
fn a_group_keeps_totals_and_not_messages() {
    let mut rule = Running::new("SELECT avg(t), stddev(t) FROM 't' GROUP BY TUMBLINGWINDOW(hh, 1)");
    let payload = format!(r#"{{"t":1.5,"blob":"{}"}}"#, "x".repeat(1000));
    (0..500).for_each(|wall_ms| drop(rule.send(wall_ms, "a", &payload)));
    assert!(rule.state.figures().bytes < 400);
}

#[test]
fn damaged_and_foreign_rows_are_rejected() {
    let mut rule = Running::new("SELECT sum(t), lag(t) FROM 't' GROUP BY TUMBLINGWINDOW(ss, 1)");
    rule.series("1 2");
    rule.save();
    assert_eq!(rule.store.len(), 3);
    let other = compile(Dialect::Aws, "SELECT count(*) FROM 't' GROUP BY COUNTWINDOW(2)");
    let stateless = compile(Dialect::Aws, "SELECT t FROM 't'");
    let mut state = State::new(ROOMY);
    for (key, value) in &rule.store {
        for at in 0..value.len() {
            let mut flipped = value.clone();
            flipped[at] ^= 1;
            assert!(!rule.plan.restore(&mut state, key, &flipped));
            assert!(!rule.plan.restore(&mut state, key, &value[..at]));
        }
        assert!(!rule.plan.restore(&mut state, &key[1..], value));
        assert!(!stateless.restore(&mut state, key, value));
        assert!(key[0] != b'g' || !other.restore(&mut state, key, value));
    }
    assert_eq!(state.figures(), StateFigures::default());
}

/// A change of these bytes needs a new format, and a reader for the old one.
#[test]
fn the_stored_format_is_fixed() {
    let sql = "SELECT dev, avg(t), lag(t) FROM 't' GROUP BY dev, TUMBLINGWINDOW(ss, 1)";
    let mut rule = Running::new(&sql.replace("lag(t)", "lag(t) OVER (PARTITION BY clientid())"));
    rule.series("1 2.5");
    rule.save();
    let rows = format!("{:?}", rule.store);
    assert_eq!(
        (compile(Dialect::Aws, sql).hash(), xxhash_rust::xxh3::xxh3_64(rows.as_bytes())),
        (8_320_521_022_244_818_062, 1_013_319_108_437_492_972)
    );
}

#[test]
fn a_state_can_move_to_another_thread() {
    fn is_send(_: impl Send) {}
    is_send((State::new(ROOMY), compile(Dialect::Aws, LAG)));
}
