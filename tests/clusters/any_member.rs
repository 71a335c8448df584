//! The commands for clients reach all members through any one.

use serde_json::Value;

use crate::clusters::drain::{run, shown};
use crate::clusters::messages::{Member, Site, linked, start, three};
use crate::support::client::{Client, Options};
use crate::support::until;

/// The group has an absent worker at a and at b, so each of the two has a part of the backlog.
#[e2e]
async fn pruning_and_kicking_see_the_backlog_of_a_group_at_all_members() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let old = Client::connect(b.mqtt(), Options::v5("old").kept(3_600)).await;
    old.subscribe("$share/g/jobs", 1).await;
    old.disconnect().await;
    let other = Client::connect(a.mqtt(), Options::v5("other").kept(3_600)).await;
    other.subscribe("$share/g/jobs", 1).await;
    other.disconnect().await;
    let shop = Client::connect(c.mqtt(), Options::v5("shop")).await;
    for _ in 0..40 {
        shop.publish("jobs", "7", 1).await;
    }
    let backlogs = async || listed(&c, &["--prefix", "$feed/$share"]).await.len();
    let prune = async || shown(&b, &["client", "prune", "--away-for", "1s", "--dry-run"]).await;
    until("both parts count", async || prune().await.contains("has a backlog of 40 messages"))
        .await;
    assert_eq!(backlogs().await, 2);
    let kicked = shown(&b, &["client", "kick", "--end-session", "$feed/$share/g/jobs"]).await;
    assert_eq!((kicked.matches("has ended").count(), backlogs().await), (2, 0), "{kicked}");
    assert!(prune().await.contains("would end 1 session"));
    a.stop().await;
    assert!(prune().await.contains("may have a backlog: a does not answer"));
    for member in [b, c] {
        member.stop().await;
    }
}

#[e2e]
async fn a_member_lists_shows_and_disconnects_the_clients_of_all_members() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let _near = Client::connect(a.mqtt(), Options::v5("near")).await;
    let far = Client::connect(b.mqtt(), Options::v5("far").kept(3_600)).await;
    // More than one page of a peer's list.
    for number in 0..210 {
        let options = Options::v5(&format!("meter-{number:03}")).kept(3_600);
        Client::connect(c.mqtt(), options).await.disconnect().await;
    }
    assert_eq!(listed(&a, &["--connected"]).await, ["far at b", "near at a"]);
    assert_eq!(listed(&a, &["--node", "b"]).await, ["far at b"]);
    assert_eq!(listed(&b, &["--limit", "1000"]).await.len(), 212);
    assert_eq!(listed(&b, &["--limit", "5"]).await.len(), 5);
    let table = shown(&c, &["client", "ls", "--prefix", "far"]).await;
    assert!(table.lines().map(|line| line.split(' ').next_back()).eq([Some("NODE"), Some("b")]));
    assert!(shown(&c, &["client", "show", "far"]).await.starts_with("node           b\n"));

    let kicked = shown(&a, &["client", "kick", "far"]).await;
    assert_eq!(kicked, "far: cut off at b; its session is kept\n");
    far.ended().await;
    let ended = shown(&c, &["client", "kick", "--end-session", "far"]).await;
    assert_eq!(ended, "far: was away at b; its session has ended\n");
    assert_eq!(run(&c, &["client", "kick", "far"]).await.code, Some(1));
    assert_eq!(run(&c, &["client", "ls", "--node", "nobody"]).await.code, Some(1));

    b.stop().await;
    let partial = run(&a, &["client", "ls", "--connected"]).await;
    assert!(partial.stderr.contains("the clients of b are missing"), "{partial:?}");
    assert!(partial.code == Some(0) && partial.stdout.contains("near"), "{partial:?}");
    let unknown = run(&a, &["client", "kick", "far"]).await;
    assert!(unknown.stderr.contains("no answer from b"), "{unknown:?}");
    for member in [a, c] {
        member.stop().await;
    }
}

#[e2e]
async fn a_client_id_that_is_another_client_at_each_member_needs_the_name_of_a_member() {
    let site = Site::new();
    let a = site.start("a", &[]).await;
    let mut others = Vec::new();
    for name in ["b", "c"] {
        let mut config = site.config(name, &[&a]);
        config.cluster.as_mut().expect("a member").local_clients = vec!["panel".to_owned()];
        others.push(start(config).await);
    }
    linked(&[&a, &others[0], &others[1]]).await;
    let at_b = Client::connect(others[0].mqtt(), Options::v5("panel")).await;
    let at_c = Client::connect(others[1].mqtt(), Options::v5("panel")).await;
    let refused = run(&a, &["client", "kick", "panel"]).await;
    assert!(refused.stderr.contains("at each of b, c; choose one with --node"), "{refused:?}");
    shown(&a, &["client", "kick", "panel", "--node", "c"]).await;
    at_c.ended().await;
    at_b.publish("still", "served", 1).await;
    for member in others.into_iter().chain([a]) {
        member.stop().await;
    }
}

async fn listed(at: &Member, options: &[&str]) -> Vec<String> {
    let text = shown(at, &[&["client", "ls", "--json"], options].concat()).await;
    let list: Value = serde_json::from_str(&text).expect("JSON");
    let word = |value: &Value| value.as_str().expect("a text").to_owned();
    let clients = list["clients"].as_array().expect("a list").iter();
    clients.map(|it| format!("{} at {}", word(&it["client_id"]), word(&it["node"]))).collect()
}
