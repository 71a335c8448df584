//! A device reaches only its own jobs, and only the node publishes answers.

use outpost_node::Hooks;
use outpost_node::config::{Acl, BridgeDirection, Config};
use serde_json::json;

use super::{Aws, Thing};
use crate::bridges::brokers::{bridge, topic};
use crate::support::api::{Caller, add_key};
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::port::free_port;

/// The digest of the key `abc`.
const KEY: &str = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
const NOTIFY_NEXT: &str = "$aws/things/pump/jobs/notify-next";

#[e2e]
async fn a_device_reaches_only_its_own_jobs() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, format!("pump {KEY} device,pumps\nlamp {KEY} device\n"))
        .expect("written");
    let change = |config: &mut Config| {
        config.security.devices_file = Some(file.path().into());
        let filter = "$aws/things/%u/jobs/#".into();
        config.security.acl = vec![Acl { who: "role:device".into(), filter, ..Acl::default() }];
    };
    let node = TestNode::start_with(change, Hooks::default()).await;
    let aws = Aws::new(node.http(), "ci").await;
    assert_eq!(aws.try_create("a", "thinggroup/pumps", &json!({})).await.status, 200);

    let mut lamp =
        Thing::waiting(node.mqtt(), "lamp", Options::v5("pump").login("lamp", "abc")).await;
    assert!(lamp.client.try_subscribe(NOTIFY_NEXT, 1).await.is_err());
    assert!(lamp.client.try_publish("$aws/things/pump/jobs/start-next", "", 1).await.is_err());
    assert_eq!(lamp.report("a", "FAILED", "rejected").await["code"], "ResourceNotFound");
    let [lamp, pump] = ["lamp", "pump"].map(|name| Caller::basic(node.http(), name, "abc"));
    for (method, path) in [
        ("GET", "/things/pump/jobs"),
        ("GET", "/things/pump/jobs/a"),
        ("PUT", "/things/pump/jobs/$next"),
        ("POST", "/things/pump/jobs/a"),
        ("GET", "/jobs/a/job-document"),
    ] {
        assert_eq!(lamp.status(method, path).await, 403, "{method} {path}");
    }

    let viewer = Caller::bearer(node.http(), &add_key(node.http(), "reader --role viewer").await);
    assert_eq!(
        viewer.ask("GET", "/things/pump/jobs", "").await.body["queuedJobs"],
        json!([]),
        "it makes no offer"
    );
    let started = pump.ask("PUT", "/things/pump/jobs/%24next", "").await.body["execution"].take();
    assert_eq!((&started["versionNumber"], &started["jobDocument"]), (&json!(2), &json!("{}")));
    let done = pump.ask("POST", "/things/pump/jobs/a", r#"{"status":"SUCCEEDED"}"#).await;
    assert_eq!((done.status, done.body), (200, json!({})));
    assert_eq!(pump.status("GET", "/things/pump/jobs/a").await, 410);
    node.stop().await;
}

#[e2e]
async fn no_client_forges_an_answer_unless_the_topics_are_left_to_another_program() {
    let node = TestNode::start().await;
    let client = Client::connect(node.mqtt(), Options::v5("anyone")).await;
    for topic in [NOTIFY_NEXT, "$aws/things/pump/jobs/start-next/accepted"] {
        assert!(client.try_publish(topic, "{}", 1).await.is_err(), "{topic}");
        let (status, body) = http::post(node.http(), &format!("/topics/{topic}"), "{}").await;
        assert!(status == 400 && body.to_string().contains("jobs.serve_mqtt"), "{body}");
    }

    let node = node.restart_with(|config| config.jobs.serve_mqtt = Some(false)).await;
    let mut pump = Thing::waiting(node.mqtt(), "pump", Options::v5("pump")).await;
    pump.client.publish("$aws/things/pump/jobs/get", "", 1).await;
    pump.client.expect_only_own(NOTIFY_NEXT).await;
    node.stop().await;
}

#[e2e]
async fn a_bridge_that_brings_jobs_in_keeps_their_topics() {
    for (filter, is_bridged) in [
        ("$aws/things/pump/jobs/#", true),
        ("$aws/things/+/#", true),
        ("$aws/things/+/shadow/#", false),
        ("#", false),
    ] {
        let bridged = |config: &mut Config| {
            config.bridge = vec![bridge("aws", free_port(), topic(filter, BridgeDirection::In, 1))];
        };
        let node = TestNode::start_with(bridged, Hooks::default()).await;
        let client = Client::connect(node.mqtt(), Options::v5("anyone")).await;
        assert_eq!(client.try_publish(NOTIFY_NEXT, "{}", 1).await.is_ok(), is_bridged, "{filter}");
        node.stop().await;
    }
}
