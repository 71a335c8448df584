//! A full or failing disk: requests that need the disk are rejected or wait, and others work.

use std::num::NonZeroU16;

use outpost_model::QoS;
use outpost_mqtt::packet::{Connect, Packet, ReasonCode, Subscribe, SubscribeOptions};
use outpost_store::FaultPlan;

use crate::leaves::{A, HUB, send, shares, subscriber};
use crate::world::{Client, World, fleeting, publish, v4, v5};

#[test]
fn a_client_whose_connack_waits_for_a_store_that_fails_is_disconnected() {
    for keep_alive_s in [0, 3_600] {
        let mut world = World::with(1, |config| config.connect_timeout_ms = 5_000);
        let client = world.start_connect(0, Connect { keep_alive_s, ..v5("waits") });
        world.store(0).set_faults(FaultPlan { backlog_bytes_max: 1, ..FaultPlan::default() });
        world.start_connect(0, v5("finds the backlog full"));
        world.pass(20_000);
        assert!(world.is_open(client), "a busy store is waited for");
        let now = world.now();
        world.shard_mut(0).store_failed("the disk is gone".to_owned(), now);
        world.pass(6_000);
        assert!(!world.is_open(client), "keep alive {keep_alive_s}");
        assert_eq!(world.take(client), []);
    }
}

#[test]
fn requests_that_need_the_disk_are_rejected_and_others_work() {
    let mut world = World::new();
    let durable = world.connect(v5("durable"));
    world.subscribe(durable, "kept/#", 1);
    let live = world.connect(fleeting("live"));
    world.subscribe(live, "#", 1);
    let sender = world.connect(fleeting("sender"));
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);

    world.publish(sender, publish("kept/1", "no", 1, 1));
    let [Packet::Puback(ack)] = &world.take(sender)[..] else { panic!("a PUBACK at once") };
    assert_eq!(ack.reason, ReasonCode::QuotaExceeded);
    assert!(ack.reason_string.as_ref().is_some_and(|text| text.contains("disk")), "{ack:?}");
    world.publish(sender, publish("kept/1", "zero", 0, 0));
    world.publish(sender, publish("else", "live", 1, 2));
    assert_eq!(world.drain(live), ["zero", "live"]);
    assert_eq!(world.drain(durable), ["zero"]);
    assert!(
        matches!(&world.take(sender)[..], [Packet::Puback(ack)] if !ack.reason.is_error()),
        "nobody keeps it, so nothing waits for the disk"
    );

    let now = world.now();
    world.shard_mut(0).store_resumed(now);
    world.publish(sender, publish("kept/1", "yes", 1, 3));
    world.sync();
    assert!(matches!(&world.take(sender)[..], [Packet::Puback(ack)] if !ack.reason.is_error()));
    assert_eq!(world.drain(durable), ["yes"]);
}

#[test]
fn live_messages_cross_the_link_of_a_leaf_to_a_full_disk_and_stored_ones_wait() {
    for (from, to, topic) in [(HUB, A, "cmd/a/"), (A, HUB, "a/")] {
        let mut world = World::with(4, |_| {});
        world.set_leaves(HUB, &shares()[..1]);
        world.relink(HUB, &[A]);
        let [live_topic, kept_topic] = ["live", "kept"].map(|name| format!("{topic}{name}"));
        let durable = subscriber(&mut world, to, &kept_topic, 1);
        let live = world.connect_to(to, fleeting("live"));
        world.subscribe(live, &live_topic, 1);
        let now = world.now();
        world.shard_mut(to).store_stalled("the disk is full", now);
        send(&mut world, from, publish(&live_topic, "live", 1, 1));
        send(&mut world, from, publish(&kept_topic, "kept", 1, 1));
        assert_eq!(world.drain(live), ["live"]);
        assert_eq!(world.drain(durable), [""; 0]);
        send(&mut world, from, publish(&live_topic, "overtakes", 1, 1));
        assert_eq!(world.drain(live), ["overtakes"]);
        let now = world.now();
        world.shard_mut(to).store_resumed(now);
        world.skip(1_000);
        assert_eq!(world.drain(durable), ["kept"]);
        assert_eq!(world.drain(live), [""; 0]);
    }
}

#[test]
fn a_3_1_1_publisher_waits_until_the_disk_is_back() {
    let mut world = World::new();
    let durable = world.connect(v5("durable"));
    world.subscribe(durable, "kept", 2);
    let sender = world.connect(v4("sender"));
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);
    for (qos, id) in [(1, 1), (2, 2)] {
        world.publish(sender, publish("kept", &format!("qos {qos}"), qos, id));
    }
    world.sync();
    assert!(world.take(sender).is_empty() && world.is_open(sender), "it waits");
    let now = world.now();
    world.shard_mut(0).store_resumed(now);
    world.sync();
    assert!(matches!(world.take(sender)[..], [Packet::Puback(_), Packet::Pubrec(_)]));
    assert_eq!(world.drain(durable), ["qos 1", "qos 2"]);
}

#[test]
fn a_full_disk_admits_known_sessions_only() {
    let mut world = World::new();
    let known = world.connect(v5("known"));
    world.subscribe(known, "kept", 1);
    world.cut(known);
    world.sync();
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);
    let (again, connack) = world.try_connect(0, v5("known"));
    assert!(connack.session_present && connack.reason == ReasonCode::Success);
    let granted = |reason: ReasonCode| !reason.is_error();
    assert!(granted(subscribe(&mut world, again, "kept", 1)), "it is on disk as it is");
    for (filter, qos) in [("kept", 2), ("new", 1)] {
        let reason = subscribe(&mut world, again, filter, qos);
        assert_eq!(reason, ReasonCode::QuotaExceeded, "{filter} with QoS {qos} has to be written");
    }
    let (_, refused) = world.try_connect(0, v5("new"));
    assert_eq!(refused.reason, ReasonCode::ServerUnavailable);
    let (_, passing) = world.try_connect(0, fleeting("passing"));
    assert_eq!(passing.reason, ReasonCode::Success);
    assert!(world.is_open(again));
}

fn subscribe(world: &mut World, client: Client, filter: &str, qos: u8) -> ReasonCode {
    let qos = QoS::from_bits(qos).expect("0 to 2");
    let options = SubscribeOptions { qos, ..SubscribeOptions::default() };
    world.send(
        client,
        Packet::Subscribe(Subscribe {
            packet_id: NonZeroU16::MIN,
            subscription_id: None,
            filters: vec![(filter.to_owned().into(), options)],
            user: Vec::new(),
        }),
    );
    world.sync();
    let packets = world.take(client);
    let reason = |packet: &Packet| match packet {
        Packet::Suback(suback) => Some(suback.reasons[0]),
        _ => None,
    };
    packets.iter().find_map(reason).expect("a SUBACK")
}
