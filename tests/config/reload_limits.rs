//! Limits and policies that change while a node runs.

use outpost_node::Hooks;
use outpost_node::config::{Listener, PolicyKind, ShadowPolicy};
use serde_json::json;

use crate::support::client::{Client, Options};
use crate::support::node::{TestNode, refusing_at};
use crate::support::{http, until};

#[e2e]
async fn a_higher_quota_frees_publishers_and_a_lower_one_drops_nothing() {
    let node = TestNode::start_with(|config| refusing_at(config, 2), Hooks::default()).await;
    let kept = || Client::connect(node.mqtt(), Options::v5("away").kept(600));
    let away = kept().await;
    away.subscribe("t", 1).await;
    away.disconnect().await;
    let publisher = Client::connect(node.mqtt(), Options::v5("publisher")).await;
    publisher.publish("t", "0", 1).await;
    publisher.publish("t", "1", 1).await;
    publisher.try_publish("t", "refused", 1).await.expect_err("the queue is full");

    let outcome = node.reload(|config| refusing_at(config, 100)).await;
    assert_eq!(outcome.changes.now, ["limits.queue_messages_max"]);
    for number in 2..10 {
        publisher.publish("t", &number.to_string(), 1).await;
    }
    node.reload(|config| refusing_at(config, 3)).await;
    publisher.try_publish("t", "refused", 1).await.expect_err("the queue is full again");
    node.reload(|config| config.limits.queue_full.clear()).await;
    let mut back = kept().await;
    for number in 0..10 {
        assert_eq!(back.next().await.payload, number.to_string());
    }
    node.stop().await;
}

#[e2e]
async fn the_limit_of_connections_applies_to_new_ones() {
    let node = TestNode::start_with(|c| c.limits.connections_max = Some(1), Hooks::default()).await;
    let connect = |id| Client::try_connect(node.mqtt(), Options::v5(id));
    let first = connect("first").await.expect("there is room");
    assert!(connect("second").await.is_err());
    let outcome = node.reload(|config| config.limits.connections_max = Some(9)).await;
    assert_eq!(outcome.changes.new_connections, ["limits.connections_max"]);
    let second = connect("second").await.expect("there is room now");
    node.reload(|config| config.limits.connections_max = Some(1)).await;
    assert!(connect("third").await.is_err());
    first.publish("t", "still here", 1).await;
    second.publish("t", "still here", 1).await;
    node.stop().await;
}

#[e2e]
async fn a_restarted_data_thread_keeps_reloaded_limits() {
    let node = TestNode::start().await;
    node.reload(|config| config.limits.subscriptions_max = 1).await;
    node.crash_data_thread().await;
    let connect = |id| Client::try_connect(node.mqtt(), Options::v5(id));
    until("the node serves again", async || connect("probe").await.is_ok()).await;
    let client = connect("client").await.expect("it serves");
    client.subscribe("a", 0).await;
    client.try_subscribe("b", 0).await.expect_err("one subscription is the limit");
    node.stop().await;
}

#[e2e]
async fn keys_that_need_a_restart_are_listed_and_keep_their_values() {
    let node = TestNode::start().await;
    let before = http::get(node.http(), "/healthz").await.1;
    assert_eq!(before["config_sha256"], before["config_disk_sha256"]);
    let outcome = node
        .reload(|config| {
            config.limits.receive_max = 1;
            config.listener.push(Listener { name: "more".into(), ..Listener::default() });
        })
        .await;
    assert_eq!(outcome.changes.restart, ["listener", "limits.receive_max"]);
    let after = http::get(node.http(), "/healthz").await.1;
    assert_eq!(after["config_sha256"], before["config_sha256"]);
    assert_ne!(after["config_sha256"], after["config_disk_sha256"]);
    assert_eq!(after["config_restart"], json!(["listener", "limits.receive_max"]));
    node.stop().await;
}

#[e2e]
async fn a_changed_policy_reaches_stored_shadows() {
    const SHADOW: &str = "/things/lamp/shadow";
    let node = TestNode::start().await;
    let desire =
        async || http::post(node.http(), SHADOW, r#"{"state":{"desired":{"on":1}}}"#).await.0;
    let delta = async || http::get(node.http(), SHADOW).await.1["state"]["delta"].clone();
    assert_eq!((desire().await, delta().await), (200, json!({ "on": 1 })));
    let policy = PolicyKind::ReportedOnly;
    let rule = ShadowPolicy { path: "on".into(), policy, ..ShadowPolicy::default() };
    node.reload(|config| config.shadows.policy.push(rule)).await;
    assert_ne!(desire().await, 200);
    until("the key has left the delta", async || delta().await.is_null()).await;

    let mut lamp = Client::connect(node.mqtt(), Options::v5("lamp")).await;
    lamp.subscribe("$aws/things/lamp/shadow/update/delta", 1).await;
    node.reload(|config| config.shadows.policy.clear()).await;
    assert!(lamp.next().await.payload.contains(r#""on":1"#));
    assert_eq!(desire().await, 200);
    node.stop().await;
}
