//! Members of a pool with uneven configurations.

use outpost_node::config::Config;
use outpost_node::config::sections::share_group::ShareGroup;
use outpost_node::config::sections::sink::Sink;
use serde_json::Value;

use super::kills::Server as _;
use super::webhook::Hook;
use crate::clusters::messages::{Member, Site, interest_is_known, linked, start};
use crate::support::client::{Client, Options};
use crate::support::outpost::outpost;
use crate::support::{http, until};

#[e2e(current_thread)]
async fn a_member_without_the_section_forwards_its_share_also_over_an_absence_and_a_restart() {
    let site = Site::new();
    let hook = Hook::new().await;
    let local = Sink { name: "own".into(), local: true, ..archive(&hook, "local/#") };
    let sink = vec![archive(&hook, "plant/#"), local];
    let a = start(Config { sink, ..in_pool(&site, "a", &[]) }).await;
    let b = start(in_pool(&site, "b", &[&a])).await;
    let edge = site.start("edge", &[&a]).await;
    linked(&[&a, &b, &edge]).await;
    until("b forwards", async || sinks(&b).await[0]["state"] == "forwarding").await;
    assert_eq!(
        [sinks(&b).await.as_array().unwrap().len(), sinks(&edge).await.as_array().unwrap().len()],
        [1, 0]
    );
    send(&b, 0..300).await;
    until("the first", async || hook.requests().len() >= 300).await;
    assert_eq!(hook.requests()[0]["outpost-client-id"], "meter");

    let a = a.stop().await;
    until("the link is down", async || !b.sees().await.iter().any(|it| it.0 == "a" && it.2)).await;
    send(&b, 300..310).await;
    until("b says so", async || problems(&b).await.contains("no member with this sink")).await;
    let b = start(b.stop().await).await;
    send(&b, 310..320).await;
    let _a = start(a).await;
    until("the rest", async || hook.requests().len() >= 320).await;
    assert_eq!(hook.stored().await, Vec::from_iter((0..320).map(|number| number.to_string())));
}

#[e2e(current_thread)]
async fn a_removed_section_hands_its_queue_over_and_a_difference_is_a_problem() {
    let site = Site::new();
    let hook = Hook::new().await;
    let broken =
        Sink { url: hook.secret_url().replace("secret", "moved"), ..archive(&hook, "plant/+") };
    let a =
        start(Config { sink: vec![archive(&hook, "plant/#")], ..in_pool(&site, "a", &[]) }).await;
    let b = start(Config { sink: vec![broken], ..in_pool(&site, "b", &[&a]) }).await;
    for member in [&a, &b] {
        until("a warning", async || problems(member).await.contains("setting sink archive")).await;
    }
    send(&b, 0..5).await;
    b.reload(|config| config.sink.clear()).await;
    send(&b, 5..10).await;
    until("all arrive", async || hook.stored().await.len() == 10).await;
    until("no warning", async || !problems(&a).await.contains("archive")).await;
    a.reload(|config| config.sink.clear()).await;
    until("the sink is gone", async || sinks(&b).await[0].is_null()).await;
}

#[e2e(current_thread)]
async fn messages_wait_while_the_only_member_with_the_sink_is_replaced() {
    let site = Site::new();
    let hook = Hook::new().await;
    let a = start(in_pool(&site, "a", &[])).await;
    let sink = vec![archive(&hook, "plant/#")];
    let b = start(Config { sink, ..in_pool(&site, "b", &[&a]) }).await;
    let forget = async |b: Member| {
        let b = b.stop().await;
        let forget = ["cluster", "forget", "b", "--url", &format!("http://{}", a.http())];
        until("b is forgotten", async || outpost(&forget).await.code == Some(0)).await;
        b
    };
    until("a forwards", async || sinks(&a).await[0]["state"] == "forwarding").await;
    send(&a, 0..1).await;
    until("the first", async || hook.stored().await.len() == 1).await;
    let b = forget(b).await;
    // Longer than a review of the pool, at which the sink must not end.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    send(&a, 1..20).await;
    std::fs::remove_dir_all(&b.node.data_dir).unwrap();
    let b = start(b).await;
    until("all arrive", async || hook.stored().await.len() == 20).await;
    forget(b).await;
    let remove = async || http::ask(a.http(), "DELETE", "/api/v1/sinks/archive", "").await.0 == 200;
    until("a person ends the sink", remove).await;
    assert!(sinks(&a).await[0].is_null());
}

#[e2e(current_thread)]
async fn one_declaration_of_a_group_serves_the_pool() {
    let site = Site::new();
    let share_group = vec![ShareGroup { filter: "$share/workers/plant/#".into() }];
    let a = start(Config { share_group, ..in_pool(&site, "a", &[]) }).await;
    let b = start(in_pool(&site, "b", &[&a])).await;
    let mut probed = Client::connect(a.mqtt(), Options::v5("probed")).await;
    probed.subscribe("probe", 1).await;
    let prober = Client::connect(b.mqtt(), Options::v5("prober")).await;
    interest_is_known(&prober, &mut probed, "probe").await;
    send(&b, 0..10).await;
    let a = a.stop().await;
    send(&b, 10..20).await;
    let _a = start(a).await;
    let mut worker = Client::connect(b.mqtt(), Options::v5("worker")).await;
    worker.subscribe("$share/workers/plant/#", 1).await;
    assert_eq!(worker.collect(20).await.0.len(), 20);
}

#[e2e(current_thread)]
async fn a_new_member_has_the_overview() {
    let site = Site::new();
    let a = start(in_pool(&site, "a", &[])).await;
    let meter = Client::connect(a.mqtt(), Options::v5("meter")).await;
    meter.publish("$aws/things/meter/shadow/update", r#"{"state":{"reported":{"v":1}}}"#, 1).await;
    let b = start(in_pool(&site, "b", &[&a])).await;
    until("b knows the device", async || {
        let thing = http::get(b.http(), "/api/v1/thing?name=meter").await.1;
        thing["health"] == "ok" && thing["node"] == "a"
    })
    .await;
}

#[e2e(current_thread)]
async fn a_lost_disk_without_a_copy_is_told_with_what_it_held() {
    for is_replaced in [false, true] {
        let site = Site::new();
        let mut hook = Hook::new().await;
        hook.kill_9().await;
        let a = site.start("a", &[]).await;
        let mut b = Config { sink: vec![archive(&hook, "plant/#")], ..site.config("b", &[&a]) };
        b.cluster.as_mut().unwrap().copy = false;
        let b = start(b).await;
        linked(&[&a, &b]).await;
        send(&b, 0..35).await;
        until("b has told its count", async || told(&a).await.contains(":35")).await;
        let b = b.stop().await;
        let held = "for sessions: 0, for rules, sinks and share groups: 35, for other nodes: 0";
        let _b = if is_replaced {
            std::fs::remove_dir_all(&b.node.data_dir).unwrap();
            Some(start(b).await)
        } else {
            let forget = ["cluster", "forget", "b", "--url", &format!("http://{}", a.http())];
            until("forget names it", async || outpost(&forget).await.stdout.contains(held)).await;
            None
        };
        until("status names it", async || {
            let all = problems(&a).await;
            all.contains("lost disk of b") && all.contains(held)
        })
        .await;
    }
}

pub fn in_pool(site: &Site, name: &str, seeds: &[&Member]) -> Config {
    let mut config = site.config(name, seeds);
    let cluster = config.cluster.as_mut().unwrap();
    cluster.advertise = Some(cluster.bind);
    config
}

fn archive(hook: &Hook, topic: &str) -> Sink {
    Sink {
        name: "archive".into(),
        url: hook.secret_url(),
        topics: vec![topic.into()],
        ..Sink::default()
    }
}

async fn send(at: &Member, numbers: std::ops::Range<usize>) {
    let meter = Client::connect(at.mqtt(), Options::v5("meter")).await;
    for number in numbers {
        meter.publish("plant/1", &number.to_string(), 1).await;
    }
    meter.disconnect().await;
}

async fn sinks(at: &Member) -> Value {
    http::get(at.http(), "/api/v1/sinks").await.1["sinks"].take()
}

async fn problems(at: &Member) -> String {
    http::get(at.http(), "/api/v1/problems").await.1.to_string()
}

/// The last count of the only other member.
async fn told(at: &Member) -> String {
    http::get(at.http(), "/api/v1/cluster").await.1["members"][0]["on_its_disk"].to_string()
}
