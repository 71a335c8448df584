//! Devices that change their node keep the right retained status, with real processes and signals.

use crate::clusters::messages::{Process, Site};
use crate::support::client::{Client, Options, Will};
use crate::support::wire::{Wire, connect};
use crate::support::{http, until};

const LAMPS: [&str; 2] = ["clean", "persistent"];

async fn come_online(node: &Process, name: &str) -> Client {
    let topic = format!("status/{name}");
    let will = Will { topic: topic.clone(), payload: "offline".into(), retain: true, delay_s: 0 };
    let options = Options::v5(name).will(will);
    let options = if name == "persistent" { options.kept(3600) } else { options };
    let lamp = Client::connect(node.mqtt, options).await;
    // The library refuses QoS 1 in a session that it has not begun itself.
    lamp.retain(&topic, "online", u8::from(!lamp.session_present)).await;
    lamp
}

async fn metric(node: &Process, name: &str) -> u64 {
    let (_, stats) = http::get(node.http, "/api/v1/stats").await;
    stats["mqtt"][name].as_u64().unwrap_or_else(|| panic!("no mqtt.{name} in {stats}"))
}

/// Two linked nodes, with a watcher of all statuses at the first one.
async fn two_nodes(site: &Site) -> (Process, Process, Client) {
    let a = site.start_process("a", &[]).await;
    let b = site.start_process("b", &[&a]).await;
    let watcher = Client::connect(a.mqtt, Options::v5("watcher")).await;
    watcher.subscribe("status/+", 1).await;
    until("the nodes are linked", async || metric(&b, "directory_connections").await == 1).await;
    (a, b, watcher)
}

async fn expect_status(watcher: &mut Client, status: &str) {
    for _ in LAMPS {
        assert_eq!(watcher.next().await.payload, status);
    }
}

#[e2e]
async fn an_orderly_stop_sends_0x8b_and_the_wills_and_the_next_start_sends_none() {
    let site = Site::new();
    let (a, b, mut watcher) = two_nodes(&site).await;
    let mut viewer = Wire::connected(b.mqtt, "viewer").await;
    let _old = [come_online(&b, LAMPS[0]).await, come_online(&b, LAMPS[1]).await];
    expect_status(&mut watcher, "online").await;
    assert!(b.running.terminate().await.success());
    assert_eq!(viewer.packet().await, Some(vec![0xE0, 1, 0x8B]));
    expect_status(&mut watcher, "offline").await;
    let _lamps = [come_online(&a, LAMPS[0]).await, come_online(&a, LAMPS[1]).await];
    expect_status(&mut watcher, "online").await;
    let b = site.start_process("b", &[&a]).await;
    until("the nodes are linked", async || metric(&b, "directory_connections").await == 3).await;
    let sender = Client::connect(b.mqtt, Options::v5("sender")).await;
    watcher.expect_only(&sender, "status/sender", "last").await;
}

#[e2e]
async fn a_killed_node_skips_the_wills_of_devices_that_have_moved() {
    let site = Site::new();
    let (a, b, mut watcher) = two_nodes(&site).await;
    let _old = [come_online(&b, LAMPS[0]).await, come_online(&b, LAMPS[1]).await];
    expect_status(&mut watcher, "online").await;
    b.running.kill_9().await;
    let _lamps = [come_online(&a, LAMPS[0]).await, come_online(&a, LAMPS[1]).await];
    expect_status(&mut watcher, "online").await;
    let b = site.start_process("b", &[&a]).await;
    until("both wills are skipped", async || metric(&b, "wills_skipped_total").await == 2).await;
    let sender = Client::connect(b.mqtt, Options::v5("sender")).await;
    watcher.expect_only(&sender, "status/sender", "last").await;
}

#[e2e]
async fn a_clean_start_that_has_waited_at_a_stalled_node_ends_no_later_session() {
    let site = Site::new();
    let (a, b, _watcher) = two_nodes(&site).await;
    let earlier = come_online(&b, "persistent").await;
    until("the claim has arrived", async || metric(&a, "directory_connections").await == 2).await;
    earlier.disconnect().await;
    b.running.freeze().await;
    let mut old = Vec::new();
    for rest in [&[][..], &[0xE0, 0]] {
        let mut wire = Wire::open(b.mqtt).await;
        wire.send(&[&connect(5, "persistent"), rest].concat()).await;
        old.push(wire);
    }
    // This CONNECT waits 4 s for the stalled node.
    let mut lamp = Client::connect(a.mqtt, Options::v5("persistent").kept(3600)).await;
    lamp.subscribe("set", 1).await;
    b.running.signal("-CONT");
    for mut wire in old {
        assert_eq!(wire.packet().await.map(|connack| connack[3]), Some(0x88));
    }
    let sender = Client::connect(a.mqtt, Options::v5("sender")).await;
    lamp.expect_only(&sender, "set", "on").await;
}
