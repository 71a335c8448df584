//! The state of rules: over crashes, replacements and removals.

use serde_json::json;

use super::{add, listener, next_json, reaches, status};
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::outpost::Dev;

const SUM: &str = "SELECT count(*) AS n, sum(v) AS total FROM 'in' GROUP BY COUNTWINDOW(200)";

#[e2e]
async fn after_kill_9_each_accepted_message_counts_once() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Dev::start(data.path()).await;
    add(node.http, "sum", SUM, "out").await;
    for part in 0..4 {
        let device = Client::connect(node.mqtt, Options::v5("device")).await;
        for v in 1..=49 {
            device.publish("in", &json!({ "v": part * 49 + v }).to_string(), 1).await;
        }
        node.process.kill_9().await;
        node = Dev::start(data.path()).await;
    }
    let mut client = listener(node.mqtt, "out").await;
    for v in 197..=200 {
        client.publish("in", &json!({ "v": v }).to_string(), 1).await;
    }
    assert_eq!(next_json(&mut client).await, json!({ "n": 200, "total": 20_100 }));
}

#[e2e]
async fn a_window_closes_by_itself_also_after_a_crash_of_the_data_thread() {
    let node = TestNode::start().await;
    add(
        node.http(),
        "sum",
        "SELECT sum(v) AS total FROM 'in' GROUP BY TUMBLINGWINDOW(ss, 1)",
        "out",
    )
    .await;
    let client = Client::connect(node.mqtt(), Options::v5("reader").kept(60)).await;
    client.subscribe("out", 1).await;
    client.disconnect().await;
    for v in [1, 10, 100] {
        http::post(node.http(), "/api/v1/publish?topic=in&qos=1", &json!({ "v": v }).to_string())
            .await;
    }
    node.crash_data_thread().await;
    let mut connected = None;
    crate::support::until("the node serves again", async || {
        connected = Client::try_connect(node.mqtt(), Options::v5("reader").kept(60)).await.ok();
        connected.is_some()
    })
    .await;
    let mut client = connected.unwrap();
    let mut total = 0;
    while total < 111 {
        total += next_json(&mut client).await["total"].as_u64().unwrap();
    }
    assert_eq!(total, 111);
    reaches(node.http(), "sum", "/state_keys", 0).await;
    node.stop().await;
}

#[e2e]
async fn state_survives_new_actions_and_a_restart_but_not_new_sql_or_a_removal() {
    const LAG: &str = "SELECT v, lag(v) AS before FROM 'in'";
    let mut node = TestNode::start().await;
    let check = async |node: &TestNode, v: u32, before: Option<u32>| {
        let mut client = listener(node.mqtt(), "out/#").await;
        client.publish("in", &json!({ "v": v }).to_string(), 1).await;
        let result = next_json(&mut client).await;
        assert_eq!((&result["v"], &result["before"]), (&json!(v), &json!(before)));
    };
    add(node.http(), "lag", LAG, "out/a").await;
    check(&node, 1, None).await;
    add(node.http(), "lag", LAG, "out/b").await;
    check(&node, 2, Some(1)).await;

    http::post(node.http(), "/api/v1/rules/lag/disable", "").await;
    node = node.restart().await;
    assert_eq!(status(node.http(), "lag").await["state"], "disabled");
    listener(node.mqtt(), "none").await.publish("in", r#"{"v":99}"#, 1).await;
    http::post(node.http(), "/api/v1/rules/lag/enable", "").await;
    check(&node, 3, Some(2)).await;

    add(node.http(), "lag", &format!("{LAG} WHERE v > 0"), "out/b").await;
    check(&node, 4, None).await;
    http::ask(node.http(), "DELETE", "/api/v1/rules/lag", "").await;
    add(node.http(), "lag", &format!("{LAG} WHERE v > 0"), "out/b").await;
    node = node.restart().await;
    check(&node, 5, None).await;
    node.stop().await;
}

#[e2e]
async fn each_message_meets_exactly_one_version_while_a_rule_is_replaced() {
    let node = TestNode::start().await;
    let version = async |number: u32| {
        add(node.http(), "r", &format!("SELECT v, {number} AS version FROM 'in'"), "out").await
    };
    version(0).await;
    let mut client = listener(node.mqtt(), "out").await;
    let device = Client::connect(node.mqtt(), Options::v5("device")).await;
    let mut last = 0;
    for number in 1..=5 {
        let publish = async {
            for v in 0..20 {
                device.publish("in", &json!({ "v": v }).to_string(), 1).await;
            }
        };
        tokio::join!(publish, version(number));
        for v in 0..20 {
            let result = next_json(&mut client).await;
            assert_eq!(result["v"], v);
            assert!(
                result["version"].as_u64() >= Some(last.max(u64::from(number) - 1)),
                "{result}"
            );
            last = result["version"].as_u64().unwrap();
        }
    }
    node.stop().await;
}

#[e2e]
async fn more_devices_than_fit_in_memory_have_exact_windows_and_series_over_a_restart() {
    const DEVICES: u64 = 300;
    let sql = "SELECT d, sum(v) AS total, lag(v) OVER (PARTITION BY d) AS before FROM 'in' GROUP BY d, COUNTWINDOW(3)";
    let mut node = TestNode::start().await;
    add(node.http(), "sum", sql, "out").await;
    for v in [1, 10] {
        node.reload(|config| config.rules.state_keys_max = 7).await;
        let device = Client::connect(node.mqtt(), Options::v5("device")).await;
        for d in 0..DEVICES {
            device.publish("in", &json!({ "d": d, "v": v + d }).to_string(), 1).await;
        }
        reaches(node.http(), "sum", "/queued", 0).await;
        node = node.restart().await;
    }
    let mut client = listener(node.mqtt(), "out").await;
    for d in 0..DEVICES {
        client.publish("in", &json!({ "d": d, "v": 100 }).to_string(), 1).await;
        let result = json!({ "d": d, "total": 111 + 2 * d, "before": 10 + d });
        assert_eq!(next_json(&mut client).await, result);
    }
    node.stop().await;
}

#[e2e]
async fn a_full_state_sets_new_keys_aside_and_goes_on_with_the_others() {
    let node = TestNode::start().await;
    node.reload(|config| {
        config.rules.state_bytes_max = 1_024;
        config.rules.state_disk_bytes_max = 1_024;
    })
    .await;
    let sql = "SELECT d FROM 'in' WHERE lag(d) OVER (PARTITION BY d) >= 0";
    add(node.http(), "again", sql, "out").await;
    let mut client = listener(node.mqtt(), "out").await;
    for d in (0..20).chain([0]) {
        client.publish("in", &json!({ "d": d }).to_string(), 1).await;
    }
    assert_eq!(next_json(&mut client).await, json!({ "d": 0 }));
    let rule = status(node.http(), "again").await;
    let refused = 20 - rule["state_keys"].as_u64().unwrap();
    assert!(refused > 0 && rule["aside"] == refused && rule["counts"]["state_refused"] == refused);
    assert!(rule["last_error"].as_str().unwrap().contains("rules.state_disk_bytes_max"));
    node.stop().await;
}

#[e2e]
async fn new_sql_reports_the_open_windows_as_partial_and_sends_no_command() {
    let node = TestNode::start().await;
    let actions = ["out/pump/set", "out/sum"].map(|topic| json!({ "publish": { "topic": topic } }));
    let rule = json!({ "sql": SUM, "dialect": "aws", "actions": actions });
    assert_eq!(super::put(node.http(), "sum", &rule).await.0, 200);
    let mut client = listener(node.mqtt(), "out/#").await;
    for v in [1, 2] {
        client.publish("in", &json!({ "v": v }).to_string(), 1).await;
    }
    reaches(node.http(), "sum", "/counts/collected", 2).await;
    add(node.http(), "sum", "SELECT v FROM 'in'", "out/new").await;
    client.publish("in", r#"{"v":4}"#, 1).await;
    let partial = r#"{"n":2,"total":3,"partial":true}"#;
    assert_eq!(<[String; 2]>::from(client.next_text().await), ["out/sum", partial]);
    assert_eq!(next_json(&mut client).await, json!({ "v": 4 }));
    assert_eq!(status(node.http(), "sum").await["counts"]["windows_partial"], 1);
    node.stop().await;
}
