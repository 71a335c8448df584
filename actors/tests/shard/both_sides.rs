//! A client has been on both sides of a cut, and the link returns.

use outpost_actors::shard::TAKEOVER_WAIT_MS_MAX;
use outpost_membership::parking::PARKED_MS_MAX;
use outpost_membership::{Lane, PeerFrame};
use outpost_mqtt::packet::Publish;

use crate::lost_nodes::{publish_at, read, subscriber};
use crate::takeover::{cluster_with_client, numbers, rest, resume};
use crate::world::{World, fleeting, publish, v5};

#[test]
fn the_old_queue_comes_before_newer_messages_of_the_outbox() {
    let (mut world, client) = cluster_with_client(2, "t", 2);
    world.cut(client);
    publish_at(&mut world, 0, "t", (1, 3));
    subscriber(&mut world, 1, "other", "t");
    world.unlink(0, 1);
    publish_at(&mut world, 0, "t", (4, 6));
    let client = subscriber(&mut world, 1, "c", "t");
    world.relink(0, &[1]);
    rest(&mut world);
    assert_eq!(world.drain(client), numbers(1, 6));
}

#[test]
fn the_outbox_repeats_nothing_that_the_client_got_on_the_other_side() {
    for nodes in [&[1, 0][..], &[1, 0, 1]] {
        let (mut world, mut client) = cluster_with_client(2, "t", 2);
        subscriber(&mut world, 1, "other", "t");
        world.unlink(0, 1);
        for (node, first) in nodes.iter().zip([1, 4, 7]) {
            world.cut(client);
            world.skip(1_000);
            client = subscriber(&mut world, *node, "c", "t");
            publish_at(&mut world, *node, "t", (first, first + 2));
            assert_eq!(world.drain(client), numbers(first, first + 2));
        }
        // Only the claim tells node 0 that its client was elsewhere.
        world.hold_events(1, 0);
        world.relink(0, &[1]);
        world.release_events();
        publish_at(&mut world, 0, "t", (10, 11));
        assert_eq!(read(&mut world, client), numbers(10, 11), "{nodes:?}");
    }
}

#[test]
fn a_client_that_has_stayed_waits_for_no_queue() {
    let (mut world, client) = cluster_with_client(2, "t", 2);
    world.unlink(0, 1);
    world.cut(client);
    let (client, _) = resume(&mut world, 0, "c");
    publish_at(&mut world, 1, "t", (1, 3));
    world.relink(0, &[1]);
    assert_eq!(world.drain(client), numbers(1, 3));
}

#[test]
fn a_queue_that_does_not_come_holds_local_messages_up_only_once() {
    let (mut world, _) = cluster_with_client(2, "t", 2);
    world.unlink(0, 1);
    let client = subscriber(&mut world, 1, "c", "t");
    world.hold_events(0, 1);
    world.relink(0, &[1]);
    publish_at(&mut world, 1, "t", (1, 1));
    world.skip(PARKED_MS_MAX);
    assert_eq!(world.drain(client), ["1"]);
    world.unlink(0, 1);
    world.relink(0, &[1]);
    publish_at(&mut world, 1, "t", (2, 2));
    assert_eq!(world.drain(client), ["2"]);
}

#[test]
fn an_abandoned_connect_with_an_outdated_claim_does_not_end_the_session() {
    let (mut world, client) = cluster_with_client(3, "t", 1);
    world.cut(client);
    // Node 1 gets no cluster state, and so misses the move from node 0 to node 2.
    world.hold_all_frames();
    let pass_frames = |world: &mut World| {
        world.sync();
        while let Some(way) = world.next_way(|(_, to, lane)| (to, lane) != (1, Lane::Sync)) {
            world.pass_way(way, |_| {});
            world.sync();
        }
    };
    let client = world.start_connect(2, v5("c"));
    pass_frames(&mut world);
    world.cut(client);
    publish_at(&mut world, 2, "t", (1, 3));
    world.lose_link(1, 2);
    world.pass(100);
    let abandoned = world.start_connect(1, v5("c"));
    world.cut(abandoned);
    pass_frames(&mut world);

    world.release_all_frames();
    world.relink(1, &[2]);
    rest(&mut world);
    let (client, is_present) = resume(&mut world, 1, "c");
    assert_eq!((is_present, world.drain(client)), (true, numbers(1, 3)));
}

#[test]
fn a_second_connect_waits_for_the_session_that_the_first_has_claimed() {
    for has_crashed in [false, true] {
        let mut world = abandon_a_connect_at_node_1();
        if has_crashed {
            world.take_down(1);
            world.skip(60_000);
            world.relink(1, &[0]);
        }
        let client = world.start_connect(1, v5("c"));
        world.sync();
        world.release_events();
        assert!(world.connack(client).unwrap().session_present, "crashed: {has_crashed}");
        assert_eq!(world.drain(client), numbers(1, 3));
    }
}

#[test]
fn an_impatient_client_gets_in_while_its_session_is_stuck_on_a_link() {
    let mut world = abandon_a_connect_at_node_1();
    world.skip(TAKEOVER_WAIT_MS_MAX);
    let client = world.start_connect(1, v5("c"));
    world.sync();
    assert!(!world.connack(client).unwrap().session_present);
    world.release_events();
    assert_eq!(world.drain(client), numbers(1, 3));
}

#[test]
fn a_connect_that_stops_waiting_for_one_node_sorts_the_messages_of_the_others() {
    let (mut world, client) = cluster_with_client(3, "t", 1);
    world.cut(client);
    publish_at(&mut world, 2, "t", (1, 3));
    world.take_down(0);
    let client = subscriber(&mut world, 1, "c", "t");
    world.cut(client);
    publish_at(&mut world, 2, "t", (4, 6));

    // Node 2 gets the newer messages first, and then only the deliveries of node 0.
    world.hold_events(0, 2);
    world.hold_all_frames();
    world.relink(0, &[2]);
    let client = world.start_connect(2, v5("c"));
    world.release_all_frames();

    world.release_some(|it| matches!(it, PeerFrame::Event { message, .. } if message.topic == "t"));
    world.skip(TAKEOVER_WAIT_MS_MAX);
    assert!(world.connack(client).unwrap().session_present);
    assert_eq!(world.drain(client), numbers(1, 6));
}

#[test]
fn receipts_do_not_cover_the_messages_that_a_node_has_left_out_during_a_cut() {
    let (mut world, client) = cluster_with_client(3, "t", 1);
    world.cut(client);
    // Node 2 keeps the first message for node 1, but only because it stands behind a message for a persistent session.
    subscriber(&mut world, 1, "other", "u");
    let clean = world.connect_to(1, fleeting("clean"));
    world.subscribe(clean, "t", 1);
    world.hold_events(2, 1);
    publish_at(&mut world, 2, "u", (1, 1));
    publish_at(&mut world, 2, "t", (1, 1));
    world.unlink(1, 2);
    world.unlink(0, 1);
    world.hold_lane(2, 1, Lane::Express); // drops the held events
    world.release_events();
    publish_at(&mut world, 2, "t", (2, 2));
    world.unlink(0, 2);

    let client = subscriber(&mut world, 1, "c", "t");
    world.skip(100);
    world.relink(1, &[2]);
    publish_at(&mut world, 2, "t", (3, 3));
    world.relink(0, &[1, 2]);
    assert_eq!(read(&mut world, client), numbers(1, 3));
}

#[test]
fn a_claim_from_a_third_node_waits_until_a_link_shows_which_connect_was_later() {
    for is_stale in [false, true] {
        let (mut world, _) = cluster_with_client(3, "t", 1);
        world.take_down(0);
        let connect = |node| {
            world.pass(1_000);
            resume(&mut world, node, "c").0
        };
        let [earlier, later] = if is_stale { [0, 1] } else { [1, 0] }.map(connect);
        world.relink(0, &[2]);
        world.relink(0, &[1]);
        rest(&mut world);
        publish_at(&mut world, 2, "t", (1, 3));
        assert!(!world.is_open(earlier) && world.is_open(later), "{is_stale}");
        assert_eq!(read(&mut world, later), numbers(1, 3));
    }
}

/// Node 0 has sent the session with three messages, and the link holds those events back.
fn abandon_a_connect_at_node_1() -> World {
    let (mut world, client) = cluster_with_client(2, "t", 1);
    world.cut(client);
    publish_at(&mut world, 0, "t", (1, 3));
    world.skip(60_000);
    world.hold_events(0, 1);
    let abandoned = world.start_connect(1, v5("c"));
    world.sync();
    world.cut(abandoned);
    world
}

#[test]
fn during_a_cut_an_open_packet_id_marks_a_repeat_only_with_dup() {
    for (is_cut, dup, count) in [(true, false, 2), (true, true, 1), (false, false, 1)] {
        let (mut world, reader) = cluster_with_client(2, "t", 2);
        let (client, _) = resume(&mut world, 0, "meter");
        world.publish(client, publish("t", "1", 2, 1));
        world.sync();
        if is_cut {
            world.unlink(0, 1);
        }
        let (client, _) = resume(&mut world, 0, "meter");
        world.publish(client, Publish { dup, ..publish("t", "1", 2, 1) });
        assert_eq!(read(&mut world, reader), vec!["1"; count], "cut: {is_cut}, DUP: {dup}");
    }
}

#[test]
fn an_open_publish_stays_open_when_an_older_claim_arrives_while_its_client_is_away() {
    let (mut world, client) = cluster_with_client(2, "other", 2);
    let reader = subscriber(&mut world, 0, "reader", "t");
    world.cut(client);
    world.unlink(0, 1);
    let (client, _) = resume(&mut world, 1, "c");
    world.cut(client);
    world.skip(3_000);
    let open = crate::packets::publish("t", "once", 2, 7);
    let (client, _) = resume(&mut world, 0, "c");
    world.publish(client, open.clone());
    world.sync();
    world.cut(client);
    world.relink(0, &[1]);
    rest(&mut world);
    let (client, _) = resume(&mut world, 0, "c");
    world.publish(client, outpost_mqtt::packet::Publish { dup: true, ..open });
    world.sync();
    assert_eq!(world.drain(reader), ["once"]);
}
