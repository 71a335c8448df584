//! Queues that stand still and lost stores, against what the test has held back and wiped.

use outpost_mqtt::packet::{Connect, Publish};

use crate::long_backlogs::{leave_subscribed, send};
use crate::world::{World, publish, v5};

/// Lets the time pass, and returns each queue that stands still as receiver and messages.
fn standing_after(world: &mut World, seconds: u64) -> Vec<(String, u64)> {
    let sample = |world: &mut World| {
        let now = world.now();
        world.shard_mut(0).sample_effects(now).standing
    };
    for _ in 0..seconds {
        sample(world);
        world.skip(1_000);
    }
    sample(world).into_iter().map(|queue| (queue.receiver, queue.messages)).collect()
}

#[test]
fn the_queue_of_a_connected_client_stands_still_and_that_of_an_absent_client_does_not() {
    let mut world = World::new();
    leave_subscribed(&mut world, 0, "away", "t");
    let mute = world.connect(Connect { keep_alive_s: 0, ..v5("mute") });
    world.subscribe(mute, "t", 1);
    send(&mut world, 0, "t", 1, 3);
    assert_eq!(standing_after(&mut world, 39), []);
    assert_eq!(standing_after(&mut world, 1), [("mute".to_owned(), 3)]);
    assert_eq!(world.drain(mute).len(), 3);
    assert_eq!(standing_after(&mut world, 0), []);
}

#[test]
fn expired_messages_that_wait_for_the_clock_after_a_start_do_not_stand_still() {
    let mut world = World::new();
    leave_subscribed(&mut world, 0, "valve", "t");
    let sender = world.connect(v5("sender"));
    world.publish(sender, Publish { expiry_s: Some(5), ..publish("t", "open", 1, 1) });
    world.sync();
    world.pass(1_000);
    world.crash(0);
    world.pass(6_000);
    world.connect(Connect { keep_alive_s: 0, ..v5("valve") });
    assert_eq!(standing_after(&mut world, 60), []);
    send(&mut world, 0, "t", 1, 1);
    assert_eq!(standing_after(&mut world, 40), [("valve".to_owned(), 2)]);
}

#[test]
fn a_queue_that_only_grows_keeps_standing_still() {
    let mut world = World::new();
    let mute = world.connect(Connect { keep_alive_s: 0, ..v5("mute") });
    world.subscribe(mute, "t", 1);
    send(&mut world, 0, "t", 1, 1);
    assert_eq!(standing_after(&mut world, 40).len(), 1);
    // The window fills, and a long queue leaves gaps between its sequence numbers.
    for round in 1..=10 {
        send(&mut world, 0, "t", 1, 30);
        assert_eq!(standing_after(&mut world, 1), [("mute".to_owned(), 1 + 30 * round)]);
    }
}

#[test]
fn the_outbox_of_a_linked_peer_stands_still_and_that_of_an_absent_peer_does_not() {
    let mut world = World::with(2, |_| {});
    world.mesh();
    leave_subscribed(&mut world, 1, "remote", "t");
    world.hold_events(0, 1);
    send(&mut world, 0, "t", 1, 4);
    let standing = standing_after(&mut world, 60);
    assert_eq!(standing.iter().map(|(_, messages)| *messages).collect::<Vec<_>>(), [4]);
    world.cut_link();
    assert_eq!(standing_after(&mut world, 70), []);
}

#[test]
fn a_peer_with_an_empty_store_is_named_for_a_day_and_a_restarted_peer_is_not() {
    let mut world = World::with(2, |_| {});
    world.mesh();
    let lost = |world: &mut World| {
        let now = world.now();
        world
            .shard_mut(0)
            .sample_effects(now)
            .lost_stores
            .iter()
            .map(|it| it.is_backup)
            .collect::<Vec<_>>()
    };
    world.crash(1);
    world.mesh();
    assert!(lost(&mut world).is_empty());
    world.wipe(1);
    world.mesh();
    assert_eq!(lost(&mut world), [false]);
    world.skip(24 * 3_600_000);
    assert!(lost(&mut world).is_empty());
}
