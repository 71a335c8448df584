//! A member loses its disk, and its copy at another member saves the messages that waited on it.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use outpost_node::config::Config;
use serde_json::Value;

use crate::clusters::drain::{run, shown};
use crate::clusters::messages::{Member, Process, Site, linked, start, three};
use crate::storage::full_disk::hold_disk_of;
use crate::support::client::{Client, Options};
use crate::support::outpost::{Finished, outpost};
use crate::support::{http, until, until_after};

#[e2e]
async fn a_killed_member_with_an_empty_disk_delivers_what_waited_on_the_lost_one() {
    let site = Site::new();
    let a = site.start_process("a", &[]).await;
    let b = site.start_process("b", &[&a]).await;
    let c = site.start_process("c", &[&a, &b]).await;
    sleep_with_subscription(b.mqtt).await;
    let sender = Client::connect(b.mqtt, Options::v5("sender")).await;
    for number in 0..60 {
        sender.publish("commands", &number.to_string(), 1).await;
    }
    until("c has all that b has synced", async || has_nothing_to_send(&b).await).await;
    let status = at(&b, &["status"]).await.stdout;
    assert!(status.contains("single copy   none; c has a current copy of this disk"), "{status}");
    until("c counts the messages", async || copies_held(c.http).await == 1).await;
    b.running.kill_9().await;
    std::fs::remove_dir_all(site.path("b/data")).expect("deleted");

    let refusal = async || at(&a, &["cluster", "forget", "b"]).await.stderr;
    until("the copy keeps b from being forgotten", async || {
        refusal().await.contains("c has a copy of its store with 60 waiting messages")
    })
    .await;
    // The seed is not the holder, and the device returns at a third member.
    let b = site.start_process("b", &[&a]).await;
    let mut device = Client::connect(a.mqtt, sleeper()).await;
    assert_eq!(device.collect(60).await.0, numbers(0..60));
    until("the loss is told", async || {
        at(&a, &["status"]).await.stdout.contains("the member has started from its copy")
    })
    .await;
    let status = at(&a, &["status"]).await.stdout;
    assert!(!status.contains("backup"), "{status}");
    until("the new disk has a copy", async || has_nothing_to_send(&b).await).await;
    let folders = || std::fs::read_dir(site.path("c/data/copies")).expect("a folder").count();
    until("the fetched copy is deleted", async || folders() == 1).await;
}

#[e2e]
async fn a_copy_follows_through_restarts_of_its_owner_and_its_holder() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let b = start(without_handover(b.stop().await)).await;
    sleep_with_subscription(b.mqtt()).await;
    publish(&b, 0..10).await;
    current(&b, "c").await;
    let fills = b.figure("copy", "fills_total").await;
    let holder = c.stop().await;
    publish(&b, 10..20).await;
    until("the lag shows", async || {
        run(&b, &["status"]).await.stdout.contains("20 messages on this disk alone")
    })
    .await;
    let c = start(holder).await;
    current(&b, "c").await;
    assert_eq!(b.figure("copy", "fills_total").await, fills, "the same copy goes on");
    let b = start(b.stop().await).await;
    current(&b, "c").await;
    publish(&b, 20..30).await;
    let b = start(emptied(b.stop().await)).await;
    let mut device = Client::connect(b.mqtt(), sleeper()).await;
    assert_eq!(device.collect(30).await.0, numbers(0..30));
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn a_member_that_starts_empty_leaves_its_copy_for_an_explicit_restore() {
    let site = Site::new();
    let (a, lost, c) = Box::pin(lose_a_disk_with_messages(&site)).await;
    let mut blind = lost.clone();
    cluster(&mut blind).seeds.clear();
    let b = start(blind).await;
    current(&b, "c").await;
    let status = async || run(&a, &["status"]).await.stdout;
    until("the copy is listed", async || status().await.contains("with 10 waiting messages")).await;
    let listed = status().await;
    let id = listed.split("--copy ").nth(1).and_then(|rest| rest.get(..16)).expect("a command");

    let file = site.path("b.toml");
    std::fs::write(&file, lost.to_toml()).expect("written");
    let restore = async |more: &[&str]| outpost(&[&["restore", "-c", &file], more].concat()).await;
    let fenced = restore(&["--from", "c", "--copy", id]).await;
    assert!(fenced.stderr.contains("a node named b still answers"), "{fenced:?}");
    b.stop().await;
    let unsure = restore(&["--from", "c"]).await;
    assert!(unsure.stderr.contains(&format!("--copy {id} (messages: 10)")), "{unsure:?}");
    let restored = restore(&["--from", &c.address().to_string(), "--copy", id]).await;
    assert!(
        restored.stdout.contains("10 waiting messages\nThe former store is in"),
        "{restored:?}"
    );

    let b = start(lost).await;
    let mut device = Client::connect(b.mqtt(), sleeper()).await;
    assert_eq!(device.collect(10).await.0, numbers(0..10));
    until("no copy is left over", async || !status().await.contains("earlier disk")).await;
    until("the messages no longer count as lost", async || !status().await.contains("it held"))
        .await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn the_copy_of_an_earlier_disk_can_be_discarded_and_the_present_one_stays() {
    let site = Site::new();
    let (a, mut lost, c) = Box::pin(lose_a_disk_with_messages(&site)).await;
    cluster(&mut lost).seeds.clear();
    let b = start(lost).await;
    current(&b, "c").await;
    until("c has both", async || copies_held(c.http()).await == 2).await;
    assert_eq!(shown(&a, &["cluster", "discard-copies", "b"]).await, "copies deleted: 1\n");
    let again = run(&a, &["cluster", "discard-copies", "b"]).await;
    assert!(again.stderr.contains("no member has a copy of an earlier disk"), "{again:?}");
    until("c has the present one", async || copies_held(c.http()).await == 1).await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn forgetting_with_discard_ends_the_copy_and_moves_the_copy_that_the_member_held() {
    let site = Site::new();
    let (a, lost, c) = Box::pin(lose_a_disk_with_messages(&site)).await;
    let forget = async || run(&a, &["cluster", "forget", "b", "--discard"]).await.code;
    until("b is forgotten", async || forget().await == Some(0)).await;
    current(&a, "c").await;
    let folders = || std::fs::read_dir(site.path("c/data/copies")).expect("a folder").count();
    until("c has only the copy of a", async || folders() == 1).await;
    let b = start(lost).await;
    assert_eq!(b.figure("mqtt", "queued").await, 0);
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn a_copy_that_is_over_a_minute_behind_is_a_problem_and_is_not_fetched() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let b = start(without_handover(b.stop().await)).await;
    sleep_with_subscription(b.mqtt()).await;
    publish(&b, 0..10).await;
    current(&b, "c").await;
    let holder = c.stop().await;
    until_after(Duration::from_mins(1), "another member shows the lack", async || {
        run(&a, &["status"]).await.stdout.contains("is not current at c")
    })
    .await;
    let lost = emptied(b.stop().await);
    let c = start(holder).await;
    linked(&[&a, &c]).await;
    let b = start(lost).await;
    assert_eq!(b.figure("mqtt", "queued").await, 0);
    until("the copy is listed", async || {
        run(&a, &["status"]).await.stdout.contains("copy of an earlier disk of b")
    })
    .await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn sites_and_members_with_copies_off_neither_send_nor_keep() {
    let site = Site::new();
    let a = site.start("a", &[]).await;
    let mut off = site.config("b", &[&a]);
    cluster(&mut off).copy = false;
    let mut shop = site.config("c", &[&a]);
    cluster(&mut shop).bind.set_ip([0, 0, 0, 0].into());
    let [b, c] = [start(off).await, start(shop).await];
    let alone = async || shown(&a, &["status"]).await.contains("no other member keeps copies");
    until("a has no holder", alone).await;
    let d = site.start("d", &[&a]).await;
    current(&a, "d").await;
    current(&d, "a").await;
    for name in ["b", "c"] {
        assert!(!PathBuf::from(site.path(name)).join("data/copies").exists());
    }
    for member in [&b, &c] {
        assert_eq!(member.figure("copy", "sent_bytes_total").await, 0);
    }
    stop(vec![a, b, c, d]).await;
}

#[e2e]
async fn a_holder_that_has_missed_more_than_the_buffer_gets_the_whole_store_again() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let b = start(without_handover(b.stop().await)).await;
    sleep_with_subscription(b.mqtt()).await;
    current(&b, "c").await;
    let holder = c.stop().await;
    publish_large(&b, 0..200).await;
    until("the buffer overflows", async || b.figure("copy", "overflows_total").await > 0).await;
    let c = start(holder).await;
    // These changes meet the pages of the new copy.
    publish_large(&b, 200..250).await;
    current(&b, "c").await;
    let b = start(emptied(b.stop().await)).await;
    receive_large(&b, 0..250).await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn a_holder_gives_the_copy_up_for_its_own_messages_and_takes_it_again_when_it_has_room() {
    let site = Site::new();
    let folder = tempfile::tempdir().expect("a folder");
    let (_mount, disk) = hold_disk_of(folder.path(), 320).await;
    let a = site.start("a", &[]).await;
    let mut config = site.config("b", &[&a]);
    config.node.data_dir = disk.join("data");
    let b = start(config).await;
    let absent = Client::connect(a.mqtt(), Options::v5("absent").kept(3_600)).await;
    absent.subscribe("bulk", 1).await;
    absent.disconnect().await;
    let sender = Client::connect(a.mqtt(), Options::v5("bulk")).await;
    sleep_with_subscription(b.mqtt()).await;
    current(&a, "b").await;
    let mut ballast = std::fs::File::create(disk.join("ballast")).expect("created");
    let is_given_up = async || b.figure("copy", "given_up_total").await > 0;
    let mut count = 0;
    while !is_given_up().await {
        ballast.write_all(&vec![1; 12 << 20]).expect("the copy goes before the disk is full");
        sender.publish("bulk", &noise(), 1).await;
        publish(&b, count..count + 1).await;
        count += 1;
        until("b has looked at its disk", async || {
            a.figure("copy", "waiting_bytes").await == 0 || is_given_up().await
        })
        .await;
    }
    until("a says so", async || run(&a, &["status"]).await.stdout.contains("is not current at b"))
        .await;
    publish(&b, count..count + 1).await;
    let mut device = Client::connect(b.mqtt(), sleeper()).await;
    assert_eq!(device.collect(count as usize + 1).await.0, numbers(0..count + 1));

    ballast.set_len(0).expect("emptied");
    until_after(Duration::from_mins(1), "b has a copy", async || copies_held(b.http()).await == 1)
        .await;
    stop(vec![a, b]).await;
}

#[e2e]
async fn a_job_goes_on_when_the_member_that_has_created_it_starts_from_its_copy() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let job = r#"{"targets":["arn:aws:iot:local:0:thing/pump"],"document":"{}"}"#;
    assert_eq!(http::ask(b.http(), "PUT", "/jobs/wash", job).await.0, 200);
    current(&b, "c").await;
    let b = start(emptied(b.stop().await)).await;
    current(&b, "c").await;
    let mut pump = Client::connect(b.mqtt(), Options::v5("pump")).await;
    until("the job is offered", async || {
        pump.publish("$aws/things/pump/jobs/start-next", "{}", 1).await;
        pump.next().await.payload.contains("wash")
    })
    .await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn a_job_is_unknown_after_a_restore_from_a_copy_of_any_age() {
    let site = Site::new();
    let [a, b, c] = Box::pin(three(&site)).await;
    let job = r#"{"targets":["arn:aws:iot:local:0:thing/pump"],"document":"{}"}"#;
    assert_eq!(http::ask(b.http(), "PUT", "/jobs/wash", job).await.0, 200);
    current(&b, "c").await;
    let lost = emptied(b.stop().await);
    let file = site.path("b.toml");
    std::fs::write(&file, lost.to_toml()).expect("written");
    let restored = outpost(&["restore", "-c", &file, "--from", "c"]).await;
    assert!(restored.stdout.contains("waiting messages"), "{restored:?}");
    let b = start(lost).await;
    until("the job is listed", async || run(&b, &["status"]).await.stdout.contains("job wash"))
        .await;
    stop(vec![a, b, c]).await;
}

#[e2e]
async fn a_holder_that_leaves_names_the_messages_in_the_copy_of_an_absent_member() {
    let site = Site::new();
    let (a, _, c) = Box::pin(lose_a_disk_with_messages(&site)).await;
    until("c counts them", async || c.figure("copy", "sole_messages").await == 10).await;
    let left = run(&c, &["drain", "--leave", "--force"]).await;
    assert!(left.stdout.contains("LOST with the disk:\n  10 messages in the copies"), "{left:?}");
    stop(vec![a, c]).await;
}

/// Returns a, the configuration of b with an empty disk, and c, which has the copy of b with ten messages.
async fn lose_a_disk_with_messages(site: &Site) -> (Member, Config, Member) {
    let [a, b, c] = Box::pin(three(site)).await;
    let b = start(without_handover(b.stop().await)).await;
    sleep_with_subscription(b.mqtt()).await;
    current(&b, "c").await;
    publish(&b, 0..10).await;
    (a, emptied(b.stop().await), c)
}

fn sleeper() -> Options {
    Options::v5("sleeper").kept(3_600)
}

async fn sleep_with_subscription(mqtt: std::net::SocketAddr) {
    let device = Client::connect(mqtt, sleeper()).await;
    device.subscribe("commands", 1).await;
    device.disconnect().await;
}

async fn publish(at: &Member, numbers: std::ops::Range<u32>) {
    let sender = Client::connect(at.mqtt(), Options::v5("sender")).await;
    for number in numbers {
        sender.publish("commands", &number.to_string(), 1).await;
    }
}

async fn publish_large(at: &Member, numbers: std::ops::Range<u32>) {
    let sender = Client::connect(at.mqtt(), Options::v5("sender")).await;
    for number in numbers {
        sender.publish("commands", &format!("{number} {}", noise()), 1).await;
    }
}

async fn receive_large(at: &Member, numbers: std::ops::Range<u32>) {
    let mut device = Client::connect(at.mqtt(), sleeper()).await;
    for number in numbers {
        assert!(device.next().await.payload.starts_with(&format!("{number} ")), "{number}");
    }
}

/// 100 kB that the store cannot compress much.
fn noise() -> String {
    let random = RandomState::new();
    Vec::from_iter((0..6_250).map(|it| format!("{:016x}", random.hash_one(it)))).concat()
}

fn numbers(range: std::ops::Range<u32>) -> BTreeSet<String> {
    range.map(|number| number.to_string()).collect()
}

async fn figures(http: std::net::SocketAddr) -> Value {
    http::get(http, "/api/v1/stats").await.1["copy"].take()
}

async fn copies_held(http: std::net::SocketAddr) -> u64 {
    figures(http).await["held"].as_u64().expect("a count")
}

async fn has_nothing_to_send(owner: &Process) -> bool {
    let figures = figures(owner.http).await;
    figures["current"]["by_holder"]["c"] == true && figures["waiting_bytes"] == 0
}

pub async fn current(owner: &Member, holder: &str) {
    let is_current = async || figures(owner.http()).await["current"]["by_holder"][holder] == true;
    until("the copy is current", is_current).await;
}

async fn at(node: &Process, command: &[&str]) -> Finished {
    outpost(&[command, &["--url", &format!("http://{}", node.http)]].concat()).await
}

fn cluster(config: &mut Config) -> &mut outpost_node::config::Cluster {
    config.cluster.as_mut().expect("a member")
}

fn without_handover(mut config: Config) -> Config {
    cluster(&mut config).handover = false;
    config
}

fn emptied(config: Config) -> Config {
    std::fs::remove_dir_all(&config.node.data_dir).expect("deleted");
    config
}

async fn stop(members: Vec<Member>) {
    for member in members {
        member.stop().await;
    }
}
