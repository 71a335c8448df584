//! Entities at one node: kills, reminders, failures and the operator's commands.

use std::time::Duration;

use outpost::{AskError, Error, Kind, Node};
use serde_json::json;

use super::{COUNTER, Counter, LIMIT, Order, Program, has_problem, kind_at, problems_at, state_at};
use crate::embedding::{ask, builder};
use crate::support::client::{Client, Options, Properties};
use crate::support::node::config;
use crate::support::{http, until, within};

#[e2e]
async fn a_counter_is_exact_over_kills_in_the_middle_of_a_flow() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(&folder.path().join("data"));
    let mut acknowledged = [0; 4];
    for (key, count) in acknowledged.iter_mut().enumerate() {
        let program = Program::start(&config).await;
        let sender = Client::connect(program.mqtt, Options::v5("sender")).await;
        // Message N adds 2^32 + N, so the sum shows how many have counted, and whether those are the first ones.
        let mut outcomes = Vec::new();
        for number in 1..=600_u64 {
            let payload = json!(Order::Add((1 << 32) + number)).to_string();
            let topic = format!("count/{key}");
            outcomes
                .push(sender.publish_with(&topic, payload, 1, false, Properties::default()).await);
        }
        for outcome in outcomes.into_iter().take(100 * (key + 1)) {
            outcome.await.unwrap();
            *count += 1;
        }
        program.running.kill_9().await;
    }
    let program = Program::start(&config).await;
    until("all is handled", async || kind_at(program.http).await["queued"] == 0).await;
    for (key, least) in acknowledged.into_iter().enumerate() {
        let state = state_at(program.http, &key.to_string()).await;
        let steps = state["steps"].as_u64().unwrap();
        assert!(steps >= least, "{state}");
        assert_eq!(state["sum"], (steps << 32) + steps * (steps + 1) / 2);
    }
}

#[e2e]
async fn a_message_that_ends_the_process_is_set_aside_and_the_others_count_once() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(&folder.path().join("data"));
    let plain = builder(folder.path());
    plain.entities(COUNTER).start().await.unwrap().stop().await;
    let plain = builder(folder.path()).start().await.unwrap();
    for order in [Order::Add(1), Order::Abort, Order::Add(2)] {
        plain.client().tell(COUNTER, "a", &order).await.unwrap();
    }
    plain.stop().await;
    for _ in 0..3 {
        assert!(!Program::spawn(&config).wait().await.success());
    }
    let program = Program::start(&config).await;
    has_problem(program.http, "the process has ended during this step").await;
    until("the sum", async || state_at(program.http, "a").await["sum"] == 3).await;
}

#[e2e]
async fn a_message_whose_handler_hangs_is_set_aside_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let program = Program::start(&config(&folder.path().join("data"))).await;
    for order in [Order::Add(1), Order::Hang, Order::Add(2)] {
        let order = serde_json::to_string(&order).unwrap();
        http::post(program.http, "/api/v1/publish?topic=count/a&qos=1", &order).await;
    }
    let is_aside = async || super::problems_at(program.http).await.contains("the step has hung");
    crate::support::until_after(std::time::Duration::from_secs(40), "it is set aside", is_aside)
        .await;
    until("the sum", async || state_at(program.http, "a").await["sum"] == 3).await;
}

#[e2e]
async fn a_reminder_outlasts_a_restart_and_an_output_reaches_a_shadow() {
    let folder = tempfile::tempdir().unwrap();
    let start = async || builder(folder.path()).entities(COUNTER).start().await.unwrap();
    let node = start().await;
    let listener = || Options::v5("listener").kept(3_600);
    let client = Client::connect(node.mqtt_address().unwrap(), listener()).await;
    client.subscribe("bell", 1).await;
    client.disconnect().await;
    node.client().tell(COUNTER, "a", &Order::Add(4)).await.unwrap();
    node.client().ask(COUNTER, "a", &Order::Ring(1_500), LIMIT).await.unwrap();
    node.stop().await;

    let node = start().await;
    let mut client = Client::connect(node.mqtt_address().unwrap(), listener()).await;
    let bell = client.next().await;
    assert_eq!(bell.payload, "4");
    assert!(bell.user.iter().any(|(name, _)| name == "outpost-epoch"), "{bell:?}");
    let update = json!({"state": {"desired": {"level": 5}}}).to_string();
    let update = Order::Publish("$aws/things/pump/shadow/update".into(), update);
    node.client().tell(COUNTER, "a", &update).await.unwrap();
    until("the shadow", async || node.client().shadow("pump").get().await.unwrap().is_some()).await;
    let of_node = Order::Publish("$aws/things/pump/shadow/update/delta".into(), "{}".into());
    node.client().tell(COUNTER, "a", &of_node).await.unwrap();
    has_problem(node.http_address().unwrap(), "1 message not published").await;
    node.stop().await;
}

#[e2e]
async fn an_operator_sees_a_key_and_retries_or_drops_what_has_failed() {
    let node = Node::builder().temporary().entities(COUNTER).start().await.unwrap();
    let http = node.http_address().unwrap();
    for order in [Order::Add(2), Order::Ring(3_600_000), Order::Reject, Order::Fail, Order::Add(1)]
    {
        node.client().tell(COUNTER, "a", &order).await.unwrap();
    }
    node.client().publish("count/b", "no JSON").await.unwrap();
    has_problem(http, "2 messages set aside; the oldest, on \\\"count/a\\\": not today").await;
    let shown = ask(&node, &["entity", "show", "counter", "a"]).await;
    assert!(shown.contains("\"sum\": 2") && shown.contains("reminder \"bell\" in "), "{shown}");
    until("the failure is set aside", async || state_at(http, "a").await["sum"] == 3).await;
    let parked = ask(&node, &["entity", "parked", "counter"]).await;
    assert!(parked.starts_with("0 failing keys\n3 messages set aside\n"), "{parked}");

    let retried = ask(&node, &["entity", "retry", "counter", "a"]).await;
    assert_eq!(retried, "messages and reminders to be tried again: 2\n");
    has_problem(http, "1 key, with 1 parked message; the first, \\\"a\\\": a planted error").await;
    assert_eq!(ask(&node, &["entity", "drop", "counter", "--yes"]).await, "messages deleted: 2\n");
    assert_eq!(
        ask(&node, &["entity", "reset", "counter", "a", "--yes"]).await,
        "states deleted: 1\n"
    );
    assert_eq!(state_at(http, "a").await, json!(null));
    let listed = ask(&node, &["entity", "ls"]).await;
    assert!(listed.contains("counter  count/{key}  running"), "{listed}");
    assert_eq!(http::ask(http, "DELETE", "/api/v1/entities/counter", "").await.0, 409);
    node.stop().await;
}

#[e2e]
async fn a_kind_without_its_program_keeps_its_messages_until_it_returns_or_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let with_kind = async || builder(folder.path()).entities(COUNTER).start().await.unwrap();
    let node = with_kind().await;
    node.client().ask(COUNTER, "a", &Order::Add(1), LIMIT).await.unwrap();
    node.stop().await;
    for (is_deleted, sum) in [(false, 3), (true, 0)] {
        let plain = builder(folder.path()).start().await.unwrap();
        let http = plain.http_address().unwrap();
        plain.client().tell(COUNTER, "a", &Order::Add(2)).await.unwrap();
        let late = plain.client().ask(COUNTER, "a", &Order::Add(100), Duration::from_secs(1)).await;
        assert_eq!(late, Err(AskError::OutcomeUnknown));
        has_problem(http, "no program has this kind any more; its state stays, with 2 messages")
            .await;
        if is_deleted {
            assert_eq!(
                ask(&plain, &["entity", "rm", "counter", "--yes"]).await,
                "the kind counter is deleted\n"
            );
            until("no problem", async || problems_at(http).await.is_empty()).await;
        }
        plain.stop().await;
        let node = with_kind().await;
        assert_eq!(node.client().ask(COUNTER, "a", &Order::Add(0), LIMIT).await, Ok(sum));
        node.stop().await;
    }
}

#[e2e]
async fn a_device_gets_its_reply_only_on_the_allowed_topics() {
    let kind = COUNTER.replies("devices/+/answer");
    let node = Node::builder().temporary().entities(kind).start().await.unwrap();
    let mut device = Client::connect(node.mqtt_address().unwrap(), Options::v5("device")).await;
    device.subscribe("#", 1).await;
    for topic in ["hw/pump/set", "devices/7/answer"] {
        let properties = Properties { response_topic: Some(topic.into()), ..Properties::default() };
        device.publish_with("count/a", r#"{"add":2}"#, 1, false, properties).await.await.unwrap();
        assert_eq!(device.next().await.topic, "count/a");
    }
    assert_eq!(device.next_text().await, ("devices/7/answer".into(), "2".into()));
    has_problem(node.http_address().unwrap(), "is outside reply/# and Kind::replies").await;
    node.stop().await;
}

#[e2e]
async fn a_wrong_kind_stops_the_start_with_its_cause() {
    let causes = [
        (Kind::<Counter>::keyed("counter", "count/+"), "needs {key} as one whole level"),
        (Kind::keyed("counter", "count/id-{key}"), "needs {key} as one whole level"),
        (Kind::singleton("counter", "count/{key}"), "a singleton has no {key}"),
        (Kind::keyed("a counter", "count/{key}"), "a name has 1 to 128"),
        (Kind::keyed("other", "#/{key}"), "its topic"),
        (COUNTER, "twice"),
    ];
    for (kind, cause) in causes {
        let builder = Node::builder().temporary().entities(kind).entities(COUNTER);
        let error = within("the start", builder.start()).await.err();
        assert!(matches!(&error, Some(Error::Refused(why)) if why.contains(cause)), "{error:?}");
    }
}
