//! Clients that move on before their sessions arrived: nodes with a part of the session answer, and no client waits for others.

use outpost_actors::shard::DEFERRED_MS_MAX;
use outpost_mqtt::packet::Connect;

use crate::rng::Rng;
use crate::share_groups_cluster::sync_one;
use crate::takeover::{
    cluster_with_client, cluster_with_client_away, has_session, numbers, rest, resume, send,
};
use crate::world::{World, v5, will};

/// Runs until only timers are left.
fn sync_all(world: &mut World) {
    (0..8).for_each(|_| world.sync());
}

fn is_quiet(world: &World, nodes: usize) -> bool {
    (0..nodes).all(|node| world.shard(node).stats().sessions_moving == 0)
}

#[test]
fn a_client_waits_for_every_node_with_a_part_of_its_session() {
    let (mut world, sender) = cluster_with_client_away(3, "t", 2);
    send(&mut world, sender, "t", (1, 5), 2);
    world.unlink(0, 1);
    let first = world.start_connect(1, v5("c"));
    sync_one(&mut world, 1);
    let client = world.start_connect(2, v5("c"));
    world.pass(DEFERRED_MS_MAX); // the first move cannot end
    sync_all(&mut world);
    assert!(!world.is_open(first));
    assert!(world.connack(client).is_some_and(|connack| connack.session_present));
    assert_eq!(world.drain(client), numbers(1, 5));
    world.link(0, 1);
    rest(&mut world);
    assert!(is_quiet(&world, 3) && !has_session(&world, 0, "c"));
}

#[test]
fn a_client_back_before_the_migration_began_is_admitted_at_once() {
    let (mut world, sender) = cluster_with_client_away(2, "t", 2);
    send(&mut world, sender, "t", (1, 5), 2);
    world.start_connect(1, v5("c"));
    sync_one(&mut world, 1);
    let client = world.start_connect(0, v5("c"));
    sync_all(&mut world);
    assert!(world.connack(client).is_some_and(|connack| connack.session_present));
    assert_eq!(world.drain(client), numbers(1, 5));
    rest(&mut world);
    assert!(is_quiet(&world, 2) && !has_session(&world, 1, "c"));
}

#[test]
fn a_client_admitted_before_its_move_was_known_does_not_wait_later() {
    let (mut world, _) = cluster_with_client(2, "t", 1);
    world.cut_link();
    let elsewhere = world.start_connect(1, v5("c"));
    sync_all(&mut world);
    world.crash(1);
    assert!(!world.is_open(elsewhere));
    resume(&mut world, 0, "c");
    world.join();
    rest(&mut world);
    let (_, present) = resume(&mut world, 0, "c");
    assert!(present);
    rest(&mut world);
    assert!(is_quiet(&world, 2));
}

#[test]
fn one_session_is_left_when_a_client_returns_before_a_slow_disk_has_synced() {
    let (mut world, _) = cluster_with_client(3, "t", 2);
    world.hold_events(0, 1);
    world.start_connect(1, v5("c"));
    world.sync();
    // The second node gives up that CONNECT, and its barrier for the first node waits for its disk.
    world.start_connect(2, v5("c"));
    world.pass(DEFERRED_MS_MAX);
    sync_one(&mut world, 2);
    sync_one(&mut world, 0);
    world.pass(1_000);
    (0..3).for_each(|_| sync_one(&mut world, 0));
    assert!(has_session(&world, 2, "c"));
    // The client is back and its session arrives, so a higher barrier leaves at once.
    let client = world.start_connect(1, v5("c"));
    world.release_events();
    rest(&mut world);
    assert!(world.is_open(client));
    assert_eq!([0, 1, 2].map(|node| has_session(&world, node, "c")), [false, true, false]);
    assert!(is_quiet(&world, 3));
}

#[test]
fn no_connect_between_linked_nodes_waits_for_the_timeout() {
    for seed in 0..200 {
        let mut rng = Rng(seed + 1);
        let (mut world, sender) = cluster_with_client_away(3, "t", 2);
        send(&mut world, sender, "t", (1, 5), 2);
        let mut clients = Vec::new();
        for _ in 0..2 + rng.below(12) {
            clients.push(world.start_connect(rng.below(3) as usize, v5("c")));
            for _ in 0..rng.below(4) {
                sync_one(&mut world, rng.below(3) as usize);
            }
        }
        sync_all(&mut world);
        let open: Vec<_> = clients.into_iter().filter(|client| world.is_open(*client)).collect();
        let [client] = open[..] else { panic!("seed {seed}: {} of them are there", open.len()) };
        let connack = world.connack(client);
        assert!(connack.is_some_and(|connack| connack.session_present), "seed {seed}: it waits");
        rest(&mut world);
        world.drain(client);
        assert!(is_quiet(&world, 3), "seed {seed}: something still moves");
    }
}

#[test]
fn a_claim_that_arrives_after_its_client_has_come_back_takes_nothing() {
    let (mut world, sender) = cluster_with_client_away(2, "t", 2);
    world.subscribe(sender, "gone", 1);
    world.unlink(0, 1);
    let (attempt, is_present) = resume(&mut world, 1, "c");
    assert!(!is_present);
    world.cut(attempt);
    world.pass(1_000);
    let client = world.connect_to(0, Connect { will: Some(will("gone", 0)), ..v5("c") });
    world.link(0, 1);
    rest(&mut world);
    send(&mut world, sender, "t", (1, 3), 2);
    assert_eq!(world.drain(client), numbers(1, 3));
    assert!(world.is_open(client) && world.peek(sender).is_empty());
    assert!(is_quiet(&world, 2) && !has_session(&world, 1, "c"));
}

#[test]
fn the_latest_of_three_connects_during_a_cut_keeps_the_session() {
    let (mut world, _) = cluster_with_client_away(2, "t", 2);
    world.unlink(0, 1);
    let [_, middle, last] = [1, 0, 1].map(|node| {
        world.pass(1_000);
        resume(&mut world, node, "c").0
    });
    world.link(0, 1);
    rest(&mut world);
    assert!(world.is_open(last) && !world.is_open(middle));
    assert!(is_quiet(&world, 2) && !has_session(&world, 0, "c"));
}
