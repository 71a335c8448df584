//! Members with problems of their own. The tests count the events of all members together, as a webhook does.

use outpost_health::Limit;

use crate::leaf_alarms::failures;
use crate::node::{NONE, Node, STEP_MS, limit};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The first member has the problems. Its store fails if one of them is `store`.
struct Cluster {
    members: Vec<Node>,
    texts: Vec<String>,
}

impl Cluster {
    fn of(count: usize) -> Self {
        let mut members: Vec<Node> = NAMES[..count].iter().copied().map(Node::new).collect();
        for member in &mut members {
            member.health.set_overview(true);
            member.health.set_standbys(NAMES[..count].iter().copied().map(str::to_owned).collect());
            for other in NAMES[..count].iter().filter(|other| **other != member.name) {
                member.health.handle_link(other, true);
            }
        }
        Self { members, texts: Vec::new() }
    }

    /// Each event with the member that has raised it, such as `b: a ok`.
    fn events_in(&mut self, seconds: u64, parts: &[&str]) -> Vec<String> {
        let mut events = Vec::new();
        let count = self.members.len();
        for _ in 0..seconds * 1_000 / STEP_MS {
            self.members[0].health.handle_own_failures(failures(parts), parts.contains(&"store"));
            for (member, name) in NAMES[..count].iter().enumerate() {
                let node = &mut self.members[member];
                node.step();
                node.alarms.retain(|alarm| alarm.attempt == 0);
                self.texts.extend(node.alarms.iter().map(|alarm| alarm.text.clone()));
                events.extend(node.events().iter().map(|it| format!("{name}: {it}")));
                for (other, other_name) in NAMES[..count].iter().enumerate() {
                    while let Some(frame) = self.members[member].health.poll_frame(other_name) {
                        self.members[other].health.handle_frame(name, &frame).unwrap();
                    }
                }
            }
        }
        events
    }
}

#[test]
fn a_lasting_problem_raises_one_alarm_and_a_short_one_raises_none() {
    for count in [1, 3] {
        let mut cluster = Cluster::of(count);
        assert_eq!(cluster.events_in(299, &["sink"]), NONE);
        assert_eq!(cluster.events_in(301, &[]), NONE);
        assert_eq!(cluster.events_in(299, &["sink"]), NONE);
        assert_eq!(cluster.events_in(1_000, &["sink"]), ["a: a degraded failing"]);
        assert_eq!(cluster.texts, ["Reports a problem: sink: fails"]);
        assert_eq!(cluster.events_in(59, &[]), NONE);
        assert_eq!(cluster.events_in(1_000, &[]), ["a: a ok"]);
    }
}

#[test]
fn a_restart_neither_ends_nor_repeats_the_alarm_and_a_further_problem_has_its_event() {
    let mut cluster = Cluster::of(1);
    assert_eq!(cluster.events_in(400, &["sink"]), ["a: a degraded failing"]);
    cluster.members[0].crash(30);
    assert_eq!(cluster.events_in(45, &[]), NONE, "the node has not found the problem again");
    assert_eq!(cluster.events_in(1_000, &["sink"]), NONE);
    assert_eq!(cluster.events_in(299, &["sink", "bridge"]), NONE);
    assert_eq!(cluster.events_in(1_000, &["sink", "bridge"]), ["a: a degraded failing"]);
    assert_eq!(cluster.texts[1], "Reports a problem: bridge: fails; sink: fails");
    assert_eq!(cluster.events_in(1_000, &["bridge"]), NONE);
    assert_eq!(cluster.events_in(299, &[]), NONE, "the problem has returned once");
    assert_eq!(cluster.events_in(2, &[]), ["a: a ok"]);
}

#[test]
fn one_other_member_raises_and_ends_the_alarm_of_a_member_that_cannot_store() {
    let mut cluster = Cluster::of(3);
    assert_eq!(cluster.events_in(1_000, &["store"]), ["b: a degraded failing"]);
    assert_eq!(cluster.texts, ["Reports a problem: store: fails"]);
    assert_eq!(cluster.events_in(1_000, &["messages"]), NONE);
    assert_eq!(cluster.events_in(1_000, &[]), ["b: a ok"]);
    assert_eq!(cluster.events_in(1_000, &["sink"]), ["a: a degraded failing"]);
}

#[test]
fn a_standby_without_leaves_has_an_alarm_until_it_returns_or_is_forgotten() {
    let mut node = Node::new("a");
    let start = |node: &mut Node, standbys: &[&str]| {
        node.health.set_overview(true);
        node.health.set_standbys(standbys.iter().copied().map(str::to_owned).collect());
    };
    start(&mut node, &["a", "b"]);
    assert_eq!(node.events_in(60), NONE, "the link may take a while");
    node.health.handle_link("b", true);
    assert_eq!(node.events_in(600), NONE);
    node.health.handle_link("b", false);
    assert_eq!(node.events_in(15), ["b down lost"]);
    node.crash(5);
    start(&mut node, &["a", "b"]);
    assert_eq!(node.events_in(200), NONE);
    node.health.handle_link("b", true);
    assert_eq!(node.events_in(15), ["b ok"]);

    node.crash(5);
    start(&mut node, &["a", "b"]);
    assert_eq!(node.events_in(200), ["b down lost"], "it has died during the restart");
    start(&mut node, &["a"]);
    assert_eq!(node.events_in(1), ["b ok"]);
}

#[test]
fn the_problems_of_a_member_add_up_over_short_recoveries_and_restarts() {
    let mut cluster = Cluster::of(1);
    for _ in 0..2 {
        assert_eq!(cluster.events_in(120, &["sink"]), NONE);
        cluster.members[0].restart(600);
        assert_eq!(cluster.events_in(100, &[]), NONE);
    }
    assert_eq!(cluster.events_in(59, &["sink"]), NONE);
    assert_eq!(cluster.events_in(2, &["sink"]), ["a: a degraded failing"]);
}

#[test]
fn a_restart_of_the_substitute_does_not_end_the_alarm_that_it_has_taken_over() {
    let mut cluster = Cluster::of(2);
    assert_eq!(cluster.events_in(400, &["store"]), ["b: a degraded failing"]);
    cluster.members[1].crash(5);
    cluster.members[1].health.set_overview(true);
    assert_eq!(cluster.members[1].events_in(30), NONE);
    cluster.members[0].health.handle_link("b", true);
    cluster.members[1].health.handle_link("a", true);
    assert_eq!(cluster.events_in(400, &["store"]), NONE);
}

/// A node with an overview, and the member `b`, which takes no leaves.
fn with_member() -> Node {
    let mut node = Node::new("a");
    node.health.set_overview(true);
    node.health.handle_link("b", true);
    node
}

#[test]
fn the_alarm_of_a_dead_member_outlasts_its_devices_until_it_is_forgotten() {
    let mut node = with_member();
    let mut member = Node::new("b");
    member.health.handle_link("a", true);
    member.connect("pump");
    member.wait(1);
    member.health.handle_frame("a", &node.health.poll_frame("b").unwrap()).unwrap();
    node.health.handle_frame("b", &member.health.poll_frame("a").unwrap()).unwrap();
    node.health.handle_link("b", false);
    assert_eq!(node.events_in(11), ["b down lost"]);
    node.connect("pump");
    assert_eq!(node.events_in(100), NONE);
    node.restart(5);
    assert_eq!(node.events_in(30), NONE);
    node.health.forget_nodes(&|name| name == "b");
    assert_eq!(node.events_in(1), ["b ok"]);
}

#[test]
fn a_member_without_devices_has_a_limit_that_only_a_person_removes() {
    for (limit_s, events) in [(60, &["b down lost"][..]), (0, &[])] {
        let mut node = with_member();
        let member = node.health.named("b").unwrap();
        assert_eq!(
            (member.limit(), member.is_unsupervised()),
            ((Limit::Default, Some(10_000)), false)
        );
        node.health.set_profile(member.id, limit(limit_s));
        node.wait(1);
        let member = node.health.named("b").unwrap();
        assert_eq!((member.limit().0, member.is_unsupervised()), (Limit::Configured, limit_s == 0));
        node.health.handle_link("b", false);
        assert_eq!(node.events_in(59), NONE);
        assert_eq!(node.events_in(2), events);
    }
}

#[test]
fn a_member_in_a_crash_loop_raises_one_alarm() {
    let mut node = with_member();
    for (is_linked, seconds) in [(false, 3), (true, 20)].repeat(10) {
        node.health.handle_link("b", is_linked);
        node.wait(seconds);
    }
    assert_eq!(node.events(), ["b degraded flapping"]);
    assert_eq!(node.events_in(281), ["b degraded flapping #1", "b ok"]);
}

#[test]
fn a_link_that_is_replaced_when_two_members_meet_is_no_break() {
    let mut node = Node::new("a");
    node.health.set_overview(true);
    let meet = |node: &mut Node| [true, false, true].map(|it| node.health.handle_link("b", it));
    meet(&mut node);
    assert_eq!(node.events_in(5), NONE);
    node.health.handle_link("b", false);
    assert_eq!(node.events_in(13), ["b down lost"]);
    meet(&mut node);
    assert_eq!(node.events_in(20), ["b ok"]);
}

#[test]
fn a_member_that_crashes_each_second_is_flapping() {
    let mut node = with_member();
    for _ in 0..60 {
        node.health.handle_link("b", true);
        node.wait(1);
    }
    assert_eq!(node.events(), ["b degraded flapping"]);
}

#[test]
fn a_member_that_leaves_raises_no_alarm() {
    let mut node = with_member();
    node.health.forget_nodes(&|name| name == "b");
    node.wait(1);
    node.health.handle_link("b", false);
    assert_eq!(node.events_in(60), NONE);
}

#[test]
fn a_member_without_an_overview_raises_the_alarm_of_the_member_that_has_one() {
    let mut cloud = Node::new("cloud");
    cloud.health.set_overview(true);
    cloud.health.handle_link("hall", true);
    let mut hall = Node::new("hall");
    hall.health.set_watches_overviews(true);
    hall.health.handle_link("cloud", true);
    hall.health.handle_frame("cloud", &cloud.health.poll_frame("hall").unwrap()).unwrap();
    hall.wait(1);
    hall.restart(5);
    hall.health.set_watches_overviews(true);
    hall.health.set_overview(false);
    assert!(!hall.health.has_sites());
    assert_eq!(hall.events_in(170), ["cloud down lost"]);
    hall.health.handle_link("cloud", true);
    assert_eq!(hall.events_in(70), ["cloud ok"]);
}
