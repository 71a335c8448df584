//! Two connections of one client id: the newer one wins, the session goes with it, nothing is lost between them.

use std::collections::BTreeSet;

use outpost_node::Hooks;
use outpost_node::config::{Dialect, LoginService};

use crate::support::client::{BOTH, Client, Options, Will};
use crate::support::login_service::Service;
use crate::support::node::TestNode;
use crate::support::outpost::{Dev, user};
use crate::support::stall::Stall;
use crate::support::wire::{Wire, connect, kept_connect, named_connect};

#[e2e]
async fn the_newer_connection_wins_and_the_older_is_told() {
    let node = TestNode::start().await;
    for version in BOTH {
        let older = Client::connect(node.mqtt(), Options::new(version, "device").kept(600)).await;
        older.subscribe("a", 1).await;
        let mut newer =
            Client::connect(node.mqtt(), Options::new(version, "device").kept(600)).await;
        assert!(newer.session_present);
        // `conformance/` checks for 0x8E; this client cannot parse a DISCONNECT without properties.
        older.ended().await;
        let publisher = Client::connect(node.mqtt(), Options::new(version, "publisher")).await;
        publisher.publish("a", "x", 1).await;
        assert_eq!(newer.next().await.payload, "x", "the subscription came along");
        assert!(newer.is_connected());
        newer.disconnect().await;
        drop(Client::connect(node.mqtt(), Options::new(version, "device")).await);
    }
    node.stop().await;
}

#[e2e]
async fn nothing_is_lost_while_a_client_is_taken_over_again_and_again() {
    let node = TestNode::start().await;
    let publisher = Client::connect(node.mqtt(), Options::v5("publisher")).await;
    let mut device = Client::connect(node.mqtt(), Options::v4("device").kept(600)).await;
    device.subscribe("a", 1).await;
    device.disconnect().await;
    // Acknowledges by hand, so that exactly the counted messages are acknowledged.
    let mut connections = Vec::new();
    let mut acknowledged = BTreeSet::new();
    for round in 0..20 {
        for number in 0..10 {
            publisher.publish("a", &format!("{round}-{number}"), 1).await;
        }
        let mut wire = Wire::open(node.mqtt()).await;
        wire.send(&kept_connect("device")).await;
        assert_eq!(wire.packet().await.expect("CONNACK"), [0x20, 2, 1, 0]);
        for _ in 0..=round % 7 {
            acknowledged.insert(read_and_acknowledge(&mut wire).await);
        }
        connections.push(wire); // and left open: the next one takes over
    }
    let mut wire = connections.pop().expect("twenty");
    while acknowledged.len() < 200 {
        acknowledged.insert(read_and_acknowledge(&mut wire).await);
    }
    wire.send(&[0xc0, 0]).await;
    assert_eq!(
        wire.packet().await.expect("PINGRESP"),
        [0xd0, 0],
        "the last acknowledgement has arrived"
    );
    for mut older in connections {
        while older.packet().await.is_some() {}
    }
    device = Client::connect(node.mqtt(), Options::v4("device").kept(600)).await;
    device.expect_only(&publisher, "a", "end").await;
    node.stop().await;
}

#[e2e]
async fn the_wills_of_the_older_and_the_newer_are_kept_apart() {
    let node = TestNode::start().await;
    let will = |payload: &str| Will {
        topic: "w".into(),
        payload: payload.into(),
        retain: false,
        delay_s: 0,
    };
    let mut watcher = Client::connect(node.mqtt(), Options::v5("watcher")).await;
    watcher.subscribe("w", 1).await;
    let older = Client::connect(node.mqtt(), Options::v5("device").will(will("older"))).await;
    let newer = Client::connect(node.mqtt(), Options::v5("device").will(will("newer"))).await;
    older.ended().await;
    assert_eq!(
        watcher.next().await.payload,
        "older",
        "its network connection was closed (MQTT-3.1.2-8)"
    );
    drop(newer);
    assert_eq!(watcher.next().await.payload, "newer");
    node.stop().await;
}

/// The payload of the next QoS 1 message on topic `a`.
async fn read_and_acknowledge(wire: &mut Wire) -> Vec<u8> {
    let message = wire.packet().await.expect("a message");
    assert_eq!((message[0] & 0xf6, &message[2..5]), (0x32, &[0, 1, b'a'][..]), "{message:x?}");
    wire.send(&[0x40, 2, message[5], message[6]]).await;
    message[7..].to_vec()
}

#[e2e]
async fn a_wrong_password_leaves_alone_who_has_the_client_id() {
    let ann = user("ann", "secret").await;
    let node =
        TestNode::start_with(|config| config.security.user = vec![ann], Hooks::default()).await;
    for version in BOTH {
        let options = || Options::new(version, "device");
        let mut there = Client::connect(node.mqtt(), options().login("ann", "secret")).await;
        there.subscribe("a", 1).await;
        for password in ["guess", ""] {
            let refused = Client::try_connect(node.mqtt(), options().login("ann", password)).await;
            assert!(refused.is_err());
        }
        there.publish("a", "x", 1).await;
        assert_eq!(there.next().await.payload, "x");
    }
    node.stop().await;
}

#[e2e]
async fn a_connect_that_was_given_up_during_a_stall_takes_nothing_over() {
    let data = tempfile::tempdir().expect("a folder");
    let node = Dev::start(data.path()).await;
    let mut live = Wire::connected(node.mqtt, "device").await;
    node.process.freeze().await;
    let mut given_up = Wire::open(node.mqtt).await;
    given_up.send(&connect(5, "device")).await;
    given_up.shut_down().await;
    node.process.signal("-CONT");
    while given_up.packet().await.is_some() {}
    assert!(live.ping().await);
}

#[e2e]
async fn a_connect_that_was_given_up_during_its_login_takes_nothing_over() {
    let service = Service::start(|_, _| serde_json::json!({ "ok": true })).await;
    let stall = Stall::in_front_of(service.address).await;
    let login_url = format!("http://{}/user", stall.addr());
    let keys = LoginService { login_url, ..service.keys(Dialect::GoAuth) };
    let node =
        TestNode::start_with(|config| config.security.login_service = Some(keys), Hooks::default())
            .await;
    let mut live = Client::connect(node.mqtt(), Options::v5("device").login("ann", "right")).await;
    stall.set_stalled(true);
    let mut given_up = Wire::open(node.mqtt()).await;
    given_up.send(&named_connect("device", "ann")).await;
    live.subscribe("a", 1).await;
    given_up.shut_down().await;
    live.subscribe("b", 1).await;
    stall.set_stalled(false);
    // An I/O thread ends the connection without an answer.
    if let Some(connack) = given_up.packet().await {
        assert_eq!(connack[3], 0x88);
    }
    live.publish("a", "x", 1).await;
    assert_eq!(live.next().await.payload, "x");
    node.stop().await;
}
