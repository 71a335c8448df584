//! Devices behind a load balancer, which gives each connection to any member.

use outpost_health::{
    CheckResult, Ending, Guard, GuardCheck, Outcome, Place, Profile, Sample, State, Trouble,
};
use outpost_model::{Quality, Reading};

use crate::node::{NONE, Node, STEP_MS};

const ORDER: [usize; 11] = [0, 1, 1, 2, 0, 2, 1, 0, 0, 2, 1];

struct Pool([Node; 3]);

#[test]
fn a_sleeper_has_the_limit_that_one_node_learns() {
    for (topics, is_message_first) in [(1, false), (1, true), (3, false), (3, true)] {
        let limit = |order: &[usize]| {
            let mut pool = Pool::new();
            let members: Vec<usize> = order.iter().copied().cycle().take(18).collect();
            for member in &members {
                pool.0[*member].connect("meter");
                pool.wait(u64::from(!is_message_first));
                (1..=topics).for_each(|topic| pool.0[*member].send_on("meter", topic));
                pool.0[*member].close("meter", Ending::Clean);
                pool.wait(100 - u64::from(!is_message_first));
            }
            assert_eq!(pool.alarms(), NONE);
            pool.wait(520);
            assert_eq!(pool.alarms(), ["meter down silent"], "{order:?} {topics}");
            pool.0[members[17]].health.named("meter").unwrap().limit()
        };
        assert_eq!(limit(&ORDER), limit(&[0]), "{topics} {is_message_first}");
    }
}

#[test]
fn a_steady_device_that_dies_soon_after_a_move_is_lost() {
    let mut pool = Pool::new();
    pool.0[0].connect("plug");
    pool.wait(700);
    pool.0[0].close("plug", Ending::Broken);
    pool.0[1].connect("plug");
    pool.wait(90);
    pool.0[1].close("plug", Ending::Broken);
    pool.wait(70);
    assert_eq!(pool.alarms(), ["plug down lost"]);
}

#[test]
fn a_hold_time_runs_on_at_the_next_member_and_ends_at_the_former() {
    for (results, alarms) in [("wwwwww", 1), ("wwwwwc", 0), ("wcccccccccccwc", 0)] {
        let mut pool = Pool::new();
        for (member, result) in ORDER.iter().cycle().zip(results.chars()) {
            let node = &mut pool.0[*member];
            node.set_profile("room", Profile { checks: vec![0], ..Profile::default() });
            node.connect("room");
            node.send("room");
            let outcome =
                if result == 'w' { Outcome::Fails("warm".into()) } else { Outcome::Passes };
            let id = node.id("room");
            let result = CheckResult { key: 1, name: "cold".into(), outcome, hold_ms: 550_000 };
            node.health.handle_checks(id, vec![result]);
            node.close("room", Ending::Clean);
            pool.wait(100);
        }
        assert_eq!(pool.alarms().len(), alarms, "{results}");
    }
}

#[test]
fn the_values_of_an_earlier_visit_are_not_judged_again() {
    let mut pool = Pool::new();
    for (member, payload) in [(0, r#"{"wet":true}"#), (1, r#"{"wet":false}"#)] {
        pool.0[member].connect("flood");
        pool.0[member].publish("flood", "flood", payload);
        pool.0[member].close("flood", Ending::Clean);
        pool.wait(100);
    }
    let state = pool.0[0].publish("flood", "flood", r#"{"t":12}"#).unwrap();
    assert_eq!(state["reported"], serde_json::json!({ "t": 12 }));
}

#[test]
fn a_probe_that_vanishes_has_the_alarms_that_one_node_raises() {
    for (lost, is_message_first) in [("", false), ("", true), (r#","t":"error""#, true)] {
        let alarms = |order: &[usize]| {
            let mut pool = Pool::new();
            for (visit, member) in order.iter().cycle().take(40).enumerate() {
                pool.0[*member].connect("room");
                pool.wait(u64::from(!is_message_first));
                let probe = if (20..32).contains(&visit) {
                    lost.to_owned()
                } else {
                    format!(r#","t":{visit}"#)
                };
                let node = &mut pool.0[*member];
                node.publish("room", "room", &format!(r#"{{"h":{visit}{probe}}}"#));
                let id = node.id("room");
                node.health.handle_checks(id, Vec::new());
                pool.wait(1);
                let node = &mut pool.0[*member];
                node.health
                    .take_unchecked()
                    .iter()
                    .for_each(|(id, _)| node.health.handle_checks(*id, Vec::new()));
                node.close("room", Ending::Clean);
                pool.wait(99 - u64::from(!is_message_first));
            }
            let mut alarms = pool.alarms();
            alarms.retain(|alarm| !alarm.contains('#'));
            alarms.sort();
            alarms
        };
        assert_eq!(alarms(&[0]), ["room degraded check", "room ok"]);
        assert_eq!(alarms(&ORDER), alarms(&[0]), "{lost} {is_message_first}");
    }
}

#[test]
fn a_mistyped_check_is_named_from_the_same_visit_on_as_at_one_node() {
    let check = GuardCheck { key: 1, name: "cold".into(), paths: vec!["temp".into()] };
    let guards = [Guard {
        key: 9,
        is_selective: true,
        has_match: true,
        checks: vec![check],
        ..Guard::default()
    }];
    let named = |order: &[usize]| {
        let mut pool = Pool::new();
        let mut visit = |member: &usize| {
            let node = &mut pool.0[*member];
            node.set_profile("room", Profile { checks: vec![0], ..Profile::default() });
            node.connect("room");
            node.publish("room", "room", r#"{"t":4}"#);
            let (id, outcome) = (node.id("room"), Outcome::Unread("reported.temp".into()));
            node.health.handle_checks(
                id,
                vec![CheckResult { key: 1, name: "cold".into(), outcome, hold_ms: 0 }],
            );
            pool.wait(1);
            let failed = pool.0[*member].health.survey_guards(&guards, Place::Member);
            pool.0[*member].close("room", Ending::Clean);
            pool.wait(99);
            failed.iter().any(|it| it.device.is_some())
        };
        order.iter().cycle().take(50).map(&mut visit).collect::<Vec<bool>>()
    };
    assert_eq!(named(&[0]).last(), Some(&true));
    assert_eq!(named(&ORDER), named(&[0]));
}

#[test]
fn an_open_alarm_has_one_begin_and_one_end_whichever_members_see_it() {
    let mut pool = Pool::new();
    let visit = |pool: &mut Pool, member: usize, is_wet: bool| {
        pool.0[member].connect("cellar");
        // The flag is not in the first message.
        pool.0[member].publish("cellar", "cellar/climate", r#"{"t":12}"#);
        let id = pool.0[member].id("cellar");
        pool.0[member].health.handle_checks(id, Vec::new());
        pool.wait(1);
        report_leak(&mut pool.0[member], is_wet);
        pool.wait(100);
    };
    let open = |pool: &Pool| {
        let of = |node: &Node| {
            let thing = node.health.named("cellar").unwrap();
            (thing.site().to_owned(), thing.alarms().iter().map(|it| it.began_ms / 2_000).collect())
        };
        pool.0.iter().map(of).collect::<Vec<(String, Vec<u64>)>>()
    };
    visit(&mut pool, 0, true);
    assert_eq!(pool.alarms(), ["cellar degraded check"]);
    let first = open(&pool);
    for member in ORDER {
        visit(&mut pool, member, true);
        assert_eq!(open(&pool), first, "{member}");
    }
    assert_eq!(pool.alarms(), ["cellar degraded check #1", "cellar degraded check #2"]);
    visit(&mut pool, 2, false);
    pool.wait(3_600);
    assert_eq!(pool.alarms(), ["cellar ok"]);
    assert!(open(&pool).iter().all(|(_, alarms)| alarms.is_empty()));
}

#[test]
fn an_alarm_that_the_next_member_has_not_heard_of_still_ends() {
    let mut pool = Pool::new();
    pool.0[0].connect("cellar");
    report_leak(&mut pool.0[0], true);
    pool.0.iter_mut().for_each(|node| node.wait(5));
    pool.0[1].connect("cellar");
    report_leak(&mut pool.0[1], false);
    pool.wait(10);
    assert_eq!(pool.alarms(), ["cellar degraded check", "cellar ok"]);
}

#[test]
fn the_devices_of_a_forgotten_member_keep_their_alarms_and_limits() {
    let mut pool = Pool::new();
    for name in ["cellar", "meter"] {
        pool.0[2].health.add_watched(name, 7);
    }
    pool.0[2].connect("cellar");
    report_leak(&mut pool.0[2], true);
    pool.learn_meter_at(2);
    assert_eq!(pool.alarms()[0], "cellar degraded check");
    pool.cut(2);
    pool.wait(60);
    pool.0[..2].iter_mut().for_each(|node| node.health.forget_nodes(&|name| name == "c"));
    pool.wait(60);
    assert_eq!(pool.alarms_of_devices(), NONE);
    for node in &pool.0[..2] {
        assert_eq!(node.health.named("cellar").unwrap().alarms().len(), 1, "{}", node.name);
        assert_eq!(node.health.named("meter").unwrap().verdict().state, State::Unknown);
    }
    pool.wait(600);
    assert_eq!(pool.alarms_of_devices(), ["meter down silent"]);
}

#[test]
fn a_device_that_leaves_a_stopped_member_keeps_its_learned_limit() {
    let mut pool = Pool::new();
    pool.learn_meter_at(2);
    pool.cut(2);
    pool.0[0].connect("meter");
    pool.0[0].send("meter");
    pool.0[0].close("meter", Ending::Clean);
    pool.wait(620);
    assert_eq!(pool.alarms_of_devices(), ["meter down silent"]);
}

/// The last message of a connection.
fn report_leak(node: &mut Node, is_wet: bool) {
    let sample = Sample {
        path: vec!["flood".to_owned()],
        reading: Reading { value: is_wet.into(), quality: Quality::Good, ..Reading::default() },
        is_on: Some(is_wet),
        trouble: Some(Trouble::Leak),
        ..Sample::default()
    };
    let id = node.id("cellar");
    node.send("cellar");
    node.health.handle_samples(id, &[sample]);
    node.health.handle_checks(id, Vec::new());
    node.close("cellar", Ending::Clean);
}

impl Pool {
    fn learn_meter_at(&mut self, member: usize) {
        for _ in 0..18 {
            self.0[member].connect("meter");
            self.0[member].send("meter");
            self.0[member].close("meter", Ending::Clean);
            self.wait(100);
        }
    }

    fn cut(&mut self, member: usize) {
        for other in (0..3).filter(|other| *other != member) {
            let [one, other] = self.0.get_disjoint_mut([member, other]).unwrap();
            one.health.handle_link(other.name, false);
            other.health.handle_link(one.name, false);
        }
    }

    /// At the first two members, and without the repeats.
    fn alarms_of_devices(&mut self) -> Vec<String> {
        let all = self.0[..2].iter_mut().flat_map(Node::events);
        all.filter(|event| !event.starts_with("c ") && !event.contains('#')).collect()
    }

    fn new() -> Self {
        let names = ["a", "b", "c"];
        let mut pool = Self(names.map(Node::new));
        for node in &mut pool.0 {
            node.health.set_overview(true);
            let others = names.iter().filter(|name| **name != node.name);
            others.for_each(|name| node.health.handle_link(name, true));
        }
        pool.wait(1);
        pool
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            for _ in 0..2 {
                for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                    let [from, to] = self.0.get_disjoint_mut([from, to]).unwrap();
                    while let Some(frame) = from.health.poll_frame(to.name) {
                        to.health.handle_frame(from.name, &frame).unwrap();
                    }
                }
            }
            self.0.iter_mut().for_each(Node::step);
        }
    }

    fn alarms(&mut self) -> Vec<String> {
        self.0.iter_mut().flat_map(Node::events).collect()
    }
}
