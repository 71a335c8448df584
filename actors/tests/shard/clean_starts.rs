//! A clean start at one node, while the earlier session is at another node.

use outpost_membership::Lane;
use outpost_mqtt::packet::Connect;

use crate::handover::stop;
use crate::lost_nodes::{publish_at, read, subscriber};
use crate::takeover::{cluster_with_client, has_session, numbers, rest, resume};
use crate::world::{Way, World, v4, v5};

#[test]
fn a_clean_start_behind_a_cut_gets_only_later_messages_of_its_new_filters() {
    for (start, then) in
        [v4("c"), v5("c")].into_iter().flat_map(|it| [0, 1, 2].map(|node| (it.clone(), node)))
    {
        let mut world = cut_off_from_the_session();
        clean_start(&mut world, start);
        let client = subscriber(&mut world, 1, "c", "t");
        world.cut(client);
        for node in 0..3 {
            publish_at(&mut world, node, "t", (11 + node as u16, 11 + node as u16));
            publish_at(&mut world, node, "old", (91, 91));
        }
        world.relink(1, &[0, 2]);
        rest(&mut world);

        let (client, _) = resume(&mut world, then, "c");
        publish_at(&mut world, 0, "old", (92, 92));
        assert_eq!(read(&mut world, client), numbers(11, 13), "at node {then}");
    }
}

#[test]
fn a_third_node_that_is_cut_off_serves_a_filter_that_is_repeated_after_a_clean_start() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.cut(client);
    world.take_down(2);
    publish_at(&mut world, 2, "t", (91, 91));
    rest(&mut world);
    let client = world.connect_to(1, Connect { clean_start: true, ..v5("c") });
    world.subscribe(client, "t", 2);
    rest(&mut world);
    publish_at(&mut world, 2, "t", (1, 2));
    publish_at(&mut world, 0, "t", (3, 4));
    world.relink(2, &[0, 1]);
    assert_eq!(read(&mut world, client), numbers(1, 4));
}

#[test]
fn a_client_that_returns_to_the_node_before_its_clean_start_gets_the_messages_kept_for_that_node() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.subscribe(client, "old", 2);
    world.cut(client);
    world.take_down(2);
    let client = world.connect_to(1, Connect { clean_start: true, ..v5("c") });
    world.subscribe(client, "t", 2);
    rest(&mut world);
    // Node 2 does not know that node 1 has the filter, and keeps these two for node 0 alone.
    publish_at(&mut world, 2, "t", (1, 2));
    world.relink(2, &[1]);
    publish_at(&mut world, 2, "t", (3, 3));
    publish_at(&mut world, 2, "old", (91, 91));
    assert_eq!(read(&mut world, client), ["3"]);
    world.cut(client);

    let (client, _) = resume(&mut world, 0, "c");
    world.relink(2, &[0]);
    rest(&mut world);
    publish_at(&mut world, 1, "old", (92, 92));
    assert_eq!(read(&mut world, client), numbers(1, 2));
}

#[test]
fn a_clean_start_in_a_cut_does_not_bring_a_removed_filter_back() {
    for clean_starts in [1, 2] {
        let (mut world, client) = cluster_with_client(2, "t", 2);
        world.unlink(0, 1);
        world.unsubscribe(client, "t");
        for _ in 0..clean_starts {
            let client = world.connect_to(0, Connect { clean_start: true, ..v5("c") });
            world.cut(client);
        }
        rest(&mut world);
        let client = subscriber(&mut world, 1, "c", "new");
        world.relink(0, &[1]);
        rest(&mut world);
        publish_at(&mut world, 0, "t", (91, 91));
        publish_at(&mut world, 0, "new", (1, 1));
        assert_eq!(read(&mut world, client), ["1"], "{clean_starts}");
    }
}

#[test]
fn the_earlier_node_of_a_clean_start_forwards_nothing_past_the_direct_messages() {
    let (mut world, client) = cluster_with_client(3, "old", 2);
    world.cut(client);
    world.hold_events(2, 0);
    publish_at(&mut world, 2, "old", (91, 91));
    let client = world.connect_to(1, Connect { clean_start: true, ..v5("c") });
    world.subscribe(client, "t", 2);
    publish_at(&mut world, 2, "t", (1, 2));
    assert!(has_session(&world, 0, "c"));
    assert_eq!((world.drain(client), world.shard(2).stats().outbox), (numbers(1, 2), 1));
}

#[test]
fn a_clean_start_ends_a_queue_that_has_just_left_its_node() {
    let (mut world, client) = cluster_with_client(2, "t", 2);
    world.cut(client);
    publish_at(&mut world, 0, "t", (91, 91));
    world.hold_events(0, 1);
    world.start_connect(1, v5("c"));
    world.skip(100);
    let client = world.connect_to(0, Connect { clean_start: true, ..v5("c") });
    world.subscribe(client, "new", 2);
    world.release_events();
    publish_at(&mut world, 1, "new", (1, 1));
    assert_eq!(read(&mut world, client), ["1"]);
}

#[test]
fn a_clean_start_holds_against_a_connect_that_was_waiting_for_the_session() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.cut(client);
    publish_at(&mut world, 0, "t", (91, 91));
    let pass_all = |world: &mut World, may_pass: fn(Way) -> bool| {
        world.sync();
        while let Some(way) = world.next_way(may_pass) {
            world.pass_way(way, |_| {});
            world.sync();
        }
    };
    world.hold_all_frames();
    let given_up = world.start_connect(1, v5("c"));
    pass_all(&mut world, |way| way != (0, 1, Lane::Events));
    world.skip(100);
    let client = world.start_connect(2, Connect { clean_start: true, ..v5("c") });
    world.skip(100);
    pass_all(&mut world, |(from, ..)| from != 2);
    assert!(world.connack(given_up).is_some(), "the wait ends before the clean start is known");
    world.release_all_frames();
    rest(&mut world);
    assert_eq!([given_up, client].map(|client| world.is_open(client)), [false, true]);
    assert!(world.connack(client).is_some_and(|connack| !connack.session_present));
    world.subscribe(client, "new", 2);
    publish_at(&mut world, 1, "new", (1, 1));
    assert_eq!(read(&mut world, client), ["1"]);
}

#[test]
fn a_clean_start_before_a_cut_is_noticed_gets_the_later_messages() {
    let (mut world, client) = cluster_with_client(2, "t", 2);
    world.cut(client);
    publish_at(&mut world, 0, "t", (91, 91));
    world.pass(1_000);
    world.hold_all_frames();
    let client = world.start_connect(1, Connect { clean_start: true, ..v5("c") });
    rest(&mut world);
    assert!(world.connack(client).is_some());
    world.lose_link(0, 1);
    world.release_all_frames();
    world.subscribe(client, "t", 2);
    publish_at(&mut world, 0, "t", (1, 20));
    world.relink(0, &[1]);
    assert_eq!(read(&mut world, client), numbers(1, 20));
}

#[test]
fn a_clean_session_that_has_ended_still_ends_the_session_behind_a_cut() {
    let mut world = cut_off_from_the_session();
    clean_start(&mut world, v4("c"));
    world.take_down(1);
    world.relink(1, &[0, 2]);
    rest(&mut world);
    assert!(!has_session(&world, 0, "c"));
    assert_eq!(claims(&world), 0);
}

#[test]
fn a_clean_session_at_a_restarted_member_ends_a_session_from_the_time_of_the_stop() {
    let mut world = crate::takeover::cluster(2);
    stop(&mut world, 1);
    subscriber(&mut world, 0, "c", "t");
    world.pass(100);
    let client = world.start_connect(1, Connect { clean_start: true, ..v4("c") });
    world.relink(1, &[0]);
    assert!(world.connack(client).is_some() && !has_session(&world, 0, "c"));
}

#[test]
fn the_claim_of_an_ended_clean_session_goes_when_the_earlier_node_is_forgotten() {
    let mut world = cut_off_from_the_session();
    clean_start(&mut world, v4("c"));
    assert_eq!(claims(&world), 1);
    world.forget_at(&[1], 0);
    assert_eq!(claims(&world), 0);
}

#[test]
fn a_clean_start_holds_after_the_client_has_moved_to_a_third_node() {
    for start in [v4("c"), v5("c")] {
        let mut world = old_session();
        world.take_down(0);
        clean_start(&mut world, start);
        let client = subscriber(&mut world, 2, "c", "t");
        publish_at(&mut world, 1, "t", (11, 12));
        world.relink(0, &[1, 2]);
        rest(&mut world);
        publish_at(&mut world, 0, "old", (92, 92));
        assert_eq!(read(&mut world, client), numbers(11, 12));
        assert!(!has_session(&world, 0, "c"));
    }
}

#[test]
fn the_connack_of_a_clean_session_waits_for_the_end_of_the_earlier_session() {
    let mut world = old_session();
    world.hold_lane(1, 0, Lane::Sync);
    world.unlink(2, 0);
    let client = world.start_connect(1, Connect { clean_start: true, ..v4("c") });
    world.sync();
    assert_eq!(world.connack(client), None);
    world.release_events();
    assert!(world.connack(client).is_some());
    assert!(!has_session(&world, 0, "c"));
}

#[test]
fn a_session_that_its_client_has_resumed_after_the_clean_start_stays() {
    for (start, restarts) in [(v4("c"), false), (v5("c"), false), (v4("c"), true)] {
        let mut world = cut_off_from_the_session();
        clean_start(&mut world, start);
        world.pass(1_000);
        let client = subscriber(&mut world, 0, "c", "new");
        world.drain(client);
        world.cut(client);
        publish_at(&mut world, 0, "new", (11, 11));
        if restarts {
            world.take_down(0);
            world.relink(0, &[2]);
        }
        world.relink(1, &[2, 0]);
        rest(&mut world);

        let (client, _) = resume(&mut world, 2, "c");
        publish_at(&mut world, 1, "new", (12, 12));
        assert_eq!(read(&mut world, client), numbers(11, 12));
    }
}

#[test]
fn a_clean_start_gets_no_earlier_messages_that_were_held_for_a_lost_node() {
    let mut world = old_session();
    world.take_down(0);
    publish_at(&mut world, 2, "t", (4, 5));
    world.pass(1_000);
    clean_start(&mut world, v5("c"));
    let client = subscriber(&mut world, 1, "c", "t");
    publish_at(&mut world, 2, "t", (11, 12));
    world.forget_at(&[1, 2], 0);
    rest(&mut world);
    assert_eq!(read(&mut world, client), numbers(11, 12));
}

#[test]
fn a_clean_start_holds_when_an_heir_has_got_the_earlier_session() {
    for start in [v4("c"), v5("c")] {
        let mut world = cut_off_from_the_session();
        world.pass(10_000);
        clean_start(&mut world, start);
        let client = subscriber(&mut world, 1, "c", "t");
        stop(&mut world, 0);
        assert!(has_session(&world, 2, "c"));
        publish_at(&mut world, 2, "t", (11, 12));
        world.relink(1, &[2]);
        publish_at(&mut world, 2, "old", (91, 91));
        assert_eq!(read(&mut world, client), numbers(11, 12));
    }
}

#[test]
fn the_messages_of_a_share_group_leave_a_discarded_session_for_another_member() {
    let (mut world, client) = cluster_with_client(3, "$share/g/t", 1);
    world.cut(client);
    publish_at(&mut world, 0, "t", (1, 3));
    world.take_down(0);
    clean_start(&mut world, v5("c"));
    let other = subscriber(&mut world, 2, "other", "$share/g/t");
    world.cut(other);
    world.relink(0, &[1, 2]);
    rest(&mut world);
    let (other, _) = resume(&mut world, 2, "other");
    assert_eq!(read(&mut world, other), numbers(1, 3));
}

#[test]
fn the_session_after_a_clean_one_gets_no_messages_of_a_replaced_store() {
    for node in [0, 1, 2] {
        let mut world = old_session();
        world.restart_alone(0, |world| world.wipe(0));
        publish_at(&mut world, 1, "t", (4, 4));
        publish_at(&mut world, 2, "t", (5, 5));
        world.relink(0, &[1, 2]);
        clean_start(&mut world, v4("c"));
        let client = subscriber(&mut world, node, "c", "t");
        publish_at(&mut world, 2, "t", (11, 11));
        assert_eq!(read(&mut world, client), ["11"], "at node {node}");
    }
}

#[test]
fn a_clean_start_that_has_waited_through_a_stall_ends_no_later_session() {
    let mut world = old_session();
    world.skip(5_000);
    let old = world.start_old_connect(1, Connect { clean_start: true, ..v5("c") }, Some(4_000));
    let stranger =
        world.start_old_connect(1, Connect { clean_start: true, ..v4("other") }, Some(4_000));
    world.sync();
    assert!(!world.is_open(old) && world.is_open(stranger));
    let (client, _) = resume(&mut world, 1, "c");
    assert_eq!(read(&mut world, client), numbers(1, 3));
}

#[test]
fn a_client_resumes_after_a_wait_for_a_busy_or_starting_node() {
    for is_starting in [false, true] {
        let mut world = old_session();
        world.skip(5_000);
        (0..5).for_each(|_| world.skip(1_000));
        if is_starting {
            world.take_down(0);
        }
        let client = world.start_old_connect(0, v5("c"), Some(4_000));
        world.sync();
        assert!(world.connack(client).is_some_and(|it| it.session_present));
    }
}

/// Three nodes. The session at node 0 has the filters `t` and `old`, and three messages.
fn old_session() -> World {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.subscribe(client, "old", 2);
    world.cut(client);
    publish_at(&mut world, 2, "t", (1, 3));
    world.pass(1_000);
    world
}

fn cut_off_from_the_session() -> World {
    let mut world = old_session();
    world.unlink(0, 1);
    world.unlink(1, 2);
    world
}

/// At node 1. The client leaves at once.
fn clean_start(world: &mut World, connect: Connect) {
    let client = world.connect_to(1, Connect { clean_start: true, ..connect });
    world.disconnect(client);
    world.sync();
}

fn claims(world: &World) -> usize {
    world.shard(1).sessions_at(crate::world::node_id(1), "c", 1).len()
}
