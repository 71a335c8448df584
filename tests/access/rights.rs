//! Access rules that are replaced, and reserved topics.

use outpost_node::Hooks;
use outpost_node::config::{Access, Acl, Config, Effect};

use crate::support::client::{Client, Options, Properties, Will};
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::outpost::outpost;
use crate::support::wire::{Wire, framed};

/// Anonymous clients may do everything below these levels.
fn only(levels: &'static [&'static str]) -> impl FnOnce(&mut Config) {
    move |config| {
        config.listen.mqtt.anonymous = Some(true);
        let rule = |level: &&str| Acl {
            effect: Effect::Allow,
            who: "anonymous".into(),
            access: Access::ReadWrite,
            filter: format!("{level}/#"),
            ..Acl::default()
        };
        config.security.acl = levels.iter().map(rule).collect();
    }
}

#[e2e]
async fn a_kept_session_gets_nothing_by_rules_of_yesterday() {
    let node = TestNode::start_with(only(&["open", "plans"]), Hooks::default()).await;
    let options = || Options::v5("reader").kept(3_600);
    let reader = Client::connect(node.mqtt(), options()).await;
    reader.subscribe("open/#", 1).await;
    reader.subscribe("plans/#", 1).await;
    reader.disconnect().await;
    let boss = Client::connect(node.mqtt(), Options::v5("boss")).await;
    boss.publish("plans/a", "queued", 1).await;
    boss.publish("open/a", "for everybody", 1).await;

    let node = node.restart_with(only(&["open", "staff"])).await;
    let mut reader = Client::connect(node.mqtt(), options()).await;
    assert!(reader.session_present);
    assert_eq!(reader.next().await.payload, "for everybody");
    let boss = Client::connect(node.mqtt(), Options::v5("boss")).await;
    reader.expect_only(&boss, "open/b", "still subscribed").await;
    let url = format!("http://{}", node.http());
    let why = outpost(&["why", "plans/a", "--url", &url]).await.stdout;
    for words in [
        "no receivers",
        "subscription revoked: NotAuthorized client reader topic plans/#, the access rules have changed",
        "dropped: revoked client reader topic plans/a",
    ] {
        assert!(why.contains(words), "{words} in\n{why}");
    }
    let (_, stats) = http::get(node.http(), "/api/v1/stats").await;
    assert_eq!(stats["messages"]["dropped_total"]["by_reason"]["revoked"], 1);
    node.stop().await;
}

/// SUBACK's reason code for a filter asked for with QoS 1.
async fn subscribe(wire: &mut Wire, is_v5: bool, filter: &str) -> u8 {
    let text = [&(filter.len() as u16).to_be_bytes(), filter.as_bytes()].concat();
    let head: &[u8] = if is_v5 { &[0, 1, 0] } else { &[0, 1] };
    wire.send(&framed(0x82, &[head, &text, &[1]].concat())).await;
    *wire.packet().await.expect("SUBACK").last().expect("a reason")
}

#[e2e]
async fn control_is_closed_without_a_rule_that_names_it() {
    let node = TestNode::start().await;
    let topic = "$CONTROL/dynamic-security/v1";
    let mut v5 = Wire::connected(node.mqtt(), "spy-5").await;
    let mut v4 = Wire::connected_v4(node.mqtt(), "spy-4").await;
    for filter in ["$CONTROL/#", "$CONTROL/+/v1", topic, "$share/g/$CONTROL/#", "$CONTROL"] {
        assert_eq!(subscribe(&mut v5, true, filter).await, 0x87, "{filter}");
        assert_eq!(subscribe(&mut v4, false, filter).await, 0x80, "{filter}");
    }
    assert_eq!(subscribe(&mut v5, true, "#").await, 1, "it does not stand for $CONTROL");

    let admin = Client::connect(node.mqtt(), Options::v5("admin")).await;
    let refused = admin.try_publish(topic, "a password", 1).await.expect_err("not authorized");
    assert!(refused.contains("NotAuthorized"), "{refused}");
    let refused = admin.try_publish(topic, "a password", 2).await.expect_err("not authorized");
    assert!(refused.contains("NotAuthorized"), "{refused}");
    // 3.1.1 cannot refuse a PUBLISH, so check that nothing is stored.
    let old = Client::connect(node.mqtt(), Options::v4("old admin")).await;
    let _ = old.publish_with(topic, "a password", 1, true, Properties::default()).await.await;
    let will = Will { topic: topic.into(), payload: "a password".into(), retain: true, delay_s: 0 };
    assert!(Client::try_connect(node.mqtt(), Options::v5("late").will(will)).await.is_err());
    let path = "/api/v1/publish?topic=%24CONTROL%2Fdynamic-security%2Fv1&retain=true";
    let (status, body) = http::post(node.http(), path, "a password").await;
    assert_eq!(status, 400, "{body}");
    let (_, retained) = http::get(node.http(), "/api/v1/retained?filter=%24CONTROL%2F%23").await;
    assert_eq!(retained["retained"].as_array().map(Vec::len), Some(0), "{retained}");

    let url = format!("http://{}", node.http());
    let why = outpost(&["why", "admin", "--topic", topic, "--url", &url]).await.stdout;
    assert!(why.contains("$CONTROL takes only requests of dynamic security"), "{why}");
    node.stop().await;
}
