//! Queued messages over restarts and takeovers: expired ones are not delivered, and only repeated deliveries carry DUP.

use outpost_actors::record::{SessionRecord, decode, encode};
use outpost_mqtt::packet::{Ack, Connect, Packet, Publish, ReasonCode};
use outpost_store::{Op, Space, Store as _};

use crate::takeover::{cluster_with_client_away, rest, resume};
use crate::world::{Client, World, publish, text, v5};

fn expiring(payload: &str, qos: u8, id: u16) -> Publish {
    Publish { expiry_s: Some(5), ..publish("t", payload, qos, id) }
}

/// A client that subscribes to `t`, and one that publishes.
fn two(connect: Connect) -> (World, Client, Client) {
    let mut world = World::new();
    let receiver = world.connect(connect);
    world.subscribe(receiver, "t", 2);
    let sender = world.connect(v5("s"));
    (world, receiver, sender)
}

/// The payloads that come first of all, and whether they carry DUP.
fn first(world: &mut World, client: Client) -> Vec<(String, bool)> {
    let packets = world.take(client).into_iter();
    let publishes = packets.filter_map(|packet| match packet {
        Packet::Publish(publish) => Some((text(&publish), publish.dup)),
        _ => None,
    });
    publishes.collect()
}

fn of(all: &[(&str, bool)]) -> Vec<(String, bool)> {
    all.iter().map(|(text, dup)| ((*text).to_owned(), *dup)).collect()
}

#[test]
fn messages_expired_during_absence_are_not_delivered_after_a_restart() {
    for qos in [1, 2] {
        let (mut world, receiver, sender) = two(v5("r"));
        world.cut(receiver);
        world.publish(sender, expiring("open the valve", qos, 1));
        world.publish(sender, publish("t", "lasts", qos, 2));
        world.sync();
        world.crash(0);
        world.pass(6_000);
        let receiver = world.connect(v5("r"));
        assert_eq!(first(&mut world, receiver), of(&[("lasts", false)]), "QoS {qos}");
        assert_eq!(world.drain(receiver), Vec::<String>::new());
    }
}

#[test]
fn after_a_restart_only_messages_sent_before_carry_dup() {
    for qos in [1, 2] {
        let narrow = || Connect { receive_max: Some(2), ..v5("r") };
        let (mut world, receiver, sender) = two(narrow());
        for (number, payload) in (1..).zip(["1", "2", "3", "4"]) {
            world.publish(sender, expiring(payload, qos, number));
        }
        world.publish(sender, publish("t", "5", qos, 5));
        world.sync();
        assert_eq!(first(&mut world, receiver), of(&[("1", false), ("2", false)]));
        world.cut(receiver);
        world.sync();
        world.crash(0);
        world.pass(6_000);
        let receiver = world.connect(v5("r"));
        let expected = of(&[("1", true), ("2", true), ("5", false)]);
        assert_eq!(first(&mut world, receiver), expected, "QoS {qos} (MQTT-4.3.3-7, 4.4.0-1)");
    }
}

#[test]
fn a_crash_leaves_at_most_one_window_of_deliveries_in_doubt() {
    for qos in [1, 2] {
        let narrow = Connect { receive_max: Some(2), ..v5("r") };
        let (mut world, receiver, sender) = two(narrow);
        for number in 1..=4 {
            world.publish(sender, publish("t", &number.to_string(), qos, number));
        }
        world.sync();
        assert_eq!(first(&mut world, receiver).len(), 2);
        world.crash(0);
        let receiver = world.connect(v5("r"));
        let expected = of(&[("1", true), ("2", true), ("3", false), ("4", false)]);
        assert_eq!(first(&mut world, receiver), expected, "QoS {qos}");
    }
}

#[test]
fn a_delivery_sent_in_the_place_of_an_expired_one_carries_dup_after_a_crash() {
    let narrow = || Connect { receive_max: Some(1), ..v5("r") };
    let (mut world, receiver, sender) = two(narrow());
    world.publish(sender, publish("t", "first", 1, 1));
    world.publish(sender, expiring("expires", 1, 2));
    world.publish(sender, publish("t", "lasts", 1, 3));
    world.sync();
    world.cut(receiver);
    let receiver = world.connect(narrow());
    let Some(Packet::Publish(taken)) = world.take(receiver).pop() else { panic!("it is sent") };
    world.skip(6_000);
    let ack = Ack::new(taken.packet_id.expect("QoS 1 has one"), ReasonCode::Success);
    world.send(receiver, Packet::Puback(ack));
    assert_eq!(first(&mut world, receiver), of(&[("lasts", false)]));
    world.crash_now(&[0]);
    let receiver = world.connect(v5("r"));
    assert_eq!(first(&mut world, receiver), of(&[("first", true), ("lasts", true)]));
}

#[test]
fn deliveries_in_doubt_expire_and_free_their_packet_ids() {
    let (mut world, receiver, sender) = two(v5("r"));
    world.publish(sender, expiring("open the valve", 2, 1));
    world.sync();
    let Some(Packet::Publish(taken)) = world.take(receiver).pop() else { panic!("it is sent") };
    let id = taken.packet_id.expect("QoS 2 has one");
    world.note_taken("r", id); // PUBREC is lost
    world.crash(0);
    world.pass(6_000);
    let receiver = world.connect(v5("r"));
    let packets = world.take(receiver);
    let is_released = |p: &Packet| matches!(p, Packet::Pubrel(ack) if ack.packet_id == id);
    assert!(matches!(&packets[..], [packet] if is_released(packet)), "{packets:?}");
}

#[test]
fn a_session_written_by_an_earlier_release_keeps_its_queue() {
    let (mut world, receiver, sender) = two(v5("r"));
    world.cut(receiver);
    world.publish(sender, expiring("short", 1, 1));
    (2..=200).for_each(|n| world.publish(sender, publish("t", &n.to_string(), 1, n)));
    world.sync();
    let key = (Space::Sessions, bytes::Bytes::from_static(b"r"));
    let row = world.store(0).get(key.0, &key.1).expect("memory can be read").expect("a session");
    let record: SessionRecord = decode("session", &row).expect("own record");
    let old = SessionRecord { sent_below: None, unsure: None, next_seq: None, ..record };
    let batch = [Op::Put(key.0, key.1, encode(&old))];
    world.store(0).submit(batch.into_iter().collect()).expect("taken");
    world.sync();
    world.crash(0);
    world.pass(6_000);
    let receiver = world.connect(v5("r"));
    let all: Vec<String> = (2..=200).map(|n| n.to_string()).collect();
    assert_eq!(world.drain(receiver), all);
}

#[test]
fn after_a_takeover_expired_messages_are_gone_and_unsent_ones_have_no_dup() {
    for qos in [1, 2] {
        let (mut world, sender) = cluster_with_client_away(2, "t", 2);
        world.publish(sender, expiring("open the valve", qos, 1));
        world.publish(sender, publish("t", "lasts", qos, 2));
        world.sync();
        world.pass(6_000);
        let (client, present) = resume(&mut world, 1, "c");
        assert!(present);
        assert_eq!(first(&mut world, client), of(&[("lasts", false)]), "QoS {qos}");
        rest(&mut world);
        world.check_ledgers();
    }
}

#[test]
fn a_slow_start_of_a_link_makes_no_message_younger() {
    let (mut world, _) = cluster_with_client_away(2, "t", 1);
    let sender = world.connect_to(1, v5("far"));
    world.cut_link();
    world.hold_all_frames();
    world.link(0, 1);
    world.sync();
    world.skip(4_000);
    world.release_all_frames();
    world.publish(sender, expiring("old", 1, 1));
    world.publish(sender, publish("t", "kept", 1, 2));
    world.sync();
    world.skip(6_000);
    let (client, _) = resume(&mut world, 0, "c");
    assert_eq!(world.drain(client), ["kept"]);
}

#[test]
fn setting_the_clock_does_not_change_message_expiry() {
    for restarts in [false, true] {
        for ahead in [true, false] {
            let (mut world, receiver, sender) = two(v5("r"));
            world.cut(receiver);
            world.pass(100_000);
            world.publish(sender, Publish { expiry_s: Some(60), ..publish("t", "long", 1, 1) });
            world.publish(sender, expiring("short", 1, 2));
            world.sync();
            let day_ms = 24 * 3_600_000;
            let wall_ms = world.now().wall_ms;
            world.set_clock(if ahead { wall_ms + day_ms } else { wall_ms - day_ms });
            world.pass(10_000);
            world.sync();
            if restarts {
                world.crash(0);
            }
            let receiver = world.connect(v5("r"));
            assert_eq!(world.drain(receiver), ["long"], "restarts {restarts}, ahead {ahead}");
        }
    }
}

#[test]
fn only_expiring_messages_wait_until_the_time_is_known() {
    let (mut world, receiver, sender) = two(v5("r"));
    world.cut(receiver);
    for (number, expiry_s) in [(1, 60), (2, 86_400)] {
        let message = publish("t", &number.to_string(), 1, number);
        world.publish(sender, Publish { expiry_s: Some(expiry_s), ..message });
    }
    world.publish(sender, publish("t", "3", 1, 3));
    world.sync();
    let then_ms = world.now().wall_ms;
    world.set_clock(5_000); // there is no battery
    world.crash(0);
    let receiver = world.connect(v5("r"));
    assert_eq!(world.drain(receiver), ["3"]);
    let sender = world.connect(v5("s"));
    world.publish(sender, expiring("4", 1, 4));
    assert_eq!(world.drain(receiver), ["4"], "its age is known");
    world.pass(60_000);
    world.set_clock(then_ms + 3_600_000);
    world.pass(1_000);
    assert_eq!(world.drain(receiver), ["2"], "an hour has passed");
}

#[test]
fn expiring_retained_messages_wait_until_the_time_is_known() {
    let (mut world, _, sender) = two(v5("r"));
    for (topic, expiry_s, id) in [("k/short", Some(60), 1), ("k/ever", None, 2)] {
        world.publish(sender, Publish { retain: true, expiry_s, ..publish(topic, topic, 1, id) });
    }
    world.sync();
    let then_ms = world.now().wall_ms;
    for (wall_ms, expected) in
        [(5_000, &["k/ever"][..]), (then_ms + 10_000, &["k/ever", "k/short"][..])]
    {
        world.set_clock(wall_ms);
        world.crash(0);
        let late = world.connect(v5("late"));
        world.subscribe(late, "k/#", 1);
        assert_eq!(world.drain(late), expected, "{wall_ms}");
    }
}

#[test]
fn a_setting_of_the_clock_after_a_boot_in_1970_keeps_the_age_of_each_retained_message() {
    let (mut world, _, sender) = two(v5("r"));
    let retained = |topic, expiry_s, id| Publish {
        retain: true,
        expiry_s: Some(expiry_s),
        ..publish(topic, topic, 1, id)
    };
    world.publish(sender, retained("k/short", 60, 1));
    world.publish(sender, retained("k/long", 7_200, 2));
    world.sync();
    let then_ms = world.now().wall_ms;
    world.set_clock(5_000);
    world.crash(0);
    let sender = world.connect(v5("s"));
    world.publish(sender, retained("k/new", 60, 3));
    world.sync();
    world.set_clock(then_ms + 3_600_000);
    world.pass(1_000);
    let late = world.connect(v5("late"));
    world.subscribe(late, "k/#", 1);
    assert_eq!(world.drain(late), ["k/long", "k/new"]);
}

#[test]
fn a_qos_2_delivery_behind_many_acknowledged_ones_is_repeated_with_dup() {
    let (mut world, receiver, sender) = two(v5("r"));
    world.cut(receiver);
    for id in 1..=301 {
        world.publish(sender, publish("t", "x", if id == 300 { 2 } else { 1 }, id));
        world.drain(sender);
    }
    // The disk syncs only when the node waits for it.
    let dup_of_qos_2 = |world: &mut World| {
        let receiver = world.connect(v5("r"));
        let mut syncs = 0;
        for _ in 0..300 {
            let packets = world.take(receiver);
            if packets.is_empty() {
                syncs += 1;
                assert_eq!(syncs, 1, "only the QoS 2 delivery waits for the disk");
                world.sync();
            }
            for packet in packets {
                let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
                if publish.qos as u8 == 2 {
                    return publish.dup;
                }
                let ack = Ack::new(publish.packet_id.unwrap(), ReasonCode::Success);
                world.send(receiver, Packet::Puback(ack));
            }
        }
        panic!("no QoS 2 delivery");
    };
    assert!(!dup_of_qos_2(&mut world));
    world.crash(0);
    assert!(dup_of_qos_2(&mut world));
}

#[test]
fn a_qos_2_delivery_that_is_read_after_the_others_still_carries_dup() {
    let (mut world, receiver, sender) = two(v5("r"));
    for qos in [1, 2] {
        world.publish(sender, publish("t", &qos.to_string(), qos, qos.into()));
    }
    world.sync();
    assert_eq!(world.peek(receiver), ["1", "2"]);
    world.crash(0);

    let sender = world.connect(v5("other"));
    let receiver = world.start_connect(0, v5("r"));
    let lsn = world.store(0).sync_all();
    let now = world.now();
    // This row is not on disk yet when the CONNACK leaves.
    world.publish(sender, publish("t", "3", 1, 3));
    world.shard_mut(0).synced(lsn, now);
    world.sync();
    assert_eq!(first(&mut world, receiver), of(&[("1", true), ("2", true), ("3", false)]));
}

#[test]
fn the_slow_start_of_a_link_between_unequal_clocks_lets_no_message_outlive_its_expiry() {
    let mut world = World::with(2, |_| {});
    world.set_clock(world.now().wall_ms + 20_000);
    world.wipe(0);
    world.join();
    let reader = world.connect_to(1, v5("c"));
    world.subscribe(reader, "t", 1);
    world.cut(reader);
    world.cut_link();
    world.hold_all_frames();
    world.join();
    world.pass(4_000);
    world.release_all_frames();
    let sender = world.connect_to(0, v5("s"));
    for (payload, id) in [("expired", 1), ("fresh", 2)] {
        world.publish(sender, expiring(payload, 1, id));
        world.sync();
        world.pass(3_500);
    }
    let (reader, _) = resume(&mut world, 1, "c");
    assert_eq!(world.drain(reader), ["fresh"]);
}
