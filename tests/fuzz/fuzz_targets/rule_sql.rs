//! A rule's text, and then payloads, separated by NUL: none panics, and every saved row is restored.
//! `cargo +nightly fuzz run rule_sql`

#![no_main]

use outpost_rule_sql::{
    Dialect, Event, Expression, Mended, NoHost, Plan, State, StateLimits, Wired,
};

const LIMITS: StateLimits = StateLimits { bytes: 65_536, keys: 4, disk_bytes: 4_096 };

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.split(|byte| *byte == 0);
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let _ = Expression::compile(&text, Dialect::Emqx);
    for dialect in [None, Some(Dialect::Aws), Some(Dialect::Emqx)] {
        if let Ok(plan) = Plan::compile(&text, dialect) {
            run(&plan, parts.clone());
        }
    }
});

fn run<'a>(plan: &Plan, payloads: impl Iterator<Item = &'a [u8]>) {
    let mut state = State::new(LIMITS);
    let mut results = Vec::new();
    for payload in payloads {
        // The length moves the clock, also backwards.
        let wall_ms = (payload.len() as u64).saturating_pow(3);
        let mended = Mended::default();
        let wired = [Some(Wired::Number), Some(Wired::Record), None][payload.len() % 3];
        let event = Event {
            topic: "a/b",
            payload,
            wall_ms,
            wired,
            mended: Some(&mended),
            ..Event::default()
        };
        while plan.close_window(&mut state, wall_ms, &mut NoHost, &mut results).is_some() {}
        plan.explain_with(&state, &event, &mut NoHost);
        let _ = plan.step(&mut state, &event, &mut NoHost, &mut results);
        for (key, value) in state.take_changes() {
            assert!(value.is_none_or(|value| plan.restore(&mut state, &key, &value)));
        }
        results.clear();
    }
    plan.begin_ending(&mut state, 1_000);
    while plan.close_window(&mut state, 0, &mut NoHost, &mut results).is_some() {}
}
