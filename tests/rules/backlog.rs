//! The time of results, and the windows of a backlog from another node.

use std::collections::BTreeMap;

use serde_json::json;

use super::{add, listener, next_json, put, reaches, status};
use crate::clusters::messages::{Member, Site, linked};
use crate::support::client::{Client, Options, Properties};
use crate::support::leaves::Fleet;
use crate::support::until;

const WINDOWS: &str = "SELECT topic(2) AS site, window_start() AS start, count(*) AS n, \
    min(timestamp()) AS first, max(timestamp()) AS last FROM 'plant/+' GROUP BY topic(2), TUMBLINGWINDOW(ms, 500)";

#[e2e]
async fn the_backlogs_of_two_sites_fall_into_their_own_windows_and_each_closes_once() {
    let site = Site::new();
    let cloud = site.start_behind_a_relay("cloud", &[]).await;
    let north = site.start_unreachable("north", &[&cloud]).await;
    let south = site.start_unreachable("south", &[&cloud]).await;
    linked(&[&cloud, &north]).await;
    linked(&[&cloud, &south]).await;
    let mut results = listener(cloud.mqtt(), "out").await;
    add_at_cloud(&cloud, WINDOWS, &[&north, &south]).await;
    let mut sensors = Vec::new();
    for (name, node) in [("north", &north), ("south", &south), ("cloud", &cloud)] {
        sensors
            .push((format!("plant/{name}"), Client::connect(node.mqtt(), Options::v5(name)).await));
    }
    let mut rounds = 0;
    let mut report = async || {
        rounds += 1;
        for (topic, sensor) in &sensors {
            sensor.publish(topic, "{}", 1).await;
        }
    };
    report().await;
    cloud.set_cut(true);
    let cut_ms = now_ms();
    until("the sites have messages for many windows", async || {
        report().await;
        now_ms() > cut_ms + 4_000
    })
    .await;
    cloud.set_cut(false);

    let mut windows = BTreeMap::new();
    while windows.values().sum::<u64>() < 3 * rounds {
        let result = next_json(&mut results).await;
        let [start, n, first, last] =
            ["start", "n", "first", "last"].map(|name| result[name].as_u64().unwrap());
        if result["site"] != "probe" {
            assert!(start <= first && last < start + 500, "{result}");
            assert_eq!(windows.insert((result["site"].to_string(), start), n), None, "{result}");
        }
    }
    assert!(windows.keys().filter(|(site, _)| site.contains("north")).count() >= 8, "{windows:?}");
}

#[e2e]
async fn the_mean_of_a_held_value_waits_for_its_leaf() {
    let fleet = Fleet::start().await;
    let leaf = fleet.leaf("cold").await;
    let sql = "SELECT avg(kw) AS kw, window_start() AS start FROM 'cold/+' GROUP BY topic(2), TUMBLINGWINDOW(ms, 500)";
    add(fleet.hub.http(), "mean", sql, "out").await;
    let billing = || Options::v5("billing").kept(3_600);
    let mut results = Client::connect(fleet.hub.mqtt(), billing()).await;
    results.subscribe("out", 1).await;
    let meter = Client::connect(leaf.mqtt(), Options::v5("meter")).await;
    let report = async |kw: u32| {
        let user = vec![("outpost-held".to_owned(), "1000 0".to_owned())];
        let held = Properties { user, ..Properties::default() };
        let sent = meter.publish_with("cold/pump", json!({ "kw": kw }).to_string(), 1, false, held);
        sent.await.await.expect("acknowledged");
    };
    report(50).await;
    assert_eq!(next_json(&mut results).await["kw"].as_f64(), Some(50.0));
    results.disconnect().await;

    let mut changed_ms = 0;
    let offline = async {
        report(10).await;
        changed_ms = now_ms();
        until("several windows have ended", async || now_ms() > changed_ms + 3_000).await;
    };
    let fleet = Box::pin(fleet.without_hub(offline)).await;
    let mut results = Client::connect(fleet.hub.mqtt(), billing()).await;
    let mut later = Vec::new();
    while later.len() < 4 {
        let result = next_json(&mut results).await;
        let start_ms = result["start"].as_u64().unwrap();
        later.extend((start_ms >= changed_ms).then(|| (start_ms, result["kw"].as_f64())));
    }
    let first_ms = changed_ms.next_multiple_of(500);
    assert_eq!(later, [0, 500, 1_000, 1_500].map(|ms| (first_ms + ms, Some(10.0))));
}

#[e2e]
async fn a_result_has_the_time_of_its_message_in_the_next_feed() {
    let site = Site::new();
    let cloud = site.start_behind_a_relay("cloud", &[]).await;
    let edge = site.start_unreachable("edge", &[&cloud]).await;
    linked(&[&cloud, &edge]).await;
    add_at_cloud(&cloud, "SELECT timestamp() AS read, n FROM 'plant/+'", &[&edge]).await;
    add(cloud.http(), "next", "SELECT read, timestamp() AS at FROM 'out' WHERE n = 1", "times")
        .await;
    let mut results = listener(cloud.mqtt(), "times").await;
    cloud.set_cut(true);
    Client::connect(edge.mqtt(), Options::v5("meter"))
        .await
        .publish("plant/7", r#"{"n":1}"#, 1)
        .await;
    let sent_ms = now_ms();
    until("the reading is old", async || now_ms() > sent_ms + 1_500).await;
    cloud.set_cut(false);
    let result = next_json(&mut results).await;
    assert_eq!(result["at"], result["read"]);
    assert!(result["at"].as_u64().unwrap().abs_diff(sent_ms) < 1_000, "{result} for {sent_ms}");
}

/// Adds a rule for the messages of all nodes, and waits until it reads those of each site.
async fn add_at_cloud(cloud: &Member, sql: &str, sites: &[&Member]) {
    let actions = json!([{ "publish": { "topic": "out" } }]);
    let rule = json!({ "sql": sql, "dialect": "aws", "actions": actions, "nodes": ["cloud"], "cluster": true });
    assert_eq!(put(cloud.http(), "all", &rule).await.0, 200);
    reaches(cloud.http(), "all", "/state", "running").await;
    for (site, number) in sites.iter().zip(1..) {
        let prober = Client::connect(site.mqtt(), Options::v5(&format!("prober-{number}"))).await;
        let mark = format!("probe of site {number}");
        until("the rule reads the site", async || {
            prober.publish("plant/probe", &json!({ "mark": mark }).to_string(), 1).await;
            let trace = crate::support::http::get(cloud.http(), "/api/v1/rules/all/trace").await.1;
            trace.to_string().contains(&mark)
        })
        .await;
    }
    assert_eq!(status(cloud.http(), "all").await["aside"], 0);
}

fn now_ms() -> u64 {
    outpost_system::clock::wall_us() / 1_000
}
