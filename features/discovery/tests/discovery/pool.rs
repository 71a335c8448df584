//! A device describes itself at one member of the pool, and sends its data to another one.

use outpost_discovery::{Mode, SHARED_REMOVALS_MAX};
use serde_json::json;

use crate::node::{NONE, Node};

const CONFIG: &str = "homeassistant/binary_sensor/cellar/config";

#[test]
fn a_leak_is_an_alarm_at_a_member_that_has_not_got_the_description_from_the_device() {
    let [mut a, mut b] = [member(), member()];
    describe(&mut a, "moisture");
    send_changes(&a, &mut b);
    b.restart();
    report_wet(&mut b);
    assert_eq!((b.events_in(5), a.events_in(5)), (vec!["Cellar: check".to_owned()], vec![]));
}

#[test]
fn the_later_description_wins_in_both_directions_and_causes_no_echo() {
    let [mut a, mut b] = [member(), member()];
    describe(&mut a, "moisture");
    b.step(60);
    describe(&mut b, "door");
    send_changes(&a, &mut b);
    send_changes(&b, &mut a);
    let last = b.listener.last_change();
    send_changes(&a, &mut b);
    assert_eq!(b.listener.last_change(), last);
    for member in [&mut a, &mut b] {
        report_wet(member);
        assert_eq!(member.events_in(5), NONE);
    }
}

#[test]
fn a_member_that_was_away_does_not_bring_a_removed_description_back() {
    let [mut a, mut b] = [member(), member()];
    describe(&mut a, "moisture");
    send_changes(&a, &mut b);
    b.connect("house/cellar", None);
    b.retain("house/cellar", CONFIG, "");
    b.step(1);
    send_changes(&a, &mut b);
    send_changes(&b, &mut a);
    assert_eq!([a.names(), b.names()], [NONE; 2]);
}

#[test]
fn removals_beyond_the_limit_are_counted() {
    let mut a = member();
    for _ in 0..2 {
        describe(&mut a, "moisture");
        a.retain("house/cellar", CONFIG, "");
        a.step(1);
    }
    for number in 0..SHARED_REMOVALS_MAX {
        let topic = format!("homeassistant/sensor/probe-{number}/config");
        a.retain("house/cellar", &topic, r#"{"state_topic":"probe"}"#);
        a.retain("house/cellar", &topic, "");
        a.step(1);
    }
    assert_eq!(a.listener.forgotten_removals(), 1);
}

#[test]
fn a_node_outside_the_pool_neither_gives_nor_takes() {
    let (mut a, mut site) = (member(), Node::new(Mode::Alarm));
    describe(&mut a, "moisture");
    send_changes(&a, &mut site);
    assert_eq!(site.names(), NONE);
    describe(&mut site, "moisture");
    assert_eq!(site.listener.changes_after(0, 1), None);
}

fn member() -> Node {
    let mut node = Node::new(Mode::Alarm);
    node.options.is_shared = true;
    node.step(1);
    node
}

fn describe(node: &mut Node, class: &str) {
    let device = json!({ "identifiers": "cellar", "name": "Cellar" });
    let description =
        json!({ "state_topic": "cellar/wet", "device_class": class, "device": device });
    node.connect("house/cellar", None);
    node.retain("house/cellar", CONFIG, description.to_string());
    node.step(1);
}

fn report_wet(node: &mut Node) {
    node.connect("house/cellar", None);
    node.publish("house/cellar", "cellar/wet", "ON");
}

/// As at the beginning of a link.
fn send_changes(from: &Node, to: &mut Node) {
    let mut sent = 0;
    while let Some((page, last)) = from.listener.changes_after(sent, 1) {
        to.listener.handle_changes(&mut to.health, &page, to.now.mono_ms, &to.rules);
        sent = last;
    }
    to.step(1);
}
