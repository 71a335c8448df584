//! A client id is connected once among linked nodes, and a will never follows a later connection of its client.

use outpost_actors::shard::{DEFERRED_MS_MAX, PREDECESSOR_WAIT_MS_MAX, WILL_HOLD_MS_MAX};
use outpost_membership::{Lane, PeerFrame};
use outpost_model::NodeId;
use outpost_mqtt::packet::{Connect, Publish, ReasonCode, Will};

use crate::handover::stop;
use crate::takeover::{cluster, reason_of_end, rest};
use crate::world::{Client, World, fleeting, node_id, publish, v5, will};

/// Clean and persistent sessions.
pub const BOTH: [fn(&str) -> Connect; 2] = [fleeting, v5];

/// Connects with the retained will "gone", and publishes the retained status "online".
pub fn come_online(world: &mut World, node: usize, connect: Connect) -> Client {
    let will = Some(Box::new(Will { retain: true, ..*will("status", 0) }));
    let client = world.connect_to(node, Connect { will, ..connect });
    say(world, client, "online");
    client
}

pub fn say(world: &mut World, client: Client, status: &str) {
    world.publish(client, Publish { retain: true, ..publish("status", status, 1, 1) });
    world.drain(client);
}

pub fn watch(world: &mut World, node: usize) -> Client {
    let watcher = world.connect_to(node, v5("watcher"));
    world.subscribe(watcher, "status", 1);
    watcher
}

/// The retained status at a node.
pub fn status(world: &mut World, node: usize) -> String {
    let reader = world.connect_to(node, fleeting("reader"));
    world.subscribe(reader, "status", 1);
    let status = world.drain(reader).concat();
    world.disconnect(reader);
    status
}

#[test]
fn a_takeover_between_nodes_looks_like_one_on_a_single_broker() {
    for (first, second) in BOTH.into_iter().flat_map(|a| BOTH.map(|b| (a, b))) {
        for second_node in [0, 1] {
            let mut world = cluster(3);
            let watcher = watch(&mut world, 2);
            let earlier = come_online(&mut world, 0, first("lamp"));
            let later = come_online(&mut world, second_node, second("lamp"));
            assert_eq!(reason_of_end(&mut world, earlier), Some(ReasonCode::SessionTakenOver));
            rest(&mut world);
            assert!(world.is_open(later));
            assert_eq!(world.drain(watcher), ["online", "gone", "online"]);
            assert_eq!(status(&mut world, 0), "online");
        }
    }
}

#[test]
fn a_clean_connection_without_a_will_is_taken_over_too() {
    for pause_ms in [0, 1_000] {
        let mut world = cluster(2);
        let earlier = world.connect_to(0, fleeting("lamp"));
        world.pass(pause_ms);
        world.sync();
        let later = world.connect_to(1, fleeting("lamp"));
        rest(&mut world);
        assert_eq!([earlier, later].map(|client| world.is_open(client)), [false, true]);
        world.disconnect(later);
        rest(&mut world);
        for node in [0, 1] {
            let stats = world.shard(node).stats();
            assert_eq!((stats.directory_connections, stats.directory_tombstones), (0, 0));
        }
    }
}

#[test]
fn a_node_with_a_full_disk_answers_at_once_and_closes_the_earlier_connection() {
    let mut world = cluster(2);
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    let now = world.now();
    world.shard_mut(1).store_stalled("the disk is full", now);
    let later = world.start_connect(1, fleeting("lamp"));
    assert!(world.connack(later).is_some());
    rest(&mut world);
    assert_eq!([earlier, later].map(|client| world.is_open(client)), [false, true]);
    assert_eq!(status(&mut world, 0), "online");
}

#[test]
fn a_connection_enters_the_directory_when_its_full_disk_has_room_again() {
    let mut world = cluster(2);
    let now = world.now();
    world.shard_mut(0).store_stalled("the disk is full", now);
    let earlier = world.connect_to(0, fleeting("lamp"));
    rest(&mut world);
    assert_eq!(world.shard(1).stats().directory_connections, 0);
    let now = world.now();
    world.shard_mut(0).store_resumed(now);
    world.sync();
    let later = world.connect_to(1, fleeting("lamp"));
    assert_eq!([earlier, later].map(|client| world.is_open(client)), [false, true]);
}

#[test]
fn a_connect_that_has_waited_through_a_cut_yields_to_a_connection_of_that_time() {
    for ends_in_cut in [true, false] {
        let mut world = cluster(2);
        come_online(&mut world, 0, v5("lamp"));
        world.hold_all_frames();
        let will = Some(Box::new(Will { retain: true, ..*will("status", 0) }));
        let given_up = world.start_connect(1, Connect { will, ..v5("lamp") });
        world.lose_link(0, 1);
        world.release_all_frames();
        world.pass(1_000);
        let later = come_online(&mut world, 0, v5("lamp"));
        rest(&mut world);
        assert!(world.connack(given_up).is_some());
        if ends_in_cut {
            world.cut(given_up);
        }
        world.relink(0, &[1]);
        rest(&mut world);
        assert_eq!([given_up, later].map(|client| world.is_open(client)), [false, true]);
        assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
        world.cut(later);
        rest(&mut world);
        assert_eq!(status(&mut world, 1), "gone");
    }
}

#[test]
fn a_takeover_at_a_restarted_member_publishes_the_will() {
    let anew = Connect { clean_start: true, ..v5("lamp") };
    for connect in [fleeting("lamp"), v5("lamp"), anew] {
        let mut world = cluster(3);
        let watcher = watch(&mut world, 2);
        stop(&mut world, 1);
        come_online(&mut world, 0, connect.clone());
        world.pass(100);
        let later = world.start_connect(1, connect);
        // The news of the CONNECT comes through node 2, before the cluster state of the new link.
        world.hold_lane(1, 0, Lane::Sync);
        world.relink(1, &[0]);
        world.pass(100);
        world.relink(1, &[2]);
        world.release_events();
        assert!(world.connack(later).is_some());
        assert_eq!(world.drain(watcher), ["online", "gone"]);
    }
}

#[test]
fn a_clean_start_that_waits_for_links_yields_to_a_later_connection() {
    let mut world = cluster(2);
    stop(&mut world, 1);
    let given_up = world.start_connect(1, fleeting("lamp"));
    world.pass(100);
    let later = come_online(&mut world, 0, fleeting("lamp"));
    world.relink(1, &[0]);
    assert_eq!([given_up, later].map(|client| world.is_open(client)), [false, true]);
}

#[test]
fn a_device_that_often_changes_between_two_nodes_is_not_taken_for_two() {
    let mut world = cluster(2);
    for round in 0..12 {
        let first = come_online(&mut world, 0, fleeting("lamp"));
        if round % 3 == 0 {
            world.disconnect(first);
        }
        world.skip(1_000);
        come_online(&mut world, 1, fleeting("lamp"));
        world.skip(1_000);
        assert!(!world.is_open(first), "round {round}");
    }
}

#[test]
fn a_connection_that_ends_before_its_connack_leaves_no_will_beside_an_open_connection() {
    let mut world = cluster(2);
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    let will = Some(Box::new(Will { retain: true, ..*will("status", 0) }));
    let later = world.start_connect(1, Connect { will, ..fleeting("lamp") });
    world.cut(later);
    rest(&mut world);
    assert!(!world.is_open(earlier));
    assert_eq!(world.shard(0).stats().directory_connections, 0);
    assert_eq!(status(&mut world, 0), "gone");
}

#[test]
fn a_short_connection_costs_other_nodes_nothing() {
    let mut world = cluster(2);
    rest(&mut world);
    let frames = world.frames;
    let client = world.connect_to(0, fleeting("script"));
    world.disconnect(client);
    rest(&mut world);
    assert_eq!(world.frames, frames);
}

#[test]
fn a_node_that_returns_from_a_crash_skips_the_wills_of_clients_that_moved() {
    for (connect, has_left_again) in BOTH.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut world = cluster(2);
        let watcher = watch(&mut world, 1);
        come_online(&mut world, 0, connect("lamp"));
        world.crash(0);
        let later = come_online(&mut world, 1, connect("lamp"));
        if has_left_again {
            world.disconnect(later);
        }
        world.join();
        world.pass(WILL_HOLD_MS_MAX);
        rest(&mut world);
        assert_eq!(world.drain(watcher), ["online", "online"]);
        assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
        assert_eq!(world.shard(0).stats().wills_skipped, 1);
    }
}

#[test]
fn the_will_of_a_client_that_stays_away_comes_as_soon_as_the_peers_have_answered() {
    for connect in BOTH {
        let mut world = cluster(2);
        let watcher = watch(&mut world, 1);
        come_online(&mut world, 0, connect("lamp"));
        world.crash(0);
        world.join();
        assert_eq!(world.drain(watcher), ["online", "gone"]);
        rest(&mut world);
        assert_eq!(world.shard(1).stats().directory_connections, 1, "the watcher");
    }
}

#[test]
fn a_node_without_its_peers_publishes_its_wills_after_a_while() {
    let mut world = cluster(2);
    come_online(&mut world, 0, fleeting("lamp"));
    world.crash(0);
    assert_eq!(status(&mut world, 0), "online");
    world.pass(WILL_HOLD_MS_MAX);
    assert_eq!(status(&mut world, 0), "gone");
}

#[test]
fn a_client_that_returns_to_its_restarted_node_finds_its_will_published() {
    for connect in BOTH {
        let mut world = cluster(2);
        come_online(&mut world, 0, connect("lamp"));
        world.crash(0);
        let watcher = watch(&mut world, 0);
        come_online(&mut world, 0, connect("lamp"));
        world.pass(WILL_HOLD_MS_MAX);
        assert_eq!(world.drain(watcher), ["online", "gone", "online"]);
    }
}

#[test]
fn a_cut_does_not_let_the_will_of_the_abandoned_connection_win() {
    for (connect, ends_in_cut) in BOTH.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut world = cluster(2);
        let watcher = watch(&mut world, 1);
        let earlier = come_online(&mut world, 0, connect("lamp"));
        world.cut_link();
        world.pass(1_000);
        let later = come_online(&mut world, 1, connect("lamp"));
        world.pass(30_000);
        if ends_in_cut {
            world.cut(earlier);
        }
        world.join();
        rest(&mut world);
        assert_eq!([earlier, later].map(|client| world.is_open(client)), [false, true]);
        assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
        assert_eq!(world.drain(watcher).last().map(String::as_str), Some("online"));
    }
}

#[test]
fn a_stalled_node_delays_a_connack_for_a_bounded_time_and_then_skips_the_will() {
    let mut world = cluster(2);
    let watcher = watch(&mut world, 1);
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    world.hold_all_frames();
    let later = world.start_connect(1, fleeting("lamp"));
    world.sync();
    assert_eq!(world.connack(later), None);
    world.pass(PREDECESSOR_WAIT_MS_MAX);
    world.sync();
    assert!(world.connack(later).is_some());
    say(&mut world, later, "back");
    world.release_all_frames();
    assert!(!world.is_open(earlier));
    assert_eq!(world.drain(watcher), ["online", "back"]);
}

#[test]
fn the_wills_of_a_lost_node_are_published_for_clients_that_have_not_moved() {
    let mut world = cluster(2);
    let watcher = watch(&mut world, 1);
    come_online(&mut world, 0, fleeting("lamp"));
    world.connect_to(0, Connect { will: Some(will("status", 600)), ..v5("pump") });
    world.connect_to(0, Connect { will: Some(will("status", 0)), ..fleeting("moved") });
    world.cut_link();
    world.connect_to(1, fleeting("moved"));
    let now = world.now();
    assert_eq!(world.shard_mut(1).publish_wills_of(NodeId(1), now), 2);
    assert_eq!(world.shard_mut(1).publish_wills_of(NodeId(1), now), 0);
    assert_eq!(world.drain(watcher), ["online", "gone", "gone"]);
    assert_eq!(status(&mut world, 1), "gone");
}

#[test]
fn a_node_with_an_empty_disk_gets_its_wills_back_from_its_peers() {
    let mut world = cluster(2);
    come_online(&mut world, 0, fleeting("lamp"));
    world.wipe(0);
    world.join();
    world.pass(WILL_HOLD_MS_MAX);
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["gone"; 2]);
    assert_eq!(world.shard(1).stats().directory_connections, 0);
}

fn sites() -> World {
    let mut world = World::with(2, |config| config.is_site = true);
    world.mesh();
    world
}

#[test]
fn two_sites_each_keep_their_clean_client_of_one_id_with_its_will() {
    let mut world = sites();
    let watcher = watch(&mut world, 1);
    let connect = || Connect { will: Some(will("status", 0)), ..fleeting("homeassistant") };
    let [first, second] = [0, 1].map(|node| world.connect_to(node, connect()));
    rest(&mut world);
    assert!(world.is_open(first) && world.is_open(second));
    world.publish(first, publish("lights", "on", 0, 0));
    world.cut(second);
    rest(&mut world);
    assert!(world.is_open(first));
    world.cut(first);
    assert_eq!(world.drain(watcher), ["gone", "gone"]);
}

#[test]
fn a_device_that_moves_between_sites_stays_online_when_its_old_connection_times_out() {
    let mut world = sites();
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    let later = come_online(&mut world, 1, fleeting("lamp"));
    say(&mut world, later, "asleep");
    world.disconnect(later);
    rest(&mut world);
    world.cut(earlier);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["asleep"; 2]);
}

#[test]
fn two_clients_that_disconnect_each_other_at_two_nodes_are_both_kept_in_the_end() {
    let mut world = cluster(2);
    let mut clients = [0, 1].map(|node| world.connect_to(node, fleeting("homeassistant")));
    let mut reconnects = 0;
    for _ in 0..60 {
        world.pass(1_000);
        world.sync();
        if let Some(node) = clients.iter().position(|client| !world.is_open(*client)) {
            clients[node] = world.connect_to(node, fleeting("homeassistant"));
            reconnects += 1;
        }
    }
    assert!((9..=13).contains(&reconnects), "{reconnects}");
    assert!(clients.iter().all(|client| world.is_open(*client)));
    assert!(world.logs.iter().any(|line| line.contains("cluster.local_clients")));
}

#[test]
fn a_local_client_id_has_a_session_at_each_node() {
    for at_both in [true, false] {
        let mut world = cluster(2);
        let earlier = world.connect_to(0, v5("z2m-hall"));
        world.subscribe(earlier, "first", 1);
        for node in 0..=usize::from(at_both) {
            world.limit(node, |config| config.local_clients = vec!["z2m-*".into()]);
        }
        world.join();
        rest(&mut world);
        let (first, connack) = world.try_connect(0, v5("z2m-hall"));
        assert!(connack.session_present);
        let (second, connack) = world.try_connect(1, v5("z2m-hall"));
        assert!(!connack.session_present);
        rest(&mut world);
        world.publish(second, publish("first", "hello", 1, 1));
        assert_eq!(world.drain(first), ["hello"]);
        assert!(world.drain(second).is_empty() && world.is_open(second));
    }
}

#[test]
fn connections_do_not_use_the_room_of_sessions_in_the_directory() {
    let mut world = World::with(2, |config| config.directory_max = 4);
    world.mesh();
    for number in 0..6 {
        world.connect_to(number % 2, fleeting(&format!("viewer-{number}")));
    }
    rest(&mut world);
    let stats = world.shard(0).stats();
    assert!(stats.directory_connections == 4 && stats.directory_refused > 0, "{stats:?}");
    let client = world.connect_to(0, v5("lamp"));
    world.cut(client);
    assert!(world.try_connect(1, v5("lamp")).1.session_present);
}

#[test]
fn a_node_without_the_earlier_connection_lets_no_will_follow_the_new_status() {
    let mut world = cluster(2);
    world.hold_lane(0, 1, Lane::Sync);
    come_online(&mut world, 0, fleeting("lamp"));
    world.pass(100);
    come_online(&mut world, 1, fleeting("lamp"));
    world.release_events();
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
    assert_eq!(world.shard(0).stats().wills_skipped, 1, "no CONNACK has waited for this will");
}

#[test]
fn a_will_does_not_replace_the_status_from_a_slow_link_that_has_not_brought_its_connections() {
    let mut world = cluster(2);
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    world.unlink(0, 1);
    world.pass(100);
    come_online(&mut world, 1, fleeting("lamp"));
    world.hold_lane(1, 0, Lane::Sync);
    world.relink(0, &[1]);
    world.release_some(|frame| matches!(frame, PeerFrame::Retained { .. }));
    world.pass(2 * DEFERRED_MS_MAX);
    world.cut(earlier);
    world.sync();
    world.release_events();
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
}

#[test]
fn the_late_claim_of_a_new_node_lets_no_will_replace_the_new_status() {
    let mut world = World::with(3, |_| {});
    world.relink(0, &[2]);
    come_online(&mut world, 0, v5("lamp"));
    world.pass(100);
    come_online(&mut world, 1, v5("lamp"));
    world.relink(1, &[0]);
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
}

#[test]
fn the_late_will_of_an_earlier_connection_does_not_cancel_the_will_after_a_crash() {
    let mut world = cluster(2);
    let earlier = come_online(&mut world, 0, fleeting("lamp"));
    world.unlink(0, 1);
    world.pass(1_000);
    come_online(&mut world, 1, fleeting("lamp"));
    world.pass(1_000);
    world.cut(earlier);
    world.take_down(1);
    world.relink(0, &[1]);
    world.pass(WILL_HOLD_MS_MAX);
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["gone"; 2]);
}

#[test]
fn the_claim_of_an_earlier_connect_does_not_cancel_the_will_after_a_crash() {
    let mut world = cluster(2);
    let first = come_online(&mut world, 0, v5("lamp"));
    world.unlink(0, 1);
    world.cut(first);
    world.pass(1_000);
    let second = come_online(&mut world, 1, v5("lamp"));
    world.cut(second);
    world.pass(1_000);
    come_online(&mut world, 0, v5("lamp"));
    world.take_down(0);
    world.relink(0, &[1]);
    world.pass(WILL_HOLD_MS_MAX);
    rest(&mut world);
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["gone"; 2]);
}

#[test]
fn a_client_at_a_new_machine_with_a_forgotten_name_is_not_taken_over() {
    let mut world = cluster(3);
    let earlier = come_online(&mut world, 0, v5("lamp"));
    world.cut(earlier);
    world.restart_alone(1, |world| world.wipe(1));
    let now = world.now();
    world.shard_mut(0).forget_everywhere(node_id(1), now);
    rest(&mut world);
    let lamp = come_online(&mut world, 1, v5("lamp"));
    // Node 0 gets the new claim through node 2, before its own link to the new machine.
    world.hold_lane(2, 1, Lane::Sync);
    world.relink(1, &[2]);
    world.skip(100);
    world.release_events();
    world.relink(1, &[0]);
    rest(&mut world);
    assert!(world.is_open(lamp));
    world.cut(lamp);
    rest(&mut world);
    assert_eq!(status(&mut world, 0), "gone");
}

#[test]
fn a_visit_to_a_node_whose_clock_is_ahead_lets_no_will_replace_the_status() {
    let mut world = cluster(2);
    let first = come_online(&mut world, 0, v5("lamp"));
    world.unlink(0, 1);
    world.cut(first);
    world.set_clock(world.now().wall_ms + 5_000);
    come_online(&mut world, 1, v5("lamp"));
    world.set_clock(world.now().wall_ms - 5_000);
    world.pass(600);
    let lamp = come_online(&mut world, 0, v5("lamp"));
    world.set_clock(world.now().wall_ms + 5_000);
    world.relink(0, &[1]);
    rest(&mut world);
    assert!(world.is_open(lamp));
    assert_eq!([0, 1].map(|node| status(&mut world, node)), ["online"; 2]);
}

#[test]
fn a_will_from_before_the_first_link_of_a_new_node_replaces_no_later_status() {
    for (nodes, expected) in [([1, 0], "online"), ([0, 1], "gone")] {
        let mut world = World::with(3, |_| {});
        world.relink(0, &[2]);
        let clients = nodes.map(|node| {
            let client = come_online(&mut world, node, fleeting("lamp"));
            world.pass(100);
            client
        });
        world.cut(clients[usize::from(nodes[1] == 1)]);
        world.relink(1, &[0]);
        rest(&mut world);
        assert_eq!([0, 1].map(|node| status(&mut world, node)), [expected; 2]);
    }
}
