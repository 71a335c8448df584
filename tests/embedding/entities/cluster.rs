//! Entities on three members, through a stop, a kill, a freeze and a lost disk.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use outpost::{Node, Place};
use outpost_node::config::Config;
use serde_json::{Value, json};

use super::{
    COUNTER, LIMIT, Order, Program, assert_sums, file_of, has_problem, kind_at, problems_at,
};
use crate::clusters::messages::{Site, start};
use crate::support::client::{Client, Options};
use crate::support::leaves::cluster;
use crate::support::outpost::outpost;
use crate::support::{http, until};

#[e2e]
async fn each_message_counts_once_through_a_stop_a_kill_and_a_lost_disk() {
    let site = Site::new();
    let configs = configs(&site);
    let mut members = start_all(&configs).await;
    let mut sums = BTreeMap::new();
    for fault in ["stop", "kill", "lose"] {
        let runner = runner_of(&members).await;
        let (lost, others) =
            (members.remove(runner), members.iter().map(|it| it.mqtt).collect::<Vec<_>>());
        let harm = async {
            if fault == "stop" {
                _ = lost.running.terminate().await
            } else {
                lost.running.kill_9().await
            }
        };
        tokio::join!(add_at(&others, &mut sums), harm);
        until("another member runs the kind", async || {
            let name = kind_at(members[0].http).await["runner"].take();
            name.is_string() && name != configs[runner].node.name
        })
        .await;
        add_at(&others, &mut sums).await;
        if fault == "lose" {
            std::fs::remove_dir_all(&configs[runner].node.data_dir).unwrap();
        }
        members.insert(runner, Program::start(&configs[runner]).await);
        runner_of(&members).await;
        add_at(&members.iter().map(|it| it.mqtt).collect::<Vec<_>>(), &mut sums).await;
        assert_sums(&members.iter().map(|it| it.http).collect::<Vec<_>>(), &sums).await;
    }
    assert_eq!(problems_at(members[0].http).await, "");
}

#[e2e]
async fn a_lone_member_pauses_and_says_so_and_a_reminder_moves_with_the_kind() {
    let site = Site::new();
    let members = start_all(&configs(&site)).await;
    let runner = runner_of(&members).await;
    let [first, second] = [1, 2].map(|it| &members[(runner + it) % 3]);
    let mut device = Client::connect(first.mqtt, Options::v5("device")).await;
    device.subscribe("bell", 1).await;
    for order in [Order::Add(1), Order::Ring(3_000)] {
        device.publish("count/a", &json!(order).to_string(), 1).await;
    }
    let all: Vec<_> = members.iter().map(|it| it.http).collect();
    assert_sums(&all, &[("a".into(), 1)].into()).await;
    members[runner].running.freeze().await;
    assert_eq!(device.next().await.payload, "1");
    second.running.freeze().await;
    has_problem(first.http, "this member reaches 1 of its 3 keepers; its messages wait").await;
    device.publish("count/a", r#"{"add":2}"#, 1).await;
    [&members[runner], second].iter().for_each(|it| it.running.signal("-CONT"));
    assert_sums(&all, &[("a".into(), 3)].into()).await;
}

#[e2e]
async fn a_member_without_the_program_forwards_and_answers_for_the_runner() {
    let site = Site::new();
    let [a, b, _] = configs(&site);
    let plain = start(b).await;
    let node = Node::builder().file(file_of(&a)).entities(COUNTER).start().await.unwrap();
    until("b has the kind", async || kind_at(plain.http()).await["runner"] == "a").await;
    let mut sums = BTreeMap::new();
    add_at(&[plain.mqtt()], &mut sums).await;
    node.stop().await;
    add_at(&[plain.mqtt()], &mut sums).await;
    has_problem(plain.http(), "no reachable member may run this kind").await;
    let node = Node::builder().file(file_of(&a)).entities(COUNTER).start().await.unwrap();
    assert_sums(&[plain.http()], &sums).await;
    assert_eq!(kind_at(plain.http()).await["figures"]["keepers"], json!(["a"]));
    assert_eq!(
        http::post(plain.http(), "/api/v1/entities/counter/parked/retry", "").await.1["count"],
        0
    );
    node.stop().await;
    plain.stop().await;
}

#[e2e]
async fn a_site_decides_alone_unless_the_kind_is_placed_in_the_cluster() {
    for (place, sum) in [(Place::Pool, 2), (Place::Cluster, 3)] {
        let site = Site::new();
        let [cloud, mut shop, _] = configs(&site);
        cluster(&mut shop).advertise = None;
        cluster(&mut shop).bind.set_ip([0, 0, 0, 0].into());
        let start = async |config| {
            Node::builder()
                .file(file_of(config))
                .entities(COUNTER.place(place))
                .start()
                .await
                .unwrap()
        };
        let (cloud, shop) = (start(&cloud).await, start(&shop).await);
        assert_eq!(cloud.client().ask(COUNTER, "a", &Order::Add(1), LIMIT).await, Ok(1));
        let runner = if place == Place::Pool { "b" } else { "a" };
        until("the runner", async || {
            kind_at(shop.http_address().unwrap()).await["runner"] == runner
        })
        .await;
        assert_eq!(shop.client().ask(COUNTER, "a", &Order::Add(2), LIMIT).await, Ok(sum));
        cloud.stop().await;
        shop.stop().await;
    }
}

#[e2e]
async fn the_state_at_a_member_that_was_rolled_back_is_neither_replaced_nor_left_behind() {
    let site = Site::new();
    let [a, b, _] = configs(&site);
    let with_kind = async |config| {
        Node::builder().file(file_of(config)).entities(COUNTER).start().await.unwrap()
    };
    let plain = start(b.clone()).await;
    let canary = with_kind(&a).await;
    until("b has the kind", async || kind_at(plain.http()).await["runner"] == "a").await;
    let mut sums = BTreeMap::new();
    add_at(&[plain.mqtt()], &mut sums).await;
    assert_sums(&[plain.http()], &sums).await;
    canary.stop().await;
    let rolled_back = start(a.clone()).await;
    plain.stop().await;
    let second = with_kind(&b).await;
    let at_b = second.http_address().unwrap();
    add_at(&[second.mqtt_address().unwrap()], &mut sums).await;
    has_problem(at_b, "the newest state may lie at a").await;

    http::post(rolled_back.http(), "/api/v1/drain?leave=true", "").await;
    until("the leave waits", async || {
        let progress = http::get(rolled_back.http(), "/api/v1/drain").await.1;
        progress["waits"].to_string().contains("7 keys of entities that no other member keeps")
    })
    .await;
    http::ask(rolled_back.http(), "DELETE", "/api/v1/drain", "").await;
    rolled_back.stop().await;
    let first = with_kind(&a).await;
    assert_sums(&[at_b], &sums).await;
    first.stop().await;
    second.stop().await;
}

#[e2e]
async fn of_two_states_that_meet_the_smaller_one_is_kept_for_export() {
    let site = Site::new();
    let [a, b, _] = configs(&site);
    for (config, keys) in [(&a, 50), (&b, 40)] {
        let alone = Config { cluster: None, ..config.clone() };
        let node = Node::builder().file(file_of(&alone)).entities(COUNTER).start().await.unwrap();
        for key in 0..keys {
            node.client()
                .ask(COUNTER, &format!("{key:02}"), &Order::Add(keys), LIMIT)
                .await
                .unwrap();
        }
        node.stop().await;
    }
    let members = start_all(&[a, b]).await;
    has_problem(members[0].http, "lacks the effects of 40 messages").await;
    let mut lines = Vec::new();
    until("the export", async || {
        let url = format!("http://{}", members[1].http);
        let printed = outpost(&["entity", "dropped", "counter", "--url", &url]).await.stdout;
        lines = printed.lines().map(|it| serde_json::from_str::<Value>(it).unwrap()).collect();
        !lines.is_empty()
    })
    .await;
    let found: Vec<_> = lines.iter().map(|it| json!([it["key"], it["state"]["sum"]])).collect();
    assert_eq!(found, (0..40).map(|key| json!([format!("{key:02}"), 40])).collect::<Vec<_>>());
    assert_eq!(super::state_at(members[1].http, "00").await["sum"], 50);
}

/// Members a, b and c, which wait 2 s for an absent runner.
fn configs(site: &Site) -> [Config; 3] {
    let mut configs = ["a", "b", "c"].map(|name| site.config(name, &[]));
    let addresses = configs.each_mut().map(|config| cluster(config).bind);
    for (config, own) in configs.iter_mut().zip(addresses) {
        config.rules.takeover_s = 2;
        let cluster = cluster(config);
        cluster.advertise = Some(own);
        cluster.keep_alive_s = Some(1);
        cluster.seeds =
            addresses.iter().filter(|it| **it != own).map(ToString::to_string).collect();
    }
    configs
}

async fn start_all(configs: &[Config]) -> Vec<Program> {
    futures_util::future::join_all(configs.iter().map(Program::start)).await
}

/// Waits until all three are keepers, and agree on the runner.
async fn runner_of(members: &[Program]) -> usize {
    let mut runner = None;
    until("one runner and three keepers", async || {
        let mut names = Vec::new();
        for member in members {
            let kind = kind_at(member.http).await;
            let is_kept = kind["figures"]["keepers"] == json!(["a", "b", "c"]);
            names.push(["a", "b", "c"].iter().position(|it| is_kept && kind["runner"] == *it));
        }
        runner = names[0];
        runner.is_some() && names.iter().all(|it| *it == runner)
    })
    .await;
    runner.unwrap()
}

async fn add_at(nodes: &[SocketAddr], sums: &mut BTreeMap<String, u64>) {
    let mut senders = Vec::new();
    for node in nodes {
        senders.push(Client::connect(*node, Options::v5(&format!("sender-{}", node.port()))).await);
    }
    for (number, sender) in (0..60).zip(senders.iter().cycle()) {
        let key = (number % 7).to_string();
        sender.publish(&format!("count/{key}"), &json!(Order::Add(number)).to_string(), 1).await;
        *sums.entry(key).or_default() += number;
    }
}
