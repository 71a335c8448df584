//! Queues that stand still and senders that are mostly refused, against what the test has held back and sent.

use outpost_mqtt::packet::{Connect, ReasonCode};

use crate::long_backlogs::{leave_subscribed, send};
use crate::world::{World, publish, v4, v5};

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

fn refused(world: &mut World) -> Vec<(String, u32, u32)> {
    let now = world.now();
    let senders = world.shard_mut(0).sample_effects(now).refused.into_iter();
    senders.map(|one| (one.sender, one.refused, one.last)).collect()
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
fn a_client_is_named_while_most_of_its_messages_are_refused() {
    let mut world = World::new();
    let (pump, valve) = (world.connect(v4("pump")), world.connect(v5("valve")));
    for (number, topic) in (1..).zip(["t", "$SYS/x", "$SYS/x", "$SYS/x"]) {
        world.publish(pump, publish(topic, "", 1, number));
    }
    for (number, topic) in (1..).zip(["t", "$SYS/x"].repeat(4)) {
        world.publish(valve, publish(topic, "", 0, number));
    }
    assert_eq!(refused(&mut world), [("pump".to_owned(), 3, 4)]);
    (5..=6).for_each(|number| world.publish(pump, publish("t", "", 1, number)));
    assert_eq!(refused(&mut world), []);
}

#[test]
fn a_client_that_has_worked_is_named_while_its_logins_are_refused_and_a_stranger_is_not() {
    let mut world = World::with(1, |config| config.sessions_max = 1);
    let after_logins = |world: &mut World, id: &str, logins: usize| {
        for _ in 0..logins {
            assert_eq!(world.try_connect(0, clean(id)).1.reason, ReasonCode::QuotaExceeded);
        }
        let now = world.now();
        world.shard_mut(0).sample_effects(now).locked_out
    };
    let pump = world.connect(clean("pump"));
    world.disconnect(pump);
    let valve = world.connect(clean("valve"));
    assert_eq!(after_logins(&mut world, "stranger", 5), []);
    assert_eq!(after_logins(&mut world, "pump", 2), []);
    assert_eq!(after_logins(&mut world, "pump", 1), [("pump".to_owned(), 3)]);
    world.disconnect(valve);
    let pump = world.connect(clean("pump"));
    world.disconnect(pump);
    assert_eq!(after_logins(&mut world, "pump", 0), []);
}

fn clean(id: &str) -> Connect {
    Connect { clean_start: true, session_expiry_s: None, ..v5(id) }
}

#[test]
fn senders_beyond_the_limit_are_counted_and_logged_once() {
    let mut world = World::new();
    for number in 0..1_027 {
        let pump = world.connect(v5(&format!("pump-{number}")));
        world.publish(pump, publish("$SYS/x", "", 0, 1));
    }
    assert_eq!(world.shard(0).stats().limits_reached, [("SENDERS_MAX", 3)]);
    assert_eq!(world.logs.iter().filter(|it| it.starts_with("SENDERS_MAX is reached")).count(), 1);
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
