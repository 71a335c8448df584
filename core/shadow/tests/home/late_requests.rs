//! Forwarded requests that come too late or too early.

use outpost_shadow::{Limits, RequestKind, Rules};
use serde_json::{Value, json};

use super::{answer, lamp, pair};
use crate::support::Net;

fn level(level: u8) -> Value {
    json!({"state": {"desired": {"level": level}}})
}

/// The home knows the clock of node 1, with an error.
fn with_clock_error(error_ms: u64) -> Net {
    let mut net = pair(&Rules::default());
    let (peer, now) = (net.nodes[1].id, net.now(0));
    net.nodes[0].hub.peer_clock(peer, now.wall_ms + error_ms, now);
    net
}

#[test]
fn a_request_that_waited_at_a_paused_home_does_not_undo_later_writes() {
    let mut net = with_clock_error(0);
    net.update(1, &lamp(), &level(1));
    let unread = net.wire.remove(&(1, 0)).expect("the request is forwarded");
    let (home, now) = (net.nodes[0].id, net.now(1));
    net.nodes[1].hub.peer_down(home, now);
    net.now_ms += 1_000;
    net.update(1, &lamp(), &level(2));
    net.now_ms += 20_000;
    net.wire.insert((1, 0), unread);
    net.settle();
    net.cut(0, 1);
    net.connect(0, 1);
    net.settle();
    for node in [0, 1] {
        let (_, document) = answer(&mut net, node, RequestKind::Get, &json!({}));
        assert_eq!(document["state"]["desired"]["level"], 2, "node {node}");
    }
}

#[test]
fn the_home_decides_also_when_the_clocks_have_drifted_apart() {
    let mut net = with_clock_error(10_000);
    let (status, accepted) = answer(&mut net, 1, RequestKind::Update, &level(1));
    assert_eq!((status, &accepted["version"]), (200, &json!(2)));
}

#[test]
fn a_delete_that_overtakes_the_shadow_of_a_cut_deletes_it() {
    for node in [0, 1] {
        let mut net = Net::meshed(2, &Limits::default());
        net.cut(0, 1);
        net.update(node, &lamp(), &level(1));
        net.settle();
        net.connect(0, 1);
        assert_eq!(answer(&mut net, node, RequestKind::Delete, &json!({})).0, 200, "node {node}");
        assert_eq!(answer(&mut net, 1 - node, RequestKind::Get, &json!({})).0, 404);
    }
}

#[test]
fn a_request_that_overtakes_the_writes_of_a_cut_gets_a_higher_version_than_these() {
    let mut net = pair(&Rules::default());
    net.cut(0, 1);
    let apart = [1, 2].map(|n| answer(&mut net, 1, RequestKind::Update, &level(n)).1);
    net.connect(0, 1);
    while net.sync_one(0) | net.sync_one(1) {}
    // Node 1 has the hello of the home, and its backlog waits for the disk.
    net.deliver_one(0, 1);
    let (status, accepted) = answer(&mut net, 1, RequestKind::Update, &level(3));
    assert_eq!(status, 200);
    assert!(accepted["version"].as_u64() > apart[1]["version"].as_u64(), "{accepted}");
    net.assert_equal("after the heal");
}

/// Node 1 sends two updates a second apart. The home has both by then, and node 1 has read no answer.
fn with_two_unanswered(home_pause_ms: u64) -> Net {
    let mut net = with_clock_error(0);
    net.update(1, &lamp(), &level(1));
    net.now_ms += 1_000;
    net.update(1, &lamp(), &level(2));
    net.now_ms += home_pause_ms;
    while net.deliver_one(1, 0) | net.sync_one(0) {}
    net
}

#[test]
fn an_update_that_times_out_does_not_undo_the_next_one() {
    // The home refuses the first update after the longer pause. Node 1 looks at the time before the answers, or after them.
    for (home_pause_ms, ticks_first) in [(0, true), (1_500, true), (1_500, false)] {
        let mut net = with_two_unanswered(home_pause_ms);
        net.now_ms += 1_500 - home_pause_ms;
        if ticks_first {
            net.tick(1);
        }
        net.settle();
        net.assert_equal("after the timeout");
        assert_eq!(net.state(0, &lamp()).0["desired"]["level"], 2, "{home_pause_ms} {ticks_first}");
    }
}

#[test]
fn an_update_that_is_sent_again_does_not_undo_the_next_one() {
    // By the home's clock, only the first update is late.
    let mut net = with_clock_error(1_500);
    net.update(1, &lamp(), &level(1));
    net.now_ms += 1_000;
    net.update(1, &lamp(), &level(2));
    net.settle();
    assert_eq!(net.state(0, &lamp()).0["desired"]["level"], 2);
}

#[test]
fn a_home_that_pauses_for_little_more_than_the_timeout_undoes_no_accepted_update() {
    let mut net = with_clock_error(0);
    for n in 1..=8 {
        net.update(1, &lamp(), &level(n));
        net.now_ms += 300;
        net.tick(1);
        while net.sync_one(1) {}
    }
    let accepted = net.take_published(1, "update/accepted");
    assert_eq!(accepted.len(), 2, "the home may still execute the other updates");
    net.settle();
    net.assert_equal("after the pause");
    assert_eq!(net.state(0, &lamp()).0["desired"]["level"], 8);
    assert_eq!(net.take_published(1, "update/accepted").len(), 6);
}
