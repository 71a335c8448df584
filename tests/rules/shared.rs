//! The members of the pool run a rule with a state or a timer as one node, without any option.

use std::net::SocketAddr;

use futures_util::future::join_all;
use outpost_node::config::Config;
use serde_json::{Value, json};

use super::once::{outpost, runner_among, subscriber};
use super::{add, listener, next_json, reaches, status};
use crate::clusters::messages::{Member, Process, Site, linked, start};
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, cluster};
use crate::support::{http, until};

const SUM: &str = "SELECT count(*) AS n, sum(v) AS total FROM 'plant/+' GROUP BY COUNTWINDOW(12)";
const STEPS: &str = "SELECT v, lag(v, 1, 0) AS before FROM 'plant/+'";

#[e2e]
async fn a_window_has_the_messages_of_all_members_and_outlasts_the_death_of_its_runner() {
    let site = Site::new();
    let mut nodes = processes(&site).await;
    add(nodes[0].http, "sum", SUM, "out").await;
    let runner = runner_of_processes(&nodes, "sum").await;
    for (node, v) in nodes.iter().cycle().zip(1..=6) {
        send(node.mqtt, "plant/a", v).await;
    }
    // A member keeps a message until all keepers have its effect.
    for node in &nodes {
        reaches(node.http, "sum", "/queued", 0).await;
    }
    nodes.remove(runner).running.kill_9().await;
    for (node, v) in nodes.iter().cycle().zip(7..=11) {
        send(node.mqtt, "plant/a", v).await;
    }
    let heir = &nodes[runner_of_processes(&nodes, "sum").await];
    let mut results = listener(heir.mqtt, "out").await;
    send(heir.mqtt, "plant/a", 12).await;
    assert_eq!(next_json(&mut results).await, json!({ "n": 12, "total": 78 }));
}

#[e2e]
async fn a_lone_member_of_three_keeps_its_messages_and_says_that_the_rule_waits() {
    let site = Site::new();
    let nodes = processes(&site).await;
    add(nodes[0].http, "steps", STEPS, "out").await;
    let runner = runner_of_processes(&nodes, "steps").await;
    let lone = &nodes[runner];
    send(lone.mqtt, "plant/a", 1).await;
    reaches(lone.http, "steps", "/queued", 0).await;
    let others = || nodes.iter().filter(|node| node.http != lone.http);
    for other in others() {
        other.running.freeze().await;
    }
    until("the pause is a problem", async || {
        problems(lone.http).await.contains("reaches only 1 of the rule's 3 keepers")
    })
    .await;
    let mut results = Client::connect(lone.mqtt, Options::v5("results").kept(3_600)).await;
    results.subscribe("out", 1).await;
    send(lone.mqtt, "plant/a", 2).await;
    assert_eq!(status(lone.http, "steps").await["queued"], 1);
    others().for_each(|other| other.running.signal("-CONT"));
    assert_eq!(next_json(&mut results).await, json!({ "v": 2, "before": 1 }));
}

#[e2e]
async fn after_a_cut_of_two_members_one_state_has_all_messages_and_no_result_comes_again() {
    let site = Site::new();
    let nodes = Box::pin(pair(&site)).await;
    let mut results = subscriber(&nodes[0], &nodes[1]).await;
    add(nodes[0].http(), "steps", &format!("{STEPS} WHERE v > 0"), "out").await;
    cut(&nodes, &["steps"]).await;
    for v in 1..=3 {
        send(nodes[0].mqtt(), "plant/a", v).await;
        send(nodes[1].mqtt(), "plant/b", 10 * v).await;
    }
    for node in &nodes {
        reaches(node.http(), "steps", "/counts/fired", 3).await;
    }
    nodes[0].set_cut(false);
    let winner = runner_among(&nodes, "steps").await;
    reaches(nodes[winner].http(), "steps", "/counts/replayed", 3).await;
    send(nodes[1].mqtt(), "plant/a", 4).await;
    send(nodes[0].mqtt(), "plant/b", 40).await;
    let mut steps = Vec::new();
    for _ in 0..8 {
        let result = next_json(&mut results).await;
        steps.push(["before", "v"].map(|name| result[name].as_u64().unwrap()));
    }
    steps.sort_by_key(|[_, v]| *v);
    assert_eq!(steps, [[0, 1], [1, 2], [2, 3], [3, 4], [0, 10], [10, 20], [20, 30], [30, 40]]);
    let loser = nodes[1 - winner].http();
    until("the cut is told", async || problems(loser).await.contains("on both sides of a cut"))
        .await;
}

#[e2e]
async fn each_message_of_a_cut_is_in_one_window_whether_that_was_closed_or_open() {
    let site = Site::new();
    // The cut outlasts the wait of the windows.
    let nodes = Box::pin(pair_with(&site, |config| config.rules.backlog_wait_s = 1)).await;
    let mut results = subscriber(&nodes[0], &nodes[1]).await;
    let short = "SELECT count(*) AS n FROM 'plant/+' WHERE v > 0 GROUP BY topic(2), TUMBLINGWINDOW(ms, 200)";
    let long = "SELECT count(*) AS n FROM 'plant/+' WHERE v > 0 GROUP BY SESSIONWINDOW(hh, 2, 1)";
    add(nodes[0].http(), "short", short, "out").await;
    add(nodes[0].http(), "long", long, "out").await;
    cut(&nodes, &["short", "long"]).await;
    for (node, topic) in nodes.iter().zip(["plant/a", "plant/b"]) {
        send(node.mqtt(), topic, 1).await;
        reaches(node.http(), "long", "/counts/collected", 1).await;
        reaches(node.http(), "short", "/counts/fired", 1).await;
    }
    nodes[0].set_cut(false);
    for rule in ["short", "long"] {
        let winner = &nodes[runner_among(&nodes, rule).await];
        reaches(winner.http(), rule, "/counts/replayed", 1).await;
        assert_eq!(status(winner.http(), rule).await["state_keys"], u64::from(rule == "long"));
    }
    for _ in &nodes {
        assert_eq!(next_json(&mut results).await, json!({ "n": 1 }));
    }
    add(nodes[1].http(), "long", STEPS, "out").await;
    assert_eq!(next_json(&mut results).await, json!({ "n": 2, "partial": true }));
}

#[e2e]
async fn a_short_cut_changes_no_window_also_of_a_drained_member() {
    let site = Site::new();
    let nodes = Box::pin(pair(&site)).await;
    let mut results = subscriber(&nodes[0], &nodes[1]).await;
    let sql = "SELECT sum(v) AS total FROM 'plant/+' WHERE v > 0 GROUP BY COUNTWINDOW(3)";
    add(nodes[0].http(), "sum", sql, "out").await;
    let clock = "SELECT count(*) FROM 'plant/+' WHERE v > 0 GROUP BY SESSIONWINDOW(ss, 60, 1)";
    add_to_each_node(&nodes, "clock", clock, "elsewhere").await;
    send(nodes[0].mqtt(), "plant/a", 1).await;
    reaches(nodes[0].http(), "clock", "/counts/fired", 1).await;
    runner_with_keeper(&nodes, "sum").await;
    outpost(nodes[1].http(), &["drain", "--yes", "--grace", "0s"]).await;
    reaches(nodes[1].http(), "sum", "/runner", "a").await;
    nodes[0].set_cut(true);
    reaches(nodes[1].http(), "sum", "/state", "running").await;
    outpost(nodes[1].http(), &["drain", "--stop"]).await;
    // Either side could complete the first window. The end of a session keeps the messages of the two sides apart in time.
    for (side, values, sessions) in [(1, [2, 4], 1), (0, [8, 16], 2), (1, [32, 64], 2)] {
        for v in values {
            send(nodes[side].mqtt(), "plant/a", v).await;
        }
        reaches(nodes[side].http(), "clock", "/counts/fired", sessions).await;
    }
    let why = outpost(nodes[0].http(), &["rule", "why", "sum"]).await;
    assert!(why.stdout.contains("windows wait for b"), "{}", why.stdout);
    nodes[0].set_cut(false);
    for total in [1 + 2 + 4, 8 + 16 + 32] {
        assert_eq!(next_json(&mut results).await, json!({ "total": total }));
    }
    for node in &nodes {
        reaches(node.http(), "sum", "/queued", 0).await;
        assert_eq!(status(node.http(), "sum").await["counts"]["forks"], 0);
    }
}

#[e2e]
async fn no_window_waits_for_a_member_that_has_stopped_in_order() {
    for stops_runner in [true, false] {
        let site = Site::new();
        let a = start(in_pool(site.config("a", &[]))).await;
        let b = start(in_pool(site.config("b", &[&a]))).await;
        linked(&[&a, &b]).await;
        let sql =
            "SELECT sum(v) AS total FROM 'plant/+' WHERE v > 0 GROUP BY SESSIONWINDOW(ss, 60, 2)";
        add(a.http(), "sum", sql, "out").await;
        let mut nodes = vec![a, b];
        let runner = runner_with_keeper(&nodes, "sum").await;
        let stopping = nodes.remove(if stops_runner { runner } else { 1 - runner });
        let mut results = subscriber(&nodes[0], &stopping).await;
        send(stopping.mqtt(), "plant/a", 7).await;
        let _stopped = stopping.stop().await;
        assert_eq!(next_json(&mut results).await, json!({ "total": 7 }));
        assert_eq!(status(nodes[0].http(), "sum").await["counts"]["windows_incomplete"], 0);
    }
}

#[e2e]
async fn a_member_that_leaves_closes_the_windows_that_only_it_has() {
    let site = Site::new();
    let a = start(in_pool(site.config("a", &[]))).await;
    let b = start(in_pool(site.config("b", &[&a]))).await;
    linked(&[&a, &b]).await;
    let nodes = [a, b];
    let [a, b] = &nodes;
    let mut results = subscriber(a, b).await;
    let sql = |name| {
        format!("SELECT sum(v) AS {name} FROM 'plant/+' WHERE v > 0 GROUP BY COUNTWINDOW(2)")
    };
    add_to_each_node(&nodes, "own", &sql("own"), "out").await;
    let flags =
        ["--dialect", "aws", "--publish", "out", "--once", "--on", "b", "--sql", &sql("sole")];
    outpost(b.http(), &[&["rule", "add", "sole"], &flags[..]].concat()).await;
    reaches(a.http(), "sole", "/runner", "b").await;
    add(a.http(), "kept", &sql("kept"), "out").await;
    runner_with_keeper(&nodes, "kept").await;
    send(b.mqtt(), "plant/a", 7).await;
    outpost(b.http(), &["drain", "--leave", "--grace", "0s"]).await;

    let mut closed = [next_json(&mut results).await, next_json(&mut results).await];
    closed.sort_by_key(Value::to_string);
    assert_eq!(
        closed,
        [json!({ "own": 7, "partial": true }), json!({ "sole": 7, "partial": true })]
    );
    send(a.mqtt(), "plant/a", 1).await;
    assert_eq!(next_json(&mut results).await, json!({ "kept": 8 }));
}

#[e2e]
async fn a_state_goes_on_when_a_second_member_joins_and_when_each_node_gets_the_rule_again() {
    let site = Site::new();
    let first = start(in_pool(site.config("a", &[]))).await;
    add(first.http(), "sum", SUM, "out").await;
    for v in 1..=4 {
        send(first.mqtt(), "plant/a", v).await;
    }
    reaches(first.http(), "sum", "/counts/collected", 4).await;
    let second = start(in_pool(site.config("b", &[&first]))).await;
    let nodes = [first, second];
    assert_eq!(runner_among(&nodes, "sum").await, 0, "it has the state");
    for v in 5..=8 {
        send(nodes[1].mqtt(), "plant/a", v).await;
    }
    reaches(nodes[1].http(), "sum", "/queued", 0).await;

    outpost(nodes[0].http(), &["rule", "set", "sum", "--each-node"]).await;
    for node in &nodes {
        reaches(node.http(), "sum", "/shared", false).await;
    }
    let mut results = listener(nodes[0].mqtt(), "out").await;
    send(nodes[1].mqtt(), "plant/a", 1_000).await;
    reaches(nodes[1].http(), "sum", "/counts/collected", 1).await;
    for v in 9..=12 {
        send(nodes[0].mqtt(), "plant/a", v).await;
    }
    assert_eq!(next_json(&mut results).await, json!({ "n": 12, "total": 78 }));
    assert_eq!(status(nodes[1].http(), "sum").await["rule"]["each_node"], true);
}

#[e2e]
async fn the_messages_that_were_kept_for_an_absent_keeper_all_leave_at_its_return() {
    let site = Site::new();
    let first = start(in_pool(site.config("a", &[]))).await;
    let second = start(in_pool(site.config("b", &[&first]))).await;
    let nodes = [first, second];
    add(nodes[0].http(), "sum", SUM, "out").await;
    let follower = &nodes[1 - runner_among(&nodes, "sum").await];
    reaches(follower.http(), "sum", "/counts/copies", 1).await;
    let [first, second] = nodes;
    let second = second.stop().await;
    let sensor = Client::connect(first.mqtt(), Options::v5("sensor")).await;
    for _ in 0..90 {
        join_all((0..100).map(|_| sensor.publish("plant/a", r#"{"v":1}"#, 1))).await;
    }
    reaches(first.http(), "sum", "/counts/fired", 750).await;
    assert_eq!(status(first.http(), "sum").await["queued"], 9_000);
    let _second = start(second).await;
    reaches(first.http(), "sum", "/queued", 0).await;
}

#[e2e]
async fn a_state_moves_with_the_named_node_and_ends_with_its_rule() {
    let site = Site::new();
    let nodes = Box::pin(pair(&site)).await;
    let mut results = subscriber(&nodes[0], &nodes[1]).await;
    let api = nodes[0].http();
    let add = ["rule", "add", "steps", "--dialect", "aws", "--publish", "out", "--sql", STEPS];
    let mut step = async |runner: &str, v: u64| {
        for node in &nodes {
            reaches(node.http(), "steps", "/runner", runner).await;
        }
        send(nodes[1].mqtt(), "plant/a", v).await;
        next_json(&mut results).await["before"].clone()
    };
    outpost(api, &[&add[..], &["--once", "--on", "a"]].concat()).await;
    assert_eq!(step("a", 1).await, 0);
    outpost(api, &["rule", "set", "steps", "--on", "b"]).await;
    assert_eq!(step("b", 2).await, 1);
    outpost(api, &["rule", "rm", "steps"]).await;
    outpost(api, &[&add[..], &["--once", "--on", "a"]].concat()).await;
    assert_eq!(step("a", 3).await, 0);
    assert!(!problems(api).await.contains("of rule steps"));
}

#[e2e]
async fn a_timer_ticks_once_and_runs_at_the_member_whose_device_it_commands() {
    let site = Site::new();
    let cloud = site.start_behind_a_relay("cloud", &[]).await;
    let mut config = site.config("north", &[&cloud]);
    let lamp = json!({ "name": "lamp", "driver": "relay", "board": "simulated", "line": 17 });
    config.hardware.device.push(serde_json::from_value(lamp).unwrap());
    let nodes = [cloud, start(config).await];
    let [cloud, north] = &nodes;
    let mut ticks = subscriber(cloud, north).await;
    add(north.http(), "tick", "SELECT timestamp FROM '$timer/100ms'", "out").await;
    assert_eq!(runner_among(&nodes, "tick").await, 0);
    let mut last_ms = 0;
    for _ in 0..10 {
        let tick_ms = next_json(&mut ticks).await["timestamp"].as_u64().unwrap();
        assert!(std::mem::replace(&mut last_ms, tick_ms) < tick_ms, "a tick came twice");
    }

    add(cloud.http(), "blink", "SELECT VALUE 'on' FROM '$timer/100ms'", "hw/lamp/set").await;
    reaches(cloud.http(), "blink", "/state", "elsewhere").await;
    reaches(north.http(), "blink", "/shared", false).await;
    let [cloud, north] = nodes;
    cloud.stop().await;
    let fired = async || status(north.http(), "blink").await["counts"]["fired"].as_u64().unwrap();
    let before = fired().await;
    until("the site goes on", async || fired().await > before + 10).await;
    assert_eq!(status(north.http(), "blink").await["state"], "running");
}

#[e2e]
async fn a_window_waits_for_a_site_of_another_hub() {
    let fleet = Fleet::start_with(|config| *config = in_pool(config.clone())).await;
    let other = fleet.member_with("cloud-2", |it| it.advertise = Some(it.bind)).await;
    let leaf = fleet.leaf("cold").await;
    let sql = "SELECT count(*) AS n FROM '+/pump' GROUP BY topic(1), SESSIONWINDOW(ss, 60, 3)";
    let flags = ["--dialect", "aws", "--publish", "out", "--once", "--on", "cloud-2", "--sql", sql];
    outpost(other.http(), &[&["rule", "add", "runs"], &flags[..]].concat()).await;
    reaches(fleet.hub.http(), "runs", "/runner", "cloud-2").await;
    let mut results = listener(other.mqtt(), "out").await;
    until("the site's messages reach the rule", async || {
        send(leaf.mqtt(), "cold/pump", 1).await;
        status(other.http(), "runs").await["counts"]["collected"] != 0
    })
    .await;
    let stopped = leaf.stop().await;
    // This window ends later than that of the site.
    for _ in 0..2 {
        send(other.mqtt(), "warm/pump", 1).await;
        assert_eq!(next_json(&mut results).await, json!({ "n": 1 }));
    }
    send(other.mqtt(), "warm/pump", 1).await;
    reaches(other.http(), "runs", "/counts/fired", 3).await;
    reaches(other.http(), "runs", "/state_keys", 1).await;
    let _leaf = stopped.start().await;
    reaches(other.http(), "runs", "/state_keys", 0).await;
}

#[e2e]
async fn a_runner_that_starts_without_the_hub_keeps_the_window_of_its_site_open() {
    let fleet = Fleet::start_with(|config| *config = in_pool(config.clone())).await;
    let other = fleet.member_with("cloud-2", |it| it.advertise = Some(it.bind)).await;
    let leaf = fleet.leaf("cold").await;
    let sql = "SELECT topic(1) AS site FROM '+/pump' GROUP BY topic(1), SESSIONWINDOW(ss, 60, 3)";
    let flags = ["--dialect", "aws", "--publish", "out", "--once", "--on", "cloud-2", "--sql", sql];
    outpost(other.http(), &[&["rule", "add", "runs"], &flags[..]].concat()).await;
    reaches(fleet.hub.http(), "runs", "/runner", "cloud-2").await;
    until("the site's messages reach the rule", async || {
        send(leaf.mqtt(), "cold/pump", 1).await;
        status(other.http(), "runs").await["counts"]["collected"] != 0
    })
    .await;
    let _leaf = leaf.stop().await;
    let stopped = other.stop().await;
    let without_hub = async {
        let other = stopped.start().await;
        let mut results = listener(other.mqtt(), "out").await;
        // These windows end later than that of the site.
        for _ in 0..2 {
            send(other.mqtt(), "warm/pump", 1).await;
            assert_eq!(next_json(&mut results).await, json!({ "site": "warm" }));
        }
        reaches(other.http(), "runs", "/state_keys", 1).await;
    };
    Box::pin(fleet.without_hub(without_hub)).await;
}

#[e2e]
async fn a_member_that_has_handed_over_waits_for_the_newer_state_after_its_start() {
    let site = Site::new();
    let config = |name, seeds: &[&Member]| in_pool(site.config(name, seeds));
    let a = start(config("a", &[])).await;
    let b = start(config("b", &[&a])).await;
    linked(&[&a, &b]).await;
    add(a.http(), "steps", STEPS, "out").await;
    let mut nodes = vec![a, b];
    let first = nodes.remove(runner_among(&nodes, "steps").await);
    let heir = nodes.remove(0);
    reaches(heir.http(), "steps", "/counts/copies", 1).await;
    let aside = outpost(heir.http(), &["rule", "aside", "steps"]).await;
    assert!(aside.stderr.contains("so ask that node too"), "{}", aside.stderr);
    send(first.mqtt(), "plant/a", 1).await;
    reaches(first.http(), "steps", "/queued", 0).await;
    let first = first.stop().await;
    send(heir.mqtt(), "plant/a", 2).await;
    reaches(heir.http(), "steps", "/counts/fired", 1).await;
    let heir = heir.stop().await;

    let first = start(first).await;
    let mut results = listener(first.mqtt(), "out").await;
    send(first.mqtt(), "plant/a", 3).await;
    until("the wait is a problem", async || {
        problems(first.http()).await.contains("reaches only 1 of the rule's 2 keepers")
    })
    .await;
    let _heir = start(heir).await;
    assert_eq!(next_json(&mut results).await, json!({ "v": 3, "before": 2 }));
}

pub(super) fn in_pool(mut config: Config) -> Config {
    cluster(&mut config).advertise = Some(cluster(&mut config).bind);
    config.rules.takeover_s = 1;
    config
}

async fn processes(site: &Site) -> Vec<Process> {
    let mut nodes: Vec<Process> = Vec::new();
    for name in ["a", "b", "c"] {
        let seeds: Vec<_> = nodes.iter().collect();
        let change = |config: &mut Config| {
            *config = in_pool(config.clone());
            config.rules.backlog_wait_s = 2;
            cluster(config).keep_alive_s = Some(1);
        };
        nodes.push(site.start_process_with(name, &seeds, change).await);
    }
    nodes
}

/// Waits until all nodes name the same runner among them, and each of the others has a copy.
async fn runner_of_processes(nodes: &[Process], name: &str) -> usize {
    let mut runner = None;
    until("the nodes agree on a runner", async || {
        let mut all = Vec::new();
        for node in nodes {
            all.push(status(node.http, name).await);
        }
        runner = all.iter().position(|one| one["state"] == "running" && one["shared"] == true);
        let agrees = |one: &Value| {
            one["runner"] == all[0]["runner"]
                && (one["state"] == "running" || one["counts"]["copies"] != 0)
        };
        runner.is_some() && all.iter().all(agrees)
    })
    .await;
    runner.unwrap()
}

/// Two members of the pool. The relay of the first one cuts them apart.
async fn pair(site: &Site) -> [Member; 2] {
    Box::pin(pair_with(site, |_| ())).await
}

async fn pair_with(site: &Site, change: fn(&mut Config)) -> [Member; 2] {
    let hurry = |config: &mut Config| {
        change(config);
        config.rules.takeover_s = 1;
        cluster(config).keep_alive_s = Some(1);
    };
    let a = site.start_behind_a_relay_with("a", &[], hurry).await;
    let b = site.start_unreachable_with("b", &[&a], hurry).await;
    linked(&[&a, &b]).await;
    [a, b]
}

async fn add_to_each_node(nodes: &[Member], name: &str, sql: &str, topic: &str) {
    let flags = ["--dialect", "aws", "--publish", topic, "--each-node", "--sql", sql];
    outpost(nodes[0].http(), &[&["rule", "add", name], &flags[..]].concat()).await;
    for node in nodes {
        reaches(node.http(), name, "/state", "running").await;
    }
}

/// The runner among two members, once the other one is a keeper. The rule must skip a `v` of 0.
async fn runner_with_keeper(nodes: &[Member], rule: &str) -> usize {
    let runner = runner_among(nodes, rule).await;
    let follower = &nodes[1 - runner];
    reaches(follower.http(), rule, "/counts/copies", 1).await;
    // The first copy does not list its node as a keeper yet. The commit of this message does.
    send(follower.mqtt(), "plant/none", 0).await;
    reaches(follower.http(), rule, "/queued", 0).await;
    runner
}

async fn cut(nodes: &[Member; 2], rules: &[&str]) {
    for rule in rules {
        runner_with_keeper(nodes, rule).await;
    }
    let all = || nodes.iter().flat_map(|node| rules.iter().map(move |rule| (node, *rule)));
    for (node, rule) in all() {
        reaches(node.http(), rule, "/queued", 0).await;
    }
    nodes[0].set_cut(true);
    for (node, rule) in all() {
        reaches(node.http(), rule, "/state", "running").await;
    }
}

async fn send(mqtt: SocketAddr, topic: &str, v: u64) {
    let sensor = Client::connect(mqtt, Options::v5("sensor")).await;
    sensor.publish(topic, &json!({ "v": v }).to_string(), 1).await;
    sensor.disconnect().await;
}

async fn problems(api: SocketAddr) -> String {
    http::get(api, "/api/v1/problems").await.1.to_string()
}
