//! `outpost client prune` against a running node.

use crate::commands::command_line::{at, expect};
use crate::support::client::{Client, Options};
use crate::support::node::TestNode;
use crate::support::{http, until};

#[e2e]
async fn only_sessions_that_are_old_enough_end_and_a_dry_run_ends_none() {
    let node = TestNode::start().await;
    let connect = async |id| Client::connect(node.mqtt(), Options::v5(id).kept(86_400)).await;
    for id in ["database", "app-1", "app-2"] {
        let client = connect(id).await;
        client.subscribe("level", 1).await;
        client.disconnect().await;
    }
    let connected = connect("app-3").await;
    connected.publish("level", "7", 1).await;
    let prune = async |words: &[&str]| {
        at(node.http(), &[&["client", "prune", "--prefix", "app-"], words].concat()).await
    };
    let sessions =
        async || http::get(node.http(), "/api/v1/stats").await.1["mqtt"]["sessions"].clone();

    until("both apps have been away for a second", async || {
        let listed = prune(&["--away-for", "1s", "--dry-run"]).await;
        listed.stdout.contains("would end 2 sessions with 2 messages")
    })
    .await;
    expect(&prune(&["--away-for", "1h"]).await, 0, &["ended 0 sessions"]);
    assert_eq!(sessions().await, 4);

    expect(&prune(&["--away-for", "1s"]).await, 0, &["app-1:", "app-2:", "ended 2 sessions"]);
    assert_eq!(sessions().await, 2);
    assert!(connected.is_connected());
    assert_eq!(connect("database").await.next().await.payload, "7");
    node.stop().await;
}

#[e2e]
async fn a_share_group_with_a_backlog_keeps_one_session() {
    let node = TestNode::start().await;
    let connect = async |id| Client::connect(node.mqtt(), Options::v5(id).kept(86_400)).await;
    for id in ["worker-1", "worker-2"] {
        let client = connect(id).await;
        client.subscribe("$share/g/jobs", 1).await;
        client.disconnect().await;
    }
    connect("shop").await.publish("jobs", "7", 1).await;
    let words = ["client", "prune", "--prefix", "worker-", "--away-for", "1s"];
    let expected =
        ["kept, because its group $share/g/jobs has a backlog of 1 message", "1 session"];
    until("both have been away for a second", async || {
        let listed = at(node.http(), &[&words[..], &["--dry-run"]].concat()).await;
        expected.iter().all(|it| listed.stdout.contains(it))
    })
    .await;
    expect(&at(node.http(), &words).await, 0, &expected);
    let mut new = connect("worker-3").await;
    new.subscribe("$share/g/jobs", 1).await;
    assert_eq!(new.next().await.payload, "7");

    let kicked = at(node.http(), &["client", "kick", "gone", "worker-3"]).await;
    expect(&kicked, 1, &["gone", "worker-3: cut off"]);
    node.stop().await;
}
