//! A leaf whose disk takes no write at all. The windows are tiny here, so that a hundred messages are a long backlog.

use outpost_actors::shard::Paging;
use outpost_mqtt::packet::{Ack, Packet, ReasonCode};
use outpost_store::Space;

use crate::hub_change::{send_all, settle, share};
use crate::leaves::subscriber;
use crate::takeover::numbers;
use crate::world::{Client, World, fleeting, node_id, publish, v5};

const HUB: usize = 0;
const LEAF: usize = 1;

#[test]
fn the_whole_backlog_goes_up_once_and_later_messages_are_no_repeats() {
    for restarts in 0..3 {
        let (mut world, reader) = with_backlog();
        stall(&mut world);
        for _ in 0..restarts {
            restart_stalled(&mut world);
            link(&mut world);
        }
        if restarts == 0 {
            link(&mut world);
        }
        assert_eq!(world.shard(LEAF).stats().outbox, 0, "after {restarts} restarts");
        let sensor = world.connect_to(LEAF, fleeting("sensor"));
        world.publish(sensor, publish("a/live", "live", 0, 0));
        run(&mut world);
        resume(&mut world);
        send_all(&mut world, LEAF, "a/t", 1, &["later"]);
        let mut got = world.drain(reader);
        got.retain(|payload| payload != "live");
        assert_eq!(got, [numbers(1, 100), vec!["later".to_owned()]].concat());
        assert_eq!(world.shard(HUB).stats().queued, 0);
        assert_nothing_is_left(&mut world);
    }
}

#[test]
fn few_deletions_wait_in_memory_and_a_crash_after_their_write_leaves_no_row() {
    let (mut world, reader) = with_backlog();
    stall(&mut world);
    link(&mut world);
    world.store(LEAF).sync_all();
    let left = rows(&world, Space::Messages);
    assert_eq!(left, 100 - Paging::TINY.outbox_linked);
    world.unlink(HUB, LEAF);
    world.crash(LEAF);
    world.attach(LEAF, &share(), HUB);
    assert_eq!(world.drain(reader), numbers(1, 100));
    assert_nothing_is_left(&mut world);
}

#[test]
fn a_hello_names_no_message_that_is_not_on_the_disk() {
    let (mut world, _) = with_backlog();
    world.relink(LEAF, &[HUB]);
    subscriber(&mut world, LEAF, "cmd/a/#", 1);
    settle(&mut world);
    let sender = world.connect_to(HUB, fleeting("sender"));
    world.publish(sender, publish("cmd/a/x", "caught", 1, 1));
    run(&mut world);
    assert!(world.store(LEAF).waiting() > 0 && world.shard(HUB).stats().outbox == 1);
    world.unlink(HUB, LEAF);
    // The link comes first here, and the stall is noticed later.
    world.link(HUB, LEAF);
    stall(&mut world);
    run(&mut world);
    assert_eq!(world.shard(HUB).stats().outbox, 1, "the hub keeps its message");
    resume(&mut world);
    assert_eq!(world.shard(HUB).stats().outbox, 0);
    assert_eq!(world.shard(LEAF).stats().queued, 1, "it is stored once");
}

#[test]
fn a_session_pauses_before_its_deletions_fill_the_memory() {
    let mut world = World::with(2, |config| config.queue_messages_max = 50_000);
    let away = world.connect_to(LEAF, v5("away"));
    world.subscribe(away, "t", 1);
    world.disconnect(away);
    let sender = world.connect_to(LEAF, fleeting("sender"));
    for _ in 0..340 {
        (1..=100).for_each(|id| world.publish(sender, publish("t", "x", 1, id)));
        world.sync();
    }
    stall(&mut world);
    let away = world.start_connect(LEAF, v5("away"));
    while let packets = world.take(away)
        && !packets.is_empty()
    {
        let ack = |packet| match packet {
            Packet::Publish(publish) => {
                Some(Packet::Puback(Ack::new(publish.packet_id?, ReasonCode::Success)))
            }
            _ => None,
        };
        world.send_all(away, packets.into_iter().filter_map(ack));
        world.pump();
    }
    let left = world.shard(LEAF).stats().queued;
    assert!((1..=34_000 - 32_768).contains(&left), "{left}");
    resume(&mut world);
    assert_eq!(world.drain(away).len() as u64, left);
}

/// A leaf without a link that has 100 messages for a subscriber at its hub.
fn with_backlog() -> (World, Client) {
    let mut world = World::with(2, |config| config.paging = Paging::TINY);
    world.place(LEAF, &share(), HUB, &[HUB]);
    world.attach(LEAF, &share(), HUB);
    let reader = subscriber(&mut world, HUB, "a/#", 1);
    world.unlink(HUB, LEAF);
    for number in numbers(1, 100) {
        send_all(&mut world, LEAF, "a/t", 1, &[&number]);
    }
    world.sync();
    (world, reader)
}

fn stall(world: &mut World) {
    let now = world.now();
    world.shard_mut(LEAF).store_stalled("the disk is read-only", now);
}

fn restart_stalled(world: &mut World) {
    world.reopen(LEAF);
    stall(world);
    let now = world.now();
    world.shard_mut(LEAF).set_hub(node_id(HUB), "hub", share(), now);
}

fn link(world: &mut World) {
    world.link(HUB, LEAF);
    run(world);
}

/// Only the hub syncs.
fn run(world: &mut World) {
    for _ in 0..200 {
        world.sync_one(HUB);
        world.pass(20);
    }
}

fn resume(world: &mut World) {
    world.sync();
    let now = world.now();
    world.shard_mut(LEAF).store_resumed(now);
    settle(world);
}

fn rows(world: &World, space: Space) -> usize {
    world.store(LEAF).snapshot().keys().filter(|(of, _)| *of == space).count()
}

fn assert_nothing_is_left(world: &mut World) {
    settle(world);
    let left = [Space::Messages, Space::Outbox, Space::Queues].map(|space| rows(world, space));
    assert_eq!(left, [0; 3]);
}
