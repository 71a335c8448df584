//! Random messages, clocks and restarts against rules with state.

use outpost_rule_sql::{Dialect, Event, StateLimits};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::support::{ROOMY, Running, compile, message, seeded};

const RULES: &[&str] = &[
    "SELECT lag(t, 2), changed(t), debounce(t > 0, 1), ewma(t, 0.3), zscore(t, 3) FROM 't'",
    "SELECT lag(t) OVER (PARTITION BY t > 0) FROM 't' WHERE changed(t)",
    "SELECT clientid(), avg(t), stddev(t), first(t) FROM 't' GROUP BY clientid(), TUMBLINGWINDOW(ss, 2)",
    "SELECT sum(t), lag(max(t)), window_end() FROM 't' GROUP BY clientid(), HOPPINGWINDOW(ss, 5, 2)",
    "SELECT *, min(t), window_start() FROM 't' GROUP BY clientid(), SESSIONWINDOW(ss, 5, 1)",
    "SELECT last(t), count(t) FROM 't' GROUP BY clientid(), COUNTWINDOW(6, 4) HAVING changed(count(t))",
    "SELECT vars(t), ewma(t, 0.5) FROM 't' GROUP BY SLIDINGWINDOW(ss, 3)",
];

/// The step of the clock, the client and the payload.
type Input = (i64, String, String);

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn restarts_and_a_small_cache_change_no_result(
        sql in select(RULES),
        limits in (1..8_usize, 900..4000_usize),
        inputs in prop::collection::vec((input(), 0..6), 1..50),
    ) {
        let limits = StateLimits { keys: limits.0, bytes: limits.1, ..ROOMY };
        let mut restarted = Running::within(limits, compile(Dialect::Aws, sql));
        let mut steady = Running::within(limits, compile(Dialect::Aws, sql));
        steady.state = outpost_rule_sql::State::new(limits);
        let mut wall_ms = 1_000_000_u64;
        for ((step_ms, client, payload), luck) in inputs {
            wall_ms = wall_ms.saturating_add_signed(step_ms);
            if luck < 4 {
                restarted.save();
            }
            if luck < 3 {
                restarted.sync();
                prop_assert!(restarted.state.figures().rows_in_memory <= limits.keys);
            }
            if luck == 0 {
                // A crash takes back the message that was not saved.
                let closed = restarted.closed.clone();
                restarted.send(wall_ms, &client, &payload);
                restarted.restart();
                restarted.closed = closed;
            }
            prop_assert_eq!(steady.send(wall_ms, &client, &payload), restarted.send(wall_ms, &client, &payload));
            let ours = steady.state.figures();
            let theirs = restarted.state.figures();
            prop_assert_eq!((ours.keys, ours.bytes), (theirs.keys, theirs.bytes));
        }
        prop_assert_eq!(steady.finish(), restarted.finish());
    }

    #[test]
    fn new_sql_leaves_no_message_out_of_the_results(
        (window, times) in select(&[("TUMBLINGWINDOW(ss, 2)", 1), ("HOPPINGWINDOW(ss, 6, 2)", 3), ("SESSIONWINDOW(ss, 5, 1)", 1), ("COUNTWINDOW(4)", 1)]),
        inputs in prop::collection::vec((0..1500_u64, input(), any::<bool>()), 1..50),
    ) {
        let sql = format!("SELECT VALUE count(*) FROM 't' GROUP BY clientid(), {window}");
        let mut rule = Running::within(StateLimits { keys: 1, ..ROOMY }, compile(Dialect::Aws, &sql));
        let mut wall_ms = 1_000_000_u64;
        let mut counted = 0;
        for (step_ms, (_, client, _), syncs) in &inputs {
            wall_ms += step_ms;
            counted += rule.send(wall_ms, client, "{}").parse().unwrap_or(0);
            if *syncs {
                rule.save();
                rule.sync();
            }
        }
        rule.plan.begin_ending(&mut rule.state, wall_ms);
        counted += rule.finish().split_whitespace().map(|count| count.parse::<usize>().unwrap()).sum::<usize>();
        prop_assert_eq!(counted, times * inputs.len());
    }

    #[test]
    fn no_step_of_the_clock_loses_or_repeats_a_message(
        (window, times) in select(&[("TUMBLINGWINDOW(ss, 2)", 1), ("HOPPINGWINDOW(ss, 6, 2)", 3), ("SESSIONWINDOW(ss, 5, 1)", 1)]),
        inputs in prop::collection::vec((input(), any::<bool>()), 1..50),
    ) {
        let mut rule = Running::new(&format!("SELECT VALUE count(*) FROM 't' GROUP BY clientid(), {window}"));
        let mut wall_ms = 1_000_000_u64;
        for ((step_ms, client_id, payload), closes) in &inputs {
            wall_ms = wall_ms.saturating_add_signed(*step_ms);
            if *closes {
                rule.close(wall_ms);
            }
            rule.step(&Event { wall_ms, client_id, ..message(payload) });
        }
        let counted: usize = rule.finish().split(' ').map(|count| count.parse::<usize>().unwrap()).sum();
        prop_assert_eq!(counted, times * inputs.len());
    }

    #[test]
    fn hopping_windows_agree_with_a_list_of_messages(
        (hop, extra) in (1..6_u64, 0..9_u64),
        steps in prop::collection::vec(0..9_u64, 1..30),
    ) {
        let length = hop + extra;
        let window = format!("HOPPINGWINDOW(ms, {length}, {hop})");
        let mut rule = Running::new(&format!("SELECT VALUE [window_end(), count(*), first(*), last(*)] FROM 't' GROUP BY {window}"));
        let times: Vec<_> = steps.iter().scan(100, |time, step| { *time += step; Some(*time) }).collect();
        times.iter().for_each(|time| drop(rule.send(*time, "a", &time.to_string())));
        let expected = (100..400).filter(|end| end % hop == 0).filter_map(|end| {
            let inside: Vec<_> = times.iter().filter(|time| (end - length..end).contains(time)).collect();
            Some(format!("[{end},{},{},{}]", inside.len(), inside.first()?, inside.last()?))
        });
        prop_assert_eq!(rule.finish(), expected.collect::<Vec<_>>().join(" "));
    }

    #[test]
    fn an_explanation_is_empty_exactly_if_the_rule_fires(
        sql in select(RULES),
        inputs in prop::collection::vec(input(), 1..15),
    ) {
        let mut rule = Running::within(ROOMY, compile(Dialect::Aws, sql));
        for (_, client_id, payload) in &inputs {
            let event = Event { client_id, ..message(payload) };
            let reasons = rule.plan.explain_with(&rule.state, &event, &mut rule.host);
            prop_assert_eq!(reasons.is_empty(), rule.step(&event).starts_with('{'));
        }
    }
}

proptest! {
    #![proptest_config(seeded(600))]

    #[test]
    fn damage_behind_a_valid_checksum_never_panics(
        sql in select(RULES),
        damage in prop::collection::vec((any::<Index>(), any::<u8>()), 1..3),
    ) {
        let mut rule = Running::new(sql);
        rule.series("1 2.5 3");
        rule.save();
        rule.state = outpost_rule_sql::State::new(ROOMY);
        for (key, value) in &rule.store {
            let mut value = value[..value.len() - 8].to_vec();
            damage.iter().for_each(|(at, byte)| *at.get_mut(&mut value) = *byte);
            value.extend(xxh3_64_with_seed(&value, xxh3_64(key)).to_be_bytes());
            rule.plan.restore(&mut rule.state, key, &value);
        }
        rule.series("4 5 6 7");
        rule.finish();
        prop_assert_eq!(rule.state.next_deadline_ms(), None);
    }
}

fn input() -> impl Strategy<Value = Input> {
    let step_ms = prop_oneof![
        12 => 0..1500_i64,
        2 => -3000..0_i64,
        1 => -200_000..200_000_i64,
        1 => any::<i64>(),
    ];
    let value = prop_oneof![
        4 => (-9..9_i8).prop_map(|int| int.to_string()),
        3 => any::<f64>().prop_map(|float| format!("{float:e}")),
        1 => select(&["null", r#""é\n""#, r#"{"a": [1]}"#, "true", "99999999999999999999", "{"]).prop_map(String::from),
    ];
    let client = select(&["a", "b", "c", "d"]).prop_map(String::from);
    (step_ms, client, value.prop_map(|value| format!(r#"{{"t":{value}}}"#)))
}
