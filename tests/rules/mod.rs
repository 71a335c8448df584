//! Rules on whole nodes.

mod backlog;
mod commands;
mod events;
mod failures;
mod held;
mod modules;
mod nodes;
mod once;
mod pasted;
mod remedies;
mod reserved;
mod shared;
mod state;
mod triggers;

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::client::{Client, Options};
use crate::support::{http, until};

async fn put(api: SocketAddr, name: &str, rule: &Value) -> (u16, Value) {
    http::ask(api, "PUT", &format!("/api/v1/rules/{name}"), &rule.to_string()).await
}

/// Adds a rule that publishes its results on `topic`.
async fn add(api: SocketAddr, name: &str, sql: &str, topic: &str) {
    add_with(api, name, sql, json!({ "publish": { "topic": topic } })).await;
}

async fn add_with(api: SocketAddr, name: &str, sql: &str, action: Value) {
    let dialect = if sql.contains("FROM \"") { "emqx" } else { "aws" };
    let (status, answer) =
        put(api, name, &json!({ "sql": sql, "dialect": dialect, "actions": [action] })).await;
    assert_eq!(status, 200, "{answer}");
}

async fn status(api: SocketAddr, name: &str) -> Value {
    http::get(api, &format!("/api/v1/rules/{name}")).await.1
}

/// Waits until a member of a rule's status has this value.
pub async fn reaches(api: SocketAddr, name: &str, pointer: &str, value: impl Into<Value>) {
    let value = value.into();
    let what = format!("{pointer} of rule {name} is {value}");
    until(&what, async || status(api, name).await.pointer(pointer) == Some(&value)).await;
}

async fn listener(mqtt: SocketAddr, filter: &str) -> Client {
    let client = Client::connect(mqtt, Options::v5("listener")).await;
    client.subscribe(filter, 1).await;
    client
}

async fn next_json(client: &mut Client) -> Value {
    serde_json::from_str(&client.next_text().await.1).expect("a result is JSON")
}
