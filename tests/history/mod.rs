//! The history on whole nodes. `features/history/tests` has the files, the failures and the plots.

mod demo;

use std::net::SocketAddr;

use outpost_node::Hooks;
use outpost_node::config::Config;
use serde_json::{Value, json};

use crate::clusters::messages::{Site, linked};
use crate::clusters::site_care::add_sections;
use crate::support::api::{Caller, PASSWORD, run, users};
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::leaves::Fleet;
use crate::support::node::TestNode;
use crate::support::outpost::{Dev, binary, finish};

#[e2e]
async fn the_command_exports_tests_and_replays_what_an_earlier_run_has_recorded() {
    let data = tempfile::tempdir().expect("a folder");
    let dev = Dev::start(data.path()).await;
    let pump = Client::connect(dev.mqtt, Options::v5("pump")).await;
    pump.publish("plant/7", r#"{"temp":-4.5,"note":"=1+1"}"#, 0).await;
    pump.retain("plant/7", r#"{"temp":40}"#, 1).await;
    pump.publish("plant/text", "@SUM(A1)", 2).await;
    assert!(dev.process.terminate().await.success());
    let dev = Dev::start(data.path()).await;

    let csv = run(dev.http, "history plant/# --since 1h --csv").await.stdout;
    let rows: Vec<_> = csv.lines().map(|row| row.split_once(',').expect("columns").1).collect();
    let expected = [
        "topic,client,temp,note,payload",
        r#"plant/7,pump,-4.5,'=1+1,"{""temp"":-4.5,""note"":""=1+1""}""#,
        r#"plant/7,pump,40,,"{""temp"":40}""#,
        "plant/text,pump,,,'@SUM(A1)",
    ];
    assert_eq!(rows, expected);
    let text = |answer: (u16, Value)| answer.1.as_str().map(str::to_owned);
    assert_eq!(text(http::get(dev.http, "/api/v1/history/csv?topic=plant/%23").await), Some(csv));
    let last = run(dev.http, "history --last --device pump").await.stdout;
    assert!(last.lines().count() == 2 && last.contains(r#"plant/7  {"temp":40}"#), "{last}");
    let unknown = run(dev.http, "history plant/7 --csv --field tmep").await;
    assert!(unknown.code == Some(1) && unknown.stderr.contains("`tmep`"), "{unknown:?}");

    let mut pipe = tokio::process::Command::new("sh");
    let script = r#""$0" history plant/7 | "$0" rule test --dialect aws --sql "SELECT temp FROM 'plant/+' WHERE temp > 35""#;
    pipe.args(["-c", script]).arg(binary()).env("OUTPOST_URL", format!("http://{}", dev.http));
    let tested = finish(pipe).await.stdout;
    assert!(
        tested.contains("message 1, plant/7: filtered")
            && tested.contains("message 2, plant/7: fired"),
        "{tested}"
    );

    let mut watcher = Client::connect(dev.mqtt, Options::v5("watcher")).await;
    watcher.subscribe("#", 1).await;
    assert!(watcher.next().await.retain);
    for prefix in ["/", "$aws", "hw", "a/#"] {
        assert_eq!(
            run(dev.http, &format!("history plant/7 --replay {prefix}")).await.code,
            Some(2),
            "{prefix}"
        );
    }
    for _ in 0..2 {
        assert_eq!(
            run(dev.http, "history # --replay trial").await.stdout,
            "messages replayed below trial/: 3\n"
        );
        for topic in ["trial/plant/7", "trial/plant/7", "trial/plant/text"] {
            let message = watcher.next().await;
            assert_eq!(message.topic, topic);
            let age = message.user.iter().find(|(name, _)| name == "outpost-age");
            assert!(age.is_some_and(|(_, ms)| ms == "unknown"), "{age:?}");
        }
    }
    assert_eq!(get(dev.http, "retained?filter=trial/%23").await["retained"], json!([]));
}

#[e2e]
async fn only_chosen_topics_are_recorded_and_only_operators_read_them() {
    let users = users().await;
    let with_users = |config: &mut Config| config.security.user = users;
    let node = TestNode::start_with(with_users, Hooks::default()).await;
    let operator = Caller::basic(node.http(), "operator", PASSWORD);
    let read =
        async |query: &str| operator.ask("GET", &format!("/api/v1/history/{query}"), "").await;
    // With a subscriber, the second message of a topic would take the fast path.
    let mut client = Client::connect(node.mqtt(), Options::v5("pump")).await;
    client.subscribe("plant/#", 0).await;
    for (topics, payload) in [("other", "1"), ("other", "2"), ("plant/+", "3"), ("plant/+", "4")] {
        node.reload(|config| config.history.topics = vec![topics.to_owned()]).await;
        client.publish("plant/7", payload, 0).await;
        client.next().await;
    }
    client.publish("plant/7", &"x".repeat(70_000), 1).await;
    let plot = read("series?topic=plant/7").await.body;
    let series = &plot["series"][0];
    assert_eq!(
        [&series["count"], &series["min"], &series["max"]],
        [&json!(2), &json!(3.0), &json!(4.0)]
    );
    assert_eq!(
        [&plot["gaps"][0]["cause"], &plot["gaps"][0]["messages"]],
        [&json!("too_large"), &json!(1)]
    );
    assert!(read("messages?topic=else").await.body["note"].to_string().contains("history.topics"));

    let viewer = Caller::basic(node.http(), "viewer", PASSWORD);
    assert_eq!(viewer.status("GET", "/api/v1/history").await, 200);
    let of_messages = ["messages", "csv", "last"].map(|route| (route, 403));
    let of_numbers = ["series", "fields", "overview"].map(|route| (route, 200));
    for (route, of_viewer) in of_messages.into_iter().chain(of_numbers) {
        let path = format!("/api/v1/history/{route}?device=pump");
        assert_eq!(
            [operator.status("GET", &path).await, viewer.status("GET", &path).await],
            [200, of_viewer],
            "{route}"
        );
    }
    for (query, named) in [
        ("series?field=tmep", "`tmep`"),
        ("series?sinse=1h", "`sinse`"),
        ("series?since=6", "since: "),
        ("series?points=0", "points is 1 to"),
        ("messages?topic=a/%23/b", "topic filter"),
        ("messages?since=1h&until=2h", "later than"),
        ("messages?topic=a&topic=b", "twice"),
        ("last?node=elsewhere", "no node"),
    ] {
        let refusal = read(query).await.body;
        assert!(refusal["message"].to_string().contains(named), "{query}: {refusal}");
    }
}

#[e2e]
async fn a_device_s_history_is_read_from_another_node_and_a_site_keeps_its_own() {
    let site = Site::new();
    let cloud = site.start_behind_a_relay("cloud", &[]).await;
    let hall = site.start("hall", &[&cloud]).await;
    linked(&[&cloud, &hall]).await;
    for node in [&cloud, &hall] {
        let topics = ["dev/#", "$aws/things/+/shadow/update/accepted"];
        node.reload(|config| config.history.topics = topics.map(String::from).into()).await;
    }
    let pump = Client::connect(hall.mqtt(), Options::v5("pump")).await;
    pump.publish("dev/7", r#"{"bar":3.1}"#, 1).await;
    http::post(cloud.http(), "/things/pump/shadow", r#"{"state":{"desired":{"speed":9}}}"#).await;
    crate::support::until("both nodes have their part", async || {
        get(cloud.http(), "history/series?device=pump").await["nodes"] == json!(["cloud", "hall"])
    })
    .await;
    let series = &get(cloud.http(), "history/series?device=pump").await["series"];
    assert_eq!([&series[0]["field"], &series[1]["field"]], ["bar", "desired.speed"]);
    assert_eq!([&series[0]["count"], &series[1]["count"]], [1, 1]);

    cloud.set_cut(true);
    pump.publish("dev/7", r#"{"bar":3.2}"#, 1).await;
    let own = get(hall.http(), "history/messages?device=pump&node=hall").await;
    assert_eq!(own["messages"][1]["payload"], r#"{"bar":3.2}"#);
    let partial = run(cloud.http(), "history --device pump").await;
    assert!(
        partial.code == Some(1) && partial.stderr.contains("node hall did not answer"),
        "{partial:?}"
    );
}

#[e2e]
async fn the_devices_of_a_site_have_a_history_by_default_and_the_hub_has_what_comes_up() {
    let fleet = Fleet::start().await;
    let watches = "[[watch]]\npreset = 'zigbee2mqtt'\n[[watch]]\nclient = 'meter'";
    let site = fleet.leaf_with("site-7", json!({}), |site| add_sections(site, watches)).await;
    let meter = Client::connect(site.mqtt(), Options::v5("meter")).await;
    let other = Client::connect(site.mqtt(), Options::v5("other")).await;
    crate::fleet::becomes(site.http(), "meter", "ok").await;
    // With a subscriber, the second message of a topic takes the fast path.
    meter.subscribe("hall/power", 0).await;
    for (client, qos) in [(&other, 1), (&meter, 0), (&meter, 1)] {
        client.publish("hall/power", "5", qos).await;
    }
    other.publish("zigbee2mqtt/door", r#"{"battery":80}"#, 1).await;
    other.publish("site-7/site-7-pump/bar", "3", 1).await;
    crate::fleet::becomes(site.http(), "site-7:door", "ok").await;

    let topics = async |api, query: &str| {
        let page = get(api, &format!("history/messages?{query}")).await;
        let messages = page["messages"].as_array().cloned().unwrap_or_default();
        messages.iter().map(|it| it["topic"].clone()).collect::<Vec<_>>()
    };
    let own = topics(site.http(), "node=site-7").await;
    assert_eq!(own, ["hall/power", "hall/power", "zigbee2mqtt/door"]);
    assert_eq!(topics(site.http(), "node=site-7&device=site-7:door").await, ["zigbee2mqtt/door"]);
    crate::support::until("the hub has only the message of the share", async || {
        topics(fleet.hub.http(), "topic=%23").await == ["site-7/site-7-pump/bar"]
    })
    .await;
    let page = get(fleet.hub.http(), "history/messages?device=site-7:door").await;
    assert!(page["note"].to_string().contains("--site"), "{page}");
}

async fn get(api: SocketAddr, path: &str) -> Value {
    http::get(api, &format!("/api/v1/{path}")).await.1
}

#[e2e]
async fn the_hub_finds_the_history_of_a_device_that_its_site_has_described() {
    let fleet = Fleet::start().await;
    let site = fleet.leaf_with("site-7", json!({}), |_| ()).await;
    let house = Client::connect(site.mqtt(), Options::v5("house")).await;
    let config = json!({ "stat_t": "site-7/cold/t", "dev": { "ids": "f1", "name": "Freezer" } });
    house.publish("homeassistant/sensor/f1/config", &config.to_string(), 1).await;
    crate::support::until("the hub has a reading of that device", async || {
        house.publish("site-7/cold/t", "-18.2", 1).await;
        let path = "history/messages?device=site-7:f1@anonymous";
        get(fleet.hub.http(), path).await["messages"][0]["topic"] == "site-7/cold/t"
    })
    .await;
    let by_title = get(fleet.hub.http(), "history/messages?device=Freezer").await;
    assert_eq!(by_title["messages"][0]["topic"], "site-7/cold/t");
}
