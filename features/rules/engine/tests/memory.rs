//! The memory that a rule takes for a large payload: every function, the forms of `SELECT`, templates and modules.
//!
//! Each function is called in a quarter of its forms. `OUTPOST_FULL_SWEEPS=1` calls all.
#![allow(unsafe_code, reason = "only an allocator sees all allocations")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeSet;

use outpost_rule_engine::{Engine, Program, Sample, Settings, ShadowError, Surroundings};
use outpost_rule_sql::{Dialect, Event, NoHost, Plan, StateLimits, function_names};
use serde_json::json;

const BYTES: usize = 4_000_000;

/// `X` is the payload. Each function gets the first lists that load.
const ARGUMENTS: [&str; 19] = [
    "X",
    "X, X",
    "X, X, X",
    "X, ','",
    "X, '0', '0000'",
    "1, X",
    "'a', X",
    "'a', 1, X",
    "X, 1",
    "X, 15000000",
    "X, 'base64'",
    "'enrichArray', {'a': 1}, X",
    "'~s~s', X, X",
    "'[.[]], (.[] | [., .])', X",
    "'second', X, X",
    "'second', 'UTC', X",
    "X, 'y'",
    "1, 9000000, X",
    "",
];

#[test]
fn each_function_takes_less_than_three_times_the_payload() {
    let names: BTreeSet<_> = function_names().filter(|name| !name.contains("window")).collect();
    let payloads = [array("0"), array(r#"{"v":1}"#), object(BYTES)];
    let stride = if std::env::var_os("OUTPOST_FULL_SWEEPS").is_some() { 1 } else { 4 };
    for name in names {
        let forms = ARGUMENTS.iter().flat_map(|arguments| {
            let call = format!("SELECT {name}({arguments}) AS v FROM 't'");
            let grouped = format!("{call} GROUP BY COUNTWINDOW(1)");
            let compile = |dialect, x| {
                [&call, &grouped]
                    .into_iter()
                    .find_map(|sql| Plan::compile(&sql.replace('X', x), Some(dialect)).ok())
            };
            compile(Dialect::Emqx, "payload")
                .or_else(|| compile(Dialect::Aws, "*"))
                .into_iter()
                .chain(compile(Dialect::Aws, "*").filter(|_| *arguments == "X"))
        });
        let plans: Vec<_> = forms.collect();
        let takes_only_words = ["get_mqtt_property", "quality", "wired"].contains(&name);
        assert!(!plans.is_empty() || takes_only_words, "no call of {name} loads");
        for (number, plan) in plans.iter().enumerate().step_by(stride) {
            // The payloads take turns, which keeps the test short.
            let payload = &payloads[number % payloads.len()];
            check(&format!("{name}, call {number}"), payload, || evaluate(plan, payload));
        }
    }
}

#[test]
fn each_form_of_a_rule_takes_less_than_three_times_the_payload() {
    let aws = [
        "SELECT * FROM 't'",
        "SELECT *, topic() AS t, 1 AS a.b FROM 't'",
        "SELECT * AS a, * AS b, * AS c FROM 't'",
        "SELECT (SELECT *, 1 AS n FROM a) AS rows, a.* FROM 't'",
        "SELECT a + a AS s FROM 't' WHERE a = a OR a = 1",
        "SELECT changed(*) AS c, lag(*) AS l FROM 't'",
        "SELECT *, count(*) AS n FROM 't' GROUP BY a, TUMBLINGWINDOW(ss, 1)",
    ];
    let emqx = [
        "SELECT * FROM 't'",
        "SELECT payload[-1] AS last, payload.a[1] AS first, map_to_entries(payload) AS e FROM 't'",
        "FOREACH payload DO item FROM 't'",
        "FOREACH payload FROM 't'",
    ];
    let plans =
        aws.map(|sql| (sql, Dialect::Aws)).into_iter().chain(emqx.map(|sql| (sql, Dialect::Emqx)));
    let deep = format!("{}{}", "[".repeat(BYTES / 2), "]".repeat(BYTES / 2));
    let nested = array(&format!("{}{}", "[".repeat(60), "]".repeat(60)));
    let escapes = format!(r#"{{"a":"{}"}}"#, r"\n".repeat(BYTES / 2));
    let inner = format!(r#"{{"a":{}}}"#, array("0"));
    // The work of a rule allows it to take apart the smaller object, and not the larger one.
    let payloads = [
        array("0"),
        array(r#""""#),
        deep,
        nested,
        escapes,
        inner,
        object(BYTES),
        object(BYTES / 3),
    ];
    for (sql, dialect) in plans {
        let plan = Plan::compile(sql, Some(dialect)).unwrap();
        payloads.iter().for_each(|payload| check(sql, payload, || evaluate(&plan, payload)));
    }
}

#[test]
fn a_large_array_passes_a_star_with_further_items() {
    let plan = Plan::compile("SELECT *, topic() AS t FROM 't'", None).unwrap();
    let payload = array("0");
    let mut results = Vec::new();
    let event = Event { topic: "t", payload: payload.as_bytes(), ..Event::default() };
    plan.evaluate(&event, &mut NoHost, &mut results).unwrap();
    assert_eq!(results, [format!(r#"{{"payload":{payload},"t":"t"}}"#).into_bytes()]);
}

#[test]
fn a_trial_with_templates_takes_less_than_three_times_the_payload() {
    let limits = StateLimits { bytes: 1 << 20, keys: 100, disk_bytes: 1 << 20 };
    let settings = Settings {
        node: "edge".into(),
        sinks: BTreeSet::new(),
        state: limits,
        message_cpu_ms_max: 100,
        message_bytes_max: 8 << 20,
        aside_messages_max: None,
        takeover_ms: 1,
        backlog_wait_ms: 1,
        seat: outpost_rule_engine::Seat::Lone,
        pool: BTreeSet::new(),
        gathering: [].into(),
    };
    let trial = Engine::new(settings).trial();
    let payload = array(r#"{"v":1}"#);
    let messages =
        [Sample { topic: "t".into(), payload: payload.clone().into(), ..Sample::default() }];
    let publish = |payload| json!({ "publish": { "topic": "out", "payload": payload } });
    for actions in [
        json!([{ "sink": "a" }, { "sink": "b" }, { "sink": "c" }]),
        json!([publish("${.}")]),
        json!([publish(r#"{"all":${.},"n":1}"#)]),
        json!([{ "publish": { "topic": "out/${.}" } }, { "shadow": { "thing": "a", "section": "reported" } }]),
    ] {
        let rule = json!({ "sql": "SELECT * FROM 't'", "dialect": "aws", "actions": actions });
        let program = Program::load(serde_json::from_value(rule).unwrap()).unwrap();
        check(&actions.to_string(), &payload, || drop(trial.run(&program, &messages, &mut Still)));
    }
}

#[test]
fn the_line_of_a_trial_is_read_without_a_tree() {
    let payload = array("0");
    let line = format!(r#"{{"topic":"t","payload":{payload}}}"#);
    check("a line", &payload, || {
        assert!(Sample::from_json(&line, 0).unwrap().payload == payload.as_bytes())
    });
}

fn array(element: &str) -> String {
    format!("[{}]", vec![element; BYTES / (element.len() + 1)].join(","))
}

fn object(bytes: usize) -> String {
    format!(
        "{{{}}}",
        (0..bytes / 10).map(|key| format!(r#""{key:05x}":0"#)).collect::<Vec<_>>().join(",")
    )
}

fn evaluate(plan: &Plan, payload: &str) {
    let event = Event { topic: "t", payload: payload.as_bytes(), ..Event::default() };
    drop(plan.evaluate(&event, &mut NoHost, &mut Vec::new()));
}

#[track_caller]
fn check(what: &str, payload: &str, work: impl FnOnce()) {
    USED.set((0, 0));
    work();
    let (_, peak) = USED.get();
    // The one smaller payload has the same bound: a rule that selects it three times has a result of three times its size.
    assert!(
        peak < 3 * payload.len().max(BYTES) as isize,
        "{what} takes {peak} bytes for {}",
        &payload[..12]
    );
}

struct Still;

impl Surroundings for Still {
    fn shadow(&mut self, _: &str, _: Option<&str>) -> Result<Option<Vec<u8>>, ShadowError> {
        Ok(None)
    }

    fn random(&mut self) -> u64 {
        0
    }

    fn cpu_us(&mut self) -> u64 {
        0
    }
}

struct Metered;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

thread_local! {
    /// Bytes now and at the peak.
    static USED: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

fn note(bytes: isize) {
    let (now, peak) = USED.get();
    USED.set((now + bytes, peak.max(now + bytes)));
}

// SAFETY: every call is passed on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Metered {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(layout.size() as isize);
        // SAFETY: see above.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        note(-(layout.size() as isize));
        // SAFETY: see above.
        unsafe { System.dealloc(ptr, layout) }
    }

    /// The system moves a large block without a copy.
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note(size as isize - layout.size() as isize);
        // SAFETY: see above.
        unsafe { System.realloc(ptr, layout, size) }
    }
}
