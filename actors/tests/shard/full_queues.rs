//! A recipient with a full queue drops its own messages. Publishers and other recipients are not affected.

use outpost_actors::ledger::DropReason;
use outpost_actors::shard::ShardConfig;
use outpost_flow::{Class, QueueFull};
use outpost_model::TopicFilter;
use outpost_mqtt::packet::{Packet, ReasonCode};

use crate::world::{Client, World, fleeting, publish, v4, v5};

/// Publishes these numbers, 100 a turn; each is acknowledged with success.
fn publish_all(world: &mut World, sender: Client, topic: &str, numbers: std::ops::Range<u32>) {
    let numbers: Vec<u32> = numbers.collect();
    for part in numbers.chunks(100) {
        let one = |n: &u32| {
            Packet::Publish(Box::new(publish(topic, &n.to_string(), 1, (n % 60_000) as u16 + 1)))
        };
        world.send_all(sender, part.iter().map(one));
        world.sync();
        let answers = world.take(sender);
        let fine =
            |p: &Packet| matches!(p, Packet::Puback(ack) if ack.reason == ReasonCode::Success);
        assert!(answers.len() == part.len() && answers.iter().all(fine), "{answers:?}");
    }
}

fn texts(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

fn dropped(world: &World, node: usize, why: DropReason) -> u64 {
    world.shard(node).ledger().dropped[why as usize]
}

/// A disconnected client with a durable subscription.
fn away(world: &mut World, node: usize, name: &str, topic: &str) {
    let client = world.connect_to(node, v5(name));
    world.subscribe(client, topic, 1);
    world.cut(client);
}

#[test]
fn a_full_queue_keeps_its_newest_messages_and_delays_no_publisher() {
    // In memory, partly on disk, and mostly on disk.
    for (limit, restarts) in [10, 200, 5_000].into_iter().flat_map(|n| [(n, false), (n, true)]) {
        let mut world = World::with(1, |config| config.queue_messages_max = limit);
        away(&mut world, 0, "phone", "home/#");
        let panel = world.connect(fleeting("panel"));
        world.subscribe(panel, "home/#", 0);
        let mut old = world.connect(v4("old"));
        publish_all(&mut world, old, "home/temp", 0..limit);
        assert_eq!(world.drain(panel), texts(0..limit));
        if restarts {
            world.crash(0);
            old = world.connect(v4("old"));
        }
        publish_all(&mut world, old, "home/temp", limit..limit + 250);
        let client = world.shard(0).client("phone", world.now()).expect("a session");
        assert!(client.info.full && client.info.queued == limit, "{limit} {client:?}");
        assert_eq!(client.info.dropped["queue_full"], 250);
        assert_eq!(dropped(&world, 0, DropReason::QueueFull), 250);
        let named = |line: &&String| line.contains("queue.full") && line.contains("\"phone\"");
        assert!(world.logs.iter().any(|line| named(&line)), "{:?}", world.logs);
        let phone = world.connect(v5("phone"));
        assert_eq!(world.drain(phone), texts(250..limit + 250), "limit {limit}");
        let stats = world.shard(0).stats();
        assert_eq!((stats.queued, stats.bodies, stats.queues_full), (0, 0, 0));
    }
}

#[test]
fn after_a_lower_limit_each_new_message_replaces_one() {
    let smaller: [fn(&mut ShardConfig); 3] = [
        |config| config.queue_messages_max = 30,
        |config| config.queue_bytes_max = 1_000,
        |config| config.node_queue_messages_max = 30,
    ];
    for (n, smaller) in smaller.into_iter().enumerate() {
        let mut world = World::with(1, |_| {});
        away(&mut world, 0, "phone", "home/#");
        let sender = world.connect(v4("s"));
        publish_all(&mut world, sender, "home/temp", 1_000..1_400);
        world.limit(0, smaller);
        let sender = world.connect(v4("s"));
        publish_all(&mut world, sender, "home/temp", 1_400..1_405);
        let queued = world.shard(0).client("phone", world.now()).expect("a session").info.queued;
        // All queues together are made shorter by an eighth of the longest.
        let least = if n == 2 { 350 } else { 400 };
        assert!((least..=400).contains(&queued), "{queued} of limit {n}");
        let phone = world.connect(v5("phone"));
        assert_eq!(world.drain(phone), texts(1_405 - queued..1_405), "limit {n}");
        // Once the queue is short, the limit applies exactly.
        world.cut(phone);
        publish_all(&mut world, sender, "home/temp", 1_000..1_400);
        let queued = world.shard(0).client("phone", world.now()).expect("a session").info.queued;
        assert!(queued <= 30, "{queued} of limit {n}");
    }
}

#[test]
fn an_outbox_above_a_lowered_limit_keeps_its_messages() {
    let mut world = World::with(2, |_| {});
    away(&mut world, 1, "r", "t");
    world.join();
    world.cut_link();
    let sender = world.connect_to(0, v4("s"));
    publish_all(&mut world, sender, "t", 0..100);
    world.limit(0, |config| config.outbox_messages_max = 10);
    let sender = world.connect_to(0, v4("s"));
    publish_all(&mut world, sender, "t", 100..105);
    assert_eq!(dropped(&world, 0, DropReason::OutboxFull), 5);
    world.join();
    world.sync();
    let r = world.connect_to(1, v5("r"));
    assert_eq!(world.drain(r), texts(5..105));
}

#[test]
fn queues_that_move_push_no_other_message_out_of_the_outbox() {
    let limits: [fn(&mut ShardConfig); 2] =
        [|config| config.outbox_messages_max = 100, |config| config.outbox_bytes_max = 16_000];
    for limit in limits {
        let mut world = World::with(2, limit);
        world.mesh();
        let names = ["c1", "c2", "c3"];
        names.iter().for_each(|name| away(&mut world, 0, name, "queued"));
        let reader = world.connect_to(1, v5("r"));
        world.subscribe(reader, "live", 1);
        let sender = world.connect_to(0, v4("s"));
        publish_all(&mut world, sender, "queued", 0..200);
        world.hold_events(0, 1);
        let clients = names.map(|name| world.start_connect(1, v5(name)));
        world.sync();
        publish_all(&mut world, sender, "live", 0..30);
        world.release_events();
        assert_eq!(dropped(&world, 0, DropReason::OutboxFull), 0);
        assert_eq!(world.drain(reader), texts(0..30));
        for client in clients {
            assert!(world.connack(client).is_some_and(|connack| connack.session_present));
            assert_eq!(world.drain(client), texts(0..200));
        }
    }
}

#[test]
fn messages_in_flight_stay_and_waiting_ones_are_dropped() {
    let mut world = World::with(1, |config| config.queue_messages_max = 20);
    let mut connect = v5("slow");
    connect.receive_max = Some(5);
    let slow = world.connect(connect.clone());
    world.subscribe(slow, "t", 1);
    let quick = world.connect(fleeting("quick"));
    world.subscribe(quick, "t", 1);
    let sender = world.connect(v4("sender"));
    for first in (0..100).step_by(10) {
        publish_all(&mut world, sender, "t", first..first + 10);
        assert_eq!(world.drain(quick), texts(first..first + 10));
    }
    // The first five are under way; MQTT-4.4.0-1 wants them sent again.
    let got = world.drain(slow);
    assert_eq!(got, [texts(0..5), texts(85..100)].concat());
}

#[test]
fn each_full_queue_policy_has_its_effect() {
    for policy in [QueueFull::DropNew, QueueFull::EndSession, QueueFull::Refuse] {
        let mut world = World::with(1, |config| {
            config.queue_messages_max = 5;
            config.queue_full = vec![(TopicFilter::new("orders/#").expect("a filter"), policy)];
        });
        away(&mut world, 0, "r", "orders/#");
        let sender = world.connect(v5("s"));
        publish_all(&mut world, sender, "orders/1", 0..5);
        world.publish(sender, publish("orders/1", "5", 1, 9));
        world.sync();
        let answers = world.take(sender);
        let [Packet::Puback(ack)] = &answers[..] else { panic!("one answer: {answers:?}") };
        let expected = match policy {
            QueueFull::Refuse => ReasonCode::QuotaExceeded,
            _ => ReasonCode::Success,
        };
        assert_eq!(ack.reason, expected, "{policy:?}");
        let (_, connack) = world.try_connect(0, v5("r"));
        assert_eq!(connack.session_present, policy != QueueFull::EndSession, "{policy:?}");
        let again = world.connect(v5("r"));
        let kept = if policy == QueueFull::EndSession { 0 } else { 5 };
        assert_eq!(world.drain(again), texts(0..kept), "{policy:?}");
        let lost = dropped(&world, 0, DropReason::QueueFull);
        assert_eq!(lost, u64::from(policy != QueueFull::Refuse), "{policy:?}");
    }
}

#[test]
fn protected_topics_keep_their_messages_when_others_need_room() {
    for limit in [6, 400] {
        let mut world = World::with(1, |config| {
            config.queue_messages_max = limit;
            let orders = TopicFilter::new("orders").expect("a filter");
            config.queue_full = vec![(orders, QueueFull::Refuse)];
        });
        let client = world.connect(v5("r"));
        world.subscribe(client, "#", 1);
        world.cut(client);
        let sender = world.connect(v5("s"));
        publish_all(&mut world, sender, "orders", 0..limit);
        publish_all(&mut world, sender, "weather", 1_000..1_050);
        let client = world.connect(v5("r"));
        assert_eq!(world.drain(client), texts(0..limit));
    }
}

#[test]
fn the_longest_queue_drops_messages_when_the_node_quota_is_used_up() {
    let mut world = World::with(1, |config| config.node_queue_messages_max = 100);
    away(&mut world, 0, "hoarder", "much");
    away(&mut world, 0, "modest", "little");
    let sender = world.connect(v4("s"));
    publish_all(&mut world, sender, "much", 0..95);
    publish_all(&mut world, sender, "little", 0..10);
    publish_all(&mut world, sender, "much", 95..300);
    let modest = world.connect(v5("modest"));
    assert_eq!(world.drain(modest), texts(0..10));
    let hoarder = world.connect(v5("hoarder"));
    let got = world.drain(hoarder);
    assert!(got.len() > 70 && got == texts(300 - got.len() as u32..300), "{got:?}");
}

#[test]
fn a_client_without_acknowledgements_loses_messages_when_memory_is_short() {
    let mut world = World::with(1, |config| config.memory_bytes_max = 256 << 10);
    let mut connect = fleeting("stuck");
    connect.receive_max = Some(10);
    let stuck = world.connect(connect);
    world.subscribe(stuck, "flood", 1);
    let sender = world.connect(v4("s"));
    let payload = "x".repeat(1_024);
    for number in 1..1_000 {
        world.publish(sender, publish("flood", &payload, 1, number));
        assert!(matches!(world.take(sender)[..], [Packet::Puback(_)]), "{number}");
    }
    let stats = world.shard(0).stats();
    assert!(stats.memory[Class::Queues as usize] < 160 << 10, "{:?}", stats.memory);
    assert_eq!(stats.ledger.paced, 0, "its publisher is read at full speed");
    assert!(dropped(&world, 0, DropReason::QueueFull) > 800);
}

#[test]
fn an_outbox_of_an_absent_peer_keeps_the_newest_messages() {
    for crash in [false, true] {
        let mut world = World::with(2, |config| config.outbox_messages_max = 50);
        away(&mut world, 1, "r", "t");
        world.join();
        world.cut_link();
        let sender = world.connect_to(0, v4("s"));
        publish_all(&mut world, sender, "t", 0..50);
        let sender = if crash {
            world.crash(0);
            world.connect_to(0, v4("s"))
        } else {
            sender
        };
        publish_all(&mut world, sender, "t", 50..120);
        assert_eq!(dropped(&world, 0, DropReason::OutboxFull), 70);
        world.join();
        world.sync();
        let r = world.connect_to(1, v5("r"));
        assert_eq!(world.drain(r), texts(70..120));
        assert_eq!(world.shard(0).stats().outbox, 0);
    }
}

#[test]
fn a_full_queue_at_the_peer_does_not_stall_the_link() {
    let mut world = World::with(2, |config| config.queue_messages_max = 10);
    away(&mut world, 1, "forgotten", "a");
    let living = world.connect_to(1, fleeting("living"));
    world.subscribe(living, "b", 1);
    world.join();
    let sender = world.connect_to(0, v4("s"));
    publish_all(&mut world, sender, "a", 0..40);
    publish_all(&mut world, sender, "b", 0..5);
    assert_eq!(world.drain(living), texts(0..5));
    let forgotten = world.connect_to(1, v5("forgotten"));
    assert_eq!(world.drain(forgotten), texts(30..40));
}

#[test]
fn a_group_with_full_members_accepts_new_messages() {
    let mut world = World::with(1, |config| config.queue_messages_max = 5);
    away(&mut world, 0, "a", "$share/g/jobs");
    away(&mut world, 0, "b", "$share/g/jobs");
    let sender = world.connect(v4("s"));
    publish_all(&mut world, sender, "jobs", 0..30);
    let mut got = Vec::new();
    for name in ["a", "b"] {
        let member = world.connect(v5(name));
        got.extend(world.drain(member));
    }
    got.sort_by_key(|text| text.parse::<u32>().expect("a number"));
    assert_eq!(got, texts(20..30));
}
