//! Rules that run on one node for the whole cluster, and rules whose node is gone.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::shared::in_pool;
use super::{listener, next_json, put, reaches, status};
use crate::clusters::messages::{Member, Site, interest_is_known, linked, start};
use crate::support::client::{Client, Options};
use crate::support::outpost::{Finished, command, finish};
use crate::support::{http, until};

/// Without `OVER`, the rule follows each client, so it needs the client ids of other nodes.
const RISE: &str =
    "SELECT temp, clientid() AS id FROM 'plant/+' WHERE temp > 35 AND changed(temp > 35)";

const COPY: &str = "SELECT n FROM 'plant/+'";

#[e2e]
async fn one_node_follows_a_sensor_over_all_nodes_and_hands_its_state_over_when_it_stops() {
    let site = Site::new();
    let mut nodes = three(&site, 60).await;
    add_once(&nodes, "hot", RISE).await;
    let runner = nodes.remove(runner_among(&nodes, "hot").await);
    let mut alarms = subscriber(&nodes[0], &runner).await;
    for (count, (node, temp)) in (1..).zip([(&nodes[0], 40), (&nodes[1], 41), (&runner, 20)]) {
        report(node.mqtt(), &json!({ "temp": temp })).await;
        evaluated(runner.http(), "hot", count).await;
    }
    report(nodes[1].mqtt(), &json!({ "temp": 42 })).await;
    for temp in [40, 42] {
        assert_eq!(next_json(&mut alarms).await, json!({ "temp": temp, "id": "oven" }));
    }

    let config = runner.stop().await;
    for temp in [43, 21, 44] {
        report(nodes[1].mqtt(), &json!({ "temp": temp })).await;
    }
    assert_eq!(next_json(&mut alarms).await["temp"], 44, "43 is no rise");
    reaches(start(config).await.http(), "hot", "/state", "elsewhere").await;
}

#[e2e]
async fn a_site_runs_the_rule_while_the_pool_is_away_gives_it_back_and_each_message_fires_once() {
    let site = Site::new();
    let cloud = start(in_pool(site.config("cloud", &[]))).await;
    let mut config = site.config("north", &[&cloud]);
    config.rules.takeover_s = 1;
    let nodes = [cloud, start(config).await];
    let [cloud, north] = &nodes;
    let mut results = subscriber(north, cloud).await;
    add_once(&nodes, "copy", COPY).await;
    assert_eq!(runner_among(&nodes, "copy").await, 0, "only the cloud is in the pool");

    let [cloud, north] = nodes;
    let cloud = cloud.stop().await;
    for n in 0..21 {
        report(north.mqtt(), &json!({ "n": n })).await;
    }
    for n in 0..21 {
        assert_eq!(next_json(&mut results).await["n"], n);
    }

    let nodes = [start(cloud).await, north];
    assert_eq!(runner_among(&nodes, "copy").await, 0);
    for (node, n) in nodes.iter().zip(21..) {
        report(node.mqtt(), &json!({ "n": n })).await;
        assert_eq!(next_json(&mut results).await["n"], n);
    }
}

#[e2e]
async fn a_drained_node_gives_the_rule_away_with_its_open_window() {
    let site = Site::new();
    let nodes = three(&site, 60).await;
    let sql = "SELECT count(*) AS n FROM 'plant/+' GROUP BY COUNTWINDOW(4)";
    add_once(&nodes, "count", sql).await;
    let first = runner_among(&nodes, "count").await;
    let other = &nodes[(first + 1) % 3];
    let mut results = subscriber(other, &nodes[first]).await;
    for _ in 0..3 {
        report(other.mqtt(), &json!({})).await;
    }
    evaluated(nodes[first].http(), "count", 3).await;
    assert_eq!(http::post(nodes[first].http(), "/api/v1/redirect?to=x:1883", "").await.0, 200);
    reaches(nodes[first].http(), "count", "/state", "elsewhere").await;
    assert_ne!(runner_among(&nodes, "count").await, first);
    report(other.mqtt(), &json!({})).await;
    assert_eq!(next_json(&mut results).await["n"], 4);
    reaches(nodes[first].http(), "count", "/state_keys", 0).await;
}

#[e2e]
async fn a_timer_ticks_on_one_node_and_moves_at_once_when_that_node_stops() {
    let site = Site::new();
    let mut nodes = three(&site, 3_600).await;
    add_once(&nodes, "tick", "SELECT timestamp FROM '$timer/100ms'").await;
    let runner = nodes.remove(runner_among(&nodes, "tick").await);
    let mut ticks = subscriber(&nodes[0], &runner).await;
    let mut last_ms = 0;
    let mut expect_ticks = async |count| {
        for _ in 0..count {
            let tick_ms = next_json(&mut ticks).await["timestamp"].as_u64().unwrap();
            assert!(std::mem::replace(&mut last_ms, tick_ms) < tick_ms, "a tick came twice");
        }
    };
    expect_ticks(5).await;
    runner.stop().await;
    let heir = &nodes[runner_among(&nodes, "tick").await];
    let fired = async || status(heir.http(), "tick").await["counts"]["fired"].as_u64() > Some(5);
    until("the heir ticks", fired).await;
    expect_ticks(5).await;
}

#[e2e]
async fn a_shadow_change_on_any_node_fires_once() {
    let site = Site::new();
    let nodes = three(&site, 60).await;
    let sql = "SELECT current.state.reported.n AS n FROM '$aws/things/+/shadow/update/documents'";
    add_once(&nodes, "changes", sql).await;
    let runner = &nodes[runner_among(&nodes, "changes").await];
    let mut results = subscriber(&nodes[0], runner).await;
    for (node, n) in nodes.iter().chain(&nodes).zip(0..) {
        let update = json!({ "state": { "reported": { "n": n } } }).to_string();
        http::post(node.http(), &format!("/things/t{n}/shadow"), &update).await;
        assert_eq!(next_json(&mut results).await["n"], n);
    }
}

#[e2e]
async fn the_loss_of_the_runner_itself_is_one_event_for_its_rule() {
    let site = Site::new();
    let mut nodes = three(&site, 1).await;
    add_once(
        &nodes,
        "nodes",
        "SELECT event, name FROM '$events/+' WHERE startswith(event, 'node.')",
    )
    .await;
    let runner = nodes.remove(runner_among(&nodes, "nodes").await);
    let mut events = subscriber(&nodes[0], &nodes[1]).await;
    let config = runner.stop().await;
    let name = config.node.name.clone();
    assert_eq!(next_json(&mut events).await, json!({ "event": "node.down", "name": name }));
    let _back = start(config).await;
    assert_eq!(next_json(&mut events).await, json!({ "event": "node.up", "name": name }));
}

#[e2e]
async fn the_commands_point_to_once_and_name_the_runner_and_a_node_that_is_gone() {
    let site = Site::new();
    let mut nodes = three(&site, 60).await;
    let api = nodes[0].http();
    let add = async |name: &str, sql: &str, flags: &[&str]| {
        let add = ["rule", "add", name, "--dialect", "aws", "--publish", "out", "--sql", sql];
        outpost(api, &[&add[..], flags].concat()).await.stdout
    };
    assert!(add("hot", RISE, &[]).await.contains("with --once"));
    let tick = "SELECT 1 AS n FROM '$timer/1d'";
    assert!(add("tick", tick, &[]).await.contains("it runs once in the cluster"));
    assert!(add("ticks", tick, &["--on", "a,b"]).await.contains("with --once"));
    assert!(!add("copy", COPY, &[]).await.contains("--once"));
    assert!(!add("local", RISE, &["--on", "c"]).await.contains("--once"));
    add("all", COPY, &["--on", "c", "--cluster"]).await;
    outpost(api, &["rule", "set", "hot", "--once", "--on", "b"]).await;
    reaches(api, "hot", "/runner", "b").await;
    assert!(outpost(api, &["rule", "ls"]).await.stdout.contains("b (once)"));
    assert!(outpost(api, &["rule", "show", "hot"]).await.stdout.contains("now on b"));
    let stored = &status(api, "hot").await["versions"][1]["rule"];
    assert_eq!(stored["nodes"], json!(["once:b"]), "a node of an earlier release leaves it alone");
    assert_eq!(stored.get("once"), None);

    nodes.remove(2).stop().await;
    let level_of = async |message: &str| {
        let status = outpost(api, &["status", "--json"]).await.stdout;
        let status: Value = serde_json::from_str(&status).unwrap();
        let is_it = |one: &&Value| one["message"].as_str().unwrap().starts_with(message);
        status["findings"].as_array().unwrap().iter().find(is_it).map(|one| one["level"].clone())
    };
    reaches(api, "local", "/absent_nodes", json!(["c"])).await;
    let is_error = async |message| level_of(message).await == Some("error".into());
    until("a problem", async || is_error("rule all: its node c is not reachable").await).await;
    assert_eq!(level_of("rule local: its node c is not reachable").await, Some("warning".into()));
    forget(&nodes, "c").await;
    until("a problem", async || is_error("rule local: its node c is forgotten").await).await;
}

async fn three(site: &Site, takeover_s: usize) -> Vec<Member> {
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let mut config = site.config(name, &nodes.iter().collect::<Vec<_>>());
        config.rules.takeover_s = takeover_s;
        nodes.push(start(config).await);
    }
    linked(&nodes.iter().collect::<Vec<_>>()).await;
    nodes
}

async fn add_once(nodes: &[Member], name: &str, sql: &str) {
    let actions = json!([{ "publish": { "topic": "out" } }]);
    let rule = json!({ "sql": sql, "dialect": "aws", "actions": actions, "once": true });
    let (code, answer) = put(nodes[0].http(), name, &rule).await;
    assert_eq!(code, 200, "{answer}");
}

/// Waits until one of these nodes runs the rule and the others follow it.
pub(super) async fn runner_among(nodes: &[Member], name: &str) -> usize {
    let mut runner = None;
    until("the nodes agree on a runner", async || {
        let mut all = Vec::new();
        for node in nodes {
            all.push(status(node.http(), name).await);
        }
        runner = all.iter().position(|one| one["state"] == "running");
        runner.is_some() && all.iter().all(|one| one["runner"] == all[0]["runner"])
    })
    .await;
    runner.unwrap()
}

async fn evaluated(api: SocketAddr, name: &str, count: u64) {
    until("the runner has evaluated the messages", async || {
        let counts = &status(api, name).await["counts"];
        let of = |verdict: &str| counts[verdict].as_u64().unwrap();
        of("fired") + of("filtered") + of("collected") == count
    })
    .await;
}

/// A persistent subscriber of the results at one node, whose subscription the other node has.
pub(super) async fn subscriber(at: &Member, other: &Member) -> Client {
    let client = Client::connect(at.mqtt(), Options::v5("results").kept(3_600)).await;
    client.subscribe("out", 1).await;
    subscriber_is_known(at, other).await;
    client
}

/// Subscriptions reach a peer in order, so a later one shows that the earlier ones are there.
async fn subscriber_is_known(at: &Member, other: &Member) {
    let mut probes = listener(at.mqtt(), "probe").await;
    let publisher = Client::connect(other.mqtt(), Options::v5("prober")).await;
    interest_is_known(&publisher, &mut probes, "probe").await;
}

async fn report(mqtt: SocketAddr, payload: &Value) {
    let sensor = Client::connect(mqtt, Options::v5("oven")).await;
    sensor.publish("plant/oven", &payload.to_string(), 1).await;
    sensor.disconnect().await;
}

async fn forget(nodes: &[Member], name: &str) {
    for node in nodes {
        let path = format!("/api/v1/cluster/member?node={name}");
        let is_done =
            async || matches!(http::ask(node.http(), "DELETE", &path, "").await.0, 200 | 404);
        until("the node is forgotten", is_done).await;
    }
}

pub(super) async fn outpost(api: SocketAddr, args: &[&str]) -> Finished {
    let mut outpost = command();
    outpost.args(args).args(["--url", &format!("http://{api}")]);
    finish(outpost).await
}
