//! Held messages and receipts, when a second fault or a move comes on top of the loss of a node.

use outpost_actors::shard::{RECEIPTS_LINGER_MS, WILL_HOLD_MS_MAX};
use outpost_mqtt::packet::{Ack, Connect, Packet, ReasonCode};

use crate::lost_nodes::{lost_with_ten_waiting, publish_at, read, subscriber};
use crate::packets::v5;
use crate::presence::{come_online, status};
use crate::retained_healing::within;
use crate::retained_peers::put;
use crate::takeover::{cluster, cluster_with_client, numbers, rest, resume};
use crate::world::{World, fleeting};

/// Node 0 has lost its first store, so the other nodes hold the messages of topic `t` for 24 hours.
fn with_a_new_disk() -> World {
    let mut world = cluster(3);
    subscriber(&mut world, 0, "early", "t");
    world.take_down(0);
    world.restart_alone(0, |world| world.wipe(0));
    world.relink(0, &[1, 2]);
    world
}

#[test]
fn a_client_that_is_back_before_a_second_loss_is_known_gets_its_messages() {
    for (node, is_forgotten) in [(1, true), (2, true), (1, false), (2, false)] {
        let mut world = with_a_new_disk();
        subscriber(&mut world, 0, "c", "t");
        rest(&mut world);
        world.take_down(0);
        publish_at(&mut world, 2, "t", (1, 10));
        let client = subscriber(&mut world, node, "c", "t");
        rest(&mut world);
        if is_forgotten {
            world.forget_at(&[1, 2], 0);
        } else {
            world.restart_alone(0, |world| world.wipe(0));
            world.relink(0, &[1, 2]);
        }
        assert_eq!(read(&mut world, client), numbers(1, 10), "{node} {is_forgotten}");
    }
}

#[test]
fn a_client_of_the_second_lost_store_gets_no_message_that_was_held_for_the_first() {
    let mut world = with_a_new_disk();
    let client = subscriber(&mut world, 1, "c", "t");
    publish_at(&mut world, 2, "t", (1, 10));
    assert_eq!(read(&mut world, client), numbers(1, 10));
    resume(&mut world, 0, "c");
    rest(&mut world);
    world.take_down(0);
    publish_at(&mut world, 2, "t", (11, 20));
    world.forget_at(&[1, 2], 0);
    let [client, early] = ["c", "early"].map(|name| subscriber(&mut world, 1, name, "t"));
    assert_eq!(read(&mut world, client), numbers(11, 20));
    assert_eq!(
        read(&mut world, early),
        numbers(11, 20),
        "the others were queued on the second disk"
    );
}

#[test]
fn a_session_that_moves_between_pubrec_and_pubcomp_keeps_its_receipt() {
    let mut world = lost_with_ten_waiting();
    let client = subscriber(&mut world, 1, "c", "t");
    publish_at(&mut world, 2, "t", (11, 11));
    world.sync();
    let [Packet::Publish(publish)] = &world.take(client)[..] else { panic!("one message") };
    let id = publish.packet_id.expect("QoS 2");
    world.send(client, Packet::Pubrec(Ack::new(id, ReasonCode::Success)));
    world.sync();
    world.cut(client);
    let (client, _) = resume(&mut world, 2, "c");
    world.forget_at(&[1, 2], 0);
    assert_eq!(read(&mut world, client), numbers(1, 10));
}

#[test]
fn a_retained_message_that_overtakes_an_outbox_hides_no_message_of_that_outbox() {
    let (mut world, _) = cluster_with_client(4, "t", 1);
    world.take_down(0);
    let client = subscriber(&mut world, 1, "c", "status");
    let sender = world.connect_to(2, fleeting("writer"));
    put(&mut world, sender, "status", "1");
    assert_eq!(within(&mut world, client, 3), ["1"]);
    world.unlink(1, 2);
    for payload in ["2", "3", "4"] {
        put(&mut world, sender, "status", payload);
    }
    assert_eq!(within(&mut world, client, 15), ["4"], "node 3 has brought it");
    world.link(1, 2);
    assert_eq!(within(&mut world, client, 15), ["2", "3", "4"]);
}

#[test]
fn a_request_that_a_restored_node_has_lost_is_sent_again() {
    let mut world = lost_with_ten_waiting();
    let backup = world.back_up(2);
    let client = subscriber(&mut world, 1, "c", "t");
    world.forget_at(&[1], 0);
    assert_eq!(read(&mut world, client), [""; 0], "node 2 has the request, and waits for node 0");
    world.restart_alone(2, |world| world.restore(2, backup));
    world.relink(2, &[1]);
    world.forget_at(&[2], 0);
    assert_eq!(read(&mut world, client), numbers(1, 10));
}

#[test]
fn a_client_that_had_left_a_store_before_the_loss_gets_no_held_message() {
    for (publisher, is_forgotten) in [(1, false), (2, false), (1, true), (2, true)] {
        let mut world = cluster(3);
        subscriber(&mut world, 0, "stays", "t");
        subscriber(&mut world, 0, "c", "t");
        rest(&mut world);
        let (client, _) = resume(&mut world, 1, "c");
        rest(&mut world);
        (0..2).for_each(|_| world.skip(RECEIPTS_LINGER_MS));
        world.take_down(0);
        if is_forgotten {
            world.forget_at(&[1, 2], 0);
        }
        world.restart_alone(0, |world| world.wipe(0));
        world.relink(0, &[1, 2]);
        publish_at(&mut world, publisher, "t", (1, 10));
        assert_eq!(read(&mut world, client), numbers(1, 10));
        for node in [0, 1] {
            let (client, _) = resume(&mut world, node, "c");
            assert_eq!(read(&mut world, client), [""; 0], "{publisher} {is_forgotten} {node}");
        }
        let stays = subscriber(&mut world, 0, "stays", "t");
        assert_eq!(read(&mut world, stays), numbers(1, 10));
    }
}

#[test]
fn a_client_whose_move_was_cut_short_by_the_loss_gets_the_held_messages() {
    for is_forgotten in [false, true] {
        let mut world = cluster(3);
        subscriber(&mut world, 0, "c", "t");
        rest(&mut world);
        world.take_down(2);
        let (client, _) = resume(&mut world, 1, "c");
        rest(&mut world);
        publish_at(&mut world, 2, "t", (1, 10));
        world.take_down(0);
        if is_forgotten {
            world.forget_at(&[1], 0);
        }
        world.restart_alone(0, |world| world.wipe(0));
        world.relink(0, &[1]);
        // Node 2 learns of the end of the move before it meets the empty store.
        world.relink(2, &[1]);
        world.relink(2, &[0]);
        assert_eq!(read(&mut world, client), numbers(1, 10), "{is_forgotten}");
    }
}

#[test]
fn the_will_of_a_lost_session_leaves_its_messages_held() {
    for (node, clean_start) in [(0, false), (1, false), (2, false), (1, true)] {
        let mut world = cluster(3);
        let client = come_online(&mut world, 0, Connect { clean_start, ..v5("c") });
        world.subscribe(client, "t", 2);
        world.restart_alone(0, |world| world.wipe(0));
        publish_at(&mut world, 2, "t", (1, 10));
        world.relink(0, &[1, 2]);
        world.skip(WILL_HOLD_MS_MAX);
        assert_eq!(status(&mut world, 1), "gone");
        let client = subscriber(&mut world, node, "c", "t");
        assert_eq!(read(&mut world, client), numbers(1, 10), "{node} {clean_start}");
    }
}
