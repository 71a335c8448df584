//! What a device is told about its shadow during a cut, and after it.

use serde_json::{Value, json};

use crate::clusters::messages::{Site, linked};
use crate::shadows::homes::{lost, post, the_same_on};
use crate::shadows::leaves::{has_state, write};
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Stopped};
use crate::support::{http, until};

#[e2e]
async fn a_new_gateway_answers_503_until_it_has_its_share() {
    let fleet = Fleet::start().await;
    let line = fleet.add("site-7", json!({})).await;
    let config = fleet.paste(&line, "site-7").await.expect("the line is valid");
    write(&fleet.hub, "site-7-pump", json!({ "reported": { "rate": 5 } })).await;
    let mut site = None;
    let offline = async {
        let started = Stopped(config).start().await;
        for (method, path) in [
            ("GET", "/things/site-7-pump/shadow"),
            ("DELETE", "/things/site-7-pump/shadow"),
            ("GET", "/api/things/shadow/ListNamedShadowsForThing/site-7-pump"),
            ("POST", "/api/v1/shadow/resend?thing=site-7-pump"),
        ] {
            assert_eq!(http::ask(started.http(), method, path, "").await.0, 503, "{method} {path}");
        }
        let why = format!("/api/v1/shadow/why?thing={}-any", started.name);
        for path in ["/api/v1/shadows/deltas", &why] {
            assert_eq!(http::get(started.http(), path).await.0, 503, "{path}");
        }
        write(&started, "site-7-pump", json!({ "reported": { "on": true } })).await;
        site = Some(started);
    };
    let fleet = Box::pin(fleet.without_hub(offline)).await;
    let site = site.expect("it has started");
    has_state(&site, "site-7-pump", json!({ "reported": { "rate": 5, "on": true } })).await;
    until("the sync is complete", async || site.figure("shadows", "first_sync").await == 0).await;
    assert_eq!(http::get(site.http(), "/things/site-7-fan/shadow").await.0, 404);
    site.stop().await;
    fleet.hub.stop().await;
}

#[e2e]
async fn a_device_at_a_leaf_gets_no_value_or_delete_that_has_lost_the_merge() {
    let fleet = Fleet::start().await;
    let site = fleet.leaf("site-7").await;
    write(&site, "site-7-pump", json!({ "reported": { "on": true } })).await;
    has_state(&fleet.hub, "site-7-pump", json!({ "reported": { "on": true } })).await;
    let options = || Options::v5("sdk-sample").kept(600);
    let device = Client::connect(site.mqtt(), options()).await;
    device.subscribe("$aws/things/site-7-pump/shadow/#", 1).await;
    device.disconnect().await;

    let stopped = site.stop().await;
    for method in ["GET", "DELETE"] {
        assert_eq!(
            http::ask(fleet.hub.http(), method, "/things/site-7-pump/shadow", "").await.0,
            200
        );
    }
    write(&fleet.hub, "site-7-pump", json!({ "desired": { "mode": "lost", "rate": 5 } })).await;
    let mut site = None;
    let offline = async {
        let started = stopped.start().await;
        write(&started, "site-7-pump", json!({ "desired": { "mode": "won" } })).await;
        site = Some(started);
    };
    let fleet = Box::pin(fleet.without_hub(offline)).await;
    let site = site.expect("it has started");
    gets_only_the_rate(&mut Client::connect(site.mqtt(), options()).await).await;
    assert_eq!(site.figure("shadows", "outdated_total").await, 3);
    site.stop().await;
    fleet.hub.stop().await;
}

#[e2e]
async fn a_device_at_a_member_gets_no_lost_value_from_an_outbox_or_from_its_former_queue() {
    for has_moved in [false, true] {
        let site = Site::new();
        let a = site.start_behind_a_relay("a", &[]).await;
        let b = site.start_behind_a_relay("b", &[&a]).await;
        linked(&[&a, &b]).await;
        post(&b, json!({ "reported": { "on": true } })).await;
        the_same_on([&a, &b]).await;
        let connect = async |address| {
            let lamp = Client::connect(address, Options::v5("lamp").kept(600)).await;
            if !lamp.session_present {
                lamp.subscribe("$aws/things/lamp/shadow/#", 1).await;
            }
            lamp
        };
        connect(if has_moved { a.mqtt() } else { b.mqtt() }).await.disconnect().await;
        let mut service = Client::connect(b.mqtt(), Options::v5("service").kept(600)).await;
        service.subscribe("$aws/things/lamp/shadow/update/accepted", 1).await;

        [&a, &b].into_iter().for_each(|member| member.set_cut(true));
        lost(&a, "b").await;
        lost(&b, "a").await;
        post(&a, json!({ "desired": { "mode": "lost", "rate": 5 } })).await;
        let mut lamp = connect(b.mqtt()).await;
        post(&b, json!({ "desired": { "mode": "won" } })).await;
        [&a, &b].into_iter().for_each(|member| member.set_cut(false));
        gets_only_the_rate(&mut lamp).await;
        assert!(service.next().await.payload.contains("won"));
        assert!(service.next().await.payload.contains("lost"), "a service gets every answer");
        a.stop().await;
        b.stop().await;
    }
}

/// Reads up to the answer to the other side's write.
async fn gets_only_the_rate(device: &mut Client) {
    loop {
        let (topic, payload) = device.next_text().await;
        let message: Value = serde_json::from_str(&payload).expect("JSON");
        let state = &message.get("current").unwrap_or(&message)["state"];
        assert!(
            !state.to_string().contains("lost") && !topic.contains("delete"),
            "{topic} {payload}"
        );
        if topic.ends_with("update/accepted") && payload.contains("rate") {
            return assert_eq!(*state, json!({ "desired": { "rate": 5 } }));
        }
    }
}
