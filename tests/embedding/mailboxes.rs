//! A mailbox loses no message, and sets aside those that cannot succeed.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use outpost::{Actor, BoxError, Context, Error, Mailbox, Node};
use outpost_node::Hooks;
use serde_json::{Value, json};

use super::entities::file_of;
use super::{Pen, ask, builder, clerk, diary, has_problem, listed, problems};
use crate::clusters::messages::{Site, start as start_member};
use crate::support::client::{Client, Options};
use crate::support::node::TestNode;
use crate::support::outpost::outpost_in;
use crate::support::{http, until};

/// Fails at every hundredth call, by turns with a panic and with an error.
struct Unsteady(Pen, Arc<AtomicU32>);

impl Actor for Unsteady {
    type Message = u32;

    async fn handle(&mut self, number: u32, _: &Context) -> Result<(), BoxError> {
        match self.1.fetch_add(1, SeqCst) % 200 {
            50 => panic!("a planted fault"),
            150 => Err("a planted error".into()),
            _ => Ok(self.0.try_send(number.to_string())?),
        }
    }
}

#[e2e]
async fn panics_and_errors_lose_and_repeat_no_message() {
    let (pen, mut diary) = diary();
    let calls = Arc::new(AtomicU32::new(0));
    let make = move || Unsteady(pen.clone(), Arc::clone(&calls));
    let node =
        Node::builder().temporary().spawn("sum", Mailbox::new("n"), make).start().await.unwrap();
    let device = Client::connect(node.mqtt_address().unwrap(), Options::v4("device")).await;
    for number in 0..400 {
        device.publish("n", &number.to_string(), 1).await;
    }
    for number in 0..400 {
        assert_eq!(diary.next().await, number.to_string());
    }
    let entry = listed(&node, "sum").await;
    assert_eq!((&entry["restarts"], &entry["cause"]), (&json!(4), &json!("a planted error")));
    assert_eq!(problems(&node).await, [""; 0]);
    node.stop().await;
}

#[e2e]
async fn messages_that_cannot_succeed_are_set_aside_with_their_reasons() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let start = || {
        builder(folder.path())
            .spawn("valve", Mailbox::new("cmd").attempts_max(3), clerk(&pen))
            .start()
    };
    let node = start().await.unwrap();
    for payload in ["{\"open\": 1}", "\"reject\"", "\u{feff}\"marked\""] {
        node.client().publish("cmd", payload).await.unwrap();
    }
    diary.expect(&["reject", "marked"]).await;
    assert_eq!(listed(&node, "valve").await["restarts"], 0);
    for order in ["panic", "last"] {
        node.client().send("cmd", order).await.unwrap();
    }
    diary.expect(&["panic", "panic", "panic", "last"]).await;
    node.stop().await;

    let node = start().await.unwrap();
    has_problem(
        &node,
        "actor valve has set aside 3 messages; the oldest, on \"cmd\": the payload is no",
    )
    .await;
    assert!(
        ask(&node, &["status"]).await.contains("outpost client queue dump '$actor/valve:aside'")
    );
    let dump = ask(&node, &["client", "queue", "dump", "$actor/valve:aside"]).await;
    let lines: Vec<Value> = dump.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["payload"], "{\"open\": 1}");
    assert_eq!(lines[1]["user_properties"], json!([["set-aside", "no such valve"]]));
    let reason = "attempt 3 of 3 has failed: panicked: a planted fault";
    assert_eq!(lines[2]["user_properties"], json!([["set-aside", reason]]));
    let retried = ask(&node, &["client", "queue", "retry", "$actor/valve:aside"]).await;
    assert_eq!(retried, "$actor/valve:aside: 3 back in the mailbox\n");
    diary.expect(&["reject", "panic", "panic", "panic"]).await;
    has_problem(&node, "actor valve has set aside 3 messages").await;
    assert_eq!(
        ask(&node, &["client", "queue", "dump", "$actor/valve:aside"])
            .await
            .matches("set-aside")
            .count(),
        3
    );
    ask(&node, &["client", "queue", "drain", "--yes", "$actor/valve:aside"]).await;
    until("the end of the problem", async || problems(&node).await.is_empty()).await;
    node.stop().await;
    assert_eq!(diary.rest(), [""; 0], "an orderly stop repeats nothing");
}

#[e2e]
async fn an_order_does_not_wait_for_the_failures_of_orders_that_are_set_aside() {
    let (pen, mut diary) = diary();
    let node = Node::builder().temporary();
    let node = node.spawn("valve", Mailbox::new("cmd").attempts_max(2), clerk(&pen));
    let node = node.start().await.unwrap();
    for order in ["error", "panic"].repeat(10).into_iter().chain(["close"]) {
        node.client().send("cmd", order).await.unwrap();
    }
    diary.expect(&["error", "error", "panic", "panic"].repeat(10)).await;
    diary.expect(&["close"]).await;
    has_problem(&node, "has set aside 20 messages").await;
    node.stop().await;
}

#[e2e]
async fn a_mailbox_from_a_backup_follows_changed_filters_and_repeats_no_retained_order() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let with = |mailbox| builder(folder.path()).spawn("valve", mailbox, clerk(&pen)).start();
    let node = with(Mailbox::new("old").and("kept")).await.unwrap();
    node.client().retain("kept", "\"retained\"").await.unwrap();
    diary.expect(&["retained"]).await;
    node.stop().await;
    for verb in ["backup", "restore"] {
        let done = outpost_in(folder.path(), &format!("{verb} copy --data-dir data")).await;
        assert_eq!(done.code, Some(0), "{done:?}");
    }
    let node = with(Mailbox::new("kept")).await.unwrap();
    node.client().send("old", "unwanted").await.unwrap();
    node.client().send("kept", "last").await.unwrap();
    diary.expect(&["last"]).await;
    node.stop().await;
}

#[e2e]
async fn a_program_without_actors_names_the_messages_in_mailboxes() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, _diary) = diary();
    let node = builder(folder.path()).spawn("valve", Mailbox::new("cmd"), clerk(&pen));
    node.start().await.unwrap().stop().await;

    let data = folder.path().join("data");
    let node = TestNode::start_with(|config| config.node.data_dir = data, Hooks::default()).await;
    Client::connect(node.mqtt(), Options::v5("sender")).await.publish("cmd", "\"open\"", 1).await;
    let (_, answer) = http::get(node.http(), "/api/v1/problems").await;
    let found = answer["problems"].as_array().unwrap().iter().find(|it| it["part"] == "mailboxes");
    assert_eq!(found.unwrap()["cause"], "have 1 message, and this program has no actors");
    node.stop().await;
}

/// The copy of an idle node's folder is what a kill would leave.
#[e2e]
async fn a_message_that_ends_the_process_comes_again_and_is_set_aside_at_last() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let life = |number: u32| folder.path().join(number.to_string());
    let start = |number| {
        builder(&life(number))
            .spawn("valve", Mailbox::new("cmd").attempts_max(2), clerk(&pen))
            .start()
    };
    let mut killed = vec![start(0).await.unwrap()];
    for order in ["hang", "last"] {
        killed[0].client().send("cmd", order).await.unwrap();
    }
    // The first attempt is not written.
    for number in 1..=3 {
        diary.expect(&["hang"]).await;
        copy(&life(number - 1), &life(number));
        killed.push(start(number).await.unwrap());
    }
    diary.expect(&["last"]).await;
    has_problem(&killed[3], "the process has ended during attempt 2 of 2").await;
    futures_util::future::join_all(killed.into_iter().map(Node::stop)).await;
}

#[e2e]
async fn an_actor_that_moves_from_a_forgotten_member_gets_the_messages_that_were_held_for_it() {
    let site = Site::new();
    let (pen, mut diary) = diary();
    let config = site.config("a", &[]);
    let first = start_member(config.clone()).await;
    let with_actor = async |config| {
        let node = Node::builder().file(file_of(&config));
        node.spawn("twin", Mailbox::new("reading"), clerk(&pen)).start().await.unwrap()
    };
    let lost = with_actor(site.config("b", &[&first])).await;
    let sensor = Client::connect(first.mqtt(), Options::v5("sensor")).await;
    until("the actor is known", async || {
        sensor.publish("reading", "\"probe\"", 1).await;
        !diary.rest().is_empty()
    })
    .await;
    lost.stop().await;
    for text in ["\"one\"", "\"two\""] {
        sensor.publish("reading", text, 1).await;
    }
    let forget =
        async || http::ask(first.http(), "DELETE", "/api/v1/cluster/member?node=b", "").await.0;
    until("the member is forgotten", async || forget().await == 200).await;
    first.stop().await;
    let node = with_actor(config).await;
    let mut line = diary.next().await;
    while line == "probe" {
        line = diary.next().await;
    }
    assert_eq!([line, diary.next().await], ["one", "two"]);
    node.stop().await;
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[e2e]
async fn a_mailbox_collects_without_its_actor_and_follows_changed_filters() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let with = |mailbox| builder(folder.path()).spawn("valve", mailbox, clerk(&pen)).start();
    with(Mailbox::new("old").and("kept")).await.unwrap().stop().await;

    let node = builder(folder.path()).start().await.unwrap();
    node.client().retain("kept", "\"waited\"").await.unwrap();
    node.client().retain("new", "\"retained\"").await.unwrap();
    has_problem(&node, "mailbox valve has 1 message, and no actor of this name runs").await;
    let stranger = Client::try_connect(node.mqtt_address().unwrap(), Options::v5("$actor/valve"));
    assert!(stranger.await.is_err(), "no client may take the mailbox");
    node.stop().await;

    let node = with(Mailbox::new("kept").and("new")).await.unwrap();
    diary.expect(&["waited", "retained"]).await;
    node.client().send("old", "unwanted").await.unwrap();
    node.client().send("kept", "last").await.unwrap();
    diary.expect(&["last"]).await;
    node.stop().await;
}

#[e2e]
async fn a_mailbox_is_bounded_and_listed_and_opens_again_after_its_session_was_ended() {
    let (pen, mut diary) = diary();
    let node = Node::builder().temporary().set("limits.queue_messages_max", "50");
    let node = node.spawn("stuck", Mailbox::new("stuck"), clerk(&pen));
    let node = node.spawn("well", Mailbox::new("well"), clerk(&pen)).start().await.unwrap();
    for _ in 0..80 {
        node.client().send("stuck", "hang").await.unwrap();
    }
    diary.expect(&["hang"]).await;
    let shown = ask(&node, &["actors", "--limit", "100"]).await;
    let line = |words: &str| {
        shown.lines().find(|line| line.contains(words)).unwrap_or_else(|| panic!("{shown}"))
    };
    assert!(line("application stuck").contains("mailbox 50/50"), "{shown}");
    assert!(!line("channel stuck").contains("mailbox"), "{shown}");

    ask(&node, &["client", "kick", "--end-session", "$actor/well"]).await;
    until("a new mailbox", async || {
        node.client().send("well", "again").await.unwrap();
        !diary.rest().is_empty()
    })
    .await;
    node.stop().await;
}

#[e2e]
async fn wrong_names_filters_and_too_many_subscriptions_are_errors() {
    let (pen, _diary) = diary();
    let limited = || Node::builder().temporary().set("limits.subscriptions_max", "2");
    let three = || Mailbox::new("a").and("b").and("c");
    let Err(Error::Refused(why)) = limited().spawn("x", three(), clerk(&pen)).start().await else {
        panic!("the start fails");
    };
    assert!(why.contains("3 filters are above limits.subscriptions_max = 2"), "{why}");

    let node = limited().spawn("x", Mailbox::new("a"), clerk(&pen)).start().await.unwrap();
    for (name, mailbox, cause) in [
        ("x", Mailbox::new("b"), "an actor of this name runs"),
        ("x/y", Mailbox::new("b"), "a name has"),
        ("y", Mailbox::new("a/#/b"), "a/#/b"),
        ("y", Mailbox::new("$CONTROL/#"), "closed"),
        ("y", Mailbox::default().deltas("a/b"), "thing name"),
        ("y", Mailbox::default().attempts_max(0), "attempts_max"),
        ("y", three(), "subscriptions_max"),
    ] {
        let why = node.spawn(name, mailbox, clerk(&pen)).await.unwrap_err().to_string();
        assert!(why.contains(cause), "{why}");
    }

    let mut held = Vec::new();
    let refusal = loop {
        match node.client().subscribe("t").await {
            Ok(subscription) if held.len() < 5_000 => held.push(subscription),
            other => break other.unwrap_err().to_string(),
        }
    };
    assert!(refusal.contains("LOCAL_SUBSCRIPTIONS_MAX = 4096"), "{refusal}");
    held.pop();
    node.client().subscribe("t").await.unwrap();
    node.stop().await;
}
