//! An orderly stop lets clients finish their exchanges, sends DISCONNECT 0x8B and publishes the wills.

use outpost_actors::shard::STOP_GRACE_MS_MAX;
use outpost_model::QoS;
use outpost_mqtt::packet::{Ack, Connect, Packet, ReasonCode, Will};

use crate::presence::{BOTH, come_online, say, status, watch};
use crate::takeover::{cluster, reason_of_end, rest};
use crate::world::{World, fleeting, id, publish, v5, will};

fn stop(world: &mut World, node: usize) {
    let now = world.now();
    world.shard_mut(node).stop(now);
    world.pump();
}

#[test]
fn wills_reach_the_peers_before_the_stop_and_not_again_after_the_start() {
    for connect in BOTH {
        let mut world = cluster(2);
        let watcher = watch(&mut world, 1);
        let lamp = come_online(&mut world, 0, connect("lamp"));
        stop(&mut world, 0);
        assert_eq!(reason_of_end(&mut world, lamp), Some(ReasonCode::ServerShuttingDown));
        assert!(!world.shard(0).has_stopped(), "the will is on its way");
        assert_eq!(world.try_connect(0, v5("late")).1.reason, ReasonCode::ServerUnavailable);
        while world.shard(0).hands_over() {
            world.pass(10);
            world.sync();
        }
        assert!(world.shard(0).has_stopped());
        world.crash(0);
        come_online(&mut world, 1, connect("lamp"));
        world.join();
        rest(&mut world);
        assert_eq!(world.drain(watcher), ["online", "gone", "online"]);
        assert_eq!(status(&mut world, 0), "online");
    }
}

#[test]
fn the_queue_of_a_restarted_node_leaves_no_subscriber_with_an_old_status() {
    for is_will in [true, false] {
        let mut world = cluster(2);
        let watcher = watch(&mut world, 0);
        let lamp = come_online(&mut world, 0, v5("lamp"));
        world.drain(watcher);
        world.cut(watcher);
        if !is_will {
            say(&mut world, lamp, "asleep");
            world.disconnect(lamp);
        }
        stop(&mut world, 0);
        world.sync();
        world.crash(0);
        let watcher = watch(&mut world, 1);
        come_online(&mut world, 1, v5("lamp"));
        assert_eq!(world.drain(watcher).last().map(String::as_str), Some("online"));
        world.join();
        rest(&mut world);
        let late: &[&str] = if is_will { &[] } else { &["asleep", "online"] };
        assert_eq!(world.drain(watcher), late);
    }
}

#[test]
fn a_publisher_finishes_its_exchange_and_begins_no_other() {
    let mut world = cluster(2);
    let watcher = watch(&mut world, 1);
    let meter = world.connect_to(0, v5("meter"));
    world.publish(meter, publish("status", "before", 2, 1));
    stop(&mut world, 0);
    world.publish(meter, publish("status", "after", 2, 2));
    world.sync();
    assert_eq!(world.accepted(meter), [1]);
    world.pass(100);
    assert!(world.is_open(meter), "its PUBREL is missing");
    world.send(meter, Packet::Pubrel(Ack::new(id(1), ReasonCode::Success)));
    world.sync();
    world.pass(100);
    assert!(matches!(world.take(meter)[..], [Packet::Pubcomp(_), Packet::Disconnect(_)]));
    assert_eq!(world.drain(watcher), ["before"]);
}

#[test]
fn a_subscriber_that_does_not_answer_delays_the_stop_for_a_bounded_time() {
    let mut world = World::new();
    let watcher = watch(&mut world, 0);
    come_online(&mut world, 0, v5("lamp"));
    stop(&mut world, 0);
    world.pass(STOP_GRACE_MS_MAX - 100);
    assert_eq!(world.peek(watcher), ["online", "gone"]);
    assert!(world.is_open(watcher));
    world.pass(100);
    world.sync();
    assert!(!world.is_open(watcher) && world.shard(0).has_stopped());
}

#[test]
fn a_stop_waits_for_a_will_on_its_way_to_a_clean_subscriber() {
    let mut world = cluster(2);
    let watcher = world.connect_to(1, fleeting("watcher"));
    world.subscribe(watcher, "status", 1);
    let will = Some(Box::new(Will { qos: QoS::AtLeastOnce, ..*will("status", 0) }));
    world.connect_to(0, Connect { will, ..fleeting("lamp") });
    world.hold_events(0, 1);
    stop(&mut world, 0);
    rest(&mut world);
    assert!(!world.shard(0).has_stopped());
    world.release_events();
    rest(&mut world);
    assert!(world.shard(0).has_stopped());
    assert_eq!(world.drain(watcher), ["gone"]);
}
