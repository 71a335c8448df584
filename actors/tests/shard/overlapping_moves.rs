//! A client moves on before its last move has ended, or its session stands behind a backlog. No node or link fails.

use outpost_membership::{Lane, PeerFrame};
use outpost_mqtt::packet::{Connect, Publish};

use crate::handover::stop;
use crate::lost_nodes::{publish_at, read, subscriber};
use crate::rng::Rng;
use crate::takeover::{cluster, cluster_with_client, numbers, rest, resume};
use crate::world::{Client, Way, World, fleeting, publish, v5};

#[test]
fn a_move_outlasts_the_copy_of_a_message_for_a_clean_session() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.cut(client);
    let clean = world.connect_to(1, fleeting("clean"));
    world.subscribe(clean, "t", 2);
    world.hold_events(2, 1);
    publish_at(&mut world, 2, "t", (1, 2));
    let (client, _) = resume(&mut world, 1, "c");
    rest(&mut world);
    world.release_events();
    assert_eq!(read(&mut world, client), numbers(1, 2));
}

#[test]
fn a_parked_message_stays_behind_the_older_one_in_the_next_move() {
    for next in [0, 2, 3] {
        let (mut world, _) = cluster_with_client(4, "t", 2);
        world.hold_events(3, 0);
        publish_at(&mut world, 3, "t", (1, 1));
        resume(&mut world, 1, "c");
        publish_at(&mut world, 3, "t", (2, 2));
        let (client, _) = resume(&mut world, next, "c");
        publish_at(&mut world, 3, "t", (3, 3));
        world.release_events();
        assert_eq!(world.drain(client), numbers(1, 3), "to node {next}");
    }
}

#[test]
fn a_forwarded_status_stays_behind_the_parked_one_of_another_node() {
    let (mut world, _) = cluster_with_client(3, "t", 1);
    let [near, far] = [2, 1].map(|node| world.connect_to(node, fleeting(&format!("s{node}"))));
    let slow = [(2, 0, Lane::Events), (1, 2, Lane::Events)];
    world.hold_all_frames();
    for sender in [near, far] {
        world.publish(sender, publish("t", "early", 1, 1));
    }
    let client = world.start_connect(2, v5("c"));
    for (sender, status) in [(near, "gone"), (far, "online")] {
        pass_except(&mut world, &slow);
        world.pass(10);
        world.publish(sender, Publish { retain: true, ..publish("t", status, 1, 2) });
    }
    pass_except(&mut world, &slow);
    assert!(world.connack(client).is_some());
    world.release_all_frames();
    assert_eq!(world.drain(client), ["early", "early", "gone", "online"]);
}

#[test]
fn a_second_claim_of_the_owner_is_answered_after_a_crash_in_its_wait() {
    let (mut world, _) = cluster_with_client(4, "t", 1);
    world.take_down(3); // keeps the first move open
    resume(&mut world, 1, "c");
    world.hold_lane(2, 0, Lane::Sync);
    world.connect_to(1, Connect { clean_start: true, ..v5("c") });
    world.crash_now(&[0]);
    world.hold_lane(2, 0, Lane::Sync); // drops the frames of the lost link
    world.release_events();
    world.relink(0, &[1, 2]);
    world.relink(3, &[0, 1, 2]);
    rest(&mut world);
    assert!(!crate::takeover::has_session(&world, 0, "c"));
}

#[test]
fn a_client_that_turns_back_gets_the_messages_of_that_node_in_order() {
    let (mut world, _) = cluster_with_client(2, "t", 2);
    let sender = world.connect_to(0, fleeting("s"));
    world.hold_all_frames();
    // Node 0 learns the filter of node 1 between the two messages, and node 1 learns of the return after both.
    world.start_connect(1, v5("c"));
    pass_except(&mut world, &[(1, 0, Lane::Control)]);
    let client = world.start_connect(0, v5("c"));
    for number in 1..=2 {
        world.publish(sender, publish("t", &number.to_string(), 2, number));
        pass_except(&mut world, &[(0, 1, Lane::Sync)]);
    }
    world.release_all_frames();
    assert_eq!(world.drain(client), numbers(1, 2));
}

#[test]
fn a_node_that_gets_its_client_back_does_not_report_the_earlier_move_as_finished() {
    let (mut world, _) = cluster_with_client(3, "t", 2);
    let sender = world.connect_to(2, fleeting("s"));
    let older = (2, 0, Lane::Events);
    world.hold_all_frames();
    world.publish(sender, publish("t", "1", 2, 1));
    world.start_connect(1, v5("c"));
    pass_except(&mut world, &[older, (2, 1, Lane::Control)]);
    world.publish(sender, publish("t", "2", 2, 2));
    let client = world.start_connect(0, v5("c"));
    pass_except(&mut world, &[older, (0, 1, Lane::Sync), (0, 2, Lane::Sync)]);
    pass_except(&mut world, &[older]);
    world.release_all_frames();
    assert_eq!(world.drain(client), numbers(1, 2));
}

#[test]
fn messages_behind_a_late_part_survive_a_crash_of_the_node_that_passes_them_on() {
    let (mut world, client) = cluster_with_client(4, "t", 2);
    world.cut(client);
    world.take_down(0);
    subscriber(&mut world, 1, "c", "other");
    world.hold_events(0, 1);
    world.relink(0, &[1]);
    publish_at(&mut world, 0, "t", (1, 3));
    let client = world.start_connect(2, v5("c"));
    world.sync();
    world.hold_all_frames();
    world.release_events();
    world.kill(1);
    world.release_all_frames();
    world.mend_links();
    assert_eq!(read(&mut world, client), numbers(1, 3));
}

#[test]
fn the_rest_of_an_earlier_move_does_not_displace_open_packet_ids() {
    let mut world = cluster(4);
    let reader = subscriber(&mut world, 0, "reader", "t");
    resume(&mut world, 0, "c");
    world.take_down(3); // so node 0 keeps forwarding
    let (client, _) = resume(&mut world, 1, "c");
    world.publish(client, publish("t", "1", 2, 7));
    world.sync();
    world.hold_events(1, 2);
    let client = world.start_connect(2, v5("c"));
    world.sync();
    world.release_events();
    assert!(world.connack(client).unwrap().session_present);
    world.publish(client, Publish { dup: true, ..publish("t", "1", 2, 7) });
    assert_eq!(read(&mut world, reader), ["1"]);
}

#[test]
fn a_restarted_node_waits_for_its_links_before_it_claims_a_session() {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.cut(client);
    stop(&mut world, 1);
    resume(&mut world, 2, "c");
    world.pass(100);
    let client = world.start_connect(1, v5("c"));
    world.relink(1, &[0]);
    world.relink(1, &[2]);
    assert!(world.connack(client).unwrap().session_present);
}

#[test]
fn a_new_member_waits_for_its_links_before_it_claims_a_session() {
    let mut world = World::with(3, |config| config.expects_peers = true);
    world.relink(0, &[1]);
    subscriber(&mut world, 0, "c", "t");
    world.pass(100);
    let client = world.start_connect(2, v5("c"));
    world.relink(2, &[1]);
    world.relink(2, &[0]);
    assert!(world.connack(client).unwrap().session_present);
}

#[test]
fn a_starting_member_begins_no_session_that_another_member_could_not_fetch() {
    for is_new in [true, false] {
        let mut world = World::with(3, |config| config.expects_peers = true);
        world.relink(0, &[1]);
        if !is_new {
            world.relink(2, &[0, 1]);
            stop(&mut world, 2);
        }
        let client = world.start_connect(2, Connect { clean_start: true, ..v5("c") });
        world.relink(2, &[1]);
        assert_eq!(world.connack(client), None, "new: {is_new}");
        world.relink(2, &[0]);
        assert!(world.connack(client).is_some());
    }
}

#[test]
fn a_move_that_a_member_does_not_confirm_is_counted_and_logged() {
    for is_silent in [false, true] {
        let (mut world, _) = cluster_with_client(3, "t", 1);
        if is_silent {
            world.hold_lane(2, 0, Lane::Sync);
        }
        let client = world.start_connect(1, v5("c"));
        (0..4).for_each(|_| world.skip(500));
        assert!(world.connack(client).unwrap().session_present);
        assert_eq!(world.shard(0).stats().claim_timeouts, u64::from(is_silent));
        assert_eq!(world.logs.iter().any(|line| line.contains("CLAIM_WAIT_MS_MAX")), is_silent);
    }
}

#[test]
fn a_client_whose_session_stands_behind_a_backlog_is_served_after_the_short_waits() {
    for (backlog_s, is_present) in [(2, true), (40, false)] {
        let mut world = with_backlog((0, 1), backlog_s);
        publish_at(&mut world, 0, "t", (1, 3));
        let client = world.start_connect(1, patient("c"));
        (1..=backlog_s.min(5)).for_each(|second| pass_backlog(&mut world, second));
        if is_present {
            world.release_events();
        }
        assert_eq!(world.connack(client).unwrap().session_present, is_present);
        if !is_present {
            world.subscribe(client, "t", 2);
            publish_at(&mut world, 1, "t", (4, 4));
            (6..=10).for_each(|second| pass_backlog(&mut world, second));
            assert_eq!(world.drain(client), ["4"]);
            assert!(world.shard(1).stats().moves_unordered > 0);
            world.release_events();
        }
        assert_eq!(world.drain(client), numbers(1, 3));
    }
}

#[test]
fn a_parked_message_waits_only_briefly_for_an_older_one_behind_a_backlog() {
    for (publisher, backlog_s, order) in
        [(2, 3, ["1", "2"]), (1, 3, ["1", "2"]), (2, 10, ["2", "1"]), (1, 10, ["2", "1"])]
    {
        let mut world = with_backlog((publisher, 0), backlog_s);
        publish_at(&mut world, publisher, "t", (1, 1));
        let client = world.connect_to(1, patient("c"));
        publish_at(&mut world, publisher, "t", (2, 2));
        (1..=backlog_s).for_each(|second| pass_backlog(&mut world, second));
        world.release_events();
        assert_eq!(world.drain(client), order, "from node {publisher}");
    }
}

#[test]
fn a_handover_waits_for_a_backlog_that_moves() {
    let mut world = with_backlog((0, 1), 10);
    let now = world.now();
    world.shard_mut(0).stop(now);
    (1..=10).for_each(|second| pass_backlog(&mut world, second));
    assert!(world.shard(0).hands_over());
    world.release_events();
    rest(&mut world);
    assert!(world.shard(0).has_stopped());
}

#[test]
fn receipts_do_not_cover_the_messages_from_before_a_third_node_brought_the_filter() {
    let (mut world, client) = cluster_with_client(4, "t", 1);
    world.cut(client);
    world.take_down(0);
    let other = subscriber(&mut world, 1, "other", "t");
    world.hold_events(2, 1);
    publish_at(&mut world, 2, "t", (1, 1));
    world.unsubscribe(other, "t");
    rest(&mut world);
    world.unlink(1, 2);
    world.hold_lane(2, 1, Lane::Express); // drops the held events
    world.release_events();
    publish_at(&mut world, 2, "t", (2, 2));
    let client = subscriber(&mut world, 1, "c", "t");
    world.unlink(1, 3);
    rest(&mut world);
    publish_at(&mut world, 2, "t", (3, 3));
    world.skip(100);
    world.relink(1, &[2, 3]);
    assert_eq!(world.drain(client), ["1", "3"]);
    world.relink(0, &[1, 2, 3]);
    assert_eq!(read(&mut world, client), ["2"]);
}

#[test]
fn a_restless_client_gets_each_message_once_and_in_order() {
    let seeds = std::env::var("OUTPOST_STORMS").map_or(60, |text| text.parse().expect("a number"));
    let failure = |seed| Some(format!("seed {seed}: {}", roam(seed).err()?));
    let failures: Vec<_> = (0..seeds).chain([541]).filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Three of the lanes stand still at any time. In each second seed, a member is away, so that no move ends.
fn roam(seed: u64) -> Result<(), String> {
    let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let mut world = World::with(4, |config| config.logs_protocol = true);
    world.mesh();
    let mut client = world.connect_to(0, v5("c"));
    world.subscribe(client, "t", 2);
    let nodes = 4 - seed % 2;
    let any_node = |rng: &mut Rng| rng.below(nodes) as usize;
    if nodes == 3 {
        world.take_down(3);
    }
    subscriber(&mut world, any_node(&mut rng), "other", "t");
    let sender = world.connect_to(any_node(&mut rng), fleeting("s"));
    let mut slow: [Way; 3] = [(0, 0, Lane::Events); 3];
    let mut sent = 0;
    let mut got = Vec::new();
    let mut is_in = true;
    world.hold_all_frames();
    for _ in 0..500 {
        match rng.below(30) {
            0 if is_in || rng.below(3) == 0 => {
                world.cut(client);
                world.pass(5);
                client = world.start_connect(any_node(&mut rng), v5("c"));
                is_in = false;
            }
            1 | 2 => {
                sent += 1;
                world.publish(sender, publish("t", &sent.to_string(), 2, sent));
            }
            3 => {
                let lane = rng.one(&[Lane::Events, Lane::Events, Lane::Sync, Lane::Control]);
                slow[rng.below(3) as usize] = (any_node(&mut rng), any_node(&mut rng), lane);
            }
            4 | 5 if is_in => got.extend(world.read_once(client)),
            4..14 => world.sync_one(any_node(&mut rng)),
            _ => {
                let to = any_node(&mut rng);
                if let Some(way) = world.next_way(|way| way.1 == to && !slow.contains(&way)) {
                    world.pass_way(way, |_| {});
                }
            }
        }
        if !is_in
            && world.is_open(client)
            && let Some(connack) = world.connack(client)
        {
            is_in = connack.session_present.then_some(true).ok_or("no session")?;
        }
    }
    world.release_all_frames();
    got.extend(read_to_end(&mut world, client));
    if got == numbers(1, sent) {
        return Ok(());
    }
    let log: Vec<_> = world.protocol.iter().map(|(node, line)| format!("{node} {line}")).collect();
    Err(format!("{} of {sent}\n{}", got.join(" "), log.join("\n")))
}

/// No time passes, so a message that waits for a timeout is missing.
fn read_to_end(world: &mut World, client: Client) -> Vec<String> {
    let client = if world.is_open(client) { client } else { world.start_connect(0, v5("c")) };
    world.drain(client)
}

fn pass_except(world: &mut World, slow: &[Way]) {
    world.pass(5);
    world.sync();
    while let Some(way) = world.next_way(|way| !slow.contains(&way)) {
        world.pass_way(way, |_| {});
        world.sync();
    }
}

fn patient(name: &str) -> Connect {
    Connect { keep_alive_s: 0, ..v5(name) }
}

/// The session is at node 0. A link holds one message of another client for each second.
fn with_backlog((from, to): (usize, usize), seconds: u16) -> World {
    let (mut world, client) = cluster_with_client(3, "t", 2);
    world.cut(client);
    subscriber(&mut world, to, "other", "bulk");
    world.hold_events(from, to);
    publish_at(&mut world, from, "bulk", (1, seconds));
    world
}

fn pass_backlog(world: &mut World, second: u16) {
    world.sync();
    world.skip(1_000);
    world.release_some(|frame| {
        matches!(frame, PeerFrame::Event { message, .. } if message.topic == "bulk" && message.payload == second.to_string())
    });
}
