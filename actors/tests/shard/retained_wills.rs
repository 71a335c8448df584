//! Retained wills of a node that was cut off, while the device has moved on.

use bytes::Bytes;
use outpost_actors::shard::FeedSpec;
use outpost_membership::{Lane, PeerFrame};
use outpost_model::TopicFilter;
use outpost_mqtt::packet::{Connect, Will};

use crate::retained_healing::{later, watch};
use crate::retained_peers::{put, shown};
use crate::world::{Client, World, fleeting, v5, will};

/// Connects the device with a retained will, and publishes its status.
fn arrive(world: &mut World, node: usize, status: &str, last_words: &'static str) -> Client {
    world.pass(1_000);
    let will = Will { retain: true, payload: Bytes::from(last_words), ..*will("status", 0) };
    let device = world.connect_to(node, Connect { will: Some(will.into()), ..fleeting("lamp") });
    put(world, device, "status", status);
    device
}

fn lose(world: &mut World, device: Client) {
    world.pass(1_000);
    world.cut(device);
    world.sync();
}

fn isolate(world: &mut World, node: usize) {
    (0..3).filter(|other| *other != node).for_each(|other| world.unlink(node, other));
}

fn link(world: &mut World, links: [(usize, usize); 2]) {
    for (a, b) in links {
        world.link(a, b);
        world.sync();
    }
}

#[test]
fn a_late_will_neither_stays_nor_reaches_the_other_side() {
    for last_words in ["offline", ""] {
        for links in [[(0, 1), (0, 2)], [(0, 2), (0, 1)]] {
            for connect in [fleeting, v5] {
                let mut world = World::with(3, |_| {});
                world.mesh();
                let first = arrive(&mut world, 0, "online at 0", last_words);
                let watchers = [0, 1, 2]
                    .map(|node| watch(&mut world, node, connect(&format!("watcher-{node}")), 1));
                isolate(&mut world, 0);
                arrive(&mut world, 1, "online at 1", last_words);
                lose(&mut world, first);
                link(&mut world, links);
                let got = watchers.map(|watcher| later(&mut world, watcher));
                assert_eq!(got[0], [last_words, "online at 1"], "{links:?}");
                assert_eq!(got[1..], [["online at 1"]; 2], "{links:?}");
                for node in 0..3 {
                    assert_eq!(shown(&mut world, node), ["online at 1"], "{links:?} {node}");
                }
            }
        }
    }
}

#[test]
fn a_sink_and_a_share_group_get_the_status_after_a_late_will_and_no_repeat_without_a_cut() {
    for (is_cut, is_will_first) in [(true, false), (true, true), (false, true)] {
        let mut world = World::with(3, |_| {});
        world.mesh();
        let first = arrive(&mut world, 0, "online at 0", "offline");
        let filters = vec![TopicFilter::new("status".to_owned()).unwrap()];
        let now = world.now();
        world.shard_mut(0).open_feed("sink/db", &FeedSpec { filters, ..FeedSpec::default() }, now);
        let worker = world.connect_to(2, v5("worker"));
        world.subscribe(worker, "$share/g/status", 1);
        if is_cut {
            isolate(&mut world, 0);
        }
        if is_will_first {
            lose(&mut world, first);
        }
        arrive(&mut world, 1, "online at 1", "offline");
        if !is_will_first {
            lose(&mut world, first);
        }
        world.pass(1_000);
        if is_cut {
            link(&mut world, [(0, 1), (0, 2)]);
        }
        let got = later(&mut world, worker);
        let entries = world.shard_mut(0).read_feed("sink/db", 0, 9, usize::MAX).unwrap();
        let stored: Vec<_> = entries.iter().map(|entry| entry.message.payload.clone()).collect();
        let expected = ["offline", "online at 1"];
        if is_cut {
            assert_eq!(stored, expected, "{is_will_first}");
            assert_eq!(got.last().unwrap(), "online at 1", "{is_will_first}: {got:?}");
        } else {
            assert_eq!(stored, ["offline"]);
            assert_eq!(got, expected);
        }
    }
}

#[test]
fn the_last_event_of_a_client_that_has_moved_during_a_cut_is_a_connect() {
    // The first connection is lost before the move, during the cut, or not at all.
    for (is_cut, lost_at, repeats) in
        [(true, 0, 0), (true, 1, 1), (true, 2, 1), (false, 0, 0), (false, 2, 0)]
    {
        for connect in [fleeting, v5] {
            let mut world = World::with(3, |_| {});
            world.mesh();
            let filters = ["connected", "disconnected"]
                .map(|it| TopicFilter::new(format!("$events/client_{it}")).unwrap());
            let spec = FeedSpec { filters: filters.to_vec(), ..FeedSpec::default() };
            let now = world.now();
            world.shard_mut(0).open_feed("sink/db", &spec, now);
            let first = world.connect_to(0, connect("lamp"));
            world.pass(1_000);
            world.sync();
            if is_cut {
                isolate(&mut world, 0);
            }
            if lost_at == 0 {
                lose(&mut world, first);
                world.pass(2_000);
            }
            world.connect_to(1, connect("lamp"));
            if lost_at == 1 {
                lose(&mut world, first);
            }
            world.pass(300);
            world.sync();
            world.pass(3_000);
            if is_cut {
                link(&mut world, [(0, 1), (0, 2)]);
            }
            world.pass(1_000);
            world.sync();
            let entries = world.shard_mut(0).read_feed("sink/db", 0, 9, usize::MAX).unwrap();
            let topics: Vec<_> = entries
                .iter()
                .map(|entry| &entry.message.topic["$events/client_".len()..])
                .collect();
            let expected = &["connected", "disconnected", "connected"][..2 + repeats];
            assert_eq!(topics, expected, "{is_cut} {lost_at} {}", connect("lamp").clean_start);
        }
    }
}

#[test]
fn the_mark_of_a_will_survives_restarts_and_a_third_node() {
    let mut world = World::with(3, |_| {});
    world.mesh();
    let first = arrive(&mut world, 0, "online at 0", "offline");
    isolate(&mut world, 0);
    world.unlink(1, 2);
    arrive(&mut world, 1, "online at 1", "offline");
    lose(&mut world, first);
    world.crash(0);
    world.link(0, 2);
    world.sync();
    world.unlink(0, 2);
    world.crash(2);
    assert_eq!(shown(&mut world, 2), ["offline"]);
    link(&mut world, [(1, 2), (0, 2)]);
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["online at 1"], "node {node}");
    }
}

#[test]
fn the_last_of_three_connections_has_the_last_word() {
    for is_gone in [false, true] {
        let mut world = World::with(3, |_| {});
        world.mesh();
        let first = arrive(&mut world, 0, "online at 0", "offline at 0");
        isolate(&mut world, 0);
        world.unlink(1, 2);
        let second = arrive(&mut world, 1, "online at 1", "offline at 1");
        world.disconnect(second);
        let third = arrive(&mut world, 2, "online at 2", "offline at 2");
        if is_gone {
            lose(&mut world, third);
        }
        lose(&mut world, first);
        // Node 1 overrules the will before it has the write of node 2.
        link(&mut world, [(0, 1), (1, 2)]);
        let last = if is_gone { "offline at 2" } else { "online at 2" };
        for node in 0..3 {
            assert_eq!(shown(&mut world, node), [last], "node {node}");
        }
    }
}

#[test]
fn a_will_yields_to_a_status_that_a_third_node_has_brought_before_its_connection() {
    let mut world = World::with(3, |_| {});
    world.mesh();
    let first = arrive(&mut world, 0, "online at 0", "offline");
    isolate(&mut world, 1);
    arrive(&mut world, 1, "online at 1", "offline");
    world.hold_lane(2, 0, Lane::Sync);
    world.relink(1, &[2]);
    world.release_some(|frame| matches!(frame, PeerFrame::Retained { .. }));
    assert_eq!(shown(&mut world, 0), ["online at 1"]);
    lose(&mut world, first);
    world.release_events();
    world.relink(1, &[0]);
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["online at 1"], "node {node}");
    }
}

#[test]
fn a_will_replaces_the_writes_that_its_node_knew() {
    for is_cut in [false, true] {
        let mut world = World::with(2, |_| {});
        world.join();
        let device = arrive(&mut world, 0, "online", "offline");
        let operator = world.connect_to(1, fleeting("operator"));
        world.pass(1_000);
        put(&mut world, operator, "status", "in service");
        let watcher = watch(&mut world, 1, fleeting("watcher"), 1);
        if is_cut {
            world.cut_link();
        }
        lose(&mut world, device);
        if is_cut {
            world.join();
        }
        assert_eq!(later(&mut world, watcher), ["offline"]);
        assert_eq!([0, 1].map(|node| shown(&mut world, node)), [["offline"]; 2]);
    }
}
