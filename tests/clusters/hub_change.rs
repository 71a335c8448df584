//! A leaf changes its hub without a line: by a command, when its hub leaves, and when its hub is gone.

use serde_json::json;

use super::leaf_messages::{reaches, subscribe_at_leaf};
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Station};
use crate::support::{api, http, until};

async fn client(at: &Station, id: &str) -> Client {
    Client::connect(at.mqtt(), Options::v5(id).kept(3_600)).await
}

async fn send(from: &Client, topic: &str, numbers: std::ops::Range<u32>) {
    for number in numbers {
        from.publish(topic, &number.to_string(), 1).await;
    }
}

/// Each number once and in order. The caller sends a later number, which shows that no repeat was between.
async fn expect(at: &mut Client, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert_eq!(at.next().await.payload, number.to_string());
    }
}

async fn links_to(site: &Station, hub: &str) {
    until(&format!("the leaf is linked to {hub}"), async || site.is_linked_to(hub).await).await;
}

#[e2e]
async fn a_leaf_whose_hub_is_gone_gets_its_commands_from_the_standby_and_loses_no_reading() {
    let fleet = Fleet::start().await;
    // With a handover, the session of the application would move to the hub, and be lost with its disk.
    let other = fleet.member_with("cloud-2", |cluster| cluster.handover = false).await;
    let site = fleet.leaf("site-7").await;
    let (app, mut door) = (client(&other, "app").await, client(&site, "door").await);
    app.subscribe("site-7/#", 1).await;
    subscribe_at_leaf(&fleet, &mut door, "cmd/site-7/door", "cmd/site-7/door").await;
    fleet.has_standby(&site, &other).await;
    app.disconnect().await;

    // The hub acknowledges readings that it cannot pass on.
    let other = other.stop().await;
    send(&door, "site-7/door", 0..20).await;
    reaches(&site, "peers", "outbox", 0).await;
    let copies = site.figure("peers", "leaf_copies").await;
    door.disconnect().await;
    let site = site.stop().await;
    let _gone = fleet.hub.stop().await;
    let other = other.start().await;
    let mut app = client(&other, "app").await;
    let office = client(&other, "office").await;
    send(&office, "cmd/site-7/door", 0..20).await;
    let forget =
        async || http::ask(other.http(), "DELETE", "/api/v1/cluster/member?node=cloud-1", "").await;
    until("the hub is forgotten", async || forget().await.0 == 200).await;

    let site = site.start().await;
    links_to(&site, "cloud-2").await;
    let mut door = client(&site, "door").await;
    send(&client(&site, "sensor").await, "site-7/door", 20..21).await;
    send(&office, "cmd/site-7/door", 20..21).await;
    assert_eq!(copies, 20);
    expect(&mut app, 0..21).await;
    expect(&mut door, 0..21).await;
}

#[e2e]
async fn a_command_moves_an_absent_leaf_with_its_backlog_and_a_leaving_hub_moves_it_back() {
    let fleet = Fleet::start().await;
    let (other, site) = (fleet.member("cloud-2").await, fleet.leaf("site-7").await);
    let (app, mut door) = (client(&fleet.hub, "app").await, client(&site, "door").await);
    subscribe_at_leaf(&fleet, &mut door, "cmd/site-7/door", "cmd/site-7/door").await;
    fleet.has_standby(&site, &other).await;
    door.disconnect().await;
    let site = site.stop().await;
    send(&app, "cmd/site-7/door", 0..20).await;

    let moved = fleet.set("site-7", json!({ "hub": "cloud-2" })).await;
    assert_eq!((&moved["leaf"]["hub"], &moved["line"]), (&json!("cloud-2"), &json!(null)));
    let site = site.start().await;
    let mut door = client(&site, "door").await;
    links_to(&site, "cloud-2").await;
    send(&app, "cmd/site-7/door", 20..21).await;
    expect(&mut door, 0..21).await;

    let leave = api::run(other.http(), "drain --leave --grace 0");
    let (left, ()) = tokio::join!(leave, send(&app, "cmd/site-7/door", 21..60));
    assert_eq!(left.code, Some(0), "{left:?}");
    links_to(&site, "cloud-1").await;
    send(&app, "cmd/site-7/door", 60..61).await;
    expect(&mut door, 21..61).await;
    assert_eq!(fleet.hub.status().await["evicted"], json!([]));
}
