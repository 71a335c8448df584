//! `hw/DEVICE/set` respects a denial of `hw/DEVICE/VALUE/set`.

use outpost_coap::Code;
use outpost_node::Hooks;
use outpost_node::config::{Acl, Board, Config, Device, Dialect, Effect};
use serde_json::json;

use crate::clusters::messages::Site;
use crate::support::api::run;
use crate::support::client::{Client, Options, Will};
use crate::support::login_service::Service;
use crate::support::node::TestNode;
use crate::support::{coap, sn};

const SHORT: &str = "hw/pump/set";

#[e2e]
async fn no_protocol_passes_the_denial_of_a_value() {
    let node = with_pump(|config| {
        config.listener = vec![coap::listener(), sn::listener()];
        config.security.acl = rules("hw/# !hw/+/+/set");
    })
    .await;
    let client = Client::connect(node.mqtt(), Options::v5("app")).await;
    client.try_publish(SHORT, "on", 1).await.expect_err("by MQTT");
    client.publish("hw/no-device/set", "on", 1).await;
    let will = Will { topic: SHORT.into(), payload: "on".into(), retain: false, delay_s: 0 };
    assert!(Client::try_connect(node.mqtt(), Options::v5("dying").will(will)).await.is_err());
    let mut by_coap = coap::Device::new(node.listener("coap")).await;
    assert_eq!(by_coap.call(Code::PUT, "/ps/hw/pump/set", "on").await.code, Code::FORBIDDEN);
    let mut by_sn = sn::Sensor::udp(node.listener("sn")).await;
    assert_eq!(by_sn.connect("probe", sn::CLEAN).await, sn::CONNACK);
    assert_ne!(by_sn.publish(SHORT, "on").await, 0);
    let why = run(node.http(), "why app --topic hw/pump/set").await.stdout;
    assert!(why.contains("refused by rule 2") && why.contains("DEVICE/VALUE/set"), "{why}");

    for (filters, is_allowed) in [
        ("hw/+/set", true),
        ("hw/+/set !hw/+/+/set", false),
        ("hw/+/set !hw/#", true),
        ("hw/# !hw/pump/state/#", false),
        ("hw/# !hw/+/speed/set", true),
        ("hw/# !hw/+/+/set hw/pump/state/set", true),
    ] {
        node.reload(|config| config.security.acl = rules(filters)).await;
        assert_eq!(client.try_publish(SHORT, "on", 1).await.is_ok(), is_allowed, "{filters}");
    }
    node.stop().await;
}

#[e2e]
async fn a_member_without_the_device_refuses_the_command() {
    for (prefix, is_allowed) in [(None, false), (Some("+/hw"), false), (Some("hw"), true)] {
        let site = Site::new();
        let keys = |config: &mut Config| {
            config.listen.mqtt.anonymous = Some(true);
            config.security.acl = rules("# !+/hw/pump/state/set");
            config.security.hardware_prefixes = prefix.map(|it| vec![it.into()]);
        };
        let cloud = site.start_behind_a_relay_with("a", &[], keys).await;
        let client = Client::connect(cloud.mqtt(), Options::v5("app")).await;
        assert_eq!(
            client.try_publish("shop/hw/pump/set", "on", 1).await.is_ok(),
            is_allowed,
            "{prefix:?}"
        );
        client.publish("shop/hw/lamp/set", "on", 1).await;
        cloud.stop().await;
    }
}

#[e2e]
async fn a_denial_by_the_login_service_holds() {
    let service = Service::start(|_, asked| {
        let denial = json!({ "permission": "deny", "action": "publish", "topic": "hw/+/+/set" });
        let rest = json!({ "permission": "allow", "action": "publish", "topic": "hw/#" });
        match asked["username"].as_str() {
            Some("listed") => json!({ "result": "allow", "acl": [denial, rest] }),
            Some("asked") if asked["topic"] == "hw/pump/state/set" => json!({ "result": "deny" }),
            _ => json!({ "result": "allow" }),
        }
    })
    .await;
    let node =
        with_pump(|config| config.security.login_service = Some(service.keys(Dialect::Emqx))).await;
    for (name, is_allowed) in [("listed", false), ("asked", false), ("free", true)] {
        let client = Client::connect(node.mqtt(), Options::v5(name).login(name, "right")).await;
        assert_eq!(client.try_publish(SHORT, "on", 1).await.is_ok(), is_allowed, "{name}");
    }
    node.stop().await;
}

#[e2e]
async fn a_denial_by_dynsec_holds() {
    let acl = |topic, priority, allow| json!({ "acltype": "publishClientSend", "topic": topic, "priority": priority, "allow": allow });
    for (denied, is_allowed) in [("hw/+/+/set", false), ("hw/+/speed/set", true)] {
        let state = json!({
            "clients": [],
            "anonymousGroup": "all",
            "groups": [{ "groupname": "all", "roles": [{ "rolename": "app" }] }],
            "roles": [{ "rolename": "app", "acls": [acl(denied, 1, false), acl("hw/#", 0, true)] }],
        });
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("dynsec.json");
        std::fs::write(&file, state.to_string()).expect("written");
        let node = with_pump(|config| config.security.dynsec_file = Some(file)).await;
        let client = Client::connect(node.mqtt(), Options::v5("app")).await;
        assert_eq!(client.try_publish(SHORT, "on", 1).await.is_ok(), is_allowed, "{denied}");
        node.stop().await;
    }
}

async fn with_pump(change: impl FnOnce(&mut Config)) -> TestNode {
    let pump = Device {
        name: "pump".into(),
        driver: "relay".into(),
        board: Board::Simulated,
        ..Device::default()
    };
    let keys = |config: &mut Config| {
        config.listen.mqtt.anonymous = Some(true);
        config.hardware.device.push(pump);
        change(config);
    };
    TestNode::start_with(keys, Hooks::default()).await
}

/// Rules for anonymous clients. A filter after `!` is denied.
fn rules(filters: &str) -> Vec<Acl> {
    let rule = |filter: &str| Acl {
        effect: if filter.starts_with('!') { Effect::Deny } else { Effect::Allow },
        who: "anonymous".into(),
        filter: filter.trim_start_matches('!').into(),
        ..Acl::default()
    };
    filters.split(' ').map(rule).collect()
}
