//! A member that wakes from a stall does not act on the old input of clients that have moved.

use outpost_actors::shard::{CONNECT_DOUBT_MS, CONNECT_STALL_MS_MAX, WAKE_WAIT_MS_MAX};
use outpost_membership::Lane;
use outpost_mqtt::packet::{Connect, Packet, Unsubscribe, Will};

use crate::handover::stop;
use crate::lost_nodes::publish_at;
use crate::presence::{BOTH, come_online, say, status, watch};
use crate::retained::retained;
use crate::takeover::{cluster, cluster_with_client, rest};
use crate::world::{World, fleeting, id, publish, v5, will};

#[test]
fn old_input_replaces_no_newer_value() {
    for connect in BOTH {
        for (old, has_left) in [("closed", false), ("", false), ("closed", true)] {
            let mut world = cluster(3);
            let earlier = come_online(&mut world, 0, connect("door"));
            world.stall(0, |world| {
                world.pass(5_000);
                let later = come_online(world, 1, connect("door"));
                say(world, later, "open");
                if has_left {
                    world.disconnect(later);
                }
                rest(world);
            });
            world.publish(earlier, retained("status", old, 1, 2));
            world.publish(earlier, publish("$aws/things/door/shadow/update", "{}", 1, 3));
            world.relink(0, &[1, 2]);
            rest(&mut world);
            assert_eq!([0, 1, 2].map(|node| status(&mut world, node)), ["open"; 3]);
            assert!(!world.is_open(earlier) && world.requests.is_empty());
        }
    }
}

#[test]
fn a_connack_outwaits_a_stall_that_is_too_short_to_be_noticed() {
    for connect in BOTH {
        let mut world = cluster(2);
        let earlier = come_online(&mut world, 0, connect("door"));
        world.hold_all_frames();
        let later = world.start_connect(1, connect("door"));
        world.skip(CONNECT_STALL_MS_MAX - 10);
        assert_eq!(world.connack(later), None);
        world.publish(earlier, retained("status", "closed", 1, 2));
        world.release_all_frames();
        world.sync();
        assert!(world.connack(later).is_some() && !world.is_open(earlier));
        say(&mut world, later, "open");
        assert_eq!([0, 1].map(|node| status(&mut world, node)), ["open"; 2]);
    }
}

#[test]
fn an_old_unsubscribe_ends_no_later_subscription() {
    let (mut world, earlier) = cluster_with_client(2, "t", 2);
    let mut later = earlier;
    world.stall(0, |world| {
        world.pass(5_000);
        later = world.connect_to(1, v5("c"));
    });
    let old = Unsubscribe { packet_id: id(1), filters: vec!["t".into()], user: Vec::new() };
    world.send(earlier, Packet::Unsubscribe(old));
    world.relink(0, &[1]);
    rest(&mut world);
    publish_at(&mut world, 0, "t", (1, 1));
    assert_eq!(world.drain(later), ["1"]);
}

#[test]
fn only_a_client_that_has_not_moved_leaves_a_will() {
    for (has_moved, expected) in [(true, "online"), (false, "gone")] {
        for is_closed in [true, false] {
            let mut world = cluster(2);
            let earlier =
                come_online(&mut world, 0, Connect { keep_alive_s: 2, ..fleeting("door") });
            let watcher = watch(&mut world, 0);
            world.drain(watcher);
            world.stall(0, |world| {
                world.pass(5_000);
                if has_moved {
                    come_online(world, 1, fleeting("door"));
                }
            });
            if is_closed {
                world.cut(earlier);
            }
            world.pass(100);
            world.relink(0, &[1]);
            world.pass(WAKE_WAIT_MS_MAX);
            rest(&mut world);
            assert_eq!(world.drain(watcher), [expected]);
        }
    }
}

#[test]
fn a_connect_that_was_given_up_leaves_no_will() {
    for was_accepted in [false, true] {
        let mut world = World::with(2, |config| config.expects_peers = true);
        world.mesh();
        world.pass(1_000);
        let will = Some(Box::new(Will { retain: true, ..*will("status", 0) }));
        let connect = Connect { will, ..fleeting("door") };
        let accepted = was_accepted.then(|| world.accept(0, &connect, None));
        world.stall(0, |world| {
            world.pass(3_000);
            let later = come_online(world, 1, fleeting("door"));
            world.disconnect(later);
            world.pass(2_000);
        });
        let given_up = accepted.unwrap_or_else(|| world.accept(0, &connect, Some(4_000)));
        world.send(given_up, Packet::Connect(Box::new(connect)));
        world.relink(0, &[1]);
        rest(&mut world);
        world.cut(given_up);
        rest(&mut world);
        assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
    }
}

#[test]
fn a_connect_from_the_last_second_of_a_stall_is_refused_and_one_from_its_end_is_not() {
    for (waited_ms, is_taken) in [(800, false), (CONNECT_DOUBT_MS as u32 - 1, true)] {
        let mut world = cluster(2);
        world.connect_to(0, v5("bystander"));
        let mut later = None;
        world.stall(0, |world| {
            world.pass(5_000);
            later = Some(come_online(world, 1, fleeting("door")));
        });
        let will = Some(Box::new(Will { retain: true, ..*will("status", 0) }));
        let connect = Connect { will, ..fleeting("door") };
        let waiting = world.accept(0, &connect, Some(waited_ms));
        world.send(waiting, Packet::Connect(Box::new(connect)));
        world.relink(0, &[1]);
        rest(&mut world);
        assert_eq!([waiting, later.unwrap()].map(|it| world.is_open(it)), [is_taken, !is_taken]);
    }
}

#[test]
fn a_clean_start_that_was_waiting_for_links_when_the_stall_began_ends_no_later_session() {
    let mut world = World::with(2, |config| config.expects_peers = true);
    world.link(0, 1);
    rest(&mut world);
    let clean = || Connect { clean_start: true, ..v5("c") };
    stop(&mut world, 1);
    let given_up = world.start_connect(1, clean());
    world.pass(100);
    assert!(world.connack(given_up).is_none(), "it waits");
    let mut later = None;
    world.stall(1, |world| {
        world.pass(1_000);
        later = Some(world.connect_to(0, clean()));
        world.subscribe(later.unwrap(), "t", 2);
        world.pass(3_000);
    });
    world.pass(1);
    world.relink(1, &[0]);
    rest(&mut world);
    assert_eq!([given_up, later.unwrap()].map(|it| world.is_open(it)), [false, true]);
    publish_at(&mut world, 1, "t", (1, 1));
    assert_eq!(world.drain(later.unwrap()), ["1"]);
}

#[test]
fn a_client_that_stays_is_read_when_a_link_that_has_lasted_brings_the_answer() {
    let mut world = cluster(2);
    let door = come_online(&mut world, 0, v5("door"));
    world.hold_lane(1, 0, Lane::Sync);
    world.skip(CONNECT_STALL_MS_MAX);
    say(&mut world, door, "open");
    assert_eq!(status(&mut world, 1), "online");
    world.release_events();
    assert_eq!(status(&mut world, 1), "open");
}

#[test]
fn a_client_is_read_although_a_peer_stays_away() {
    let mut world = cluster(2);
    let door = come_online(&mut world, 0, Connect { keep_alive_s: 2, ..v5("door") });
    world.stall(0, |world| world.pass(5_000));
    world.unlink(0, 1);
    say(&mut world, door, "open");
    world.pass(WAKE_WAIT_MS_MAX);
    assert_eq!(status(&mut world, 0), "open");
    assert!(world.is_open(door));
    assert_eq!(world.shard(0).stats().wake_timeouts, 1);
}

#[test]
fn an_idle_member_asks_for_a_tick_before_its_silence_looks_like_a_stall() {
    let mut world = cluster(2);
    world.connect_to(0, v5("door"));
    rest(&mut world);
    let due_ms = world.shard(0).next_tick_ms().expect("a beat");
    assert!(due_ms < world.now().mono_ms + CONNECT_STALL_MS_MAX);
}
