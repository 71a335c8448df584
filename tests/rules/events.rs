//! The events of EMQX and AWS IoT, with their columns.

use outpost_node::Hooks;
use serde_json::{Value, json};

use super::{add, listener, next_json, put, reaches};
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::node::TestNode;

#[e2e]
async fn each_column_that_a_rule_may_name_is_in_its_event() {
    let node = TestNode::start().await;
    let mut client = listener(node.mqtt(), "seen/#").await;
    let events = [
        "client_check_authn_complete",
        "client_connected",
        "client_connack",
        "client_check_authz_complete",
        "session_subscribed",
        "message_delivered",
        "message_acked",
        "message_dropped",
        "session_unsubscribed",
        "client_disconnected",
    ];
    let mut columns = std::collections::BTreeMap::new();
    for event in events {
        let rule = json!({ "sql": format!(r#"SELECT nothing FROM "$events/{event}""#), "dialect": "emqx" });
        let (status, refusal) = put(node.http(), event, &rule).await;
        let list = refusal
            .to_string()
            .split_once("its columns are ")
            .unwrap()
            .1
            .split('"')
            .next()
            .unwrap()
            .to_owned();
        assert_eq!(status, 400);
        let sql = format!(r#"SELECT {list} FROM "$events/{event}" WHERE clientid = 'pump'"#);
        add(node.http(), event, &sql, &format!("seen/{event}")).await;
        columns.insert(format!("seen/{event}"), Value::Null);
    }
    let pump = &mut Client::connect(node.mqtt(), Options::v5("pump")).await;
    pump.subscribe("cmd", 1).await;
    pump.publish("cmd", r#"{"on":true}"#, 1).await;
    pump.next().await;
    pump.publish("nowhere", "1", 1).await;
    pump.unsubscribe("cmd").await;
    Client::connect(node.mqtt(), Options::v5("pump")).await.disconnect().await;
    while columns.values().any(Value::is_null) {
        let (topic, text) = client.next_text().await;
        let result: Value = serde_json::from_str(&text).unwrap();
        let missing = result.as_object().unwrap().iter().filter(|(_, value)| value.is_null());
        // The mark is only in the events of a node whose date is uncertain, and `repeated` only in a repeat.
        let optional = ["mountpoint", "time_uncertain", "repeated"];
        let missing: Vec<_> = missing
            .filter(|(name, _)| !name.ends_with("username") && !optional.contains(&name.as_str()))
            .collect();
        assert!(missing.is_empty(), "{topic}: {missing:?}");
        columns.insert(topic, result);
    }
    assert_eq!(columns["seen/message_acked"]["payload"], r#"{"on":true}"#);
    assert_eq!(columns["seen/message_dropped"]["topic"], "nowhere");
    assert_eq!(columns["seen/session_unsubscribed"]["qos"], 1);
    node.stop().await;
}

#[e2e]
async fn the_report_of_a_delivery_causes_no_further_report_also_after_a_restart() {
    let node = TestNode::start().await;
    let sql = r#"SELECT from_clientid AS sender, payload.n AS n FROM "$events/message/delivered""#;
    add(node.http(), "sent", sql, "seen/${topic}").await;
    let node = node.restart().await;
    let mut client = listener(node.mqtt(), "#").await;
    for n in 0..3 {
        client.publish("a", &json!({ "n": n }).to_string(), n % 2).await;
        assert_eq!(client.next_text().await.0, "a");
        assert_eq!(next_json(&mut client).await, json!({ "sender": "listener", "n": n }));
    }
    reaches(node.http(), "sent", "/counts/own_results", 3).await;
    node.stop().await;
}

#[e2e]
async fn a_full_queue_and_a_refused_client_have_their_events() {
    let node =
        TestNode::start_with(|config| config.limits.queue_messages_max = Some(2), Hooks::default())
            .await;
    let mut client = listener(node.mqtt(), "seen").await;
    let sql = r#"SELECT clientid, reason, reason_code FROM "$events/delivery_dropped", "$events/client_connack"
        WHERE reason = 'queue_full' OR reason_code = 'not_authorized'"#;
    let away = Client::connect(node.mqtt(), Options::v5("away").kept(60)).await;
    away.subscribe("cmd", 1).await;
    away.disconnect().await;
    add(node.http(), "lost", sql, "seen").await;
    for _ in 0..3 {
        client.publish("cmd", "1", 1).await;
    }
    assert_eq!(
        next_json(&mut client).await,
        json!({ "clientid": "away", "reason": "queue_full", "reason_code": null })
    );
    assert!(Client::try_connect(node.mqtt(), Options::v5("$feed/x")).await.is_err());
    assert_eq!(next_json(&mut client).await["clientid"], "$feed/x");
    node.stop().await;
}

#[e2e]
async fn jobs_and_subscriptions_have_the_events_of_aws() {
    let node = TestNode::start().await;
    let mut client = listener(node.mqtt(), "seen").await;
    let sql = "SELECT topic() AS topic, status, thingArn, topics FROM '$aws/events/jobExecution/#', \
        '$aws/events/job/+/+', '$aws/events/subscriptions/subscribed/pump'";
    add(node.http(), "jobs", sql, "seen").await;
    let pump = Client::connect(node.mqtt(), Options::v5("pump")).await;
    pump.subscribe("a/#", 1).await;
    assert_eq!(next_json(&mut client).await["topics"], json!(["a/#"]));

    let job =
        json!({ "targets": ["arn:aws:iot:local:0:thing/pump"], "document": "{}" }).to_string();
    assert_eq!(http::ask(node.http(), "PUT", "/jobs/wash", &job).await.0, 200);
    pump.publish("$aws/things/pump/jobs/start-next", "{}", 1).await;
    pump.publish("$aws/things/pump/jobs/wash/update", r#"{"status":"SUCCEEDED"}"#, 1).await;
    let thing = "arn:aws:iot:local:000000000000:thing/pump";
    assert_eq!(
        next_json(&mut client).await,
        json!({ "topic": "$aws/events/jobExecution/wash/succeeded", "status": "SUCCEEDED", "thingArn": thing })
    );
    assert_eq!(next_json(&mut client).await["topic"], "$aws/events/job/wash/completed");
    http::ask(node.http(), "DELETE", "/jobs/wash", "").await;
    assert_eq!(next_json(&mut client).await["status"], "DELETED");
    node.stop().await;
}
