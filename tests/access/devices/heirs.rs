//! The next device of a removed name inherits nothing, whichever way the name was removed.

use std::net::SocketAddr;

use outpost_node::config::{Access, Acl, Config};
use outpost_security::devices::{KeyHash, KeyId};
use serde_json::{Value, json};

use super::{Machine, expect, line};
use crate::clusters::messages::Site;
use crate::rules::reaches;
use crate::support::client::{Client, Options, Properties};
use crate::support::leaves::Fleet;
use crate::support::{http, until};

const ALL: [&str; 7] = ["shadow", "named shadow", "retained", "job", "label", "pause", "session"];
const NOTHING: [&str; 0] = [];

#[e2e]
async fn each_way_of_removal_leaves_nothing_and_a_new_key_keeps_all() {
    let site = Site::new();
    let a = Machine::single(&site, "a");
    let mut node = a.start().await;
    let other = a.key("add other").await;
    furnish(node.http(), node.mqtt(), "other", &other).await;
    for way in ["command", "http", "import", "stopped", "line"] {
        let place = if matches!(way, "http" | "import") { " --store" } else { "" };
        let key = a.key(&format!("add {way}{place}")).await;
        furnish(node.http(), node.mqtt(), way, &key).await;
        match way {
            "command" => _ = a.run("rm command").await,
            "http" => _ = ask(node.http(), "DELETE", "/api/v1/devices/http", "").await,
            "import" => {
                let id = KeyId::new(way, &KeyHash::of(key.as_bytes()));
                let file = format!("#revoked:{id}\n#removed:{id} 696d706f7274\n");
                ask(node.http(), "POST", "/api/v1/fleet/import", &file).await;
            }
            "stopped" => {
                node.stop().await;
                a.run("rm stopped").await;
                node = a.start().await;
            }
            _ => {
                let rows = async || {
                    let stats = http::get(node.http(), "/api/v1/stats").await.1;
                    stats["registry"]["rows"].as_u64()
                };
                let before = rows().await;
                a.write(std::fs::read_to_string(&a.devices).unwrap().replace(&line(way, &key), ""));
                expect(&[&a], way, &key, false).await;
                until("the deleted line is recorded", async || rows().await > before).await;
            }
        }
        if way != "line" {
            let path = format!("/api/v1/things/{way}");
            until("it leaves the list", async || http::get(node.http(), &path).await.0 == 404)
                .await;
        }
        let key = a.key(&format!("add {way}{place}")).await;
        assert_eq!(inherited(node.http(), node.mqtt(), way, &key).await, NOTHING, "{way}");
    }
    let other = a.key("rotate other").await;
    assert_eq!(inherited(node.http(), node.mqtt(), "other", &other).await, ALL);
}

#[e2e]
async fn the_data_of_the_next_device_outlast_a_restart() {
    let site = Site::new();
    let a = Machine::single(&site, "a");
    let node = a.start().await;
    a.key("add lamp").await;
    a.run("rm lamp").await;
    let key = a.key("add lamp").await;
    furnish(node.http(), node.mqtt(), "lamp", &key).await;
    node.stop().await;
    let node = a.start().await;
    assert_eq!(inherited(node.http(), node.mqtt(), "lamp", &key).await, ALL);
}

#[e2e]
async fn a_site_that_was_offline_drops_what_the_removed_device_has_written_meanwhile() {
    const NAME: &str = "shop-lock";
    const SHADOW: &str = "/things/shop-lock/shadow";
    const DEVICE: &str = "/api/v1/devices/shop-lock";
    let fleet = Fleet::start().await;
    let leaf = fleet.leaf("shop").await;
    let old = key_in(&ask(fleet.hub.http(), "POST", DEVICE, "").await);
    until("the leaf has the device", async || http::get(leaf.http(), DEVICE).await.0 == 200).await;
    furnish(fleet.hub.http(), leaf.mqtt(), NAME, &old).await;
    let stopped = leaf.stop().await;
    ask(fleet.hub.http(), "DELETE", DEVICE, "").await;
    let new = key_in(&ask(fleet.hub.http(), "POST", DEVICE, "").await);
    let wish = json!({ "desired": { "lock": "shut" } });
    ask(fleet.hub.http(), "POST", SHADOW, &json!({ "state": wish }).to_string()).await;

    let mut restarted = None;
    let offline = async {
        let leaf = stopped.start().await;
        let lock = Client::connect(leaf.mqtt(), Options::v5("visit").login(NAME, &old)).await;
        lock.retain("dev/shop-lock/position", "the thief's yard", 1).await;
        let late =
            json!({ "state": { "reported": { "at": "yard" }, "desired": { "lock": "open" } } });
        ask(leaf.http(), "POST", SHADOW, &late.to_string()).await;
        restarted = Some(leaf.stop().await.start().await);
    };
    let fleet = Box::pin(fleet.without_hub(offline)).await;
    let leaf = restarted.unwrap();
    let logs_in = async || {
        Client::try_connect(leaf.mqtt(), Options::v5("visit").login(NAME, &new)).await.is_ok()
    };
    until("the next device logs in", logs_in).await;
    for node in [&leaf, &fleet.hub] {
        until("only the wish for the next device is left", async || {
            let mut state = http::get(node.http(), SHADOW).await.1["state"].take();
            state.as_object_mut().map(|state| state.remove("delta"));
            state == wish
        })
        .await;
    }
    until("the leaf has the rest of the removal", async || {
        inherited(leaf.http(), leaf.mqtt(), NAME, &new).await == NOTHING
    })
    .await;
}

#[e2e]
async fn the_next_device_is_enabled_although_its_site_has_disabled_the_last_one() {
    const DEVICE: &str = "/api/v1/devices/shop-lock";
    let fleet = Fleet::start().await;
    let leaf = fleet.leaf("shop").await;
    ask(fleet.hub.http(), "POST", DEVICE, "").await;
    until("the leaf has the device", async || http::get(leaf.http(), DEVICE).await.0 == 200).await;
    ask(leaf.http(), "POST", &format!("{DEVICE}/disable"), "").await;
    ask(fleet.hub.http(), "DELETE", DEVICE, "").await;
    let new = key_in(&ask(fleet.hub.http(), "POST", DEVICE, "").await);
    let login = || Options::v5("visit").login("shop-lock", &new);
    until("the next device logs in", async || {
        Client::try_connect(leaf.mqtt(), login()).await.is_ok()
    })
    .await;
}

#[e2e]
async fn a_retained_message_that_a_device_could_only_read_like_all_others_stays() {
    let site = Site::new();
    let mut a = Machine::single(&site, "a");
    let rule = |who: &str, access| Acl {
        who: who.into(),
        filter: "house/#".into(),
        access,
        ..Acl::default()
    };
    a.config
        .security
        .acl
        .extend([rule("role:device", Access::Read), rule("user:office", Access::Write)]);
    let node = a.start().await;
    a.key("add 7").await;
    let key = a.key("add office").await;
    let office = Client::connect(node.mqtt(), Options::v5("office").login("office", &key)).await;
    office.retain("house/7/tariff", "night", 1).await;
    office.retain("house/7/heating/set", "on", 1).await;
    a.run("rm 7").await;
    let left = ask(node.http(), "GET", "/api/v1/retained?filter=house/%23", "").await.to_string();
    assert!(left.contains("house/7/tariff") && !left.contains("heating"), "{left}");
}

#[e2e]
async fn a_removed_device_gets_no_command_from_the_backlog_of_its_site() {
    const DEVICE: &str = "/api/v1/devices/shop-lock";
    const ORDERS: &str = "cmd/shop/shop-lock/set";
    let fleet = Fleet::start().await;
    let leaf = fleet.leaf("shop").await;
    let old = key_in(&ask(fleet.hub.http(), "POST", DEVICE, "").await);
    until("the leaf has the device", async || http::get(leaf.http(), DEVICE).await.0 == 200).await;
    let watcher = || Options::v5("watcher").kept(3_600);
    let first = Client::connect(leaf.mqtt(), watcher()).await;
    first.subscribe(ORDERS, 1).await;
    first.disconnect().await;
    let stopped = leaf.stop().await;
    ask(fleet.hub.http(), "DELETE", DEVICE, "").await;
    ask(fleet.hub.http(), "POST", DEVICE, "").await;
    Client::connect(fleet.hub.mqtt(), Options::v5("cloud")).await.publish(ORDERS, "open", 1).await;

    let mut site = None;
    let offline = async {
        let leaf = stopped.start().await;
        let lost = Client::connect(leaf.mqtt(), Options::v5("lock").login("shop-lock", &old)).await;
        lost.subscribe(ORDERS, 1).await;
        site = Some((leaf, lost));
    };
    let _fleet = Box::pin(fleet.without_hub(offline)).await;
    let (leaf, mut lost) = site.expect("the site has started");
    assert_eq!(Client::connect(leaf.mqtt(), watcher()).await.next_text().await.1, "open");
    lost.ended().await;
    assert!(lost.waiting().is_empty());
}

#[e2e]
async fn a_removal_at_the_hub_ends_the_key_in_the_file_of_a_site() {
    const DEVICE: &str = "/api/v1/devices/shop-lock";
    const KEY: &str = "the key that the installer has made";
    let fleet = Fleet::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("devices");
    std::fs::write(&file, line("shop-lock", KEY)).unwrap();
    let with_file = |config: &mut Config| config.security.devices_file = Some(file);
    let leaf = fleet.leaf_with("shop", json!({}), with_file).await;
    let logs_in = async || {
        Client::try_connect(leaf.mqtt(), Options::v5("lock").login("shop-lock", KEY)).await.is_ok()
    };
    assert!(logs_in().await);
    ask(fleet.hub.http(), "POST", DEVICE, "").await;
    ask(fleet.hub.http(), "DELETE", DEVICE, "").await;
    until("the key is revoked", async || http::get(leaf.http(), DEVICE).await.0 == 404).await;
    assert!(!logs_in().await);
}

#[e2e]
async fn a_hub_clears_the_retained_commands_for_a_device_of_a_site() {
    const DEVICE: &str = "/api/v1/devices/shop-lock";
    let fleet = Fleet::start().await;
    let hub = fleet.hub.http();
    let leaf = fleet.leaf("shop").await;
    let rule =
        json!({ "effect": "allow", "who": "anonymous", "access": "readwrite", "filter": "#" });
    ask(hub, "POST", "/api/v1/access/rules?force=true", &rule.to_string()).await;
    ask(hub, "POST", DEVICE, "").await;
    let cloud = Client::connect(fleet.hub.mqtt(), Options::v5("cloud")).await;
    cloud.retain("cmd/shop/shop-lock/set", "open", 1).await;
    cloud.retain("cmd/shop/shop-light/set", "on", 1).await;
    let retained = async |api| ask(api, "GET", "/api/v1/retained", "").await.to_string();
    until("the site has the command", async || retained(leaf.http()).await.contains("shop-lock"))
        .await;
    ask(hub, "DELETE", DEVICE, "").await;
    for api in [hub, leaf.http()] {
        until("only the other command is left", async || {
            let topics = retained(api).await;
            topics.contains("shop-light") && !topics.contains("shop-lock")
        })
        .await;
    }
}

#[e2e]
async fn the_series_of_a_removed_sensor_hide_no_alarm_of_the_next() {
    const DEVICE: &str = "/api/v1/devices/freezer";
    let fleet = Fleet::start().await;
    let api = fleet.hub.http();
    let mut on_call = Client::connect(fleet.hub.mqtt(), Options::v5("on-call")).await;
    on_call.subscribe("alarm", 1).await;
    for (name, over) in [("by-topic", ""), ("by-name", "OVER (PARTITION BY topic(2))")] {
        let sql = format!("SELECT t FROM 'dev/+/t' WHERE t > -10 AND changed(t > -10) {over}");
        let rule = json!({ "sql": sql, "dialect": "aws", "actions": [{ "publish": { "topic": "alarm" } }] });
        ask(api, "PUT", &format!("/api/v1/rules/{name}"), &rule.to_string()).await;
    }
    for first in [85, 5] {
        let key = key_in(&ask(api, "POST", DEVICE, "").await);
        let login = Options::v5("freezer").login("freezer", &key);
        let sensor = Client::connect(fleet.hub.mqtt(), login).await;
        for t in [first, first + 1] {
            sensor.publish("dev/freezer/t", &json!({ "t": t }).to_string(), 1).await;
        }
        for _ in 0..2 {
            assert_eq!(on_call.next_text().await.1, json!({ "t": first }).to_string());
        }
        ask(api, "DELETE", DEVICE, "").await;
    }
}

#[e2e]
async fn the_held_value_of_a_removed_sensor_ends_in_rules_and_in_the_history() {
    const DEVICE: &str = "/api/v1/devices/press";
    // The second topic belongs to the device only by its login.
    const TOPICS: [&str; 2] = ["dev/press/kw", "dev/hall/kw"];
    let fleet = Fleet::start_with(|config| config.history.topics = vec!["dev/#".to_owned()]).await;
    let api = fleet.hub.http();
    let sql = "SELECT avg(kw) AS kw FROM 'dev/+/kw' GROUP BY topic(), TUMBLINGWINDOW(ms, 200)";
    let rule =
        json!({ "sql": sql, "dialect": "aws", "actions": [{ "publish": { "topic": "mean" } }] });
    ask(api, "PUT", "/api/v1/rules/mean", &rule.to_string()).await;
    let key = key_in(&ask(api, "POST", DEVICE, "").await);
    let press = Client::connect(fleet.hub.mqtt(), Options::v5("press").login("press", &key)).await;
    for topic in TOPICS {
        let user = vec![("outpost-held".to_owned(), "1000 0".to_owned())];
        let held = Properties { user, ..Properties::default() };
        let sent = press.publish_with(topic, json!({ "kw": 7 }).to_string(), 1, false, held);
        sent.await.await.expect("acknowledged");
    }
    reaches(api, "mean", "/state_keys", 2).await;
    ask(api, "DELETE", DEVICE, "").await;
    let removed_ms = u128::from(outpost_system::clock::wall_us() / 1_000);
    reaches(api, "mean", "/state_keys", 0).await;
    let fields = async |since: String| {
        let path = format!("/api/v1/history/fields?topic=dev/%2B/kw&since={since}");
        ask(api, "GET", &path, "").await["fields"].as_array().unwrap().len()
    };
    assert_eq!(fields("1h".to_owned()).await, 2);
    assert_eq!(fields((removed_ms + 1).to_string()).await, 0);
}

#[e2e]
async fn a_hub_shows_the_replacement_at_a_site_with_its_own_health() {
    let fleet = Fleet::start().await;
    let hub = fleet.hub.http();
    let leaf = fleet.leaf("shop").await;
    let shown = async |name: &str| http::get(hub, &format!("/api/v1/things/{name}")).await.1;
    let add_and_send = async |name: &str| {
        let key = key_in(&ask(hub, "POST", &format!("/api/v1/devices/{name}"), "").await);
        let login = || Options::v5(name).login(name, &key);
        until("the device logs in", async || {
            Client::try_connect(leaf.mqtt(), login()).await.is_ok()
        })
        .await;
        let device = Client::connect(leaf.mqtt(), login()).await;
        device.publish(&format!("dev/{name}/state"), "shut", 1).await;
        device
    };
    let mut _open = Some(add_and_send("shop-lock").await);
    until("the hub shows the device", async || shown("shop-lock").await["health"] == "ok").await;
    for round in 0..12 {
        ask(hub, "DELETE", "/api/v1/devices/shop-lock", "").await;
        let lock = add_and_send("shop-lock").await;
        if round % 3 == 2 {
            _open = Some(lock);
        } else {
            lock.disconnect().await;
        }
        // The reports of later devices show that both nodes have gone on.
        for step in 0..2 {
            let later = format!("shop-lamp-{round}-{step}");
            add_and_send(&later).await.disconnect().await;
            until("the hub shows it", async || shown(&later).await["health"] == "ok").await;
        }
        let lock = shown("shop-lock").await;
        assert_eq!(lock["health"], "ok", "round {round}: {lock}");
    }
}

#[e2e]
async fn a_removal_ends_the_alarm_of_its_device() {
    let fleet = Fleet::start().await;
    let api = fleet.hub.http();
    let key = key_in(&ask(api, "POST", "/api/v1/devices/on-call", "").await);
    let mut on_call =
        Client::connect(fleet.hub.mqtt(), Options::v5("on-call").login("on-call", &key)).await;
    on_call.subscribe("$events/device_alarm", 1).await;
    let cold = "/api/v1/devices/cold-room";
    let key = key_in(&ask(api, "POST", cold, "").await);
    ask(api, "POST", "/api/v1/things/watch", r#"{"names":["cold-room"],"silent_after_s":1}"#).await;
    let room =
        Client::connect(fleet.hub.mqtt(), Options::v5("cold-room").login("cold-room", &key)).await;
    room.publish("dev/cold-room/t", "4", 1).await;
    let mut next = async || serde_json::from_str::<Value>(&on_call.next().await.payload).unwrap();
    assert_ne!(next().await["state"], "ok");
    ask(api, "DELETE", cold, "").await;
    ask(api, "POST", cold, "").await;
    let end = next().await;
    assert_eq!((&end["device"], &end["state"]), (&json!("cold-room"), &json!("ok")), "{end}");
    assert_eq!(ask(api, "GET", "/api/v1/things/cold-room", "").await["cause"], "never_seen");
    until("the next device has no past", async || {
        let thing = ask(api, "GET", "/api/v1/things/cold-room", "").await;
        thing["events"] == json!([]) && thing["day"] == "u".repeat(48)
    })
    .await;
}

/// Gives a device all of [`ALL`].
async fn furnish(api: SocketAddr, mqtt: SocketAddr, name: &str, key: &str) {
    let update = r#"{"state":{"desired":{"open":true},"reported":{"at":"hall"}}}"#;
    for query in ["", "?name=lock"] {
        ask(api, "POST", &format!("/things/{name}/shadow{query}"), update).await;
    }
    let job = json!({ "targets": [format!("arn:aws:iot:local:0:thing/{name}")], "document": "{}" });
    ask(api, "PUT", &format!("/jobs/wipe-{name}"), &job.to_string()).await;
    let device = Client::connect(mqtt, Options::v5(name).kept(3_600).login(name, key)).await;
    device.retain(&format!("dev/{name}/cmd"), "unlock", 1).await;
    device.disconnect().await;
    let label = json!({ "names": [name], "labels": { "hall": "7" } });
    ask(api, "POST", "/api/v1/things/label", &label.to_string()).await;
    ask(api, "POST", "/api/v1/things/pause", &json!({ "names": [name] }).to_string()).await;
}

/// The parts of [`ALL`] that the device with this key finds.
async fn inherited(api: SocketAddr, mqtt: SocketAddr, name: &str, key: &str) -> Vec<&'static str> {
    let get = async |path: String| http::get(api, &path).await.1;
    let has_old_values = |shadow: Value| {
        !shadow["state"]["reported"].is_null() || !shadow["state"]["desired"]["open"].is_null()
    };
    let device = Client::connect(mqtt, Options::v5(name).kept(3_600).login(name, key)).await;
    let has_session = device.session_present;
    device.disconnect().await;
    Client::connect(mqtt, Options::v5(name).login(name, key)).await.disconnect().await;
    let thing = format!("/api/v1/things/{name}");
    until("the list has the device", async || http::get(api, &thing).await.0 == 200).await;
    let thing = get(thing).await;
    let found = [
        has_old_values(get(format!("/things/{name}/shadow")).await),
        has_old_values(get(format!("/things/{name}/shadow?name=lock")).await),
        get(format!("/api/v1/retained?filter=dev/{name}/%23")).await["retained"] != json!([]),
        get(format!("/things/{name}/jobs")).await["queuedJobs"] != json!([]),
        thing["labels"] != json!({}),
        thing["health"] == "paused",
        has_session,
    ];
    ALL.into_iter().zip(found).filter(|(_, is_found)| *is_found).map(|(part, _)| part).collect()
}

async fn ask(api: SocketAddr, method: &str, path: &str, body: &str) -> Value {
    let (status, answer) = http::ask(api, method, path, body).await;
    assert_eq!(status, 200, "{method} {path}: {answer}");
    answer
}

fn key_in(added: &Value) -> String {
    added["key"].as_str().expect("a key").to_owned()
}
