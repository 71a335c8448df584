//! The program behind `bench/rules`: `rule_cost CASE COUNT` repeats one case, and `rule_cost memory` counts bytes of the heap.

#![allow(unsafe_code, reason = "a counting allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use outpost_rule_sql::{Event, NoHost, Plan, State, StateLimits, Verdict};

const PAYLOAD: &[u8] = br#"{"dev":"pump-0042","ts":1766680000123,"temp":36.6,"hum":41.5,"state":{"on":true,"mode":"auto"},"n":7}"#;

const LIMITS: StateLimits = StateLimits { bytes: 1 << 30, keys: 10_000 };

const RULES: [(&str, &str, Verdict); 7] = [
    ("filter", "SELECT dev FROM 't' WHERE temp > 35 AND state.on = false", Verdict::Filtered),
    (
        "select",
        "SELECT dev, temp * 1.8 + 32 AS f FROM 't' WHERE temp > 35 AND state.on = true",
        Verdict::Fired,
    ),
    (
        "emqx-filter",
        r#"SELECT payload.dev AS dev FROM "t" WHERE payload.temp > 35 AND payload.state.on = false"#,
        Verdict::Filtered,
    ),
    (
        "emqx-select",
        r#"SELECT payload.dev AS dev, payload.temp * 1.8 + 32 AS f FROM "t" WHERE payload.temp > 35 AND payload.state.on = true"#,
        Verdict::Fired,
    ),
    ("changed", "SELECT dev FROM 't' WHERE temp < 35 AND changed(temp < 35)", Verdict::Filtered),
    (
        "window",
        "SELECT dev, avg(temp) AS mean FROM 't' GROUP BY dev, TUMBLINGWINDOW(ss, 10)",
        Verdict::Collected,
    ),
    ("regex", r"SELECT dev FROM 't' WHERE regexp_matches(dev, '^pump-\d+$')", Verdict::Fired),
];

fn main() {
    let args: Vec<_> = std::env::args().skip(1).collect();
    match &args[..] {
        [case, count] => repeat(case, count.parse().expect("the count is a number")),
        _ => memory(),
    }
}

fn repeat(case: &str, count: usize) {
    match case {
        "serde_json" => (0..count).for_each(|_| {
            black_box(serde_json::from_slice::<serde_json::Value>(black_box(PAYLOAD)).unwrap());
        }),
        "compile" => (0..count).for_each(|_| drop(black_box(compile(RULES[1].1)))),
        _ => {
            let (_, sql, verdict) = RULES.iter().find(|rule| rule.0 == case).expect("a known case");
            let (plan, mut state, mut results) = (compile(sql), State::new(LIMITS), Vec::new());
            let event = event(PAYLOAD);
            for _ in 0..count {
                results.clear();
                assert_eq!(
                    plan.step(&mut state, black_box(&event), &mut NoHost, &mut results),
                    Ok(*verdict)
                );
            }
        }
    }
}

fn memory() {
    println!("bytes of a rule after one message, with its empty state:");
    for (case, sql, _) in RULES {
        let before = HEAP.load(Relaxed);
        let rule = Box::new((used(sql), State::new(LIMITS)));
        println!("  {case:12} {:6}", HEAP.load(Relaxed) - before);
        drop(rule);
    }

    let before = HEAP.load(Relaxed);
    for reload in 0..100_000 {
        drop(used(&RULES[reload % RULES.len()].1.replace("dev", &format!("dev{reload}"))));
    }
    println!(
        "growth over 100,000 reloads: {} bytes",
        HEAP.load(Relaxed).wrapping_sub(before) as isize
    );

    let (plan, mut state) = (compile(RULES[5].1), State::new(LIMITS));
    let before = HEAP.load(Relaxed);
    for device in 0..100_000 {
        let payload = format!(r#"{{"dev":"pump-{device}","temp":36.6}}"#);
        plan.step(&mut state, &event(payload.as_bytes()), &mut NoHost, &mut Vec::new()).unwrap();
    }
    let (figures, heap) = (state.figures(), HEAP.load(Relaxed) - before);
    println!("a window after 100,000 devices: {figures:?}, {heap} bytes on the heap");
}

fn compile(sql: &str) -> Plan {
    Plan::compile(sql, None).expect("the rule is valid")
}

/// A regular expression allocates its cache at the first search.
fn used(sql: &str) -> Plan {
    let plan = compile(sql);
    plan.evaluate(&event(PAYLOAD), &mut NoHost, &mut Vec::new()).expect("the rule runs");
    plan
}

fn event(payload: &[u8]) -> Event<'_> {
    Event {
        topic: "plant/7/data",
        client_id: "pump-0042",
        payload,
        wall_ms: 1_766_680_000_123,
        ..Event::default()
    }
}

static HEAP: AtomicUsize = AtomicUsize::new(0);

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The program has one thread, so the count needs no locked instruction.
struct Counting;

// SAFETY: each call passes its arguments to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HEAP.store(HEAP.load(Relaxed) + layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HEAP.store(HEAP.load(Relaxed) - layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}
