//! Rules that switch things. The unit's registers are the judge.

mod actors;
mod afar;
mod commands;
mod holds;
mod unit;

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::{http, until};

const SAFE: &str = "safe = { run = 0 }";

const FILL: &str = r#"SELECT VALUE CASE WHEN wired('plc/open') = 0 THEN 0 WHEN wired('plc/level') > 90 THEN 0
    WHEN wired('plc/level') < 20 THEN 1 END FROM "$timer/100ms""#;

fn holder(sql: &str) -> Value {
    json!({ "sql": sql, "actions": [{ "hold": { "output": "plc/run" } }] })
}

/// A rule that sends its `v`.
fn sender(sql: &str, topic: &str) -> Value {
    let publish = json!({ "topic": topic, "payload": "${v}" });
    json!({ "sql": sql, "dialect": "emqx", "actions": [{ "publish": publish }] })
}

async fn put(api: SocketAddr, name: &str, rule: &Value) -> (u16, Value) {
    http::ask(api, "PUT", &format!("/api/v1/rules/{name}"), &rule.to_string()).await
}

async fn add(api: SocketAddr, name: &str, rule: &Value) {
    let (status, answer) = put(api, name, rule).await;
    assert_eq!(status, 200, "{answer}");
}

async fn cause_of(api: SocketAddr, part: &str) -> Option<String> {
    let list = http::get(api, "/api/v1/problems").await.1;
    let found = list["problems"].as_array()?.iter().find(|problem| problem["part"] == part)?;
    found["cause"].as_str().map(str::to_owned)
}

async fn lists(api: SocketAddr, part: &str, words: &str) {
    let is_listed = async || cause_of(api, part).await.is_some_and(|cause| cause.contains(words));
    until(&format!("{part}: {words}"), is_listed).await;
}

async fn is_calm_about(api: SocketAddr, part: &str) {
    until(&format!("{part} is no problem"), async || cause_of(api, part).await.is_none()).await;
}

/// Waits until a rule has had some more evaluations, whatever their verdicts.
async fn evaluates(api: SocketAddr, rule: &str) {
    let count = async || {
        let status = http::get(api, &format!("/api/v1/rules/{rule}")).await.1;
        let verdicts = ["fired", "filtered", "empty"].map(|name| status["counts"][name].as_u64());
        verdicts.into_iter().flatten().sum::<u64>()
    };
    let before = count().await;
    until("the rule goes on", async || count().await >= before + 10).await;
}
