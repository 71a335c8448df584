//! A device that is added at one node logs in at all nodes, and a removed one at none.

use std::fs;

use outpost_store::{DiskStore, Op, Options, Space, Store as _};

use super::{Machine, expect, line};
use crate::clusters::messages::{Member, Site};
use crate::support::port::free_port;
use crate::support::{http, until};

#[e2e]
async fn any_node_changes_any_device() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (b, _b) = member(&site, "b", &[&first]).await;
    let (c, _c) = member(&site, "c", &[&first]).await;
    let all = [&a, &b, &c];
    for add in ["add lamp", "add lamp --store", "add lamp"] {
        let old = a.key(add).await;
        expect(&all, "lamp", &old, true).await;
        b.fails("add lamp", "exists already").await;
        b.run("disable lamp").await;
        expect(&all, "lamp", &old, false).await;
        c.run("enable lamp").await;
        expect(&all, "lamp", &old, true).await;
        let new = c.key("rotate lamp").await;
        expect(&all, "lamp", &new, true).await;
        expect(&all, "lamp", &old, false).await;
        b.run("rm lamp").await;
        expect(&all, "lamp", &new, false).await;
    }
    b.write(line("fan", "by hand"));
    expect(&all, "fan", "by hand", true).await;
    assert!(a.run("ls").await.contains("file of b"));
    b.write("# none\n");
    expect(&all, "fan", "by hand", false).await;
}

#[e2e]
async fn a_restored_backup_revives_no_key_and_loses_no_device() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (b, node) = member(&site, "b", &[&first]).await;
    let filed = b.key("add filed").await;
    let stored = b.key("add stored --store").await;
    node.stop().await;
    let copied = std::process::Command::new("cp")
        .args(["-a", &site.path("b"), &site.path("backup")])
        .status();
    assert!(copied.unwrap().success());
    let node = b.start().await;
    b.run("rm filed").await;
    b.run("rm stored").await;
    let later = b.key("add later").await;
    expect(&[&a], "later", &later, true).await;
    settled(&node).await;
    node.stop().await;
    first.stop().await;

    fs::remove_dir_all(site.path("b")).unwrap();
    fs::rename(site.path("backup"), site.path("b")).unwrap();
    let _b = b.start().await;
    assert!(b.admits("stored", &stored).await, "the backup holds the devices");
    let _a = a.start().await;
    expect(&[&b, &a], "later", &later, true).await;
    expect(&[&b, &a], "filed", &filed, false).await;
    expect(&[&b, &a], "stored", &stored, false).await;
}

#[e2e]
async fn a_new_machine_that_restarts_without_a_device_file_deletes_no_device() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (b, node) = member(&site, "b", &[&first]).await;
    b.write(line("lamp", "one"));
    expect(&[&a], "lamp", "one", true).await;
    node.stop().await;
    fs::remove_dir_all(&b.config.node.data_dir).unwrap();
    fs::remove_file(&b.devices).unwrap();

    let node = b.start().await;
    until("the line has no owner", async || !a.run("show lamp").await.contains("file of b")).await;
    node.stop().await;
    let _node = b.start().await;
    b.write(line("pump", "two"));
    expect(&[&a], "pump", "two", true).await;
    assert!(a.admits("lamp", "one").await && b.admits("lamp", "one").await);
}

#[e2e]
async fn a_new_machine_that_starts_from_its_copy_with_a_new_device_file_deletes_no_device() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (b, node) = member(&site, "b", &[&first]).await;
    b.write(line("lamp", "one"));
    expect(&[&a], "lamp", "one", true).await;
    crate::clusters::second_copy::current(&node, "a").await;
    node.stop().await;
    fs::remove_dir_all(&b.config.node.data_dir).unwrap();

    b.write(line("pump", "two"));
    let _node = b.start().await;
    expect(&[&a], "pump", "two", true).await;
    assert!(a.admits("lamp", "one").await && b.admits("lamp", "one").await);
}

#[e2e]
async fn a_new_machine_that_is_killed_as_its_old_lines_arrive_deletes_no_device() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (b, node) = member(&site, "b", &[&first]).await;
    b.write(line("lamp", "one"));
    expect(&[&a], "lamp", "one", true).await;
    node.stop().await;
    // Such a machine has the copy under its own name, and has never shared a line.
    let store = DiskStore::open(&b.config.node.data_dir, Options::default()).unwrap();
    assert_eq!(store.get(Space::Meta, b"devices/owner").unwrap().unwrap(), "b");
    store.submit(vec![Op::Delete(Space::Meta, "devices/owner".into())]).unwrap();
    store.sync_all().unwrap();
    drop(store);

    b.write(line("pump", "two"));
    let _node = b.start().await;
    expect(&[&a], "pump", "two", true).await;
    assert!(b.admits("lamp", "one").await && a.admits("lamp", "one").await);
}

#[e2e]
async fn a_renamed_node_keeps_its_devices_and_withdraws_deleted_lines() {
    let site = Site::new();
    let (a, first) = member(&site, "a", &[]).await;
    let (mut b, node) = member(&site, "b", &[&first]).await;
    b.write(line("lamp", "one") + &line("fan", "two"));
    expect(&[&a], "fan", "two", true).await;
    let stored = b.key("add pump --store").await;
    node.stop().await;
    b.write(line("lamp", "one"));
    b.config.node.name = "c".into();
    b.config.cluster = site.config("c", &[&first]).cluster;
    let _node = b.start().await;
    expect(&[&a, &b], "fan", "two", false).await;
    expect(&[&a, &b], "pump", &stored, true).await;
    until("the line has its new owner", async || a.run("show lamp").await.contains("file of c"))
        .await;
}

#[e2e]
async fn a_fleet_reaches_sites_behind_a_relay() {
    let site = Site::new();
    let (_, cloud) = member(&site, "cloud", &[]).await;
    let [a, b] = ["a", "b"].map(|name| {
        let mut config = site.config(name, &[&cloud]);
        config.cluster.as_mut().unwrap().advertise = Some(free_port());
        Machine::with(&site, config)
    });
    let nodes = [a.start().await, b.start().await];
    let has_circuit = async || {
        http::get(nodes[0].http(), "/api/v1/cluster")
            .await
            .1
            .to_string()
            .contains(r#""via":["cloud"]"#)
    };
    until("the circuit is open", has_circuit).await;
    a.write((0..8_000).map(|number| line(&format!("dev-{number}"), "key")).collect::<String>());
    until("all have arrived", async || nodes[1].figure("registry", "rows").await >= 8_000).await;
    expect(&[&b], "dev-7999", "key", true).await;
    b.run("rm dev-7999").await;
    expect(&[&a], "dev-7999", "key", false).await;
    for node in &nodes {
        settled(node).await;
    }
}

async fn member(site: &Site, name: &str, seeds: &[&Member]) -> (Machine, Member) {
    let machine = Machine::with(site, site.config(name, seeds));
    let node = machine.start().await;
    (machine, node)
}

async fn settled(node: &Member) {
    until("all rows are acknowledged", async || node.figure("registry", "peers_behind").await == 0)
        .await;
}
