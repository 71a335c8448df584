//! Senders that keep being refused, against what the test has sent and what its access rules allow.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use outpost_actors::ports::Gate;
use outpost_actors::shard::{Incident, IncidentKind, LocalPublish};
use outpost_mqtt::packet::{Connect, Packet, ReasonCode, Subscribe, SubscribeOptions};

use crate::acl_change::Rules;
use crate::world::{Client, World, fleeting, id, publish, v4, v5};

const NONE: [&str; 0] = [];
const HOUR_MS: u64 = 3_600_000;

#[test]
fn a_client_is_named_while_most_of_its_messages_are_refused() {
    let mut world = World::new();
    let pump = world.connect(v4("pump"));
    let valve = world.connect(v5("valve"));
    for (number, topic) in (1..).zip(["t", "$SYS/x", "$SYS/x", "$SYS/x"]) {
        world.publish(pump, publish(topic, "", 1, number));
    }
    for (number, topic) in (1..).zip(["t", "$SYS/x"].repeat(4)) {
        world.publish(valve, publish(topic, "", 0, number));
    }
    assert_eq!(refused(&mut world), ["Message pump $SYS/x 3/4"]);
    (5..=6).for_each(|number| world.publish(pump, publish("t", "", 1, number)));
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_client_that_a_full_disk_has_refused_is_no_longer_named_when_the_store_writes_again() {
    let mut world = World::new();
    let logger = world.connect(v5("logger"));
    world.subscribe(logger, "t", 1);
    let lamp = world.connect(fleeting("lamp"));
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);
    (1..=3).for_each(|number| world.publish(lamp, publish("t", "", 1, number)));
    assert_eq!(refused(&mut world), ["Message lamp t 3/3"]);
    let now = world.now();
    world.shard_mut(0).store_resumed(now);
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn one_denied_topic_among_others_is_named_until_a_rule_allows_it() {
    let (mut world, rules) = guarded();
    let old = world.connect(awake(v4("old")));
    let new = world.connect(awake(v5("new")));
    ["old", "new"].into_iter().for_each(|client| rules.deny(client, "flood"));
    let mut number = 0;
    let mut send_round = |world: &mut World| {
        for (client, topic) in
            [old, new].into_iter().flat_map(|it| ["a", "b", "flood"].map(|t| (it, t)))
        {
            number += 1;
            world.publish(client, publish(topic, "", 1, number));
        }
        world.sync();
    };
    send_round(&mut world);
    assert_eq!(
        refused(&mut world),
        ["FutileMessage old flood 1/1"],
        "MQTT 3.1.1 has acknowledged it"
    );
    (0..2).for_each(|_| send_round(&mut world));
    let both = ["FutileMessage new flood 3/3", "FutileMessage old flood 3/3"];
    assert_eq!(refused(&mut world), both);
    world.skip(48 * HOUR_MS);
    assert_eq!(refused(&mut world), both, "the clients are still here, and still denied");
    rules.allow_all();
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_client_is_no_longer_named_if_the_rules_change_during_its_last_refusal() {
    let (mut world, rules) = guarded();
    let pump = world.connect(awake(v5("pump")));
    rules.deny("pump", "t");
    (1..=3).for_each(|number| world.publish(pump, publish("t", "", 1, number)));
    assert_eq!(refused(&mut world), ["Message pump t 3/3", "FutileMessage pump t 3/3"]);
    rules.ends_at_denial.store(true, Relaxed);
    world.publish(pump, publish("t", "", 1, 4));
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_sleeping_client_with_a_clean_session_is_no_longer_named_when_a_rule_allows_it() {
    let (mut world, rules) = guarded();
    rules.deny("sensor", "t");
    let sensor = world.connect(fleeting("sensor"));
    (1..=3).for_each(|number| world.publish(sensor, publish("t", "", 1, number)));
    world.disconnect(sensor);
    assert_eq!(refused(&mut world), ["Message sensor t 3/3", "FutileMessage sensor t 3/3"]);
    rules.allow_all();
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_slow_sender_stays_named_between_its_bursts_until_it_has_missed_three() {
    let (mut world, rules) = guarded();
    rules.deny("pump", "");
    for burst in 0..4 {
        let pump = world.connect(fleeting("pump"));
        (1..=3).for_each(|number| world.publish(pump, publish("t", "", 1, number)));
        world.disconnect(pump);
        world.skip(HOUR_MS);
        assert_eq!(!refused(&mut world).is_empty(), burst > 0, "one burst has no pace");
    }
    world.skip(2 * HOUR_MS + 60_000);
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_subscription_that_is_revoked_or_refused_is_named_until_it_delivers() {
    let (mut world, rules) = guarded();
    let kept = world.connect(awake(v5("kept")));
    let clean = world.connect(awake(fleeting("clean")));
    [kept, clean].into_iter().for_each(|client| world.subscribe(client, "cmd/#", 1));
    ["kept", "clean"].into_iter().for_each(|client| rules.deny(client, "cmd"));
    world.pass(1_000);
    let named = |world: &mut World| -> Vec<String> {
        refused(world).iter().map(|line| line[..line.rfind(' ').unwrap()].to_owned()).collect()
    };
    let both = ["Subscription clean cmd/#", "Subscription kept cmd/#"];
    assert_eq!(named(&mut world), both);

    world.disconnect(clean);
    let clean = world.connect(awake(fleeting("clean")));
    try_subscribe(&mut world, clean, "cmd/#");
    world.skip(48 * HOUR_MS);
    assert_eq!(named(&mut world), both);

    rules.allow_all();
    world.pass(1_000);
    assert_eq!(named(&mut world), ["Subscription clean cmd/#"], "it has not subscribed again");
    world.subscribe(clean, "cmd/#", 1);
    assert_eq!(named(&mut world), NONE);
}

#[test]
fn a_client_that_has_worked_is_named_while_its_logins_are_refused_and_a_stranger_is_not() {
    let mut world = World::with(1, |config| config.sessions_max = 1);
    let after_logins = |world: &mut World, id: &str, logins: usize| {
        for _ in 0..logins {
            assert_eq!(world.try_connect(0, fleeting(id)).1.reason, ReasonCode::QuotaExceeded);
        }
        refused(world)
    };
    let pump = world.connect(fleeting("pump"));
    world.disconnect(pump);
    world.connect(v5("valve"));
    assert_eq!(after_logins(&mut world, "stranger", 5), NONE);
    assert_eq!(after_logins(&mut world, "pump", 2), NONE);
    assert_eq!(after_logins(&mut world, "pump", 1), ["Login pump  3/3"]);

    world.pass(1_000);
    world.sync();
    world.crash(0);
    assert_eq!(after_logins(&mut world, "pump", 0), ["Login pump  3/3"], "a restart mends nothing");
    assert_eq!(after_logins(&mut world, "pump", 1), ["Login pump  4/4"]);
    let valve = world.connect(fleeting("valve"));
    world.disconnect(valve);
    world.connect(fleeting("pump"));
    assert_eq!(refused(&mut world), NONE);
    world.pass(1_000);
    world.sync();
    world.crash(0);
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_limit_that_refuses_most_connections_is_named_unless_it_is_that_of_one_address() {
    let mut world = World::new();
    let after_refusals = |world: &mut World, limit| {
        for _ in 0..3 {
            let incident = Incident {
                kind: IncidentKind::ConnectionRefused,
                address: None,
                listener: "mqtt".into(),
                client_id: "".into(),
                user: "".into(),
                reason: "limit".into(),
                detail: String::new(),
                limit: Some(limit),
            };
            let now = world.now();
            world.shard_mut(0).listener_refused(incident, now);
        }
        refused(world)
    };
    world.connect(v5("first"));
    assert_eq!(after_refusals(&mut world, "limits.connect_rate_per_address_max"), NONE);
    let named = after_refusals(&mut world, "limits.connections_max");
    assert_eq!(named, ["Connection  limits.connections_max 3/4"]);
    ["second", "third"].into_iter().for_each(|name| _ = world.connect(v5(name)));
    assert_eq!(refused(&mut world), NONE);
}

#[test]
fn a_shadow_is_named_while_its_updates_are_rejected() {
    let mut world = World::new();
    let after_answers = |world: &mut World, ending: &str, count: usize| {
        for _ in 0..count {
            let topic = format!("$aws/things/pump/shadow/{ending}");
            let answer = r#"{"code":413,"message":"large"}"#;
            let now = world.now();
            world.shard_mut(0).publish(LocalPublish::new(topic, answer), 0, now);
        }
        refused(world)
    };
    assert_eq!(after_answers(&mut world, "get/rejected", 3), NONE);
    assert_eq!(after_answers(&mut world, "update/rejected", 3), ["ShadowUpdate pump large 3/3"]);
    assert_eq!(after_answers(&mut world, "name/other/update/accepted", 1).len(), 1);
    assert_eq!(after_answers(&mut world, "update/accepted", 1), NONE);
}

#[test]
fn senders_beyond_the_limit_are_counted_and_do_not_replace_one_that_is_named() {
    let mut world = World::new();
    let pump = world.connect(v5("a-pump"));
    (1..=3).for_each(|number| world.publish(pump, publish("$SYS/x", "", 0, number)));
    for number in 0..1_026 {
        let other = world.connect(v5(&format!("other-{number}")));
        world.publish(other, publish("$SYS/x", "", 0, 1));
    }
    assert_eq!(refused(&mut world), ["Message a-pump $SYS/x 3/3"]);
    assert_eq!(world.shard(0).stats().limits_reached, [("SENDERS_MAX", 3)]);
    assert_eq!(world.logs.iter().filter(|it| it.starts_with("SENDERS_MAX is reached")).count(), 1);
}

/// Each sender as attempt, name, object and refusals.
fn refused(world: &mut World) -> Vec<String> {
    let now = world.now();
    let senders = world.shard_mut(0).sample_effects(now).refused.into_iter();
    senders
        .map(|it| format!("{:?} {} {} {}/{}", it.attempt, it.name, it.object, it.refused, it.last))
        .collect()
}

fn guarded() -> (World, Arc<Rules>) {
    let rules = Arc::new(Rules::default());
    (World::guarded(Arc::clone(&rules) as Arc<dyn Gate>), rules)
}

fn awake(connect: Connect) -> Connect {
    Connect { keep_alive_s: 0, ..connect }
}

fn try_subscribe(world: &mut World, client: Client, filter: &str) {
    let filters = vec![(filter.to_owned().into(), SubscribeOptions::default())];
    let subscribe =
        Subscribe { packet_id: id(900), subscription_id: None, filters, user: Vec::new() };
    world.send(client, Packet::Subscribe(subscribe));
    world.sync();
}
