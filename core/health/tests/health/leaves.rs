//! A hub and a leaf.

use outpost_health::{LEAF_DEVICES_MAX, LeafShare};

use crate::node::{NONE, Node};

const SHARE: LeafShare<'static> =
    LeafShare { leaf: "mill", has_thing: &|name| name.starts_with("mill-") };

fn linked() -> (Node, Node) {
    let (mut hub, mut leaf) = (Node::new("cloud"), Node::new("mill"));
    hub.health.set_overview(true);
    link(&mut hub, &mut leaf, true);
    (hub, leaf)
}

fn link(hub: &mut Node, leaf: &mut Node, is_up: bool) {
    hub.health.handle_link("mill", is_up);
    leaf.health.handle_link("cloud", is_up);
}

/// The leaf sends what `sent` allows, and the hub takes what `taken` allows. Returns whether the hub has dropped a part.
fn exchange(
    hub: &mut Node,
    leaf: &mut Node,
    sent: Option<LeafShare<'_>>,
    taken: LeafShare<'_>,
) -> bool {
    let mut has_dropped = false;
    leaf.wait(1);
    loop {
        while let Some(frame) = hub.health.poll_frame("mill") {
            leaf.health.handle_frame("cloud", &frame).unwrap();
        }
        let frame = match sent {
            Some(share) => leaf.health.poll_frame_for_hub("cloud", share),
            None => leaf.health.poll_frame("cloud"),
        };
        let Some(frame) = frame else { break };
        has_dropped |= hub.health.handle_frame_of_leaf(taken, &frame).unwrap();
    }
    hub.wait(1);
    has_dropped
}

#[test]
fn the_hub_shows_the_devices_of_the_share_and_a_dead_site_as_one_event() {
    let (mut hub, mut leaf) = linked();
    ["mill-1", "mill-2", "kettle"].iter().for_each(|name| leaf.connect(name));
    assert!(!exchange(&mut hub, &mut leaf, Some(SHARE), SHARE));
    assert_eq!([hub.verdict("mill-1"), hub.verdict("mill-2")], ["ok", "ok"]);
    assert!(hub.health.named("kettle").is_none());
    hub.wait(601);
    link(&mut hub, &mut leaf, false);
    assert_eq!(hub.events_in(70), ["mill down lost"]);
    assert_eq!(hub.verdict("mill-1"), "unknown parent");
}

#[test]
fn a_leaf_neither_reports_for_foreign_devices_nor_learns_of_them() {
    let (mut hub, mut leaf) = linked();
    hub.connect("crane");
    hub.wait(5);
    leaf.health.set_overview(true);
    ["crane", "hoist"].iter().for_each(|name| leaf.connect(name));
    hub.connect("winch");
    assert!(exchange(&mut hub, &mut leaf, None, SHARE));
    assert_eq!(hub.health.named("crane").unwrap().node().unwrap().name(), "cloud");
    assert!(hub.health.named("hoist").is_none() && leaf.health.named("winch").is_none());
    assert_eq!(hub.events(), NONE);
}

#[test]
fn a_changed_share_drops_former_devices_and_brings_the_new_ones() {
    let (mut hub, mut leaf) = linked();
    ["mill-1", "kettle"].iter().for_each(|name| leaf.connect(name));
    exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
    let share = LeafShare { leaf: "mill", has_thing: &|name| name == "kettle" };
    link(&mut hub, &mut leaf, false);
    hub.health.handle_new_share(share);
    assert!(hub.health.named("mill-1").is_none());
    link(&mut hub, &mut leaf, true);
    exchange(&mut hub, &mut leaf, Some(share), share);
    assert_eq!(hub.verdict("kettle"), "ok");
}

#[test]
fn one_leaf_cannot_fill_the_table_of_its_hub() {
    let (mut hub, mut leaf) = linked();
    (0..LEAF_DEVICES_MAX + 1_000).for_each(|number| leaf.connect(&format!("mill-{number}")));
    exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
    assert!(hub.health.things().count() <= LEAF_DEVICES_MAX + 252);
    assert!(hub.health.refused() >= 750);
}
