//! Damage to a store's files costs only the damaged piece, and the node reports the loss.

use std::fs;
use std::path::Path;

use crate::support::burst::burst;
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::outpost::{Dev, outpost};

const QUEUED: usize = 300;

/// A node with messages for a client that is away, stopped.
async fn owing(data: &Path) {
    let dev = Dev::start(data).await;
    let device = Client::connect(dev.mqtt, Options::v5("device").kept(3600)).await;
    device.subscribe("job", 1).await;
    device.disconnect().await;
    assert_eq!(burst(dev.mqtt, "publisher", "job", QUEUED).await.len(), QUEUED);
    assert!(dev.process.terminate().await.success());
}

/// Counts the messages that the client still gets.
async fn queued(dev: &Dev, expected: usize) -> usize {
    let mut device = Client::connect(dev.mqtt, Options::v5("device").kept(3600)).await;
    device.collect(expected).await.0.len()
}

#[e2e]
async fn a_small_file_that_is_emptied_costs_no_message() {
    let data = tempfile::tempdir().expect("a folder");
    owing(data.path()).await;
    for space in fs::read_dir(data.path().join("data/keyspaces")).expect("readable") {
        fs::write(space.expect("readable").path().join("current"), "").expect("writable");
    }
    let dev = Dev::start(data.path()).await;
    assert_eq!(queued(&dev, QUEUED).await, QUEUED);
    assert_eq!(http::get(dev.http, "/healthz").await.1["status"], "ok");
    assert!(dev.process.terminate().await.success());
}

#[e2e]
async fn a_damaged_block_that_the_start_needs_costs_its_rows_and_no_restart() {
    let data = tempfile::tempdir().expect("a folder");
    let dev = Dev::start(data.path()).await;
    let device = Client::connect(dev.mqtt, Options::v5("device")).await;
    // Enough for a table. Each message has a block of its own.
    for n in 0..50 {
        device.retain(&format!("r/{n}"), &"x".repeat(100_000), 1).await;
    }
    assert!(dev.process.terminate().await.success());
    let tables = fs::read_dir(data.path().join("data/keyspaces/6/tables")).expect("readable");
    let tables: Vec<_> = tables.map(|table| table.expect("readable").path()).collect();
    // The tables that a compaction has replaced are still there.
    for table in &tables {
        let mut content = fs::read(table).expect("readable");
        content[50] ^= 1;
        fs::write(table, content).expect("writable");
    }
    let dev = Dev::start(data.path()).await;
    let health = http::get(dev.http, "/healthz").await.1;
    assert!(health["store"].as_str().is_some_and(|why| why.contains("of retained")), "{health}");
    let mut reader = Client::connect(dev.mqtt, Options::v5("reader")).await;
    reader.subscribe("r/#", 1).await;
    for _ in tables.len()..50 {
        assert_eq!(reader.next().await.payload.len(), 100_000);
    }
    assert!(dev.process.terminate().await.success());
}

#[e2e]
async fn a_journal_that_is_gone_is_named() {
    let data = tempfile::tempdir().expect("a folder");
    owing(data.path()).await;
    fs::remove_file(data.path().join("data/0.jnl")).expect("it is there");
    let dev = Dev::start(data.path()).await;
    let (code, health) = http::get(dev.http, "/healthz").await;
    assert_eq!((code, &health["status"]), (200, &"data_lost".into()), "{health}");
    assert!(health["store"].as_str().is_some_and(|why| why.contains("journal")), "{health}");
    let (_, stats) = http::get(dev.http, "/api/v1/stats").await;
    assert_eq!(stats["store"]["losses"], 1);
    assert!(dev.process.terminate().await.success());
}

#[e2e]
async fn a_store_that_was_set_aside_gives_back_what_it_holds() {
    let data = tempfile::tempdir().expect("a folder");
    owing(data.path()).await;
    // A store that is quarantined as a whole.
    let aside = data.path().join("data.damaged-1");
    fs::rename(data.path().join("data"), &aside).expect("a free name");
    fs::write(aside.join("keyspaces/5/current"), "").expect("writable");
    let dev = Dev::start(data.path()).await;
    let device = Client::connect(dev.mqtt, Options::v5("device").kept(3600)).await;
    device.subscribe("job", 1).await;
    device.disconnect().await;
    let publisher = Client::connect(dev.mqtt, Options::v5("publisher")).await;
    publisher.publish("job", "since then", 1).await;
    let folder = data.path().to_str().expect("temporary names are text");
    let busy = outpost(&["store", "salvage", folder]).await;
    assert_ne!(busy.code, Some(0), "a node runs on it");
    assert!(dev.process.terminate().await.success());

    let done = outpost(&["store", "salvage", folder]).await;
    assert!(done.stdout.contains(&format!("{QUEUED} queued messages")), "{done:?}");
    assert!(!aside.exists() && data.path().join("data.salvaged-1").exists());
    let dev = Dev::start(data.path()).await;
    assert_eq!(queued(&dev, QUEUED + 1).await, QUEUED + 1);
    assert!(dev.process.terminate().await.success());
}
