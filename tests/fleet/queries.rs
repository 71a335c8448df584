//! Conditions, pages, labels and pauses over devices of each kind.

use outpost_node::Hooks;
use outpost_node::config::sections::fleet::Watch;
use outpost_node::config::{Board, Config, Device};
use serde_json::{Value, json};

use super::{act, add_device, becomes, thing, update_shadow};
use crate::commands::command_line::{at, expect};
use crate::support::client::{Client, Options};
use crate::support::node::TestNode;
use crate::support::{http, until};

#[e2e]
async fn devices_of_each_kind_are_joined_by_name_and_asked_in_rule_sql() {
    let plant = |config: &mut Config| {
        let checks =
            [("battery".to_owned(), json!("reported.battery >= 15"))].into_iter().collect();
        config.watch =
            vec![Watch { topic: Some("zigbee2mqtt/{name}".into()), checks, ..Watch::default() }];
        let lamp = Device {
            name: "lamp".into(),
            driver: "led".into(),
            board: Board::Simulated,
            line: 1,
            ..Device::default()
        };
        config.hardware.device = vec![lamp];
    };
    let node = TestNode::start_with(plant, Hooks::default()).await;
    let api = node.http();
    add_device(api, "spare").await;
    let _pump = Client::connect(node.mqtt(), add_device(api, "pump").await).await;
    update_shadow(
        api,
        "pump",
        &json!({ "reported": { "battery": 19, "firmware_version": "2.0.1" } }),
    )
    .await;
    let gateway = Client::connect(node.mqtt(), Options::v5("z2m")).await;
    gateway.publish("zigbee2mqtt/=door", r#"{"battery": 11}"#, 1).await;
    gateway.publish("zigbee2mqtt/window/set", r#"{"battery": 1}"#, 1).await;
    let door = becomes(api, "=door", "degraded check").await;
    assert_eq!((&door["parent"], &door["protocol"]), (&json!("outpost:z2m"), &json!("topic")));
    becomes(api, "outpost:lamp", "ok").await;
    becomes(api, "pump", "ok").await;

    let ask = async |query: &str| http::get(api, &format!("/api/v1/things?{query}")).await;
    let names = |page: &Value| {
        page["things"].as_array().unwrap().iter().map(|one| one["name"].clone()).collect::<Value>()
    };
    let select = async |condition: &str| {
        names(&ask(&format!("where={}", outpost_api::encoded(condition))).await.1)
    };
    let first = ask("limit=2").await.1;
    assert_eq!((names(&first), &first["total"]), (json!(["=door", "spare"]), &json!(4)));
    let second =
        ask(&format!("after={}", outpost_api::encoded(first["next"].as_str().unwrap()))).await.1;
    assert_eq!(names(&second), json!(["outpost:lamp", "pump"]));
    assert_eq!(select("reported.battery < 20").await, json!(["=door", "pump"]));
    assert_eq!(select("health <> 'ok' AND reported.battery < 20").await, json!(["=door"]));
    assert_eq!(
        select("'pump' IN roles AND firmware = '2.0.1' AND connected").await,
        json!(["pump"])
    );
    update_shadow(api, "pump", &json!({ "reported": { "battery": 80 } })).await;
    until("the column follows", async || select("reported.battery > 50").await == json!(["pump"]))
        .await;

    for (condition, words) in [
        ("helth = 'ok'", "unknown field `helth`; did you mean `health`?"),
        ("battery < 20", "reported.battery"),
        ("health = 'okay'", "health is never 'okay'"),
        ("name.first = 'a'", "unknown field `name.first`"),
        ("health <>", "column"),
    ] {
        let done = at(api, &["fleet", condition]).await;
        assert!(done.code == Some(1) && done.stderr.contains(words), "{condition}: {done:?}");
    }
    expect(&at(api, &["fleet", "--csv"]).await, 0, &["\r\n'=door,device,degraded,check,"]);

    expect(
        &at(api, &["fleet", "label", "pump", "=door", "--set", "room=yard"]).await,
        0,
        &["2 devices"],
    );
    let pause =
        ["fleet", "pause", "--where", "labels.room = 'yard' AND health <> 'ok'", "--for", "2h"];
    expect(&at(api, &pause).await, 0, &["paused =door"]);
    assert_eq!(act(api, "pause", &json!({ "names": ["pump", "nobody"] })).await.0, 404);
    assert_eq!(act(api, "pause", &json!({})).await.0, 400);

    let node = node.restart_with(plant).await;
    let api = node.http();
    assert_eq!(becomes(api, "=door", "paused paused").await["labels"], json!({ "room": "yard" }));
    expect(&at(api, &["fleet", "resume", "=door"]).await, 0, &["resumed =door"]);
    expect(
        &at(api, &["fleet"]).await,
        0,
        &["Fails the check battery: reported.battery is 11", "4 of 4 devices"],
    );
    expect(&at(api, &["fleet", "forget", "=door"]).await, 0, &["forgot =door"]);
    assert_eq!(thing(api, "=door").await["code"], 404);
    node.stop().await;
}
