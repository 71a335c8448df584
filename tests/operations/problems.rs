//! The one list of problems, as a member that has none of them shows it.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::clusters::sites::reaches;
use crate::support::api::run;
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Stopped};
use crate::support::{http, until};

/// Waits until the list has the part.
async fn listed(api: SocketAddr, part: &str) -> Value {
    let mut found = None;
    until(part, async || {
        let list = http::get(api, "/api/v1/problems").await.1;
        let mut all = list["problems"].as_array().expect("a list").iter();
        found = all.find(|one| one["part"] == part).cloned();
        found.is_some()
    })
    .await;
    found.expect("it was awaited")
}

#[e2e]
async fn a_loss_and_a_failed_part_of_one_member_show_at_another_member() {
    let fleet = Fleet::start().await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut config = fleet.member_config("cloud-2");
    config.limits.queue_messages_max = Some(10);
    let other = Stopped(config).start().await;
    let logger = Client::connect(other.mqtt(), Options::v5("logger").kept(3_600)).await;
    logger.subscribe("t", 1).await;
    logger.disconnect().await;
    until("it is away", async || run(other.http(), "status").await.stdout.contains("1 away")).await;
    let publisher = Client::connect(other.mqtt(), Options::v5("publisher")).await;
    for _ in 0..13 {
        publisher.publish("t", "x", 1).await;
    }

    let loss = listed(fleet.hub.http(), "dropped (queue_full)").await;
    assert_eq!([&loss["member"], &loss["level"]], ["cloud-2", "warning"]);
    assert_eq!(loss["cause"], "3");
    let own = listed(other.http(), "dropped (queue_full)").await;
    assert!(own["since_wall_ms"].is_u64() && own["since_wall_ms"] == loss["since_wall_ms"]);
    let stats = http::get(other.http(), "/api/v1/stats").await.1;
    assert_eq!(stats["listed"]["problems"]["by_level"]["warning"], 1);
    let health = http::get(other.http(), "/healthz").await;
    assert_eq!((health.0, &health.1["status"]), (200, &json!("ok")), "all its parts work");

    let mut other = other.stop().await;
    other.0.listen.mqtt.bind = taken.local_addr().expect("bound");
    let other = other.start().await;
    let shows =
        async || run(fleet.hub.http(), "status").await.stdout.contains("at cloud-2, listener");
    until("the hub shows the listener", async || shows().await).await;
    let codes =
        [run(fleet.hub.http(), "status").await.code, run(other.http(), "status").await.code];
    assert_eq!(codes, [Some(0), Some(1)], "the exit code is about the node that was asked");
}

#[e2e]
async fn a_push_after_which_a_site_refuses_its_device_is_named_with_the_command_that_takes_it_back()
{
    let fleet = Fleet::start().await;
    let (other, site) = (fleet.member("cloud-2").await, fleet.leaf("site-7").await);
    let (api, file) = (other.http(), fleet.path("push.toml"));
    reaches(api, "site-7", "ok").await;
    let rules = "security.acl = [{ effect = 'allow', who = 'anonymous', filter = 'elsewhere/#' }]";
    fs::write(&file, rules).expect("written");
    let pushed = run(api, &format!("config push {} --site site-7 --force", file.display())).await;
    assert_eq!(pushed.code, Some(0), "{pushed:?}");
    let pump = Client::connect(site.mqtt(), Options::v5("site-7-pump")).await;
    for _ in 0..3 {
        pump.try_publish("site-7/level", "1", 1).await.expect_err("the push forbids it");
    }

    let cause = reaches(api, "site-7", "failing").await["cause"].to_string();
    assert!(cause.contains("site-7-pump") && cause.contains("3 of its last 3"), "{cause}");
    let problem = listed(api, "site site-7").await;
    assert!(problem["since_wall_ms"].is_u64(), "{problem}");
    let remedy = problem["remedy"].as_str().expect("a text");
    let command =
        remedy.split('`').nth(1).and_then(|it| it.strip_prefix("outpost ")).expect(remedy);
    assert_eq!(run(api, command).await.code, Some(0), "{command}");
    until("the site takes messages", async || {
        pump.try_publish("site-7/level", "1", 1).await.is_ok()
    })
    .await;
    for _ in 0..16 {
        pump.publish("site-7/level", "1", 1).await;
    }
    reaches(api, "site-7", "ok").await;
}
