//! Stops and crashes of the node: no false alarm, no lost event and no doubled one.

use outpost_health::{Ending, differences};
use serde_json::json;

use crate::node::{NONE, Node, limit};

fn learned() -> Node {
    let mut node = Node::new("hall");
    node.connect("pump");
    node.send_every(&["pump"], 10, 70);
    node
}

#[test]
fn the_nodes_own_downtime_raises_no_alarm_and_the_pace_survives_it() {
    let mut node = learned();
    node.crash(86_400);
    assert_eq!(node.events_in(120), NONE);
    node.connect("pump");
    node.send_every(&["pump"], 10, 1);
    assert_eq!(node.events_in(62), ["pump degraded silent"]);
}

#[test]
fn a_device_that_dies_while_the_node_is_down_is_found() {
    let mut node = learned();
    node.crash(600);
    assert_eq!(node.events_in(160), ["pump down lost"]);
}

#[test]
fn a_node_that_could_not_listen_gives_each_device_time_to_show_up() {
    let mut node = learned();
    node.now.mono_ms += 3_600_000;
    node.health.set_time(node.time());
    node.health.handle_own_outage();
    node.send_every(&["pump"], 10, 20);
    assert_eq!(node.events(), NONE);
}

#[test]
fn a_crash_neither_doubles_nor_loses_an_event() {
    let mut node = learned();
    node.close("pump", Ending::Broken);
    node.wait(55);
    node.now.mono_ms += 10_000;
    node.health.set_time(node.time());
    node.health.handle_timeout();
    assert_eq!(node.health.take_batch(10).alarms.len(), 1, "this batch never reaches the disk");
    node.crash(5);
    assert_eq!(node.events_in(160), ["pump down lost"]);
    let since_ms = node.health.named("pump").unwrap().since_ms();
    node.crash(5);
    assert_eq!(node.events_in(200), NONE);
    assert_eq!(node.health.named("pump").unwrap().since_ms(), since_ms);
    assert_eq!(node.events_in(100), ["pump down lost #1"]);
    node.crash(5);
    node.connect("pump");
    assert_eq!(node.events_in(1), ["pump ok"]);
}

#[test]
fn daily_restarts_do_not_hide_a_device_with_a_longer_limit() {
    let mut node = Node::new("hall");
    node.set_profile("door", limit(2_500));
    node.connect("door");
    node.send("door");
    node.close("door", Ending::Clean);
    let mut events = Vec::new();
    for _ in 0..4 {
        events.push(node.events_in(900).contains(&"door down silent".to_owned()));
        node.restart(60);
    }
    assert_eq!(events, [false, false, true, false]);
}

#[test]
fn a_restart_is_no_recovery_for_a_stuck_device() {
    let mut node = Node::new("hall");
    let desire = |node: &mut Node| {
        let id = node.id("pump");
        node.health.handle_delta(
            id,
            None,
            &differences(&json!({ "on": true }), &json!({ "on": false })),
        );
        node.health.handle_shadows_read();
    };
    desire(&mut node);
    node.connect("pump");
    assert_eq!(node.events_in(901), ["pump degraded stuck"]);
    node.restart(5);
    node.wait(2);
    desire(&mut node);
    node.connect("pump");
    assert_eq!((node.events_in(60).len(), &*node.verdict("pump")), (0, "degraded stuck"));
}

#[test]
fn a_start_from_the_current_copy_keeps_the_verdicts() {
    let mut node = Node::new("hall");
    node.set_profile("meter", crate::node::limit(100));
    node.connect("meter");
    node.send("meter");
    assert_eq!(node.events_in(110), ["meter down silent"]);
    node.start_from_copy();
    assert!(node.events_in(200).is_empty());
    assert_eq!(node.verdict("meter"), "down silent");
}

#[test]
fn a_silence_of_the_backup_is_unknown_and_a_further_one_has_a_new_event() {
    for is_alive in [true, false] {
        let mut node = Node::new("hall");
        node.set_profile("meter", crate::node::limit(100));
        node.connect("meter");
        node.send("meter");
        assert_eq!(node.events_in(110), ["meter down silent"]);
        let backup = node.disk.clone();
        node.send("meter");
        assert_eq!(node.events_in(5), ["meter ok"]);
        node.restore(backup);
        node.connect("meter");
        assert!(node.events_in(50).is_empty());
        assert_eq!(node.verdict("meter"), "unknown parent");
        if is_alive {
            node.send("meter");
            assert_eq!(node.events_in(50), ["meter ok"]);
        } else {
            assert_eq!(node.events_in(200), ["meter down silent"]);
        }
    }
}
