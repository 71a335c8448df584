//! Pasted rules on a node: Basic Ingest, templates, and the arguments of `republish`.

use outpost_node::Hooks;
use serde_json::json;

use super::{add, add_with, listener, next_json, put, reaches, status};
use crate::access::matrix::allow;
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::node::TestNode;

#[e2e]
async fn basic_ingest_reaches_only_its_rule_and_waits_over_a_restart() {
    let node = TestNode::start().await;
    let sum = "SELECT topic() AS topic, sum(t) AS t GROUP BY COUNTWINDOW(2)";
    add(node.http(), "ingest", sum, "out").await;
    add(node.http(), "other", "SELECT * FROM 'halls/#'", "out").await;
    add(node.http(), "events", "SELECT * FROM '$aws/events/job/#'", "out").await;
    let device = Client::connect(node.mqtt(), Options::v5("device")).await;
    device.publish("$aws/rules/events/$aws/events/job/a/completed", "{}", 1).await;
    device.publish("$aws/rules/ingest/halls/7", r#"{"t":1}"#, 1).await;
    let node = node.restart().await;
    let mut client = listener(node.mqtt(), "out").await;
    client.publish("$aws/rules/ingest/halls/8", r#"{"t":2}"#, 1).await;
    assert_eq!(next_json(&mut client).await, json!({ "topic": "halls/8", "t": 3 }));
    client.publish("$aws/rules/other", r#"{"t":4}"#, 1).await;
    assert_eq!(next_json(&mut client).await, json!({ "t": 4 }));
    assert_eq!(status(node.http(), "events").await["counts"]["fired"], 0);
    node.stop().await;
}

#[e2e]
async fn the_access_rules_judge_the_whole_topic_of_basic_ingest() {
    let acl =
        ["$aws/rules/ingest/halls/%c", "halls/#", "out"].map(|filter| allow("anonymous", filter));
    let node =
        TestNode::start_with(|config| config.security.acl = acl.into(), Hooks::default()).await;
    add(node.http(), "ingest", "SELECT topic(2) AS hall FROM 'halls/+'", "out").await;
    let mut client = listener(node.mqtt(), "out").await;
    assert!(client.try_publish("$aws/rules/ingest/halls/other", "{}", 1).await.is_err());
    client.publish("$aws/rules/ingest/halls/listener", "{}", 1).await;
    assert_eq!(next_json(&mut client).await, json!({ "hall": "listener" }));
    node.stop().await;
}

#[e2e]
async fn a_template_has_the_slashes_of_its_author_or_is_refused_at_load() {
    let node = TestNode::start().await;
    let mut client = listener(node.mqtt(), "out/#").await;
    add(node.http(), "renamed", "SELECT * FROM 'old/#'", "${replace(topic(), 'old/', 'out/new/')}")
        .await;
    add(node.http(), "joined", r#"SELECT concat('out/', payload) AS to FROM "ids""#, "${to}").await;
    for (topic, payload, expected) in
        [("old/hall/7", "1", "out/new/hall/7"), ("ids", "p7", "out/p7")]
    {
        client.publish(topic, payload, 1).await;
        assert_eq!(client.next_text().await.0, expected);
    }
    client.publish("ids", "p7/set", 1).await;
    reaches(node.http(), "joined", "/aside", 1).await;

    for (sql, dialect, topic, words) in [
        ("SELECT * FROM 'a/+'", "aws", "out/${topic(3)}", "fewer levels"),
        ("SELECT * FROM '$aws/things/+/shadow/get'", "aws", "${topic()}/copy", "begins with `$`"),
        ("SELECT * FROM 'a'", "aws", "${replace(id, '.', '/')}", "write each slash outside"),
        ("SELECT * FROM 'a'", "emqx", "out/${serial}", "selects no serial"),
        (
            "SELECT count(*) AS n FROM 'a' GROUP BY id, TUMBLINGWINDOW(ss, 1)",
            "aws",
            "out/${id}",
            "select id",
        ),
        ("SELECT * FROM '$events/message_acked'", "emqx", "${topic}", "needs a fixed part"),
        ("SELECT * FROM 'client.connected'", "emqx", "out", "$events/client_connected"),
    ] {
        let rule = json!({ "sql": sql, "dialect": dialect, "actions": [{ "publish": { "topic": topic } }] });
        let (status, answer) = put(node.http(), "never", &rule).await;
        assert!(status == 400 && answer.to_string().contains(words), "{topic}: {answer}");
    }
    node.stop().await;
}

#[e2e]
async fn qos_retain_and_properties_follow_their_templates() {
    let node = TestNode::start().await;
    let properties = json!({ "content_type": "${type}", "user": r#"{"site":"${clientid}"}"#, "response_topic": "${gone}" });
    let publish = json!({ "topic": "out", "qos": "${qos}", "retain": "${retain}", "payload": "${payload}", "properties": properties });
    let sql = r#"SELECT *, true AS retain, 'text/csv' AS type FROM "in""#;
    add_with(node.http(), "copy", sql, json!({ "publish": publish })).await;
    let facts = "SELECT qos() AS qos, get_mqtt_property('content_type') AS type, get_user_properties('site') AS site FROM 'out'";
    add(node.http(), "facts", facts, "facts").await;
    let mut client = listener(node.mqtt(), "facts").await;
    for qos in 0..3 {
        client.publish("in", "1;2", qos).await;
        assert_eq!(
            next_json(&mut client).await,
            json!({ "qos": qos, "type": "text/csv", "site": ["listener"] })
        );
    }
    client.subscribe("out", 1).await;
    assert_eq!(client.next_text().await, ("out".into(), "1;2".into()));
    node.stop().await;
}

#[e2e]
async fn a_disabled_export_is_added_as_disabled() {
    let node = TestNode::start().await;
    let rule = json!({ "sql": "SELECT t FROM 'a'", "disabled": true });
    assert_eq!(put(node.http(), "off", &rule).await.1["state"], "disabled");
    assert_eq!(http::post(node.http(), "/api/v1/rules/off/enable", "").await.1["state"], "running");
    node.stop().await;
}
