//! Room for retained messages at a small node, whose peers have more room.

use outpost_mqtt::packet::{Packet, ReasonCode};

use crate::retained::retained;
use crate::retained_peers::put;
use crate::world::{Client, World, fleeting, v4};

fn answer(world: &mut World, client: Client, topic: &str, payload: &str) -> ReasonCode {
    world.publish(client, retained(topic, payload, 1, 1));
    world.sync();
    match &world.take(client)[..] {
        [Packet::Puback(ack)] => ack.reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn peers_cannot_use_up_the_retained_messages_of_a_small_node() {
    let mut world = World::with(2, |_| {});
    world.limit(1, |config| config.retained_max = 4);
    world.join();
    let large = world.connect_to(0, fleeting("large"));
    for n in 0..10 {
        put(&mut world, large, &format!("large/{n}"), "on");
    }
    let stats = world.shard(1).stats();
    assert_eq!((stats.retained, stats.retained_left_out), (4, 6));
    for n in 0..4 {
        world.crash(1); // the accounts are restored
        let pump = world.connect_to(1, fleeting("pump"));
        assert!(!answer(&mut world, pump, &format!("small/{n}"), "on").is_error());
    }
    let pump = world.connect_to(1, fleeting("pump"));
    assert_eq!(answer(&mut world, pump, "small/4", "on"), ReasonCode::QuotaExceeded);
    assert!(!answer(&mut world, pump, "small/0", "off").is_error());
}

#[test]
fn peers_cannot_use_up_the_memory_of_a_small_node() {
    let mut world = World::with(2, |_| {});
    world.limit(1, |config| config.memory_bytes_max = 1 << 20);
    world.join();
    let large = world.connect_to(0, fleeting("large"));
    for n in 0..40 {
        put(&mut world, large, &format!("large/{n}"), &"x".repeat(32 * 1024));
    }
    assert!(world.shard(1).stats().retained_left_out > 0);
    let pump = world.connect_to(1, fleeting("pump"));
    assert!(!answer(&mut world, pump, "small/pump", "on").is_error());
}

#[test]
fn a_message_of_mqtt_3_loses_only_its_retain_flag_at_the_limit() {
    let mut world = World::with(1, |config| config.retained_max = 1);
    let old = world.connect(v4("old"));
    let reader = world.connect(v4("reader"));
    world.subscribe(reader, "t/#", 1);
    for topic in ["t/1", "t/2"] {
        assert_eq!(answer(&mut world, old, topic, topic), ReasonCode::Success);
    }
    assert_eq!(world.drain(reader), ["t/1", "t/2"]);
    let why = world.shard(0).why_topic("t/2", world.now());
    assert!(why.retained.is_none() && why.recent[0].detail.contains("limits.retained_max"));
    assert_eq!(world.shard(0).ledger().refused, 1);
    world.check_ledgers();
}
