//! Parts of a session that arrive late: behind a full queue, after a crash, or after the client has gone on.

use outpost_actors::shard::TAKEOVER_WAIT_MS_MAX;
use outpost_mqtt::packet::{Connect, Packet, Publish};

use crate::lost_nodes::{publish_at, read, subscriber};
use crate::takeover::{cluster, cluster_with_client, numbers, rest, resume};
use crate::world::{Client, World, fleeting, publish, v5};

#[test]
fn the_full_queue_of_another_client_does_not_hold_a_session_up() {
    let (mut world, client) = move_behind_a_full_queue(10);
    assert!(world.connack(client).expect("no wait").session_present);
    assert_eq!(world.drain(client), numbers(1, 3));

    publish_at(&mut world, 0, "full", (1, 2));
    assert_eq!(world.shard(0).stats().outbox, 2, "without a move, the limit holds again");
    let (absent, _) = resume(&mut world, 1, "absent");
    assert_eq!(world.drain(absent).len(), 32);
}

#[test]
fn a_move_overfills_a_queue_only_up_to_a_limit() {
    let (mut world, client) = move_behind_a_full_queue(200_000);
    assert!(world.connack(client).is_none());
    assert_eq!(world.shard(1).stats().link_waits, 1);
    assert!(world.logs.iter().any(|line| line.starts_with("OVERFILL_BYTES_MAX is reached")));
    world.skip(TAKEOVER_WAIT_MS_MAX);
    assert!(!world.connack(client).unwrap().session_present);
    let (absent, _) = resume(&mut world, 1, "absent");
    assert_eq!(world.drain(absent).len(), 30);
    assert_eq!(read(&mut world, client), numbers(1, 3));
}

#[test]
fn the_full_queue_of_another_client_does_not_hold_forwarded_messages_up() {
    let mut world = World::refusing(2, |config| config.queue_messages_max = 5);
    world.join();
    let absent = subscriber(&mut world, 1, "absent", "full");
    world.cut(absent);
    subscriber(&mut world, 0, "c", "t");
    world.hold_events(1, 0);
    publish_at(&mut world, 1, "t", (1, 1));
    let (client, _) = resume(&mut world, 1, "c");
    publish_at(&mut world, 0, "full", (1, 10));
    world.release_events();
    publish_at(&mut world, 1, "t", (2, 2));
    assert_eq!(world.drain(client), numbers(1, 2));
}

#[test]
fn a_client_that_comes_back_gets_no_copy_from_the_backlog_of_the_other_node() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    subscriber(&mut world, 1, "other", "t");
    world.hold_events(2, 1);
    publish_at(&mut world, 2, "t", (1, 3));
    assert_eq!(world.drain(client), numbers(1, 3));
    resume(&mut world, 1, "c");
    let (client, _) = resume(&mut world, 0, "c");
    world.release_events();
    publish_at(&mut world, 2, "t", (4, 4));
    assert_eq!(read(&mut world, client), ["4"]);
}

#[test]
fn a_client_that_turns_back_waits_for_the_session_that_is_still_on_the_link() {
    let mut world = cluster(2);
    let reader = subscriber(&mut world, 0, "reader", "t");
    let (client, _) = resume(&mut world, 0, "c");
    world.publish(client, publish("t", "1", 2, 7));
    world.sync();
    world.hold_events(0, 1);
    world.start_connect(1, v5("c"));
    world.sync();
    let client = world.start_connect(0, v5("c"));
    world.sync();
    assert_eq!(world.connack(client), None);
    world.release_events();
    assert!(world.connack(client).unwrap().session_present);
    world.publish(client, Publish { dup: true, ..publish("t", "1", 2, 7) });
    assert_eq!(read(&mut world, reader), ["1"]);
}

#[test]
fn a_client_that_turns_back_in_the_middle_of_a_move_keeps_its_open_packet_ids() {
    let mut world = cluster(2);
    let reader = subscriber(&mut world, 0, "reader", "t");
    let client = subscriber(&mut world, 0, "c", "queued");
    world.publish(client, publish("t", "1", 2, 7));
    world.sync();
    world.cut(client);
    world.hold_events(0, 1);
    world.start_connect(1, v5("c"));
    // The claim, and then the first part. The last part follows the next sync.
    world.sync_one(1);
    world.sync_one(0);
    let client = world.start_connect(0, v5("c"));
    world.release_events();
    assert!(world.connack(client).unwrap().session_present);
    world.publish(client, Publish { dup: true, ..publish("t", "1", 2, 7) });
    assert_eq!(read(&mut world, reader), ["1"]);
}

#[test]
fn late_subscriptions_do_not_undo_an_unsubscribe() {
    let (mut world, client) = unsubscribe_during_a_cut();
    world.relink(0, &[1]);
    rest(&mut world);
    for node in [0, 1] {
        publish_at(&mut world, node, "t", (1, 1));
        publish_at(&mut world, node, "kept", (2, 2));
        assert_eq!(read(&mut world, client), ["2"]);
    }
}

#[test]
fn removed_filters_are_remembered_only_up_to_a_limit() {
    let (mut world, client) = unsubscribe_during_a_cut();
    for (letter, is_reached) in [("a", false), ("b", true)] {
        world.unsubscribe(client, &letter.repeat(3_000));
        let is_logged =
            world.logs.iter().any(|it| it.starts_with("UNSUBSCRIBED_BYTES_MAX is reached"));
        assert_eq!(is_logged, is_reached);
    }
}

#[test]
fn an_unsubscribe_does_not_remove_a_later_subscription_of_the_other_side() {
    let (mut world, client) = unsubscribe_during_a_cut();
    world.cut(client);
    world.pass(1);
    let client = subscriber(&mut world, 0, "c", "t");
    world.cut(client);
    let (client, _) = resume(&mut world, 1, "c");
    world.relink(0, &[1]);
    rest(&mut world);
    publish_at(&mut world, 0, "t", (1, 1));
    assert_eq!(read(&mut world, client), ["1"]);
}

#[test]
fn a_crash_during_a_move_leaves_no_further_deliveries_in_doubt() {
    let repeats = |crashes_again: bool| {
        let mut world = World::with(2, |config| config.outbox_messages_max = 8);
        world.join();
        let client = world.connect_to(0, Connect { receive_max: Some(2), ..v5("c") });
        world.subscribe(client, "t", 2);
        publish_at(&mut world, 0, "t", (1, 12));
        world.take_down(0);
        world.relink(0, &[1]);
        world.hold_events(0, 1);
        let client = world.start_connect(1, v5("c"));
        world.sync();
        if crashes_again {
            world.take_down(0);
            world.relink(0, &[1]);
        }
        world.release_events();
        let sent = world.take(client).into_iter().filter_map(|packet| match packet {
            Packet::Publish(publish) => Some(publish.dup),
            _ => None,
        });
        sent.collect::<Vec<bool>>()
    };
    let expected: Vec<bool> = (0..12).map(|index| index < 2).collect();
    assert_eq!([repeats(false), repeats(true)], [expected.clone(), expected]);
}

/// Thirty messages of this size go from node 0 to a queue of five at node 1. Then a client with three messages moves to node 1.
fn move_behind_a_full_queue(bytes: usize) -> (World, Client) {
    let mut world = World::refusing(2, |config| config.queue_messages_max = 5);
    world.join();
    for (node, name, filter) in [(0, "c", "t"), (1, "absent", "full")] {
        let client = subscriber(&mut world, node, name, filter);
        world.cut(client);
    }
    publish_at(&mut world, 0, "t", (1, 3));
    let sender = world.connect_to(0, fleeting("flood"));
    for id in 1..=30 {
        world.publish(sender, publish("full", &"x".repeat(bytes), 1, id));
        world.sync();
    }
    let client = world.start_connect(1, v5("c"));
    world.sync();
    (world, client)
}

/// The session at node 0 has the filters `t` and `kept`. Its client is at node 1, and has unsubscribed from `t` there.
fn unsubscribe_during_a_cut() -> (World, Client) {
    let (mut world, client) = cluster_with_client(2, "t", 1);
    world.subscribe(client, "kept", 1);
    world.cut(client);
    world.unlink(0, 1);
    let client = subscriber(&mut world, 1, "c", "t");
    world.unsubscribe(client, "t");
    (world, client)
}
