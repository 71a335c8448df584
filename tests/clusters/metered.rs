//! A leaf on a metered line: readings that gather, acknowledgements that wait, and the monthly budget.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::leaf_messages::{reaches, subscribe_at_leaf};
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Station};
use crate::support::{api, http, until, until_after};

async fn client(at: &Station, id: &str) -> Client {
    Client::connect(at.mqtt(), Options::v5(id).kept(3_600)).await
}

/// Publishes numbers until one does not arrive at once, and returns that number. Nothing waits at the start of a link.
async fn first_that_waits(meter: &Client, app: &mut Client) -> u32 {
    let deadline = Instant::now() + Duration::from_mins(1);
    for number in 0.. {
        meter.publish("site-7/meter", &number.to_string(), 1).await;
        if tokio::time::timeout(Duration::from_secs(3), app.next()).await.is_err() {
            return number;
        }
        assert!(Instant::now() < deadline, "no reading waits");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    unreachable!("the deadline comes first")
}

#[e2e]
async fn readings_wait_for_an_urgent_message_a_command_or_the_stop_of_their_site() {
    let fleet = Fleet::start().await;
    let settings = json!({ "gather_s": 1_800, "urgent": ["+/alarm"] });
    let site = fleet.leaf_with("site-7", settings, |_| {}).await;
    let mut app = client(&fleet.hub, "app").await;
    app.subscribe("site-7/#", 1).await;
    let meter = Client::connect(site.mqtt(), Options::v5("")).await;
    until("the leaf has the subscription", async || {
        meter.publish("site-7/alarm", "test", 1).await;
        site.figure("peers", "outbox").await > 0 || !app.waiting().is_empty()
    })
    .await;
    meter.publish("site-7/alarm", "end", 1).await;
    while app.next().await.payload != "end" {}

    let number = first_that_waits(&meter, &mut app).await;
    meter.publish("site-7/alarm", "fire", 1).await;
    assert_eq!([app.next().await.payload, app.next().await.payload], [&number.to_string(), "fire"]);

    let number = first_that_waits(&meter, &mut app).await;
    let site = site.stop().await;
    assert_eq!(app.next().await.payload, number.to_string());

    let site = site.start().await;
    let mut door = client(&site, "door").await;
    subscribe_at_leaf(&fleet, &mut door, "cmd/site-7/door", "cmd/site-7/door").await;
    // Past the time in which a new link is prompt anyway.
    for number in 0..14 {
        door.publish("site-7/door", &number.to_string(), 1).await;
        while app.next().await.payload != number.to_string() {}
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[e2e]
async fn a_window_in_the_cloud_waits_for_the_readings_that_gather() {
    let fleet = Fleet::start().await;
    let sql = "SELECT count(*) AS n FROM 'site-7/meter' GROUP BY TUMBLINGWINDOW(ss, 2)";
    let rule =
        json!({ "sql": sql, "dialect": "aws", "actions": [{ "publish": { "topic": "sums" } }] });
    let added = http::ask(fleet.hub.http(), "PUT", "/api/v1/rules/sums", &rule.to_string()).await;
    assert!(added.0 < 300, "{added:?}");
    let site = fleet.leaf_with("site-7", json!({ "gather_s": 12 }), |_| {}).await;
    let mut app = client(&fleet.hub, "app").await;
    app.subscribe("sums", 1).await;
    let meter = client(&site, "meter").await;
    for _ in 0..60 {
        meter.publish("site-7/meter", "{}", 1).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let mut counted = 0;
    until_after(Duration::from_secs(30), "all readings are counted", async || {
        let results = app.waiting().into_iter();
        let results = results.map(|it| serde_json::from_str::<Value>(&it.payload).expect("JSON"));
        counted += results.map(|it| it["n"].as_u64().expect("a count")).sum::<u64>();
        counted >= 60
    })
    .await;
    let rule = http::get(fleet.hub.http(), "/api/v1/rules/sums").await.1;
    assert_eq!(counted, 60);
    assert!(!rule.to_string().contains("second result"), "{rule}");
}

#[e2e]
async fn a_site_whose_forecast_exceeds_its_budget_is_a_problem_at_the_hub() {
    let fleet = Fleet::start().await;
    let site = fleet.leaf("site-7").await;
    let set = api::run(fleet.hub.http(), "leaf set site-7 --budget 0.001 --gather 1m").await;
    assert!(set.stdout.contains("0.001 MB a month") && set.stdout.contains("for 60 s"), "{set:?}");
    let is_named = async || {
        let shown = api::run(fleet.hub.http(), "status").await.stdout;
        shown.contains("site-7") && shown.contains("has used up this month's 0.001 MB")
    };
    until_after(Duration::from_secs(14), "the hub names the budget", is_named).await;
    assert!(site.figure("sites", "month_bytes").await > 1_000);
    fleet.set("site-7", json!({ "budget_bytes": 1_000_000_000 })).await;
    until_after(Duration::from_secs(14), "the problem ends", async || !is_named().await).await;

    for wrong in [json!({ "gather_s": 1_801 }), json!({ "urgent": ["a/#/b"] })] {
        assert_eq!(fleet.ask("PUT", "site-7", wrong).await.0, 400);
    }
}

#[e2e]
async fn a_standby_gets_no_reading_again_whose_acknowledgement_has_waited_at_the_lost_hub() {
    let fleet = Fleet::start().await;
    let other = fleet.member_with("cloud-2", |cluster| cluster.handover = false).await;
    let site = fleet.leaf("site-7").await;
    fleet.has_standby(&site, &other).await;
    let app = client(&fleet.hub, "app").await;
    app.subscribe("site-7/#", 1).await;
    let meter = client(&site, "meter").await;
    until("three acknowledgements wait at the hub", async || {
        meter.publish("site-7/meter", "early", 1).await;
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        site.figure("peers", "outbox").await >= 3
    })
    .await;

    // The copy is the leaf at a power cut, so it never gets those acknowledgements.
    let copy = fleet.path("copy");
    let copied = std::process::Command::new("cp").arg("-a").args([site.data_dir(), &copy]).status();
    assert!(copied.expect("cp runs").success());
    let mut site = site.stop().await;
    site.0.node.data_dir = copy;
    app.disconnect().await;
    let _gone = fleet.hub.stop().await;
    let forget =
        async || http::ask(other.http(), "DELETE", "/api/v1/cluster/member?node=cloud-1", "").await;
    until("the hub is forgotten", async || forget().await.0 == 200).await;
    let mut late = client(&other, "late").await;
    late.subscribe("site-7/#", 1).await;

    let site = site.start().await;
    until("the leaf has moved", async || site.is_linked_to("cloud-2").await).await;
    reaches(&site, "peers", "outbox", 0).await;
    client(&site, "sensor").await.publish("site-7/meter", "new", 1).await;
    assert_eq!(late.next().await.payload, "new");
}
