//! Requests and answers of shadows: their turns, and their way between a leaf and its hub. The tests play the shadow services.

use outpost_actors::ledger::DropReason;
use outpost_actors::shard::{FeedSpec, LocalPublish};
use outpost_membership::Lane;
use outpost_model::{Share, TopicFilter};
use outpost_mqtt::packet::{Packet, Publish, ReasonCode, Subscribe, SubscribeOptions};

use crate::leaves::{A, B, HUB, MEMBER, fleet, subscriber};
use crate::takeover::numbers;
use crate::world::{Client, World, id, publish, v4, v5};

const UPDATE: &str = "$aws/things/a-1/shadow/update";
const ACCEPTED: &str = "$aws/things/a-1/shadow/update/accepted";
const GOT: &str = "$aws/things/a-1/shadow/get/accepted";

fn with_ten_in_flight(queue_bytes_max: usize) -> World {
    World::with(1, |config| {
        config.shadow_in_flight_max = 10;
        config.shadow_queue_bytes_max = queue_bytes_max;
    })
}

#[test]
fn queued_reports_wait_in_their_order_and_delay_no_other_client() {
    for (connect, qos) in [(v5("a-1"), 1), (v4("a-1"), 1), (v5("a-1"), 0)] {
        let mut world = with_ten_in_flight(8_000);
        let device = world.connect(connect);
        let other = world.connect(v5("other"));
        burst(&mut world, device, 200, qos);
        assert_eq!(world.requests.len(), 10);
        world.publish(other, publish("$aws/things/other/shadow/update", "other", 1, 1));
        assert_eq!(world.requests.pop_back().expect("a request").1, "other");
        assert_eq!(answer_all(&mut world, 0, 10), numbers(1, 200));
        let is_good = |it: &Packet| matches!(it, Packet::Puback(ack) if !ack.reason.is_error());
        assert_eq!(world.take(device).into_iter().filter(is_good).count(), 200 * usize::from(qos));
        assert!(world.logs.iter().any(|line| line.contains("limits.shadow_queue_bytes_max")));
    }
}

#[test]
fn the_reports_of_a_client_delay_none_of_its_messages_and_outlast_its_connection() {
    let mut world = with_ten_in_flight(1 << 20);
    let device = world.connect(v5("a-1"));
    let reader = subscriber(&mut world, 0, "alarm", 0);
    burst(&mut world, device, 200, 0);
    world.publish(device, publish("alarm", "fire", 0, 0));
    assert_eq!(world.drain(reader), ["fire"]);
    assert_eq!(world.shard(0).ledger().shadow_queued, 190);
    let device = world.connect(v5("a-1"));
    world.publish(device, publish(UPDATE, "201", 0, 0));
    world.disconnect(device);
    assert_eq!(answer_all(&mut world, 0, 10), numbers(1, 201));
}

#[test]
fn a_node_stops_only_after_the_waiting_reports() {
    let mut world = World::new();
    let device = world.connect(v5("a-1"));
    burst(&mut world, device, 200, 0);
    world.disconnect(device);
    let now = world.now();
    world.shard_mut(0).stop(now);
    world.sync();
    assert!(!world.shard(0).has_stopped());
    assert_eq!(answer_all(&mut world, 0, 256), numbers(1, 200));
    assert!(world.shard(0).has_stopped());
}

#[test]
fn a_repeated_qos_2_request_runs_after_a_crash_unless_it_was_answered() {
    for is_answered in [false, true] {
        let mut world = World::new();
        let device = world.connect(v4("a-1"));
        burst(&mut world, device, 1, 2);
        world.sync();
        if is_answered {
            answer_all(&mut world, 0, 1);
        }
        world.crash_now(&[0]);
        world.requests.clear();
        let device = world.connect(v4("a-1"));
        world.publish(device, Publish { dup: true, ..publish(UPDATE, "1", 2, 1) });
        assert_eq!(answer_all(&mut world, 0, 1).len(), usize::from(!is_answered));
        world.sync();
        assert!(matches!(world.take(device)[..], [Packet::Pubrec(_)]));
    }
}

#[test]
fn no_request_for_the_same_thing_and_no_puback_overtakes_a_queue() {
    let mut world = with_ten_in_flight(1 << 20);
    let device = world.connect(v5("a-1"));
    let other = world.connect(v5("other"));
    let reader = subscriber(&mut world, 0, "alarm", 0);
    burst(&mut world, device, 50, 0);
    world.publish(other, publish(UPDATE, "51", 1, 1));
    (1..=300).for_each(|id| world.publish(device, publish("alarm", "fire", 1, id)));
    world.sync();
    assert_eq!((world.drain(reader).len(), world.take(device).len()), (300, 0));
    assert_eq!(answer_all(&mut world, 0, 10), numbers(1, 51));
    assert_eq!((world.take(device).len(), world.take(other).len()), (300, 1));
}

#[test]
fn the_backlogs_of_many_devices_fit_into_the_mailbox_of_the_hub() {
    for (devices, reports, open_max) in [(150, 12, 256 + 150), (1_100, 2, 768)] {
        let mut world = World::new();
        for number in 0..devices {
            let device = world.connect(v5(&format!("a-{number}")));
            burst_for(&mut world, device, number, reports, 0);
        }
        assert_eq!(answer_all(&mut world, 0, open_max).len(), usize::from(devices * reports));
    }
}

#[test]
fn a_crowd_that_fills_all_queues_keeps_its_alarms_and_last_reports() {
    for qos in [0, 1] {
        let mut world = World::with(1, |config| config.shadow_queue_bytes_max = 8_000);
        let reader = subscriber(&mut world, 0, "alarm", 0);
        for number in 0..200 {
            let device = world.connect(v4(&format!("a-{number}")));
            burst_for(&mut world, device, number, 20, qos);
            world.publish(device, publish("alarm", "fire", 0, 0));
        }
        assert!(world.shard(0).open_shadow_requests() - world.requests.len() <= 64 * 8_000 / 256);
        assert!(qos > 0 || world.drain(reader).len() == 200);
        let answered = answer_all(&mut world, 0, 256 + 200);
        let dropped = world.shard(0).ledger().dropped[DropReason::QueueFull as usize] as usize;
        assert_eq!((answered.len() + dropped, dropped > 0), (200 * 20, qos == 0));
        assert_eq!(answered.iter().filter(|payload| *payload == "20").count(), 200);
        world.check_ledgers();
    }
}

#[test]
fn a_full_disk_lets_the_live_messages_of_a_waiting_client_pass() {
    let mut world = with_ten_in_flight(1_000);
    let device = world.connect(v5("a-1"));
    let reader = subscriber(&mut world, 0, "live", 0);
    burst(&mut world, device, 20, 0);
    world.publish(device, publish("live", "21.5", 0, 0));
    assert_eq!(world.drain(reader), [""; 0]);
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);
    world.pump();
    assert_eq!(world.drain(reader), ["21.5"]);
    assert_eq!(answer_all(&mut world, 0, 20), numbers(1, 20));
}

#[test]
fn a_backlog_for_a_device_reaches_the_shadow_service_in_portions() {
    let mut world = fleet(|_| {});
    let device = subscriber(&mut world, A, ACCEPTED, 1);
    let logger = subscriber(&mut world, A, "$aws/things/+/shadow/#", 1);
    world.unlink(HUB, A);
    numbers(1, 300).iter().for_each(|number| answer(&mut world, HUB, ACCEPTED, number));
    world.relink(HUB, &[A]);
    assert_eq!(answer_all(&mut world, A, 128), numbers(1, 300));
    assert_eq!((world.drain(device), world.drain(logger)), (vec![], numbers(1, 300)));
    world.check_ledgers();
}

#[test]
fn another_nodes_request_is_checked_only_when_it_has_waited() {
    let mut world = fleet(|_| {});
    let device = subscriber(&mut world, A, UPDATE, 1);
    answer(&mut world, HUB, UPDATE, "live");
    world.unlink(HUB, A);
    answer(&mut world, HUB, UPDATE, "late");
    world.requests.clear();
    world.pass(3_000);
    world.relink(HUB, &[A]);
    assert_eq!(answer_all(&mut world, A, 1), ["late"]);
    assert_eq!(world.drain(device), ["live"]);
}

#[test]
fn only_topics_with_a_reader_in_the_cloud_go_up_also_after_a_restart_in_a_cut() {
    let shared = "$share/g/$aws/things/+/shadow/update/accepted";
    for (node, filter) in [(HUB, ACCEPTED), (MEMBER, ACCEPTED), (HUB, shared), (MEMBER, shared)] {
        let mut world = fleet(|_| {});
        subscriber(&mut world, A, GOT, 1);
        subscriber(&mut world, B, "$aws/#", 1);
        subscriber(&mut world, node, "$aws/things/a-2/shadow/#", 1);
        let reader = subscriber(&mut world, node, filter, 1);
        world.pass(11_000);
        world.sync();
        world.crash_now(&[A]);
        answer(&mut world, A, ACCEPTED, "wanted");
        answer(&mut world, A, GOT, "unwanted");
        answer(&mut world, A, UPDATE, "unwanted");
        assert_eq!(world.leaf(A, HUB).messages, 1, "{filter} at {node}");
        world.relink(HUB, &[A]);
        assert_eq!(world.drain(reader), ["wanted"]);

        world.unsubscribe(reader, filter);
        world.pass(11_000);
        assert!(!goes_up(&mut world, HUB, ACCEPTED), "{filter} at {node}");
    }
}

#[test]
fn a_suback_in_the_cloud_waits_for_the_leaf_but_not_for_long() {
    for (node, is_answered) in [(HUB, true), (HUB, false), (MEMBER, true), (MEMBER, false)] {
        let mut world = fleet(|_| {});
        let reader = world.connect_to(node, v5("reader"));
        world.hold_lane(HUB, A, Lane::Control);
        let filters = vec![(GOT.into(), SubscribeOptions::default())];
        let subscribe =
            Subscribe { packet_id: id(1), subscription_id: None, filters, user: Vec::new() };
        world.send(reader, Packet::Subscribe(subscribe));
        world.sync();
        assert!(!world.has_packets(reader), "at {node}");
        if is_answered {
            world.release_events();
        } else {
            world.pass(600);
        }
        world.sync();
        assert!(matches!(world.take(reader)[..], [Packet::Suback(_)]), "at {node}");
    }
}

#[test]
fn rules_sinks_and_the_history_count_as_readers() {
    let filters = vec![TopicFilter::new(ACCEPTED).expect("a filter")];
    for (node, name, cluster) in [(HUB, "rule/r", false), (MEMBER, "sink/all", true)] {
        let mut world = fleet(|_| {});
        assert!(!goes_up(&mut world, HUB, ACCEPTED));
        let filters = filters.clone();
        let now = world.now();
        let spec = FeedSpec { filters, cluster, stores_qos0: false, overtakes: false };
        world.shard_mut(node).open_feed(name, &spec, now);
        assert!(goes_up(&mut world, HUB, ACCEPTED), "{name}");
        world.crash_now(&[HUB]);
        world.relink(HUB, &[A]);
        assert!(goes_up(&mut world, HUB, ACCEPTED), "{name} after a restart of the hub");
    }
    let mut world = fleet(|config| config.recorded.clone_from(&filters));
    assert_eq!([ACCEPTED, GOT].map(|topic| goes_up(&mut world, HUB, topic)), [true, false]);
}

#[test]
fn the_filters_of_a_leaf_at_its_former_hub_are_no_readers() {
    let mut world = World::with(3, |_| {});
    let share = Share::of_site("a").expect("a share");
    world.relink(HUB, &[MEMBER]);
    subscriber(&mut world, A, GOT, 1);
    for hub in [HUB, MEMBER] {
        world.place(A, &share, hub, &[HUB, MEMBER]);
        world.attach(A, &share, hub);
        assert!(!goes_up(&mut world, hub, GOT));
        world.unlink(hub, A);
    }
}

fn burst(world: &mut World, client: Client, count: u16, qos: u8) {
    burst_for(world, client, 1, count, qos);
}

fn burst_for(world: &mut World, client: Client, thing: u16, count: u16, qos: u8) {
    let topic = format!("$aws/things/a-{thing}/shadow/update");
    let report = |n: u16| Packet::Publish(Box::new(publish(&topic, &n.to_string(), qos, n)));
    world.send_all(client, (1..=count).map(report));
}

/// Settles requests until none is left, and returns their payloads.
fn answer_all(world: &mut World, node: usize, open_max: usize) -> Vec<String> {
    let mut payloads = Vec::new();
    while let Some((id, payload)) = world.requests.pop_front() {
        assert!(world.requests.len() < open_max);
        payloads.push(String::from_utf8_lossy(&payload).into_owned());
        let now = world.now();
        world.shard_mut(node).ack_request(id, ReasonCode::Success, now);
        world.sync();
    }
    payloads
}

fn answer(world: &mut World, node: usize, topic: &str, payload: &str) {
    let now = world.now();
    world.shard_mut(node).publish(LocalPublish::new(topic, payload.to_owned()), 0, now);
    world.sync();
}

/// Whether leaf A keeps a message for its hub during a cut.
fn goes_up(world: &mut World, hub: usize, topic: &str) -> bool {
    world.sync();
    world.unlink(hub, A);
    answer(world, A, topic, "{}");
    let is_kept = world.leaf(A, hub).messages > 0;
    world.relink(hub, &[A]);
    is_kept
}
