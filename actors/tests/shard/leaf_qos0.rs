//! A leaf keeps QoS 0 readings during a cut, and counts those that it cannot keep.

use outpost_store::{Op, Space, Store as _};

use crate::hub_change::{LEAF, OLD, THIRD, fleet, send_all, settle, share};
use crate::leaves::subscriber;
use crate::world::{fleeting, publish};

#[test]
fn qos_0_readings_outlast_a_cut_that_is_noticed_late() {
    let mut world = fleet();
    let reader = subscriber(&mut world, THIRD, "a/#", 0);
    send_all(&mut world, LEAF, "a/t", 0, &["confirmed"]);
    settle(&mut world);
    send_all(&mut world, LEAF, "a/t", 0, &["arrived"]);
    world.hold_lane(LEAF, OLD, outpost_membership::Lane::Express);
    send_all(&mut world, LEAF, "a/t", 0, &["in the cut"]);
    world.lose_link(LEAF, OLD);
    world.release_events();
    send_all(&mut world, LEAF, "a/t", 0, &["offline"]);
    world.relink(LEAF, &[OLD]);
    send_all(&mut world, LEAF, "a/t", 0, &["live"]);
    assert_eq!(world.drain(reader), ["confirmed", "arrived", "in the cut", "offline", "live"]);
}

#[test]
fn qos_0_readings_push_no_acknowledged_message_out() {
    let mut world = fleet();
    world.restart_alone(LEAF, |world| world.limit(LEAF, |config| config.outbox_messages_max = 4));
    world.attach(LEAF, &share(), OLD);
    let reader = subscriber(&mut world, OLD, "a/#", 1);
    world.unlink(OLD, LEAF);
    send_all(&mut world, LEAF, "a/t", 1, &["kept"]);
    send_all(&mut world, LEAF, "a/t", 0, &["1", "2", "3", "4", "5"]);
    world.relink(LEAF, &[OLD]);
    assert_eq!(world.drain(reader), ["kept", "1"]);
    assert_eq!(world.shard(LEAF).dropped_for_hub(), 4);
}

#[test]
fn readings_that_a_full_disk_cannot_take_are_counted() {
    let mut world = fleet();
    let reader = subscriber(&mut world, OLD, "a/#", 1);
    let sensor = world.connect_to(LEAF, fleeting("sensor"));
    world.unlink(OLD, LEAF);
    let now = world.now();
    world.shard_mut(LEAF).store_stalled("the disk is full", now);
    for reading in ["1", "2", "3"] {
        world.publish(sensor, publish("a/t", reading, 0, 0));
    }
    assert_eq!(world.shard(LEAF).dropped_for_hub(), 3);
    world.shard_mut(LEAF).store_resumed(now);
    send_all(&mut world, LEAF, "a/t", 1, &["kept"]);
    world.relink(LEAF, &[OLD]);
    assert_eq!(world.drain(reader), ["kept"]);
    world.restart_alone(LEAF, |world| world.crash(LEAF));
    assert_eq!(world.shard(LEAF).dropped_for_hub(), 3);
}

#[test]
fn a_damaged_count_of_drops_is_logged() {
    let mut world = fleet();
    let damaged = Op::Put(Space::Meta, "dropped_for_hub".into(), "?".into());
    world.store(LEAF).submit(vec![damaged]).expect("taken");
    world.sync();
    world.restart_alone(LEAF, |world| world.crash(LEAF));
    assert!(world.logs.iter().any(|line| line.contains("for the hub cannot be read")));
}
