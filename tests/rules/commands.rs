//! `outpost rule`: mistakes, files, versions and explanations.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;

use super::{add, listener, next_json, put, reaches, status};
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::outpost::{Finished, command, finish};

const HOT: &str = "SELECT temp FROM 'plant/+' WHERE temp > 35";

#[e2e]
async fn a_mistake_is_refused_with_its_place_and_the_running_version_stays() {
    let node = TestNode::start().await;
    add(node.http(), "hot", HOT, "alarm").await;
    let publish = |topic: &str| json!([{ "publish": { "topic": topic } }]);
    let shadow = json!([{ "shadow": { "thing": "fan", "section": "desired" } }]);
    for (rule, words) in [
        (json!({ "sql": "SELECT t\nFROM 'a' WHERE nope(t)" }), "line 2, column 16"),
        (json!({ "sql": "SELECT * FROM \"$events/sys/alarm_activated\"" }), "no such event"),
        (json!({ "sql": "SELECT t FROM '$timer/5'" }), "such as $timer/10s"),
        (
            json!({ "sql": "SELECT t FROM '$aws/things/+/shadow/update/documents'", "actions": shadow }),
            "update/accepted",
        ),
        (json!({ "sql": "SELECT wasm('gone', *) AS t FROM 'a'" }), "module \"gone\" does not run"),
        (json!({ "sql": HOT, "actions": publish("a/#") }), "action 1: the topic \"a/#\""),
        (json!({ "sql": HOT, "actions": publish("$SYS/x") }), "only the node itself"),
        (json!({ "sql": HOT, "actions": publish("a/${temp") }), "no closing"),
        (json!({ "sql": HOT, "actions": [{ "sink": "http://192.0.2.1/" }] }), "no [[sink]] named"),
        (json!({ "sql": HOT, "actions": [{ "lambda": {} }] }), "unknown variant `lambda`"),
        (json!({ "sql": HOT, "actions": [{ "republish": { "topic": "a" } }] }), "`publish`"),
        (json!({ "sql": HOT, "actions": [{ "webhook": "out" }] }), "`sink`"),
        (json!({ "sql": HOT, "cluster": true }), "name one node"),
    ] {
        let (code, answer) = put(node.http(), "hot", &rule).await;
        assert!(
            code == 400 && answer["message"].as_str().unwrap().contains(words),
            "{words}: {answer}"
        );
    }
    assert_eq!(put(node.http(), "a%2Fb", &json!({ "sql": HOT })).await.0, 400);
    assert_eq!(put(node.http(), "hot?version=7", &json!({ "sql": HOT })).await.0, 409);
    node.reload(|config| config.rules.rules_max = 1).await;
    let (_, answer) = put(node.http(), "second", &json!({ "sql": HOT })).await;
    assert!(answer["message"].as_str().unwrap().contains("rules.rules_max"), "{answer}");
    assert_eq!(status(node.http(), "hot").await["version"], 1);
    node.stop().await;
}

#[e2e]
async fn files_as_people_save_them_become_versions_that_roll_back() {
    let node = TestNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let rule = async |line: &str| rule(node.http(), folder.path(), line, "").await;
    let utf16 =
        "\u{feff}SELECT *\r\nFROM \"plant/+\"\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    std::fs::write(folder.path().join("all.sql"), utf16.collect::<Vec<_>>()).unwrap();
    let aws = json!({
        "sql": HOT, "awsIotSqlVersion": "2016-03-23", "ruleDisabled": false,
        "actions": [{ "republish": { "topic": "out/${topic(2)}", "roleArn": "arn:aws:iam::1:role/r", "qos": 1 } }],
    });
    std::fs::write(folder.path().join("aws.json"), format!("\u{feff}{aws:#}")).unwrap();

    let asked = rule("add hot all.sql --publish out/all").await;
    assert!(
        asked.stderr.contains("all.sql: line 1") && asked.stderr.contains("--dialect emqx"),
        "{asked:?}"
    );
    assert_eq!(rule("add hot all.sql --publish out/all --dialect emqx").await.code, Some(0));
    assert!(rule("add hot aws.json").await.stderr.contains("exists"));
    let mut client = listener(node.mqtt(), "out/#").await;
    for (line, version, topic) in [("set hot aws.json", 2, "out/7"), ("rollback hot", 3, "out/all")]
    {
        assert!(rule(line).await.stdout.contains(&format!("version {version}")), "{line}");
        client.publish("plant/7", r#"{"temp":40}"#, 1).await;
        assert_eq!(client.next_text().await.0, topic);
    }
    assert!(rule("rollback hot --to 9").await.stderr.contains("has 1 to 3"));
    assert!(
        rule("set hot all.sql").await.stdout.contains("version 3, dialect emqx"),
        "nothing has changed"
    );

    let args = json!({ "topic": "out/${clientid}", "qos": 0, "retain": false, "payload": "${payload}", "mqtt_properties": {} });
    let emqx = json!({ "id": "hot", "enable": true, "sql": "SELECT * FROM \"plant/+\"", "actions": [{ "function": "republish", "args": args }] });
    std::fs::write(folder.path().join("emqx.json"), emqx.to_string()).unwrap();
    let stack = "Resources:\n  Hot:\n    Type: AWS::IoT::TopicRule\n    Properties:\n      TopicRulePayload:\n        \
        Sql: !Sub SELECT * FROM 'plant/+'\n        Actions:\n        - Republish: {Topic: out/stack, RoleArn: !GetAtt Role.Arn}\n";
    std::fs::write(folder.path().join("stack.yaml"), stack).unwrap();
    for (line, expected) in [
        ("set hot stack.yaml", ["out/stack", "raw"]),
        ("set hot emqx.json", ["out/listener", "raw"]),
        ("set hot --publish out/lamp --payload on", ["out/lamp", "on"]),
    ] {
        assert_eq!(rule(line).await.code, Some(0), "{line}");
        client.publish("plant/7", "raw", 1).await;
        assert_eq!(<[String; 2]>::from(client.next_text().await), expected);
    }
    node.stop().await;
}

#[e2e]
async fn test_trace_and_why_agree_with_the_running_rule_and_its_limits() {
    let node = TestNode::start().await;
    node.reload(|config| config.rules.state_keys_max = 1).await;
    let folder = tempfile::tempdir().unwrap();
    let rule =
        async |line: &str, input: &str| rule(node.http(), folder.path(), line, input).await.stdout;
    add(
        node.http(),
        "new",
        "SELECT t FROM 'in' WHERE t > 3 AND changed(t) OVER (PARTITION BY clientid())",
        "out",
    )
    .await;
    assert!(rule("why new", "").await.contains("no message on in has reached the rule"));

    // The second device displaces the first one's state from memory, which changes no verdict.
    let messages = [("a", 5), ("a", 5), ("b", 5), ("a", 5), ("a", 2)];
    let mut lines = String::new();
    for (id, t) in messages {
        lines +=
            &(json!({ "topic": "in", "clientid": id, "payload": { "t": t } }).to_string() + "\r\n");
        let device = super::Client::connect(node.mqtt(), super::Options::v5(id)).await;
        device.publish("in", &json!({ "t": t }).to_string(), 1).await;
    }
    reaches(node.http(), "new", "/counts/filtered", 3).await;
    let verdicts = |list: &serde_json::Value| {
        list.as_array().unwrap().iter().map(|one| one["verdict"].clone()).collect::<Vec<_>>()
    };
    let tested: serde_json::Value =
        serde_json::from_str(&rule("test --rule new --json", &lines).await).unwrap();
    let traced = http::get(node.http(), "/api/v1/rules/new/trace").await.1;
    assert_eq!(
        verdicts(&tested["verdicts"]),
        ["fired", "filtered", "fired", "filtered", "filtered"]
    );
    assert_eq!(verdicts(&traced["trace"]), verdicts(&tested["verdicts"]));
    assert!(rule("why new", "").await.contains("t > 3 is false: t is 2"));
    assert!(rule("why new -t other", "").await.contains("does not match in"));

    let mut client = listener(node.mqtt(), "out").await;
    client.publish("in", "\u{1b}[2J", 1).await;
    client.publish("in", r#"{"t":9}"#, 1).await;
    assert_eq!(next_json(&mut client).await, json!({ "t": 9 }), "the test has published nothing");
    assert!(rule("trace new", "").await.contains(r"input: in \u{1b}[2J (from listener)"));
    node.stop().await;
}

async fn rule(api: SocketAddr, folder: &Path, line: &str, input: &str) -> Finished {
    std::fs::write(folder.join("input"), input).unwrap();
    let mut command = command();
    command
        .arg("rule")
        .args(line.split(' '))
        .arg(format!("--url=http://{api}"))
        .current_dir(folder);
    command.stdin(std::fs::File::open(folder.join("input")).unwrap());
    finish(command).await
}
