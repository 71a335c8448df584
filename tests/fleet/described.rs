//! Devices that describe themselves, on whole nodes. `features/discovery/tests` has the cases of each convention.

use outpost_node::Hooks;
use outpost_node::config::Config;
use outpost_node::config::sections::fleet::Discovery;
use serde_json::{Value, json};

use super::{act, alarms, becomes, impatient, thing};
use crate::access::matrix::{PASSWORD, allow, user};
use crate::clusters::messages::{Site, linked, start};
use crate::commands::command_line::{at, expect};
use crate::sinks::pool::in_pool;
use crate::sinks::webhook::Hook;
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Stopped};
use crate::support::node::TestNode;
use crate::support::{http, until};

const CONFIG: &str = "homeassistant/sensor/cellar/cell/config";

fn battery(id: &str) -> String {
    let device = json!({ "ids": id, "name": format!("The {id}") });
    json!({ "stat_t": format!("{id}/cell"), "dev_cla": "battery", "unit_of_meas": "%", "dev": device }).to_string()
}

fn secured(discovery: Discovery) -> impl Fn(&mut Config) {
    move |config| {
        config.fleet.discovery = discovery;
        config.history.topics = vec!["#".into()];
        config.security.user = ["house", "guest"].map(|name| user(name, &[])).into();
        config.security.acl = vec![
            allow("user:house", "#"),
            allow("user:guest", "homeassistant/#"),
            allow("anonymous", "alarm"),
        ];
    }
}

#[e2e]
async fn a_description_and_the_value_right_behind_it_give_a_device_that_outlasts_a_restart() {
    let node = TestNode::start_with(secured(Discovery::Alarm), Hooks::default()).await;
    let api = node.http();
    let mqtt = node.mqtt();
    let mut on_call = alarms(api, mqtt).await;
    let house = Client::connect(mqtt, Options::v5("esp").login("house", PASSWORD)).await;
    // With a subscriber, messages at QoS 0 may take the fast path.
    house.subscribe("cellar/#", 0).await;
    house.publish("cellar/cell", "90", 0).await;
    house.publish(CONFIG, &battery("cellar"), 0).await;
    house.publish("cellar/cell", "9", 0).await;
    assert_eq!(on_call.next().await.payload, "cellar@house degraded 0 0");

    let guest = Client::connect(mqtt, Options::v5("cellar@house").login("guest", PASSWORD)).await;
    guest.publish(CONFIG, &battery("cellar"), 1).await;
    guest.publish("homeassistant/sensor/big/config", &" ".repeat(300_000), 1).await;
    let refused = async || {
        http::get(api, "/api/v1/stats").await.1["fleet"]["descriptions_refused_total"] == 2
    };
    until("both are refused", refused).await;
    let lines = [
        "cellar@house (The cellar)",
        "1 of 1 devices",
        "may not publish on \"cellar/cell\"",
        "DESCRIPTION_BYTES_MAX",
    ];
    expect(&at(api, &["fleet", "title LIKE '%cellar'"]).await, 0, &lines);
    assert_eq!(thing(api, "cellar@house").await["client_ids"], json!(["esp"]));
    let plotted = http::get(api, "/api/v1/history/series?device=cellar@house").await.1;
    assert_eq!(plotted["series"][0]["topic"], "cellar/cell");

    let node = node.restart_with(secured(Discovery::Alarm)).await;
    let api = node.http();
    let mqtt = node.mqtt();
    let cellar = becomes(api, "cellar@house", "degraded check").await;
    let shown = ["name", "value", "unit", "quality"].map(|key| &cellar["value"][key]);
    assert_eq!(json!(shown), json!(["battery", 9, "%", "stale"]));
    let house = Client::connect(mqtt, Options::v5("esp").login("house", PASSWORD)).await;
    house.publish("cellar/cell", "99", 1).await;
    becomes(api, "cellar@house", "ok").await;
    let past = async || http::get(api, "/api/v1/alarms").await.1["alarms"].take();
    until("the recovery is stored", async || past().await[0]["health"] == "ok").await;
    assert_eq!(
        (&past().await[1]["cause"], &past().await[1]["open"]),
        (&json!("check"), &json!(false))
    );

    assert_eq!(act(api, "forget", &json!({ "names": ["cellar@house"] })).await.0, 200);
    let node = node.restart_with(secured(Discovery::Alarm)).await;
    assert_eq!(http::get(node.http(), "/api/v1/things").await.1["total"], 0);
    node.stop().await;
}

#[e2e]
async fn a_description_counts_at_each_member_of_the_pool_also_at_one_that_joins_later() {
    let site = Site::new();
    let member = async |name, seeds| {
        let mut config = in_pool(&site, name, seeds);
        secured(Discovery::Alarm)(&mut config);
        start(config).await
    };
    let house = || Options::v5("esp").login("house", PASSWORD);
    let a = member("a", &[]).await;
    let seeds = [&a];
    let b = member("b", &seeds).await;
    linked(&[&a, &b]).await;
    let device = Client::connect(a.mqtt(), house()).await;
    device.publish(CONFIG, &battery("cellar"), 1).await;
    device.publish("cellar/cell", "90", 1).await;
    becomes(b.http(), "cellar@house", "ok").await;
    device.disconnect().await;
    let c = member("c", &seeds).await;
    for (at, charge, verdict) in [(&b, "9", "degraded"), (&c, "99", "ok")] {
        let device = Client::connect(at.mqtt(), house()).await;
        until(&format!("the charge {charge} counts"), async || {
            device.publish("cellar/cell", charge, 1).await;
            thing(a.http(), "cellar@house").await["health"] == verdict
        })
        .await;
        device.disconnect().await;
    }
}

#[e2e]
async fn retained_descriptions_are_adopted_as_advised_and_raise_no_event_while_only_listed() {
    let node = TestNode::start_with(secured(Discovery::Off), Hooks::default()).await;
    let house = Client::connect(node.mqtt(), Options::v5("esp").login("house", PASSWORD)).await;
    house.retain(CONFIG, &battery("cellar"), 1).await;
    house.retain("cellar/cell", "50", 1).await;
    let node = node.restart_with(secured(Discovery::List)).await;
    let api = node.http();
    let advice = "outpost fleet adopt '#' --as LOGIN";
    until("the advice is given", async || at(api, &["fleet"]).await.stdout.contains(advice)).await;
    expect(
        &at(api, &["fleet", "adopt", "#", "--as", "guest"]).await,
        0,
        &["adopted 0", "refused 1"],
    );
    expect(&at(api, &["fleet", "adopt", "#", "--as", "house"]).await, 0, &["adopted 1"]);
    until("the retained value is read", async || {
        thing(api, "cellar@house").await["value"]["value"] == 50
    })
    .await;
    becomes(api, "cellar@house", "unknown never_seen").await;
    let house = Client::connect(node.mqtt(), Options::v5("esp").login("house", PASSWORD)).await;
    house.publish("cellar/cell", "9", 1).await;
    becomes(api, "cellar@house", "degraded check").await;
    let stored = async || thing(api, "cellar@house").await["events"][0]["health"] == "degraded";
    until("the change is stored", stored).await;
    assert_eq!(http::get(api, "/api/v1/stats").await.1["fleet"]["events_total"], 0);

    let (status, _) = http::ask(api, "PUT", "/api/v1/watches/all", r#"{"title":"*"}"#).await;
    assert_eq!(status, 200);
    let raised = async || http::get(api, "/api/v1/stats").await.1["fleet"]["events_total"] == 1;
    until("the watch turns its alarm on", raised).await;
    node.stop().await;
}

#[e2e]
async fn a_leaf_posts_its_alarms_without_its_hub_and_the_cloud_shows_the_device_later() {
    let fleet = Fleet::start().await;
    let hook = Hook::new().await;
    let change = |config: &mut Config| {
        impatient(config);
    };
    let leaf = fleet.leaf_with("site-7", json!({}), change).await;
    let name = "site-7:cellar@anonymous";
    // They stay connected, or they would be lost within a second.
    let sensor = Client::connect(leaf.mqtt(), Options::v5("esp")).await;
    let shed = Client::connect(leaf.mqtt(), Options::v5("shed")).await;
    let fleet = Box::pin(fleet.without_hub(Box::pin(async {
        let target = json!({ "url": hook.secret_url(), "format": "slack" });
        let put =
            http::ask(leaf.http(), "PUT", "/api/v1/notifications/chat", &target.to_string()).await;
        assert!(put.0 == 200 && !put.1.to_string().contains("secret"), "{put:?}");
        sensor.publish(CONFIG, &battery("cellar").replace("The", "<!here>"), 1).await;
        sensor.publish("cellar/cell", "9", 1).await;
        shed.publish("homeassistant/sensor/shed/config", &battery("shed"), 1).await;
        for (charge, news) in [("9", "The shed is degraded"), ("90", "The shed is ok again")] {
            shed.publish("shed/cell", charge, 1).await;
            until(news, async || Value::from(hook.requests()).to_string().contains(news)).await;
        }
        let text =
            "&lt;!here&gt; cellar is degraded: Fails the check battery: reported.battery is 9";
        until("the chat has the alarm", async || {
            Value::from(hook.requests()).to_string().contains(text)
        })
        .await;
    })))
    .await;
    let cloud = fleet.hub.http();
    let row =
        async || http::get(cloud, "/api/v1/things?search=CELLAR+here").await.1["things"][0].clone();
    until("the cloud has the value", async || row().await["value"]["unit"] == "%").await;
    let row = row().await;
    assert_eq!((&row["name"], &row["title"]), (&json!(name), &json!("<!here> cellar")));
    assert_eq!(thing(cloud, name).await["readings"][0]["value"], 9);
    let alarm =
        async || http::get(cloud, "/api/v1/alarms").await.1["alarms"].to_string().contains(name);
    until("the cloud lists the alarm", alarm).await;
    let alarms = http::get(cloud, "/api/v1/alarms").await.1["alarms"].take();
    let of_shed = alarms.as_array().unwrap().iter().filter(|it| it["title"] == "The shed");
    assert_eq!(of_shed.map(|it| &it["health"]).collect::<Vec<_>>(), ["ok", "degraded"]);

    let watched = http::ask(cloud, "PUT", "/api/v1/watches/all", r#"{"title":"*"}"#).await.1;
    assert_eq!(watched["watches"][0]["devices"], 2, "the watch holds at the site too");
    let paused = json!({ "names": ["site-7:shed@anonymous"] });
    assert_eq!(act(leaf.http(), "pause", &paused).await.0, 200);
    shed.publish("shed/cell", "3", 1).await;
    let listed =
        async || http::get(cloud, "/api/v1/things?search=shed").await.1["things"][0].clone();
    until("the cloud lists the failure", async || listed().await["health"] == "degraded").await;
}

#[e2e]
async fn the_cloud_keeps_the_devices_and_alarms_of_a_replaced_gateway_until_they_are_forgotten() {
    let fleet = Fleet::start_with(impatient).await;
    let name = "site-7:cellar@anonymous";
    let cloud = fleet.hub.http();
    let old = fleet.leaf("site-7").await;
    let sensor = Client::connect(old.mqtt(), Options::v5("esp")).await;
    sensor.publish(CONFIG, &battery("cellar").replace(r#""ids""#, r#""sw":"1.2","ids""#), 1).await;
    sensor.publish("cellar/cell", "9", 1).await;
    becomes(cloud, name, "degraded check").await;
    let listed = async |path: &str| http::get(cloud, &format!("/api/v1/{path}")).await.1;
    assert_eq!(listed("things?search=cellar").await["things"][0]["firmware"], "1.2");
    old.stop().await;

    let line = fleet.ask("POST", "site-7/line", Value::Null).await.1["line"].take();
    let spare = fleet.paste(line.as_str().unwrap(), "spare").await.unwrap();
    let spare = Stopped(spare).start().await;
    becomes(cloud, "site-7", "down many_down").await;
    becomes(cloud, name, "unknown parent").await;
    let alarms = listed("alarms").await["alarms"].take();
    let alarm = alarms.as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    assert_eq!((&alarm["cause"], &alarm["open"]), (&json!("check"), &json!(true)));

    assert_eq!(act(cloud, "forget", &json!({ "names": [name] })).await.0, 200);
    until("the site's alarm ends", async || listed("things").await["parents_down"] == 0).await;
    spare.stop().await;
}

#[e2e]
async fn a_flood_of_large_readings_costs_only_its_client() {
    let node = TestNode::start().await;
    let api = node.http();
    let mqtt = node.mqtt();
    for (body, cause) in [
        (r#"{"preset":"zwave"}"#, "zigbee2mqtt"),
        (r#"{"topic":"a/+"}"#, "{name}"),
        ("{}", "exactly one"),
    ] {
        let (status, answer) = http::ask(api, "PUT", "/api/v1/watches/a", body).await;
        assert!(status == 400 && answer["message"].to_string().contains(cause), "{answer}");
    }
    assert_eq!(http::ask(api, "PUT", "/api/v1/watches/a", r#"{"topic":"a/{name}"}"#).await.0, 200);
    let flood = Client::connect(mqtt, Options::v5("flood")).await;
    let quiet = Client::connect(mqtt, Options::v5("quiet")).await;
    let payload = "x".repeat(65_000);
    for number in 0..1_200 {
        flood.publish(&format!("a/{}", number % 300), &payload, 0).await;
    }
    flood.publish("end", "", 1).await;
    quiet.publish("a/quiet", r#"{"n":1}"#, 1).await;
    assert_eq!(becomes(api, "quiet", "ok").await["value"]["value"], 1);
    assert_eq!(http::get(api, "/api/v1/stats").await.1["fleet"]["signs_lost_total"], 0);
    node.stop().await;
}
