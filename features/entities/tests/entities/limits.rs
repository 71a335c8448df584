//! Each limit costs one message, and says so.

use outpost_entities::{
    ASIDE_MESSAGES_MAX, KEY_BYTES_MAX, OUTPUT_BYTES_MAX, Order, PARKED_MESSAGES_MAX, REMINDERS_MAX,
    STATE_BYTES_MAX,
};

use crate::node::Node;

#[test]
fn a_step_past_a_limit_fails_with_its_name_and_changes_nothing() {
    let cases = [
        ("STATE_BYTES_MAX", "x".repeat(STATE_BYTES_MAX)),
        ("OUTPUT_BYTES_MAX", format!("send {OUTPUT_BYTES_MAX}")),
        ("REMINDERS_MAX", format!("many {}", REMINDERS_MAX + 1)),
    ];
    for (limit, payload) in cases {
        let mut node = Node::new();
        node.send("a", &["first", &payload, "last"]);
        node.pass(13_000);
        assert!(node.troubles().aside[0].cause.contains(limit), "{limit}");
        assert_eq!(node.state("a"), "first;last;");
    }
}

#[test]
fn a_long_key_is_set_aside() {
    let mut node = Node::new();
    node.send(&"k".repeat(KEY_BYTES_MAX + 1), &["x"]);
    assert!(node.troubles().aside[0].cause.contains("KEY_BYTES_MAX"));
    assert_eq!((node.summary().keys, node.order(Order::Retry(None))), (0, 0));
}

#[test]
fn a_flood_behind_a_failure_is_set_aside_then_dropped_and_counted() {
    let mut node = Node::new();
    node.script.failing.lock().unwrap().insert("bad".into());
    (0..PARKED_MESSAGES_MAX + ASIDE_MESSAGES_MAX + 5).for_each(|_| node.accept("a", "bad"));
    node.send("b", &["x"]);
    let summary = node.summary();
    assert_eq!(
        (summary.parked, summary.aside, summary.aside_dropped),
        (PARKED_MESSAGES_MAX, ASIDE_MESSAGES_MAX, 5)
    );
    assert_eq!(node.state("b"), "x;");
    assert_eq!(node.order(Order::Discard(None)), ASIDE_MESSAGES_MAX);
    assert_eq!(node.summary().aside_dropped, 0);
}
