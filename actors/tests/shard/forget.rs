//! One command makes all nodes forget a node.

use outpost_actors::shard::Forgotten;
use outpost_model::NodeId;

use crate::takeover::{cluster, has_session, numbers, rest, resume, send};
use crate::world::{World, fleeting, v5};

/// The third node of each world.
const LOST: NodeId = NodeId(3);

fn forget(world: &mut World, at: usize) -> Forgotten {
    let now = world.now();
    let forgotten = world.shard_mut(at).forget_everywhere(LOST, now);
    rest(world);
    forgotten
}

fn isolate(world: &mut World, node: usize, others: &[usize]) {
    for other in others {
        world.unlink(node, *other);
    }
}

#[test]
fn all_nodes_forget_also_one_that_is_away_and_restarts() {
    let mut world = cluster(4);
    isolate(&mut world, 2, &[0, 1, 3]);
    isolate(&mut world, 3, &[0, 1]);
    assert_eq!(forget(&mut world, 0), Forgotten::Gone { dropped: 0 });
    let knows = |world: &World| [0, 1, 3].map(|node| world.shard(node).is_peer(LOST));
    assert_eq!(knows(&world), [false, false, true]);
    world.crash(3);
    world.link(3, 1); // not the node of the command
    rest(&mut world);
    assert_eq!(knows(&world), [false; 3]);
    assert_eq!(world.shard(3).forgotten_by(LOST), Some(NodeId(1)));
}

#[test]
fn a_node_with_a_link_keeps_the_peer_also_over_its_next_restart() {
    let mut world = cluster(3);
    let client = world.connect_to(2, v5("c"));
    world.subscribe(client, "t", 1);
    world.unlink(0, 2);
    assert_eq!(forget(&mut world, 1), Forgotten::Linked);
    assert!(matches!(forget(&mut world, 0), Forgotten::Gone { .. }));
    world.unlink(1, 2);
    let sender = world.connect_to(1, fleeting("s"));
    send(&mut world, sender, "t", (1, 3), 1);
    rest(&mut world);
    rest(&mut world);
    world.link(1, 2);
    assert_eq!(world.drain(client), numbers(1, 3));
}

#[test]
fn a_link_that_is_dead_already_only_delays_the_order() {
    let mut world = cluster(3);
    // The second node has not noticed the end of its link, and its frames get no answer.
    let now = world.now();
    world.shard_mut(2).peer_down(NodeId(2), now);
    world.unlink(0, 2);
    forget(&mut world, 0);
    assert!(world.shard(1).is_peer(LOST));
    world.unlink(1, 2);
    assert!(!world.shard(1).is_peer(LOST));
}

#[test]
fn a_node_that_returns_is_not_forgotten_again() {
    let mut world = cluster(3);
    isolate(&mut world, 2, &[0, 1]);
    forget(&mut world, 0);
    world.link(2, 0);
    world.link(2, 1);
    rest(&mut world);
    isolate(&mut world, 2, &[0, 1]);
    world.crash(1);
    rest(&mut world);
    for node in [0, 1] {
        assert!(world.shard(node).is_peer(LOST) && world.shard(node).forgotten_by(LOST).is_none());
    }
}

#[test]
fn a_circuit_that_leads_nowhere_is_no_return() {
    let mut world = cluster(3);
    isolate(&mut world, 2, &[0, 1]);
    forget(&mut world, 0);
    let now = world.now();
    world.shard_mut(1).peer_reached(LOST, true, now);
    rest(&mut world);
    world.unlink(1, 2);
    assert!(!world.shard(1).is_peer(LOST) && world.shard(1).forgotten_by(LOST).is_some());
}

#[test]
fn a_node_that_forgets_late_does_not_remove_a_newer_claim() {
    let mut world = cluster(4);
    let client = world.connect_to(2, v5("c"));
    world.cut(client);
    rest(&mut world);
    isolate(&mut world, 2, &[0, 1, 3]);
    isolate(&mut world, 3, &[0, 1]);
    forget(&mut world, 0);
    let client = world.connect_to(1, v5("c"));
    world.subscribe(client, "t", 1);
    world.cut(client);
    rest(&mut world);
    let now = world.now();
    world.shard_mut(3).forget_peer(LOST, now);
    world.link(3, 0);
    world.link(3, 1);
    rest(&mut world);
    assert!(resume(&mut world, 0, "c").1, "the directory leads to the session");
}

#[test]
fn a_session_that_was_moving_to_the_forgotten_node_stays() {
    let mut world = cluster(3);
    let client = world.connect_to(1, v5("c"));
    world.subscribe(client, "t", 1);
    world.hold_events(1, 2);
    world.start_connect(2, v5("c"));
    world.sync();
    isolate(&mut world, 2, &[0, 1]);
    forget(&mut world, 0);
    assert!(!world.shard(1).is_peer(LOST) && has_session(&world, 1, "c"));
}

#[test]
fn the_last_write_of_a_dead_node_with_a_fast_clock_is_no_return() {
    let mut world = cluster(3);
    isolate(&mut world, 0, &[1, 2]);
    let now = world.now();
    world.set_clock(now.wall_ms + 10_000);
    world.connect_to(2, v5("c"));
    isolate(&mut world, 2, &[1]);
    world.shard_mut(0).forget_everywhere(LOST, now);
    world.link(0, 1);
    rest(&mut world);
    assert!(!world.shard(1).is_peer(LOST));
}

#[test]
fn a_move_ends_when_a_node_that_it_waited_for_is_forgotten_and_comes_back() {
    let mut world = cluster(3);
    let client = world.connect_to(0, v5("c"));
    world.subscribe(client, "t", 1);
    isolate(&mut world, 2, &[0, 1]);
    let (client, _) = resume(&mut world, 1, "c");
    rest(&mut world);
    assert!(has_session(&world, 0, "c"), "the third node does not know of the move");
    world.forget_at(&[1], 2);
    world.relink(2, &[0, 1]);
    rest(&mut world);
    assert!(!has_session(&world, 0, "c"));
    let sender = world.connect_to(2, fleeting("s"));
    send(&mut world, sender, "t", (1, 3), 1);
    rest(&mut world);
    assert_eq!(world.drain(client), numbers(1, 3));
}
