//! `lag`, `changed`, `debounce`, `ewma` and `zscore`.

use outpost_rule_sql::{Dialect, Event, NoHost, State, StateLimits};

use crate::support::{ROOMY, Running, compile, message, table};

#[test]
fn each_function_follows_its_series() {
    table(
        r#"lag(t) of 1 "a" null [2] => - 1 "a" null
           lag(t, 2) of 1 2 3 4 => - - 1 2
           lag(t, 1, t) of 1 2 3 => 1 1 2
           lag(t.u) of {"u":1} {} {"u":2} => - 1 1
           lag(lag(t)) of 1 2 3 => - - 1
           lag(t) OVER (WHEN t > 0) of 1 -1 2 3 => - 1 1 2
           lag(t) OVER (PARTITION BY t % 2) of 1 2 3 4 => - - 1 2
           [lag(t), lag(-t) OVER (PARTITION BY clientid())] of 1 2 => [] [1,-1]
           changed(t) of 1 1.0 2 "2" null null => true false true true true false
           changed(t) of {"a":1,"b":[]} {"b":[],"a":1} {"a":1,"b":{}} => true false true
           changed(t) of [[1],2] [[1,2]] ["a","b"] ["ab"] => true true true true
           changed(t.u) of {"u":1} {} {"u":1} => true false false
           changed(*) of 1 1 2 => true false true
           debounce(t > 5, 2) of 6 7 8 9 1 6 7 => false false true true false false false
           debounce(t > 5, 1.5) of 6 null 7 => false false true
           ewma(t, 0.5) of "x" 10 20 null 5 => - 10.0 15.0 15.0 10.0
           ewma(t, 1) of 1e308 -1e308 1e308 => 1e+308 1e+308 1e+308
           zscore(t, 2) of 1 3 5 => - - 3.0
           zscore(t) of 1 3 1 3 1 3 1 3 1 3 => - - - - - - - - - -
           zscore(t, 3) of 7 7 7 7 6 => - - - 0.0 -1000000.0"#,
        |line| {
            let (term, values) = line.split_once(" of ").unwrap();
            let mut rule = Running::new(&format!("SELECT VALUE {term} FROM 't'"));
            rule.series(values).replace("Empty", "-")
        },
    );
}

#[test]
fn a_barcode_stays_text_in_a_series() {
    let mut rule = Running::new("SELECT [lag(*)] AS before FROM 't'");
    let results = ["4711E002", "21.5", "0"].map(|payload| rule.send(0, "a", payload));
    assert_eq!(results[1..], [r#"{"before":["4711E002"]}"#, r#"{"before":[21.5]}"#]);
}

#[test]
fn zscore_finds_an_outlier_and_accepts_a_new_level() {
    let mut rule = Running::new("SELECT VALUE t FROM 't' WHERE abs(zscore(t, 20)) > 3");
    let values = ["20 21"; 20].join(" ") + " " + &["30 31"; 50].join(" ");
    assert_eq!(rule.series(&values).replace("Filtered", "").trim(), "30 31");
}

#[test]
fn an_alarm_fires_once_for_each_rise_and_each_topic() {
    let mut rule = Running::new("SELECT VALUE t FROM 't' WHERE t > 45 AND changed(t > 45)");
    assert_eq!(rule.series("40 46 47 44 48"), "Filtered 46 Filtered Filtered 48");
    assert_eq!(rule.send_on("plant/p8/data", "a", r#"{"t":50}"#), "50");
}

#[test]
fn a_series_stays_with_its_topic_whichever_client_publishes() {
    let terms = "lag(t, 1, 0), changed(t), debounce(t > 5, 1), ewma(t, 0.5), zscore(t, 2)";
    let [mut own, mut shared] =
        [(); 2].map(|()| Running::new(&format!("SELECT VALUE [{terms}] FROM '+'")));
    for (number, t) in (0..).zip([9, 1, 9, 2, 9, 1, 7, 4]) {
        let topic = ["a", "b"][number as usize % 2];
        let payload = format!(r#"{{"t":{t}}}"#);
        let event = Event { topic, client_id: topic, wall_ms: number * 1_000, ..message(&payload) };
        let client_id = &format!("gateway-{}", number / 3);
        assert_eq!(shared.step(&Event { client_id, ..event }), own.step(&event));
    }
    assert_eq!(shared.state.figures().keys, 2);
}

#[test]
fn the_events_of_each_client_are_a_series() {
    let sql = r#"SELECT VALUE changed(keepalive) FROM "$events/client_connected""#;
    let mut rule = Running::within(ROOMY, compile(Dialect::Emqx, sql));
    let outcomes = ["a", "b", "a"]
        .map(|client| rule.send_on("$events/client_connected", client, r#"{"keepalive":60}"#));
    assert_eq!(outcomes, ["true", "true", "false"]);
}

/// A partition by `clientid()` has the rows that release 0.3 has stored by default.
#[test]
fn a_stored_series_of_a_client_goes_on_unless_it_may_have_mixed_devices() {
    for (filter, client, topic, expected) in [
        ("plant/+/data", "p7", "plant/p7/data", "false"),
        ("plant/#", "p7", "plant/hall/p7", "false"),
        ("plant/p7", "pump", "plant/p7", "false"),
        ("plant/+/+", "gateway", "plant/gateway/p7", "true"),
    ] {
        let sql = |over| format!("SELECT VALUE changed(t) {over} FROM '{filter}'");
        let mut rule = Running::new(&sql("OVER (PARTITION BY clientid())"));
        rule.send_on(topic, client, r#"{"t":1}"#);
        rule.save();
        rule.plan = compile(Dialect::Aws, &sql(""));
        rule.restart();
        assert_eq!(rule.send_on(topic, client, r#"{"t":1}"#), expected, "{filter}");
        assert_eq!(rule.send_on(topic, "other", r#"{"t":1}"#), "false");
        rule.save();
        assert_eq!(rule.store.len(), 1);
    }
}

#[test]
fn a_payload_that_is_not_json_changes_no_memory() {
    let plan = compile(Dialect::Emqx, r#"SELECT clientid FROM "t" WHERE changed(payload.t > 45)"#);
    let mut rule = Running::within(ROOMY, plan);
    let outcomes = [r#"{"t":50}"#, "{", r#"{"t":50}"#].map(|payload| rule.send(0, "a", payload));
    assert_eq!(outcomes, [r#"{"clientid":"a"}"#, "NotJson", "Filtered"]);
}

#[test]
fn messages_without_a_client_have_a_series_for_each_topic() {
    let plan = compile(Dialect::Aws, "SELECT lag(t) AS was FROM 'hw/+'");
    let mut state = State::new(StateLimits { bytes: 4_096, keys: 8, ..ROOMY });
    let mut results = Vec::new();
    for (topic, payload) in [("hw/a", r#"{"t":1}"#), ("hw/b", r#"{"t":2}"#), ("hw/a", r#"{"t":3}"#)]
    {
        let event = Event { topic, payload: payload.as_bytes(), ..Event::default() };
        plan.step(&mut state, &event, &mut NoHost, &mut results).unwrap();
    }
    assert_eq!(results, [&b"{}"[..], b"{}", br#"{"was":1}"#]);
}

#[test]
fn a_topic_without_the_field_takes_no_key() {
    let mut rule = Running::new("SELECT lag(u), ewma(u, 0.1), debounce(t > 5, 1) FROM 't'");
    rule.series("1 2");
    assert_eq!((rule.state.figures().keys, rule.state.take_changes()), (0, vec![]));
}
