//! The start, the children and the stop of actors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use outpost::{Actor, BoxError, Context, Mailbox, Node};

use super::{Pen, ask, builder, clerk, diary, has_problem, listed, problems};
use crate::support::client::{Client, Options, Properties};
use crate::support::{DEADLINE, http, until, until_after};

/// Writes its start and its stop into the diary. A parent has one child of its own kind.
struct Family(Pen);

impl Actor for Family {
    type Message = String;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        self.0.try_send(format!("start {}", context.name()))?;
        if context.name() == "parent" {
            let pen = self.0.clone();
            context
                .spawn("child", Mailbox::new("child").attempts_max(1), move || Self(pen.clone()))
                .await?;
        }
        Ok(())
    }

    async fn handle(&mut self, order: String, context: &Context) -> Result<(), BoxError> {
        assert_ne!(order, "panic");
        self.0.try_send(format!("{} {order}", context.name()))?;
        if order == "hang" {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    async fn stop(&mut self, context: &Context) -> Result<(), BoxError> {
        context.publish("farewell", context.name().to_owned()).await?;
        Ok(self.0.try_send(format!("stop {}", context.name()))?)
    }
}

#[e2e]
async fn a_child_restarts_alone_and_stops_before_its_parent() {
    let (pen, mut diary) = diary();
    let mailbox = Mailbox::new("parent").attempts_max(1);
    let owned = Arc::new(pen);
    let pen = Arc::clone(&owned);
    let node = Node::builder().temporary().spawn("parent", mailbox, move || Family((*pen).clone()));
    let node = node.start().await.unwrap();
    assert_eq!(diary.0.try_recv().unwrap(), "start parent", "before devices are let in");
    diary.expect(&["start parent/child"]).await;
    assert_eq!(listed(&node, "parent/child").await["parent"], "parent");

    node.client().send("child", "panic").await.unwrap();
    diary.expect(&["start parent/child"]).await;
    node.client().send("parent", "panic").await.unwrap();
    diary.expect(&["stop parent/child"]).await;
    node.client().send("child", "work").await.unwrap();
    diary.expect(&["start parent", "start parent/child", "parent/child work"]).await;

    let mut device = Client::connect(node.mqtt_address().unwrap(), Options::v5("device")).await;
    device.subscribe("farewell", 1).await;
    node.stop().await;
    assert_eq!(diary.rest(), ["stop parent/child", "stop parent"]);
    assert_eq!(
        [device.next().await.payload, device.next().await.payload],
        ["parent/child", "parent"]
    );
    until("the release of the actor", async || Arc::strong_count(&owned) == 1).await;
}

#[e2e]
async fn a_child_that_hangs_takes_neither_its_own_stop_nor_that_of_its_parent() {
    let (pen, mut diary) = diary();
    let node = Node::builder().temporary();
    let node = node.spawn("parent", Mailbox::default(), move || Family(pen.clone()));
    let node = node.start().await.unwrap();
    node.client().send("child", "hang").await.unwrap();
    diary.expect(&["start parent", "start parent/child", "parent/child hang"]).await;
    node.stop().await;
    assert_eq!(diary.rest(), ["stop parent/child", "stop parent"]);
}

/// Asks the actor on `valve` at its stop.
struct Controller;

impl Actor for Controller {
    type Message = String;

    async fn handle(&mut self, _: String, _: &Context) -> Result<(), BoxError> {
        Ok(())
    }

    async fn stop(&mut self, context: &Context) -> Result<(), BoxError> {
        Ok(context.request::<String>("valve", "close", DEADLINE).await.map(drop)?)
    }
}

#[e2e]
async fn an_actor_that_stops_can_still_use_the_actors_that_were_spawned_before_it() {
    let (pen, mut diary) = diary();
    let node = Node::builder().temporary().spawn("valve", Mailbox::new("valve"), clerk(&pen));
    node.spawn("z", Mailbox::default(), || Controller).start().await.unwrap().stop().await;
    assert_eq!(diary.rest(), ["close"]);
}

/// Cannot start while its device is absent.
struct Driver(Pen, Arc<AtomicBool>);

impl Actor for Driver {
    type Message = String;

    async fn start(&mut self, _: &Context) -> Result<(), BoxError> {
        if self.1.load(SeqCst) { Ok(()) } else { Err("the device is absent".into()) }
    }

    async fn handle(&mut self, order: String, _: &Context) -> Result<(), BoxError> {
        Ok(self.0.try_send(order)?)
    }
}

#[e2e]
async fn a_failing_start_is_a_problem_and_uses_up_no_attempts() {
    let (pen, mut diary) = diary();
    let is_present = Arc::new(AtomicBool::new(false));
    let device = Arc::clone(&is_present);
    let make = move || Driver(pen.clone(), Arc::clone(&device));
    let node = Node::builder().temporary().spawn("pump", Mailbox::new("run").attempts_max(1), make);
    let node = node.start().await.unwrap();
    node.client().send("run", "now").await.unwrap();
    until("three restarts", async || listed(&node, "pump").await["restarts"].as_u64() >= Some(3))
        .await;
    let (_, health) = http::get(node.http_address().unwrap(), "/healthz").await;
    assert!(health.to_string().contains("start: the device is absent"), "{health}");
    is_present.store(true, SeqCst);
    diary.expect(&["now"]).await;
    assert_eq!(problems(&node).await, [""; 0]);
    node.stop().await;
}

#[e2e]
async fn a_worker_that_cannot_start_leaves_its_jobs_to_the_others_and_returns() {
    let (pen, mut diary) = diary();
    let (late_pen, mut late_diary) = super::diary();
    let is_present = Arc::new(AtomicBool::new(false));
    let device = Arc::clone(&is_present);
    let jobs = || Mailbox::new("$share/crew/jobs");
    let node = Node::builder().temporary().spawn("sound", jobs(), clerk(&pen));
    let node = node.spawn("broken", jobs(), move || Driver(late_pen.clone(), Arc::clone(&device)));
    let node = node.start().await.unwrap();
    for _ in 0..20 {
        node.client().send("jobs", "job").await.unwrap();
    }
    diary.expect(&["job"; 20]).await;
    is_present.store(true, SeqCst);
    until("the worker gets jobs again", async || {
        node.client().send("jobs", "job").await.unwrap();
        !late_diary.rest().is_empty()
    })
    .await;
    node.stop().await;
}

#[e2e]
async fn orders_that_were_drained_or_have_expired_while_start_failed_are_not_carried_out() {
    let (pen, mut diary) = diary();
    let is_present = Arc::new(AtomicBool::new(false));
    let device = Arc::clone(&is_present);
    let make = move || Driver(pen.clone(), Arc::clone(&device));
    let node = Node::builder().temporary().spawn("pump", Mailbox::new("run"), make);
    let node = node.start().await.unwrap();
    let sender = Client::connect(node.mqtt_address().unwrap(), Options::v5("sender")).await;
    for _ in 0..40 {
        sender.publish("run", "\"drained\"", 1).await;
    }
    let drained = ask(&node, &["client", "queue", "drain", "--yes", "$actor/pump"]).await;
    assert_eq!(drained, "$actor/pump: 40 dropped, 0 queued\n");
    for (count, expiry_s, order) in [(40, 1, "\"expired\""), (1, 3600, "\"kept\"")] {
        for _ in 0..count {
            let properties = Properties { expiry_s: Some(expiry_s), ..Properties::default() };
            sender.publish_with("run", order, 1, false, properties).await.await.unwrap();
        }
    }
    until("the expiry", async || {
        let queue = ask(&node, &["client", "queue", "dump", "$actor/pump"]).await;
        !queue.contains("\"expires_in_s\":1,") && !queue.contains("\"expires_in_s\":1}")
    })
    .await;
    is_present.store(true, SeqCst);
    diary.expect(&["kept"]).await;
    until("an empty mailbox", async || listed(&node, "pump").await["mailbox"] == 0).await;
    node.stop().await;
}

/// Polls a sensor by a timer, and fails while the sensor is broken.
struct Poller(Arc<AtomicBool>);

impl Actor for Poller {
    type Message = String;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        context.every("poll", Duration::from_millis(20));
        Ok(())
    }

    async fn handle_timer(&mut self, _: &str, _: &Context) -> Result<(), BoxError> {
        if self.0.load(SeqCst) { Err("the sensor is broken".into()) } else { Ok(()) }
    }

    async fn handle(&mut self, _: String, _: &Context) -> Result<(), BoxError> {
        Ok(())
    }
}

#[e2e]
async fn a_timer_that_has_failed_is_a_problem_until_it_succeeds() {
    let is_broken = Arc::new(AtomicBool::new(true));
    let sensor = Arc::clone(&is_broken);
    let make = move || Poller(Arc::clone(&sensor));
    let node = Node::builder().temporary().spawn("poller", Mailbox::default(), make);
    let node = node.start().await.unwrap();
    has_problem(&node, "actor poller has failed at its timer \"poll\": the sensor is broken").await;
    is_broken.store(false, SeqCst);
    until("no problem", async || problems(&node).await.is_empty()).await;
    node.stop().await;
}

/// Its timer `broken` always fails.
struct Limping(Pen);

impl Actor for Limping {
    type Message = String;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        context.every("broken", Duration::from_millis(1));
        context.every("healthy", Duration::from_millis(50));
        Ok(())
    }

    async fn handle_timer(&mut self, timer: &str, _: &Context) -> Result<(), BoxError> {
        self.0.try_send(timer.to_owned())?;
        if timer == "broken" { Err("no sensor".into()) } else { Ok(()) }
    }

    async fn handle(&mut self, _: String, _: &Context) -> Result<(), BoxError> {
        Ok(())
    }
}

#[e2e]
async fn a_timer_that_keeps_failing_pauses_alone() {
    let (pen, mut diary) = diary();
    let make = move || Limping(pen.clone());
    let node = Node::builder().temporary().spawn("limping", Mailbox::default(), make);
    let node = node.start().await.unwrap();
    let mut lines = Vec::new();
    let count = |lines: &[String], timer| lines.iter().filter(|line| *line == timer).count();
    while count(&lines, "broken") < 7 {
        lines.push(diary.next().await);
    }
    // The pauses of the broken timer add up to 126 periods of the healthy one.
    assert!(count(&lines, "healthy") > 14, "{lines:?}");
    node.stop().await;
}

/// Its timer `vent` fails once, and each message `error` fails once.
struct Greenhouse(Pen, Arc<AtomicBool>);

impl Actor for Greenhouse {
    type Message = String;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        context.every("beat", Duration::from_secs(1));
        Ok(())
    }

    async fn handle(&mut self, order: String, context: &Context) -> Result<(), BoxError> {
        if order == "error" {
            return if self.1.fetch_not(SeqCst) { Ok(()) } else { Err("no forecast".into()) };
        }
        context.after(&order, Duration::from_millis(500));
        Ok(())
    }

    async fn handle_timer(&mut self, timer: &str, _: &Context) -> Result<(), BoxError> {
        if timer == "vent" && !self.1.fetch_not(SeqCst) {
            return Err("the motor is busy".into());
        }
        Ok(self.0.try_send(timer.to_owned())?)
    }
}

#[e2e]
async fn timers_outlast_the_restarts_of_their_actor_and_a_failed_one_comes_again() {
    let (pen, mut diary) = diary();
    let flag = Arc::new(AtomicBool::new(false));
    let make = move || Greenhouse(pen.clone(), Arc::clone(&flag));
    let node = Node::builder().temporary().spawn("house", Mailbox::new("orders"), make);
    let node = node.start().await.unwrap();
    node.client().send("orders", "pump off").await.unwrap();
    let mut lines = Vec::new();
    until("both timers fire among the restarts", async || {
        node.client().send("orders", "error").await.unwrap();
        lines.extend(diary.rest());
        ["pump off", "beat"].iter().all(|timer| lines.iter().any(|line| line == timer))
    })
    .await;
    node.client().send("orders", "vent").await.unwrap();
    until("the vent", async || diary.rest().contains(&"vent".to_owned())).await;
    until("no problem", async || problems(&node).await.is_empty()).await;
    node.stop().await;
}

#[e2e]
async fn the_mailbox_of_a_child_is_no_orphan_while_its_parent_cannot_start() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, _diary) = diary();
    let of_family = pen.clone();
    let family = move || Family(of_family.clone());
    let node = builder(folder.path()).spawn("parent", Mailbox::default(), family);
    node.start().await.unwrap().stop().await;

    let is_present = Arc::new(AtomicBool::new(false));
    let device = Arc::clone(&is_present);
    let make = move || Driver(pen.clone(), Arc::clone(&device));
    let node = builder(folder.path()).spawn("parent", Mailbox::default(), make);
    let node = node.start().await.unwrap();
    node.client().send("child", "work").await.unwrap();
    assert_eq!(problems(&node).await, [""; 0]);
    is_present.store(true, SeqCst);
    has_problem(&node, "mailbox parent/child has 1 message, and no actor of this name runs").await;
    node.stop().await;
}

#[e2e]
async fn a_handler_that_hangs_is_a_problem_and_its_message_outlasts_the_stop() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let node = builder(folder.path())
        .spawn("valve", Mailbox::new("cmd"), clerk(&pen))
        .start()
        .await
        .unwrap();
    node.client().send("cmd", "hang").await.unwrap();
    diary.expect(&["hang"]).await;
    let hangs = ["actor valve has not returned from `handle` for more than 30s"];
    until_after(Duration::from_secs(30), hangs[0], async || problems(&node).await == hangs).await;
    let tree = ask(&node, &["actors", "--role", "application"]).await;
    assert!(tree.contains("valve  hanging  mailbox 1  ") && tree.contains("1 not well"), "{tree}");
    node.stop().await;
    let make = move || Driver(pen.clone(), Arc::new(true.into()));
    let node =
        builder(folder.path()).spawn("valve", Mailbox::new("cmd"), make).start().await.unwrap();
    diary.expect(&["hang"]).await;
    node.stop().await;
}

#[e2e]
async fn a_handler_that_is_dropped_for_a_stop_uses_up_no_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let (pen, mut diary) = diary();
    let mailbox = || Mailbox::new("cmd").attempts_max(1);
    // The first attempt is not written, so only the second stop could use up the one attempt.
    for life in 0..2 {
        let node = builder(folder.path()).spawn("valve", mailbox(), clerk(&pen));
        let node = node.start().await.unwrap();
        if life == 0 {
            node.client().send("cmd", "hang").await.unwrap();
        }
        diary.expect(&["hang"]).await;
        node.stop().await;
    }
    let make = move || Driver(pen.clone(), Arc::new(true.into()));
    let node = builder(folder.path()).spawn("valve", mailbox(), make).start().await.unwrap();
    diary.expect(&["hang"]).await;
    node.stop().await;
}

/// Its timer is always due.
struct Busy(Pen);

impl Actor for Busy {
    type Message = String;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        context.every("tick", Duration::ZERO);
        context.after("once", Duration::from_millis(5));
        context.after("never", Duration::MAX);
        context.after("cancelled", Duration::ZERO);
        context.cancel("cancelled");
        Ok(())
    }

    async fn handle_timer(&mut self, timer: &str, _: &Context) -> Result<(), BoxError> {
        tokio::time::sleep(Duration::from_millis(2)).await;
        Ok(self.0.try_send(timer.to_owned())?)
    }

    async fn handle(&mut self, order: String, context: &Context) -> Result<(), BoxError> {
        context.cancel("tick");
        Ok(self.0.try_send(order)?)
    }
}

#[e2e]
async fn a_busy_timer_starves_neither_messages_nor_other_timers() {
    let (pen, mut diary) = diary();
    let node =
        Node::builder().temporary().spawn("busy", Mailbox::new("cmd"), move || Busy(pen.clone()));
    let node = node.start().await.unwrap();
    let mut lines = Vec::new();
    while !lines.contains(&"once".to_owned()) || lines.len() < 10 {
        lines.push(diary.next().await);
    }
    node.client().send("cmd", "halt").await.unwrap();
    while lines.last().unwrap() != "halt" {
        lines.push(diary.next().await);
    }
    node.stop().await;
    lines.retain(|line| line != "tick");
    assert_eq!((lines, diary.rest()), (vec!["once".to_owned(), "halt".to_owned()], vec![]));
}
