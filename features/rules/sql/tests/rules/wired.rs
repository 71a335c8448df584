//! Numbers and bits of wired devices.

use outpost_rule_sql::{Dialect, Event, Wired};

use crate::support::{ROOMY, Running, compile, evaluate, message, table};

const POLLS: &str = "$events/device_poll/press";

#[test]
fn a_wired_number_is_a_number_in_operators_and_stays_text_in_results() {
    table(
        r#"22 | payload + 5 => 27
           21.5 | 5 + coalesce(payload, 0) => 26.5
           22 | payload + payload => 44
           7 | payload / 2 => 3.5
           98 | payload > '100' => false
           2 | payload IN (1, 2) => true
           2 | payload IN ('2') => true
           2 | CASE payload WHEN 2 THEN 'two' END => "two"
           true | payload = 1 => true
           false | payload = 0 => true
           true | payload = true AND payload = 'true' AND payload > 0 => true
           true | payload * 10 => 10
           {"value":true,"time_ms":5} | payload.value = 1 => true
           22 | payload => "22"
           22 | payload + ' C' => "22 C"
           22 | payload + '0' => "220"
           22 | '' + payload => "22"
           22 | str(payload) + str(payload) => "2222"
           22 | payload + '0' + payload => "22022"
           22 | payload NOT BETWEEN 10 AND 30 => false
           {"level":"22"} | payload.level + 5 => 27
           {"level":""} | payload.level + 5 => Empty
           1.1 | payload = '1.10' OR payload IN ('1.10') => false
           007 | payload = '7' => false
           cool | payload = 'cool' => true"#,
        |line| {
            let (payload, expression) = line.split_once(" | ").unwrap();
            let plan = compile(Dialect::Emqx, &format!("SELECT VALUE {expression} FROM 't'"));
            evaluate(&plan, &wired(payload))
        },
    );
}

#[test]
fn the_text_of_a_client_is_still_joined() {
    let plan = compile(Dialect::Emqx, "SELECT payload + 5 AS v, true = 1 AS is FROM 't'");
    assert_eq!(evaluate(&plan, &message("22")), r#"{"v":"225","is":false}"#);
}

#[test]
fn earlier_values_are_numbers_too() {
    let running = |sql| Running::within(ROOMY, compile(Dialect::Emqx, sql));
    let mut rises = running("SELECT VALUE payload FROM 't' WHERE payload > lag(payload)");
    let outcomes = ["99", "100", "98"].map(|level| rises.step(&wired(level)));
    assert_eq!(outcomes, ["Filtered", r#""100""#, "Filtered"]);

    let mut window = running(
        "SELECT VALUE first(payload) + last(payload) FROM 't' GROUP BY TUMBLINGWINDOW(ss, 9)",
    );
    assert_eq!(["22", "5"].map(|level| window.step(&wired(level))), ["Collected"; 2]);
    window.save();
    window.restart();
    assert_eq!(window.finish(), "27");
}

#[test]
fn in_a_poll_a_bit_is_a_number_and_a_text_is_none() {
    let sql = "SELECT values.fault = 1 AS fault, values.id + values.id AS ids, values.t + 1 AS t \
               FROM '$events/device_poll/+'";
    let record = poll(r#"{"values":{"fault":true,"id":"12","t":null}}"#);
    let expected = r#"{"fault":true,"ids":"1212","t":null}"#;
    assert_eq!(evaluate(&compile(Dialect::Emqx, sql), &record), expected);

    let cloud = compile(Dialect::Emqx, "SELECT VALUE payload.values.fault = 1 FROM '+/polls/+'");
    assert_eq!(evaluate(&cloud, &Event { topic: "site-7/polls/press", ..record }), "true");
}

#[test]
fn a_withdrawal_is_the_empty_text_and_an_unknown_number() {
    table(
        r#"payload => ""
           payload.value => NotJson
           is_empty(payload) AND strlen(payload) = 0 => true
           regex_match(payload, '^[0-9]') => false
           payload = '' => true
           payload <> '' => false
           payload <> 'true' AND payload <> '1' => true
           payload IN (0, '') AND payload NOT IN ('on', 'off') => true
           'level: ' + payload => "level: "
           payload + 5 => Empty
           5 + payload => Empty
           payload + '5' => Empty
           str(payload) + 5 => Empty
           coalesce_ne(payload, 20) + 5 => 25
           payload < '22' => Empty
           payload != 0 => Empty
           NOT payload.value = 0 => NotJson
           payload NOT IN (0, 1) => Empty
           payload NOT IN [0, 1] => Empty
           payload NOT BETWEEN 10 AND 30 => Empty
           payload.value NOT BETWEEN 10 AND 30 => NotJson"#,
        |term| {
            evaluate(&compile(Dialect::Emqx, &format!("SELECT VALUE {term} FROM 't'")), &wired(""))
        },
    );
    assert_eq!(evaluate(&compile(Dialect::Aws, "SELECT * FROM 't'"), &wired("")), "");
    let sql = "SELECT VALUE payload FROM 't' WHERE payload <> lag(payload)";
    let mut differs = Running::within(ROOMY, compile(Dialect::Emqx, sql));
    assert_eq!(["22", "", "22"].map(|level| differs.step(&wired(level))), ["Filtered"; 3]);

    let aws = "SELECT VALUE isUndefined(value) AND encode(*, 'base64') = '' FROM 't'";
    assert_eq!(evaluate(&compile(Dialect::Aws, aws), &wired("")), "true");
    for (term, expected) in [("lag(payload) = ''", "true"), ("payload + lag(payload)", "Empty")] {
        let plan = compile(Dialect::Emqx, &format!("SELECT VALUE {term} FROM 't'"));
        let mut rule = Running::within(ROOMY, plan);
        assert_eq!(["", "22"].map(|level| rule.step(&wired(level)))[1], expected, "{term}");
    }
}

#[test]
fn a_failed_value_of_a_poll_compares_only_with_a_written_null() {
    table(
        "values.code != 0 => Empty
         NOT values.code = 0 => Empty
         values.code NOT IN (0) => Empty
         values.code NOT IN [22, 23] => Empty
         values.code NOT BETWEEN 10 AND 30 => Empty
         values.t NOT BETWEEN 10 AND 30 AND values.t NOT IN [22] => true
         values.code IN [0, null] => true
         values.code >= values.code => Empty
         values.code != 'off' => Empty
         values.code = null => true
         values.code IN (0, null) => true
         values.t != null => true
         values.code != 0 OR values.t = 1 => true",
        |term| {
            let plan = compile(Dialect::Emqx, &format!("SELECT VALUE {term} FROM '{POLLS}'"));
            evaluate(&plan, &poll(r#"{"values":{"code":null,"t":1}}"#))
        },
    );
}

#[test]
fn aggregates_and_averages_take_a_bit_as_a_number() {
    let sql =
        "SELECT VALUE [avg(X), sum(X), min(X), max(X), last(X)] FROM 'F' GROUP BY COUNTWINDOW(3)";
    let running = |sql: &str, term, from| {
        Running::within(ROOMY, compile(Dialect::Emqx, &sql.replace('X', term).replace("'F'", from)))
    };
    let mut polls = running(sql, "values.run", "'$events/device_poll/+'");
    let outcomes = ["true", "null", "false"]
        .map(|bit| polls.step(&poll(&format!(r#"{{"values":{{"run":{bit}}}}}"#))));
    assert_eq!(outcomes[2], "[0.5,1,0,1,false]");
    let mut topic = running(sql, "payload", "'t'");
    assert_eq!(
        ["true", "", "false"].map(|bit| topic.step(&wired(bit)))[2],
        r#"[0.5,1,0,1,"false"]"#
    );
    let mut mean = running("SELECT VALUE ewma(X, 0.5) FROM 'F'", "payload", "'t'");
    assert_eq!(["true", "false"].map(|bit| mean.step(&wired(bit))), ["1.0", "0.5"]);
}

#[test]
fn a_bit_holds_only_while_it_is_read() {
    let sql = format!("SELECT VALUE debounce(values.fault = 1, 5) FROM '{POLLS}'");
    let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, &sql));
    // The node is down from second 1 to 8, and the register fails at second 14.
    for (second, online_s, fault, holds) in [
        (0, 60, "true", false),
        (1, 61, "true", false),
        (8, 0, "true", false),
        (12, 4, "true", false),
        (13, 5, "true", true),
        (14, 6, "null", false),
        (15, 7, "true", false),
        (20, 12, "true", true),
    ] {
        let record =
            format!(r#"{{"online_ms":{},"values":{{"fault":{fault}}}}}"#, online_s * 1_000);
        let found = rule.step(&Event { wall_ms: second * 1_000, ..poll(&record) });
        assert_eq!(found, holds.to_string(), "at second {second}");
    }
}

#[test]
fn a_freeze_after_a_kill_brings_no_held_time_back() {
    let sql = format!("SELECT VALUE debounce(values.fault = 1, 5) FROM '{POLLS}'");
    let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, &sql));
    // The node is killed after its second 4, and frozen for a minute after its second 5. Only `online_ms` counts the freeze.
    let held = [(0, 60), (4, 64), (5, 0), (6, 61), (9, 64), (10, 65)].map(|(second, online_s)| {
        let record = format!(r#"{{"online_ms":{online_s}e3,"values":{{"fault":true}}}}"#);
        rule.step(&Event { wall_ms: second * 1_000, ..poll(&record) })
    });
    assert_eq!(held, ["false", "false", "false", "false", "false", "true"]);
}

fn poll(record: &str) -> Event<'_> {
    Event { topic: POLLS, wired: Some(Wired::Record), ..message(record) }
}

#[test]
fn the_stop_of_a_node_ends_no_episode_and_the_failure_of_a_device_does() {
    for (gap, again) in [(r#","stopped":true"#, "Filtered"), ("", "30000")] {
        let held = "debounce(values.bar < 1, 5)";
        let sql = format!("SELECT VALUE timestamp FROM '{POLLS}' WHERE {held} AND changed({held})");
        let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, &sql));
        let polls = [(0, "0", 0), (5, "0", 5), (6, "null", 0), (20, "0", 0), (30, "0", 10)];
        let outcomes = polls.map(|(second, bar, online_s)| {
            let gap = if bar == "null" { gap } else { "" };
            let record = format!(r#"{{"values":{{"bar":{bar}}},"online_ms":{online_s}e3{gap}}}"#);
            let event = Event { topic: POLLS, wall_ms: second * 1_000, ..message(&record) };
            rule.step(&Event { wired: Some(Wired::Record), ..event })
        });
        assert_eq!(outcomes, ["Filtered", "5000", "Filtered", "Filtered", again]);
    }
}

#[test]
fn a_decision_is_blind_if_it_rests_on_a_failed_value() {
    table(
        r#"CASE WHEN values.t > 60 THEN 0 ELSE 1 END => 1 blind
           CASE WHEN values.u > 60 THEN 0 ELSE 1 END => 1
           CASE values.t WHEN 1 THEN 0 ELSE 1 END => 1 blind
           CASE WHEN values.t = null THEN 1 WHEN values.t > 60 THEN 0 END => 1
           CASE WHEN is_null_var(values.t) THEN 1 END => 1
           values.t > 60 OR values.u < 60 => true
           values.t > 60 AND values.u > 60 => false
           coalesce(values.t, 0) < 60 => true blind
           changed(values.t > 60) => false blind
           [values.t, values.u] => [null,22]
           wired('tank/level') + 1 => 43
           wired('valve/position') = 'closed' AND wired('valve/position') = 0 => true
           'open' <> wired('valve/position') AND wired('valve/position') IN ('a', 'closed') => true
           CASE wired('valve/position') WHEN 'open' THEN 1 WHEN 'closed' THEN 2 END => 2
           wired('valve/open') = 1 AND wired('valve/open') => true
           CASE WHEN wired('probe/t') != 7 THEN 0 ELSE 1 END => 1 blind
           CASE WHEN wired('probe/t') NOT IN (1, 2) THEN 0 ELSE 1 END => 1 blind
           [quality('probe/t'), CASE WHEN wired('probe/t') < 9 THEN 0 ELSE 1 END] => ["stale",1]"#,
        |expression| {
            let sql = format!("SELECT VALUE {expression} FROM '{POLLS}'");
            let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, &sql));
            let record = message(r#"{"values":{"t":null,"u":22}}"#);
            let result = rule.step(&Event { topic: POLLS, wired: Some(Wired::Record), ..record });
            if rule.host.is_blind { result + " blind" } else { result }
        },
    );
}

fn wired(payload: &str) -> Event<'_> {
    Event { wired: Some(Wired::Number), ..message(payload) }
}
