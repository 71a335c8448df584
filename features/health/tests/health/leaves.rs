//! A hub and a leaf.

use std::collections::BTreeSet;

use outpost_health::{Ending, LEAF_DEVICES_MAX, LeafShare, Pause, Profile};

use crate::node::{NONE, Node};

const SHARE: LeafShare<'static> =
    LeafShare { leaf: "mill", has_thing: &|name| name.starts_with("mill-") };

fn linked() -> (Node, Node) {
    let mut hub = Node::new("cloud");
    let mut leaf = Node::new("mill");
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
fn the_hub_shows_a_device_as_disabled_while_it_is_so_at_its_leaf() {
    let (mut hub, mut leaf) = linked();
    leaf.connect("mill-1");
    for (is_disabled, verdict) in [(false, "ok"), (true, "paused disabled"), (false, "ok")] {
        leaf.set_profile(
            "mill-1",
            Profile { has_credential: true, is_disabled, ..Profile::default() },
        );
        exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
        assert_eq!(hub.verdict("mill-1"), verdict);
    }
    assert_eq!(hub.events(), NONE);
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

/// `cloud` is the hub of `mill`, and `office` is another member.
fn with_member() -> (Node, Node, Node) {
    let (mut hub, leaf) = linked();
    let mut office = Node::new("office");
    office.health.set_overview(true);
    office.health.set_standbys(vec!["cloud".to_owned()]);
    set_hub([&mut hub, &mut office], "cloud");
    hub.health.handle_link("office", true);
    office.health.handle_link("cloud", true);
    (hub, leaf, office)
}

fn set_hub(members: [&mut Node; 2], hub: &str) {
    for member in members {
        member.health.set_hubs([("mill".to_owned(), hub.to_owned())].into());
    }
}

fn relay(hub: &mut Node, office: &mut Node) {
    loop {
        let asked = office.health.poll_frame("cloud");
        let told = hub.health.poll_frame("office");
        if asked.is_none() && told.is_none() {
            return office.wait(1);
        }
        asked.inspect(|frame| hub.health.handle_frame("office", frame).unwrap());
        told.inspect(|frame| office.health.handle_frame("cloud", frame).unwrap());
    }
}

#[test]
fn another_member_shows_the_devices_of_a_leaf_and_only_the_hub_raises_its_alarm() {
    let (mut hub, mut leaf, mut office) = with_member();
    (0..600).for_each(|number| leaf.connect(&format!("mill-{number}")));
    exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
    relay(&mut hub, &mut office);
    assert_eq!([office.verdict("mill-0"), office.verdict("mill-599")], ["ok", "ok"]);
    assert_eq!(office.health.named("mill-7").unwrap().node().unwrap().name(), "mill");

    leaf.close("mill-7", Ending::Clean);
    let id = office.health.find("mill-7").unwrap();
    office.health.forget(id);
    relay(&mut hub, &mut office);
    exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
    relay(&mut hub, &mut office);
    assert!([&leaf, &hub, &office].iter().all(|node| node.health.named("mill-7").is_none()));

    [&mut hub, &mut office].into_iter().for_each(|node| node.wait(601));
    link(&mut hub, &mut leaf, false);
    relay(&mut hub, &mut office);
    assert_eq!(hub.events_in(301), ["mill down lost"]);
    assert_eq!(office.events_in(301), NONE);
    assert_eq!(office.verdict("mill-1"), "unknown parent");
}

#[test]
fn a_leaf_that_outlives_its_hub_causes_no_alarm_about_itself() {
    let (mut hub, mut leaf, mut office) = with_member();
    leaf.connect("mill-1");
    exchange(&mut hub, &mut leaf, Some(SHARE), SHARE);
    relay(&mut hub, &mut office);
    office.wait(601);
    office.health.handle_link("cloud", false);
    assert_eq!(office.events_in(70), ["cloud down lost"]);
    assert_eq!(office.verdict("mill-1"), "unknown parent");

    set_hub([&mut hub, &mut office], "office");
    office.wait(1);
    link(&mut hub, &mut leaf, false);
    link(&mut office, &mut leaf, true);
    exchange(&mut office, &mut leaf, Some(SHARE), SHARE);
    assert_eq!(office.verdict("mill-1"), "ok");
    assert!(office.events_in(20).iter().all(|event| !event.starts_with("mill")));
    assert_eq!(office.verdict("cloud"), "down lost");
    office.health.handle_link("mill", false);
    assert!(office.events_in(301).contains(&"mill down lost".to_owned()));
}

#[test]
fn a_replacement_that_a_leaf_has_served_before_its_hub_clears_the_name_keeps_its_health() {
    for is_reported in [false, true] {
        let (mut hub, mut leaf, mut office) = with_member();
        visit(&mut leaf);
        news(&mut hub, &mut leaf, &mut office);
        leaf.health.handle_removal("mill-1", true);
        leaf.wait(1);
        visit(&mut leaf);
        if is_reported {
            news(&mut hub, &mut leaf, &mut office);
        }
        hub.health.handle_removal("mill-1", false);
        office.health.handle_removal("mill-1", true);
        news(&mut hub, &mut leaf, &mut office);
        assert_eq!([&leaf, &hub, &office].map(|node| node.verdict("mill-1")), ["ok"; 3]);
    }
}

#[test]
fn no_member_shows_the_last_contact_of_a_removed_device_for_its_replacement() {
    let (mut hub, mut leaf, mut office) = with_member();
    visit(&mut leaf);
    news(&mut hub, &mut leaf, &mut office);
    for (member, only_own) in [(&mut hub, false), (&mut office, true)] {
        member.health.handle_removal("mill-1", only_own);
        member.set_profile("mill-1", Profile { is_passed_on: true, ..Profile::default() });
    }
    hub.wait(1);
    assert_eq!(hub.text("mill-1"), "Has not been seen yet");
    news(&mut hub, &mut leaf, &mut office);
    leaf.health.handle_removal("mill-1", true);
    news(&mut hub, &mut leaf, &mut office);
    assert_eq!([hub.text("mill-1"), office.text("mill-1")], ["Has not been seen yet"; 2]);
}

#[test]
fn a_removal_at_any_member_ends_a_device_of_a_former_machine() {
    for is_at_hub in [true, false] {
        let (mut hub, mut leaf, mut office) = with_open_alarm();
        replace(&mut hub, &mut leaf);
        news(&mut hub, &mut leaf, &mut office);
        [&mut hub, &mut office].into_iter().for_each(|member| member.wait(70));
        hub.health.handle_removal("mill-1", !is_at_hub);
        office.health.handle_removal("mill-1", is_at_hub);
        assert_eq!(news(&mut hub, &mut leaf, &mut office), ["mill-1 was removed"]);
        assert_eq!([hub.verdict("mill"), office.verdict("mill")], ["ok"; 2]);
    }
}

#[test]
fn a_replacement_is_not_paused_even_before_it_has_its_profile() {
    let mut leaf = Node::new("mill");
    let id = leaf.id("mill-1");
    let pause = Some(Pause { until_ms: None, reason: String::new() });
    // The key goes first, and with it the last source of the entry.
    leaf.health.set_profile(id, Profile { pause, ..Profile::default() });
    leaf.health.handle_timeout();
    leaf.health.handle_removal("mill-1", false);
    leaf.health.handle_timeout();
    leaf.id("mill-1");
    assert_eq!(leaf.text("mill-1"), "Has not been seen yet");
}

/// `mill-1` connects for one message.
fn visit(leaf: &mut Node) {
    leaf.connect("mill-1");
    leaf.send("mill-1");
    leaf.close("mill-1", Ending::Clean);
}

/// The leaf has raised the alarm of `mill-1`, and both members know of the failure.
fn with_open_alarm() -> (Node, Node, Node) {
    let (mut hub, mut leaf, mut office) = with_member();
    leaf.connect("mill-1");
    leaf.wait(601);
    leaf.close("mill-1", Ending::Broken);
    assert_eq!(leaf.events_in(70), ["mill-1 down lost"]);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE);
    (hub, leaf, office)
}

/// The events of both members that concern devices, with their texts.
fn news(hub: &mut Node, leaf: &mut Node, office: &mut Node) -> Vec<String> {
    relay(hub, office);
    exchange(hub, leaf, Some(SHARE), SHARE);
    relay(hub, office);
    let all = hub.alarms.drain(..).chain(office.alarms.drain(..));
    all.filter(|alarm| !alarm.is_of_leaf).map(|alarm| alarm.message()).collect()
}

fn replace(hub: &mut Node, leaf: &mut Node) {
    leaf.replace();
    link(hub, leaf, true);
}

#[test]
fn the_hub_ends_the_alarm_of_a_device_that_is_well_at_a_spare() {
    let (mut hub, mut leaf, mut office) = with_open_alarm();
    replace(&mut hub, &mut leaf);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE, "nobody has heard the device");
    hub.crash(1);
    hub.health.set_overview(true);
    set_hub([&mut hub, &mut office], "cloud");
    link(&mut hub, &mut leaf, true);
    leaf.connect("mill-1");
    assert_eq!(news(&mut hub, &mut leaf, &mut office), ["mill-1 is ok again"]);

    leaf.wait(601);
    leaf.close("mill-1", Ending::Broken);
    leaf.wait(70);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE);
    leaf.connect("mill-1");
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE, "the spare ends its own alarms");
    assert_eq!(leaf.events(), ["mill-1 down lost", "mill-1 ok"]);
}

#[test]
fn only_its_value_at_a_spare_ends_the_alarm_of_a_check() {
    let (mut hub, mut leaf, mut office) = with_member();
    leaf.set_profile("mill-1", outpost_health::Profile { checks: vec![0], ..Default::default() });
    leaf.connect("mill-1");
    leaf.send("mill-1");
    let outcome = outpost_health::Outcome::Fails("wet".into());
    let wet = outpost_health::CheckResult { key: 1, name: "leak".into(), outcome, hold_ms: 0 };
    let id = leaf.id("mill-1");
    leaf.health.handle_checks(id, vec![wet]);
    assert_eq!(leaf.events_in(1), ["mill-1 degraded check"]);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE);
    replace(&mut hub, &mut leaf);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE);
    leaf.connect("mill-1");
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE, "no value has come");
    assert_eq!(hub.health.named("mill-1").unwrap().alarms().len(), 1);
    leaf.publish("mill-1", "mill-1", r#"{"linkquality":80}"#);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), NONE, "that value says nothing");
    leaf.publish("mill-1", "mill-1", r#"{"water_leak":false}"#);
    let id = leaf.id("mill-1");
    let outcome = outpost_health::Outcome::Passes;
    let dry = outpost_health::CheckResult { key: 1, name: "leak".into(), outcome, hold_ms: 0 };
    leaf.health.handle_checks(id, vec![dry]);
    assert_eq!(news(&mut hub, &mut leaf, &mut office), ["mill-1 is ok again"]);
}

#[test]
fn the_hub_ends_the_alarm_of_a_device_whose_site_or_share_is_gone() {
    let other_share = LeafShare { leaf: "mill", has_thing: &|_| false };
    for is_removed in [true, false] {
        let (mut hub, _, mut office) = with_open_alarm();
        for member in [&mut hub, &mut office] {
            if is_removed {
                member.health.forget_nodes(&|name| name == "mill");
                member.health.set_hubs([].into());
            } else {
                member.health.handle_new_share(other_share);
            }
        }
        assert_eq!(hub.events_in(5), ["mill-1 ok"]);
        assert_eq!(office.events_in(5), NONE);
    }
}

#[test]
fn any_member_forgets_a_device_of_a_former_machine_for_all_members() {
    for is_at_hub in [true, false] {
        let (mut hub, mut leaf, mut office) = with_open_alarm();
        replace(&mut hub, &mut leaf);
        news(&mut hub, &mut leaf, &mut office);
        [&mut hub, &mut office].into_iter().for_each(|member| member.wait(70));
        assert_eq!([hub.verdict("mill"), office.verdict("mill")], ["down many_down"; 2]);
        let health = if is_at_hub { &mut hub.health } else { &mut office.health };
        health.forget(health.find("mill-1").unwrap());
        assert_eq!(news(&mut hub, &mut leaf, &mut office), ["mill-1 is no longer watched"]);
        assert_eq!([hub.verdict("mill"), office.verdict("mill")], ["ok"; 2]);
    }
}

#[test]
fn a_device_outside_the_share_shows_under_the_name_of_its_site_from_its_first_failure_on() {
    let share = LeafShare { leaf: "mill", has_thing: &|name| name.starts_with("mill:") };
    let (mut hub, mut leaf) = linked();
    ["plc", "kettle", "lamp", "mill:lamp"].iter().for_each(|name| leaf.connect(name));
    leaf.wait(601);
    ["plc", "lamp"].iter().for_each(|name| leaf.close(name, Ending::Broken));
    leaf.wait(70);
    assert!(!exchange(&mut hub, &mut leaf, Some(share), share));
    let listed = |hub: &Node| -> Vec<String> {
        let names =
            hub.health.things().map(outpost_health::Thing::name).filter(|name| name.contains(':'));
        names
            .map(|name| format!("{name} {}", hub.verdict(name)))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    };
    assert_eq!(listed(&hub), ["mill:lamp ok", "mill:mill:lamp down lost", "mill:plc down lost"]);

    leaf.connect("plc");
    leaf.restart(1);
    link(&mut hub, &mut leaf, true);
    exchange(&mut hub, &mut leaf, Some(share), share);
    let id = hub.health.find("mill:mill:lamp").unwrap();
    hub.health.forget(id);
    exchange(&mut hub, &mut leaf, Some(share), share);
    assert_eq!(listed(&hub), ["mill:lamp ok", "mill:plc ok"]);
    assert!(leaf.health.find("lamp").is_none() && leaf.health.find("mill:lamp").is_some());
}
