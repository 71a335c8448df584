//! The actions `disconnect` and `resend_delta`.

use serde_json::json;

use super::{next_json, put, reaches, status};
use crate::clusters::messages::{Site, interest_is_known, linked};
use crate::support::api::run;
use crate::support::client::{Client, Options};
use crate::support::{http, until};

#[e2e]
async fn remedies_reach_a_device_on_another_node() {
    let site = Site::new();
    let cloud = site.start("cloud", &[]).await;
    let hall = site.start("hall", &[&cloud]).await;
    linked(&[&cloud, &hall]).await;
    for (name, action) in [("resend", "resend-delta"), ("kick", "disconnect")] {
        let line = format!(
            "rule add {name} --dialect aws --sql SELECT\tdevice\tFROM\t'{name}' --{action} ${{device}}"
        );
        let added = run(cloud.http(), &line).await;
        assert_eq!(added.code, Some(0), "{added:?}");
    }
    let operator = Client::connect(cloud.mqtt(), Options::v5("operator")).await;
    // Nodes drop second copies of a delta for a persistent session, and this one is no such copy.
    let mut pump = Client::connect(hall.mqtt(), Options::v5("pump").kept(60)).await;
    pump.subscribe("$aws/things/pump/shadow/update/delta", 1).await;
    pump.subscribe("probe", 1).await;
    interest_is_known(&operator, &mut pump, "probe").await;
    pump.unsubscribe("probe").await;
    let update =
        json!({ "state": { "desired": { "speed": 9, "on": true }, "reported": { "on": true } } });
    http::post(cloud.http(), "/things/pump/shadow", &update.to_string()).await;
    let first = next_delta(&mut pump).await;

    operator.publish("resend", r#"{"device":"pump"}"#, 1).await;
    let again = next_delta(&mut pump).await;
    assert_eq!(
        (&again["state"], &again["clientToken"]),
        (&json!({ "speed": 9 }), &json!("resend_delta"))
    );
    assert_eq!((&again["version"], &again["metadata"]), (&first["version"], &first["metadata"]));
    assert_eq!(
        http::post(hall.http(), "/api/v1/shadow/resend?thing=pump", "").await.1["sent"],
        true
    );
    assert_eq!(next_json(&mut pump).await["state"], again["state"]);
    assert_eq!(http::post(hall.http(), "/api/v1/shadow/resend?thing=nobody", "").await.0, 404);

    operator.publish("kick", r#"{"device":"pump"}"#, 1).await;
    assert!(pump.ended().await.contains("AdministrativeAction"));
    assert!(operator.is_connected());
    operator.publish("kick", r#"{"device":"nobody"}"#, 1).await;
    reaches(cloud.http(), "kick", "/counts/results_refused", 1).await;
    until("the rule names the device", async || {
        status(cloud.http(), "kick").await["last_error"]
            .to_string()
            .contains(r#"nobody\" is not connected"#)
    })
    .await;

    let actions = json!([{ "resend_delta": { "thing": "pump" } }]);
    let endless = json!({ "sql": "SELECT * FROM '$aws/things/+/shadow/update/delta'", "dialect": "aws", "actions": actions });
    let (code, refusal) = put(cloud.http(), "endless", &endless).await;
    assert!(code == 400 && refusal.to_string().contains("resends deltas"), "{refusal}");
}

async fn next_delta(client: &mut Client) -> serde_json::Value {
    loop {
        let (topic, payload) = client.next_text().await;
        if topic.ends_with("/delta") {
            return serde_json::from_str(&payload).expect("a delta is JSON");
        }
    }
}
