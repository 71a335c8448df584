//! A new store has the safer defaults. A store of 0.2 keeps the earlier ones, and the node names their keys as problems.

use outpost_node::Hooks;
use outpost_node::auth::defaults::SAFE_DEFAULTS_ROW;
use outpost_node::config::{Acl, Config, Jwt, Listener, UserNames};
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use serde_json::json;

use crate::support::api::run;
use crate::support::client::{Client, Options};
use crate::support::issuer::Signer;
use crate::support::node::TestNode;
use crate::support::wire::{Wire, framed};

#[e2e]
async fn calling_itself_a_bridge_gives_a_client_no_answers_of_shadows() {
    const KEY: &str = "security.shadow_bridges";
    let keys = |config: &mut Config| {
        let bind = Some(([127, 0, 0, 1], 0).into());
        config.listener = vec![Listener {
            name: "in".into(),
            bind,
            user_names: UserNames::Unchecked,
            ..Listener::default()
        }];
    };
    let node = TestNode::start_with(keys, Hooks::default()).await.restart_with(keys).await;
    assert!(!publishes_delta(&node, "eve").await && !has_problem(&node, KEY).await);

    let node = as_upgraded(node, keys).await;
    assert!(publishes_delta(&node, "eve").await && has_problem(&node, KEY).await);
    node.reload(|config| {
        config.security.shadow_bridges = Some(vec!["cloud".into()]);
        config.security.acl = vec![Acl { filter: "$aws/things/#".into(), ..Acl::default() }];
    })
    .await;
    assert!(!publishes_delta(&node, "eve").await && publishes_delta(&node, "cloud").await);
    assert!(!has_problem(&node, KEY).await);
    node.reload(|config| config.security.shadow_bridges = None).await;
    assert!(has_problem(&node, KEY).await, "the rule shows the risk before a client uses it");
    node.stop().await;
}

#[e2e]
async fn an_address_gives_a_role_when_it_is_verified_or_vouched_for() {
    const KEY: &str = "security.jwt.trust_email";
    let (folder, signer) = (tempfile::tempdir().expect("a folder"), Signer::new("k"));
    let jwt = Jwt { roles_claim: Some("email".into()), ..signer.issuer_in(folder.path()) };
    let keys = |config: &mut Config| config.security.jwt = vec![jwt.clone()];
    let token = signer.token_with("ann", &json!({ "email": "boss@plant" }));
    let admitted_and_problem = async |node: &TestNode| {
        let login = Client::try_connect(node.mqtt(), Options::v5("ann").login("ann", &token)).await;
        (login.is_ok(), has_problem(node, KEY).await)
    };
    let node = TestNode::start_with(keys, Hooks::default()).await;
    assert_eq!(admitted_and_problem(&node).await, (false, false));
    let node = as_upgraded(node, keys).await;
    assert_eq!(admitted_and_problem(&node).await, (true, true));
    for trust in [false, true] {
        node.reload(|config| config.security.jwt[0].trust_email = Some(trust)).await;
        assert_eq!(admitted_and_problem(&node).await, (trust, false));
    }
    node.stop().await;
}

/// Restarts a node with a store that lacks the mark, like one of 0.2.
async fn as_upgraded(node: TestNode, keys: impl FnOnce(&mut Config)) -> TestNode {
    let stopped = node.stop_to_restart().await;
    let store =
        DiskStore::open(stopped.data(), outpost_store::Options::default()).expect("a store");
    store.submit(vec![Op::Delete(Space::Meta, SAFE_DEFAULTS_ROW.into())]).expect("room");
    store.sync_unless_stalled().expect("synced");
    drop(store);
    stopped.start_with(keys).await
}

async fn has_problem(node: &TestNode, key: &str) -> bool {
    run(node.http(), "status").await.stdout.contains(key)
}

/// The client calls itself a bridge by its will, as Mosquitto does with MQTT 5.
async fn publishes_delta(node: &TestNode, user: &str) -> bool {
    let text = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
    let will = text(&format!("$SYS/broker/connection/{user}/state"));
    let connect =
        [&b"\0\x04MQTT\x05\x86\0\x3c\0"[..], &text(user), &[0], &will, &text("0"), &text(user)];
    let mut wire = Wire::open(node.listener("in")).await;
    assert_eq!(wire.enter(&framed(0x10, &connect.concat())).await, Some(0));
    let publish = [&text("$aws/things/lamp/shadow/update/delta")[..], b"\0\x01\0{}"];
    wire.send(&framed(0x32, &publish.concat())).await;
    wire.packet().await.expect("a PUBACK").get(4).is_none_or(|reason| *reason < 0x80)
}
