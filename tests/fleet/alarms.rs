//! Alarms as people work with them: in a chat, by site, acknowledged and ended.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::sites::on_call;
use crate::clusters::site_care::add_sections;
use crate::sinks::kills::Server as _;
use crate::sinks::site::Site;
use crate::sinks::webhook::Hook;
use crate::support::api::run;
use crate::support::client::{Client, Options};
use crate::support::leaves::Fleet;
use crate::support::{http, until};

const WATCH: &str = "[[watch]]
topic = 'sensors/{name}'
checks.charge = 'reported.battery >= 15'
checks.dry = 'reported.water_leak = false'
severity.charge = 'info'
";

#[e2e]
async fn a_leak_goes_ahead_of_waiting_alarms_which_share_posts_and_all_arrive_once() {
    const WEAK: u64 = 300;
    let mut hook = Hook::new().await;
    let url = hook.secret_url();
    let head = "[[sink]]\nname = 'chat'\nkind = 'webhook'\nretry_max_s = 1";
    let sink = format!("url = '{url}'\nbody = 'ntfy'\ntopics = ['$events/device_alarm']");
    let mut site = Site::with_sections(&format!("{head}\n{sink}\n{WATCH}")).await;
    hook.kill_9().await;
    let gateway = Client::connect(site.mqtt, Options::v5("gateway")).await;
    let queued = async |count: u64| {
        let sinks =
            async || http::get(site.http, "/api/v1/sinks").await.1["sinks"][0]["queued"].take();
        until("the alarms wait", async || sinks().await == count).await;
    };
    for room in 0..WEAK {
        gateway.publish(&format!("sensors/room-{room}"), r#"{"battery":9}"#, 1).await;
    }
    queued(WEAK).await;
    gateway.publish("sensors/room-250", r#"{"water_leak":true}"#, 1).await;
    queued(WEAK + 1).await;
    let listed = async |words| run(site.http, &format!("fleet alarms --json{words}")).await;
    for oldest_or_newest in [" room-0", " room-299"] {
        assert_eq!(listed(oldest_or_newest).await.stdout.lines().count(), 1);
    }
    assert!(listed("").await.stderr.contains("101 further alarms are left out"));
    site.restart().await;
    hook.start().await;
    site.reaches("idle").await;

    let posts = hook.requests();
    let lines: Vec<&str> =
        posts.iter().flat_map(|it| it["body"].as_str().unwrap().lines()).collect();
    assert!(lines[0].starts_with("room-250 is degraded: Fails the check charge"), "{}", lines[0]);
    assert!(
        lines[1].contains("check dry") && lines[1].contains("[critical, since"),
        "{}",
        lines[1]
    );
    assert_eq!((&posts[0]["x-priority"], &posts[1]["x-priority"]), (&json!("5"), &Value::Null));
    let distinct: std::collections::BTreeSet<_> = lines.iter().collect();
    assert_eq!([lines.len() as u64, distinct.len() as u64], [WEAK + 1; 2]);
    assert!(posts.len() < 20, "{}", posts.len());
}

#[e2e]
async fn the_alarms_of_a_site_are_routed_acknowledged_and_kept_in_the_cloud() {
    let fleet = Fleet::start().await;
    let other = fleet.member("cloud-2").await;
    let site = fleet.leaf_with("north", json!({}), |site| add_sections(site, WATCH)).await;
    let sql = r#"SELECT * FROM "$events/device_alarm" WHERE leaf = 'north' AND site = 'north'"#;
    let rule = json!({ "sql": sql, "actions": [{ "publish": { "topic": "caretaker" } }] });
    let added = http::ask(fleet.hub.http(), "PUT", "/api/v1/rules/north", &rule.to_string()).await;
    assert_eq!(added.0, 200, "{added:?}");
    let mut caretaker = Client::connect(fleet.hub.mqtt(), Options::v5("caretaker")).await;
    caretaker.subscribe("caretaker", 1).await;
    let radio = Client::connect(site.mqtt(), Options::v5("radio")).await;
    radio.publish("sensors/cellar", r#"{"battery":9}"#, 1).await;
    let event: Value = serde_json::from_str(&caretaker.next().await.payload).unwrap();
    assert_eq!([&event["device"], &event["severity"]], ["north:cellar", "info"]);

    shows(fleet.hub.http(), "charge -").await;
    let refused = run(fleet.hub.http(), "fleet ack north:cellar --alarm dry").await;
    assert!(refused.stderr.contains("has no open alarm \"dry\""), "{}", refused.stderr);
    assert_eq!(
        run(fleet.hub.http(), "fleet ack north:cellar").await.stdout,
        "acknowledged north:cellar\n"
    );
    shows(site.http(), "charge acknowledged").await;
    radio.publish("sensors/cellar", r#"{"water_leak":true}"#, 1).await;
    shows(fleet.hub.http(), "dry -, charge acknowledged").await;
    assert_eq!(run(site.http(), "fleet ack cellar").await.stdout, "acknowledged cellar\n");
    shows(fleet.hub.http(), "dry acknowledged, charge acknowledged").await;

    let fleet = Box::pin(fleet.without_hub(Box::pin(async {
        let mut here = on_call(&site).await;
        for state in
            [r#"{"water_leak":false}"#, r#"{"water_leak":true}"#, r#"{"water_leak":false}"#]
        {
            radio.publish("sensors/cellar", state, 1).await;
            here.next().await;
        }
    })))
    .await;
    shows(fleet.hub.http(), "charge acknowledged").await;
    let ended = async || run(other.http(), "fleet alarms --ended --of north --json").await.stdout;
    until("each member lists both leaks", async || ended().await.lines().count() == 2).await;
    let leaks: Vec<Value> = ended().await.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(summary(&leaks), "dry -, dry acknowledged");
    let at_site = run(fleet.hub.http(), "fleet alarms --ended --site north --json").await;
    assert_eq!(at_site.stdout.lines().count(), 2, "{at_site:?}");
    assert!(leaks[1]["ended_ms"].as_u64() <= leaks[0]["began_ms"].as_u64());
    assert_eq!([&leaks[0]["name"], &leaks[0]["severity"]], ["north:cellar", "critical"]);
}

/// Waits for the open alarms of the cellar, the newest first.
async fn shows(api: SocketAddr, expected: &str) {
    let open = async || {
        let mut all =
            http::get(api, "/api/v1/alarms").await.1["alarms"].as_array().unwrap().clone();
        all.retain(|it| it["open"] == true && it["cause"] == "check");
        summary(&all)
    };
    until(expected, async || open().await == expected).await;
}

fn summary(alarms: &[Value]) -> String {
    let line = |alarm: &Value| {
        let is_seen = alarm["acknowledged_by"].is_string() && alarm["acknowledged_ms"].is_u64();
        format!(
            "{} {}",
            alarm["alarm"].as_str().unwrap(),
            if is_seen { "acknowledged" } else { "-" }
        )
    };
    alarms.iter().map(line).collect::<Vec<_>>().join(", ")
}
