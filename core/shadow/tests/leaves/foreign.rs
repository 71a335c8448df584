//! A device gets only those parts of other nodes' messages that hold after the merge.

use outpost_shadow::{Event, Limits, RequestKind, Rules, ShadowKey};
use serde_json::{Value, json};

use super::unknown::greet;
use super::{A, HUB, fleet};
use crate::support::Net;

#[test]
fn the_loser_of_a_merge_is_left_out_whether_the_message_comes_before_or_after_it() {
    for is_early in [true, false] {
        let mut net = cut_off();
        desire(&mut net, HUB, &json!({"mode": "cloud"}));
        desire(&mut net, HUB, &json!({"mode": "cloud", "rate": 5, "old": null}));
        net.ask(HUB, &lamp(), RequestKind::Get, b"", None);
        desire(&mut net, A, &json!({"mode": "site"}));
        let [(topic, message)] = &heal(&mut net, is_early)[..] else { panic!("one message") };
        assert_eq!(*topic, lamp().topic("update/accepted"));
        assert_eq!(message["state"], json!({"desired": {"rate": 5, "old": null}}));
        let has_metadata = |key: &str| message["metadata"]["desired"].get(key).is_some();
        assert_eq!(["mode", "rate"].map(has_metadata), [false, true]);
    }
}

#[test]
fn a_delete_arrives_only_if_the_shadow_stays_deleted() {
    for (is_early, survives) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut net = cut_off();
        desire(&mut net, HUB, &json!({"rate": 5}));
        net.ask(HUB, &lamp(), RequestKind::Delete, b"", None);
        if survives {
            desire(&mut net, A, &json!({"mode": "site"}));
        }
        let topics: Vec<String> = heal(&mut net, is_early).into_iter().map(|it| it.0).collect();
        assert_eq!(topics, (!survives).then(|| lamp().topic("delete/accepted")).as_slice());
    }
}

#[test]
fn an_answer_that_overtakes_its_change_waits_for_it() {
    let mut net = cut_off();
    heal(&mut net, false);
    let message = json!({"state": {"desired": {"rate": 5}}, "version": 2, "clientToken": "t"});
    arrive(&mut net, &lamp().topic("update/accepted"), &message);
    assert_eq!(for_device(&mut net), []);
    desire(&mut net, HUB, &json!({"rate": 5}));
    assert_eq!(for_device(&mut net), [(lamp().topic("update/accepted"), message)]);
}

#[test]
fn waiting_messages_are_bounded_and_odd_ones_are_dropped() {
    let mut net = cut_off();
    let topic = lamp().topic("update/accepted");
    for odd in [json!([1]), json!({"state": 1}), json!({"state": {"desired": {"old": {"a": 1}}}})] {
        arrive(&mut net, &topic, &odd);
    }
    (0..5).for_each(|_| arrive(&mut net, &topic, &json!("x".repeat(1_000_000))));
    assert_eq!(net.nodes[A].service.stats().outdated, 1);
    assert_eq!(heal(&mut net, false), []);
    assert_eq!(net.nodes[A].service.stats().outdated, 8);
}

fn lamp() -> ShadowKey {
    ShadowKey::classic("a-lamp")
}

fn cut_off() -> Net {
    let mut net = fleet(&Limits::default(), &Rules::default());
    desire(&mut net, A, &json!({"mode": "first", "old": 1}));
    net.cut(HUB, A);
    net.forget_published();
    net
}

fn desire(net: &mut Net, node: usize, values: &Value) {
    net.now_ms += 1_000;
    net.update(node, &lamp(), &json!({"state": {"desired": values}}));
    net.settle();
}

/// All that the hub has published arrives at the leaf, before or after the shadows. Returns what the device gets.
fn heal(net: &mut Net, is_early: bool) -> Vec<(String, Value)> {
    net.settle();
    let queued = std::mem::take(&mut net.nodes[HUB].published);
    greet(net, A);
    if !is_early {
        net.settle();
    }
    queued.iter().for_each(|(topic, message)| arrive(net, topic, message));
    for_device(net)
}

fn arrive(net: &mut Net, topic: &str, message: &Value) {
    let now = net.now(A);
    net.nodes[A].service.handle_foreign("a-lamp", topic, message.to_string().as_bytes(), now);
    net.drain(A);
}

fn for_device(net: &mut Net) -> Vec<(String, Value)> {
    net.settle();
    let message = |event| match event {
        Event::ForDevice { topic, payload, .. } => {
            Some((topic, serde_json::from_slice(&payload).unwrap()))
        }
        _ => None,
    };
    net.nodes[A].events.drain(..).filter_map(message).collect()
}
