//! Single commands: their outcomes, and the rules that send them.

use serde_json::{Value, json};

use super::super::Node;
use super::unit::{LEVEL, OPEN, Unit};
use super::{add, evaluates, is_calm_about, lists, put, sender};
use crate::rules::reaches;
use crate::support::client::{Client, Options};

const RUN: &str = "hw/plc/run/set";

#[e2e]
async fn each_command_has_an_outcome_and_a_failure_names_its_rule() {
    let unit = Unit::start().await;
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &unit.device("")).await;
    node.shows("hw/plc/availability", "online").await;
    add(node.http, "stop", &sender(r#"SELECT 0 AS v FROM "full""#, RUN)).await;
    for (name, filter) in [("outcomes", "hw/+/+/result"), ("values", "hw/#")] {
        let sql = format!(r#"SELECT 1 AS v FROM "{filter}" WHERE topic(4) = 'result'"#);
        add(node.http, name, &sender(&sql, "seen")).await;
    }
    let mut client = Client::connect(node.mqtt, Options::v5("panel")).await;
    client.subscribe("hw/plc/+/result", 1).await;
    let mut outcome = async |topic: &str, payload: &str| -> Value {
        client.publish(topic, payload, 1).await;
        serde_json::from_str(&client.next().await.payload).unwrap()
    };
    assert_eq!(outcome(RUN, "1").await, json!({ "outcome": "done", "command": "1" }));
    assert_eq!(outcome("hw/plc/level/set", "1").await["outcome"], "refused");
    unit.state().losses = 1;
    let lost = outcome("full", "{}").await;
    assert_eq!((&lost["outcome"], &lost["rule"]), (&json!("unconfirmed"), &json!("stop")));
    lists(node.http, "output plc/run", r#"the command "0" of rule stop is unconfirmed"#).await;
    assert_eq!(unit.state().writes, [1], "no command is repeated");
    assert_eq!(outcome(RUN, "0").await["outcome"], "done");
    is_calm_about(node.http, "output plc/run").await;
    assert!(client.try_publish("hw/plc/run/result", "{}", 1).await.is_err(), "nobody forges one");

    reaches(node.http, "outcomes", "/counts/fired", 4).await;
    reaches(node.http, "values", "/counts/fired", 0).await;

    let mistyped = sender(r#"SELECT 0 AS v FROM "empty""#, "hw/pcl/run/set");
    let answer = put(node.http, "typo", &mistyped).await.1;
    assert!(answer["warnings"].to_string().contains("no such device"), "{answer}");
    client.publish("empty", "{}", 1).await;
    lists(node.http, "outputs of rule typo", "hw/pcl/run/set").await;
}

#[e2e]
async fn only_a_safe_command_follows_from_a_failed_value() {
    let unit = Unit::start().await;
    unit.set(LEVEL, 80);
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &unit.device("")).await;
    let sql = r#"SELECT CASE WHEN payload > 60 THEN 0 ELSE 1 END AS v FROM "hw/plc/level""#;
    add(node.http, "heat", &sender(sql, RUN)).await;
    node.shows("hw/plc/level", "80").await;
    unit.state().failed.insert(LEVEL);
    reaches(node.http, "heat", "/counts/commands_withheld", 1).await;
    assert!(!unit.state().writes.contains(&1));
    unit.set(LEVEL, 40);
    unit.state().failed.clear();
    unit.runs(1).await;

    let sql = r#"SELECT CASE WHEN payload < 60 THEN 1 ELSE 0 END AS v FROM "hw/plc/level""#;
    add(node.http, "heat", &sender(sql, RUN)).await;
    unit.state().failed.insert(LEVEL);
    unit.runs(0).await;
}

#[e2e]
async fn no_heartbeat_repeats_a_value_from_before_a_freeze() {
    let unit = Unit::start().await;
    unit.set(LEVEL, 40);
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &unit.device("heartbeat_s = 3\ntimeout_ms = 500")).await;
    let mut panel = Client::connect(node.mqtt, Options::v5("panel")).await;
    panel.subscribe("hw/plc/level", 0).await;
    // The second message is a heartbeat, so the next one falls into the freeze.
    panel.next().await;
    panel.next().await;
    node.process.freeze().await;
    unit.set(LEVEL, 80);
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    panel.waiting();
    node.process.signal("-CONT");
    assert_eq!(panel.next().await.payload, "80");
}

#[e2e]
async fn the_shadow_of_a_wired_device_is_live_for_a_rule() {
    let unit = Unit::start().await;
    unit.set(OPEN, 1);
    let folder = tempfile::tempdir().unwrap();
    let node =
        Node::start(folder.path(), &format!("node.name = 'hall'\n{}", unit.device(""))).await;
    let sql = r#"SELECT 1 AS v FROM "$events/device_poll/plc"
        WHERE values.level = 5 AND shadow('hall:plc').reported.open = 1"#;
    add(node.http, "start", &sender(sql, RUN)).await;
    node.shows("hw/plc/open", "1").await;
    unit.set(OPEN, 0);
    node.shows("hw/plc/open", "0").await;
    unit.set(LEVEL, 5);
    evaluates(node.http, "start").await;
    assert!(unit.state().writes.is_empty());
    unit.set(OPEN, 1);
    unit.runs(1).await;
}

#[e2e]
async fn a_rule_switches_its_pin_again_after_a_restart() {
    let unit = Unit::start().await;
    unit.set(LEVEL, 90);
    let folder = tempfile::tempdir().unwrap();
    let fan = "[[hardware.device]]\nname = 'fan'\ndriver = 'relay'\nboard = 'simulated'\nline = 1";
    let config = unit.device("") + fan;
    let node = Node::start(folder.path(), &config).await;
    let sql = r#"SELECT CASE WHEN values.level > 80 THEN 'on' ELSE 'off' END AS v
        FROM "$events/device_poll/plc" WHERE changed(values.level > 80)"#;
    add(node.http, "cool", &sender(sql, "hw/fan/set")).await;
    node.shows("hw/fan/state", "on").await;
    node.process.terminate().await;
    let node = Node::start(folder.path(), &config).await;
    reaches(node.http, "cool", "/counts/fired", 1).await;
    node.shows("hw/fan/state", "on").await;
}
