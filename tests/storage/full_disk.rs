//! A full or read-only disk is a mode, not a crash: a node on a tiny file system of its own, filled to the brim and freed again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::support::client::{Client, Options, Properties};
use crate::support::missing::needs_namespaces;
use crate::support::outpost::{Dev, Running, address, binary};
use crate::support::{http, until, within};

/// A quarter is the reserve.
const DISK_MIB: u32 = 28;

const SHADOW: &str = "$aws/things/lamp/shadow";

/// Times the disk is full; more with `OUTPOST_FULL_DISK_CYCLES`.
fn cycles() -> usize {
    std::env::var("OUTPOST_FULL_DISK_CYCLES").ok().and_then(|n| n.parse().ok()).unwrap_or(3)
}

/// A node in a mount namespace with a private tmpfs.
async fn start(folder: &Path) -> (Running, PathBuf) {
    needs_namespaces("-rm");
    let script = format!(
        r#"mount -t tmpfs -o size={DISK_MIB}m tmpfs "$1" && exec "$0" dev --mqtt-port 0 --http-port 0 --data-dir "$1/data""#
    );
    let mut command = Command::new("unshare");
    command.envs(crate::support::io_threads::env());
    command.args(["-rm", "sh", "-c", &script]).arg(binary()).arg(folder).kill_on_drop(true);
    command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
    let mut process = Running::start(command);
    process.says("Ctrl-C stops it.").await;
    let root = format!("/proc/{}/root{}", process.id(), folder.display());
    (process, root.into())
}

pub fn fill(disk: &Path) {
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(disk.join("ballast"))
        .expect("a name takes no room");
    let chunk = vec![1; 64 * 1024];
    while std::io::Write::write_all(&mut file, &chunk).is_ok() {}
}

#[e2e]
async fn a_full_disk_refuses_what_it_must_keep_and_recovers_by_itself() {
    let folder = tempfile::tempdir().expect("a folder");
    let (process, disk) = start(folder.path()).await;
    let mqtt = address(&process.out.with("MQTT 3.1.1 and 5")[0]);
    let admin = address(&process.out.with("HTTP  ")[0]);
    let away = Client::connect(mqtt, Options::v5("away").kept(3600)).await;
    away.subscribe("job", 1).await;
    away.disconnect().await;
    let mut live = Client::connect(mqtt, Options::v5("live")).await;
    live.subscribe("live", 0).await;
    let old = Client::connect(mqtt, Options::v4("old")).await;
    let new = Client::connect(mqtt, Options::v5("new")).await;
    let racer = Client::connect(mqtt, Options::v5("racer")).await;
    let mut acknowledged = BTreeSet::new();
    for cycle in 0..cycles() {
        fill(&disk);
        // Caught in between: it waits for room with its answer, or is refused.
        let caught =
            racer.publish_with("job", format!("racer-{cycle}"), 1, false, Properties::default());
        let caught = tokio::spawn(caught.await);
        until("the node knows", async || {
            http::get(admin, "/api/v1/stats").await.1["store"]["stalled"] == 1
        })
        .await;
        for payload in ["no", "nor this"] {
            let why = new.try_publish("job", payload, 1).await.expect_err("there is no room");
            assert!(why.contains("QuotaExceeded"), "{why}");
        }
        let waits =
            old.publish_with("job", format!("old-{cycle}"), 1, false, Properties::default());
        let waits = tokio::spawn(waits.await);
        new.publish("live", "still here", 0).await;
        assert_eq!(live.next().await.payload, "still here");
        assert!(!waits.is_finished(), "3.1.1 has no word for no: it waits");

        std::fs::remove_file(disk.join("ballast")).expect("it is there");
        let answer = within("an answer once there is room", waits).await.expect("no panic");
        answer.expect("it is accepted");
        acknowledged.insert(format!("old-{cycle}"));
        if within("an answer to who was caught", caught).await.expect("no panic").is_ok() {
            acknowledged.insert(format!("racer-{cycle}"));
        }
        until("the node accepts again", async || {
            let payload = format!("after-{cycle}");
            let accepted = new.try_publish("job", &payload, 1).await.is_ok();
            accepted && acknowledged.insert(payload)
        })
        .await;
    }
    let mut away = Client::connect(mqtt, Options::v5("away").kept(3600)).await;
    let mut missing = acknowledged;
    while !missing.is_empty() {
        missing.remove(&away.next().await.payload);
    }
    assert!(process.terminate().await.success(), "it ends in order");
}

/// Holds a mount namespace with a small disk across node restarts. Returns the disk's path from
/// outside.
pub async fn hold_disk(folder: &Path) -> (Running, PathBuf) {
    hold_disk_of(folder, DISK_MIB).await
}

pub async fn hold_disk_of(folder: &Path, mib: u32) -> (Running, PathBuf) {
    needs_namespaces("-rm");
    let script =
        format!("mount -t tmpfs -o size={mib}m tmpfs {} && echo mounted && cat", folder.display());
    let mut command = Command::new("unshare");
    command.envs(crate::support::io_threads::env());
    command.args(["-rm", "sh", "-c", &script]).kill_on_drop(true);
    command.stdin(std::process::Stdio::piped());
    command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
    let mut holder = Running::start(command);
    holder.says("mounted").await;
    let disk = format!("/proc/{}/root{}", holder.id(), folder.display());
    (holder, disk.into())
}

#[e2e]
async fn a_node_starts_on_a_full_disk_and_its_consumers_get_what_they_are_owed() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_holder, disk) = hold_disk(folder.path()).await;
    let data = disk.join("data");
    let mut dev = Dev::start(&data).await;
    let away = Client::connect(dev.mqtt, Options::v5("away").kept(3600)).await;
    away.subscribe("job", 1).await;
    away.disconnect().await;
    let sender = Client::connect(dev.mqtt, Options::v5("sender")).await;
    for n in 0..50 {
        sender.publish("job", &n.to_string().repeat(1_000), 1).await;
    }
    // Space freed by a start is filled again before the next.
    for _ in 0..3 {
        dev.process.kill_9().await;
        fill(&disk);
        dev = Dev::start(&data).await;
        assert_eq!(http::get(dev.http, "/healthz").await.1["status"], "disk_full");
        dev.process.logs("degraded.begin: disk_full, store").await;
        let sender = Client::connect(dev.mqtt, Options::v5("sender")).await;
        let why = sender.try_publish("job", "no", 1).await.expect_err("there is no room");
        assert!(why.contains("QuotaExceeded"), "{why}");
    }
    let mut away = Client::connect(dev.mqtt, Options::v5("away").kept(3600)).await;
    for n in 0..50 {
        assert_eq!(away.next().await.payload, n.to_string().repeat(1_000));
    }
    std::fs::remove_file(disk.join("ballast")).expect("it is there");
    let sender = Client::connect(dev.mqtt, Options::v5("sender")).await;
    until("the node accepts again", async || sender.try_publish("job", "yes", 1).await.is_ok())
        .await;
    assert_eq!(away.next().await.payload, "yes");
    assert!(dev.process.terminate().await.success(), "it ends in order");
}

#[e2e]
async fn a_node_starts_and_serves_on_a_disk_that_takes_no_write() {
    for (status, is_killed) in
        [("store_stalled", false), ("store_stalled", true), ("disk_full", false)]
    {
        let folder = tempfile::tempdir().expect("a folder");
        let (holder, disk) = hold_disk(folder.path()).await;
        let takes_writes = async |takes: bool| match (status, takes) {
            ("disk_full", false) => fill(&disk),
            ("disk_full", true) => std::fs::remove_file(disk.join("ballast")).expect("it is there"),
            _ => remount(&holder, folder.path(), if takes { "rw" } else { "ro" }).await,
        };
        let data = disk.join("data");
        let mut dev = Dev::start(&data).await;
        let away = Client::connect(dev.mqtt, Options::v5("away").kept(3600)).await;
        away.subscribe("job", 1).await;
        away.disconnect().await;
        let sender = Client::connect(dev.mqtt, Options::v5("sender")).await;
        for n in 0..300 {
            sender.publish("job", &n.to_string(), 1).await;
        }
        let mut lamp = Client::connect(dev.mqtt, Options::v5("kept lamp").kept(3600)).await;
        lamp.subscribe(&format!("{SHADOW}/get/+"), 1).await;
        lamp.publish(&format!("{SHADOW}/update"), r#"{"state":{"desired":{"on":1}}}"#, 1).await;
        // Space that a start frees is filled again before the next.
        for _ in 0..3 {
            if is_killed {
                dev.process.kill_9().await;
            } else {
                assert!(dev.process.terminate().await.success(), "it ends in order");
            }
            takes_writes(false).await;
            dev = Dev::start(&data).await;
            until(status, async || http::get(dev.http, "/healthz").await.1["status"] == status)
                .await;
        }
        // The update cannot be stored, so no answer may show it.
        lamp = Client::connect(dev.mqtt, Options::v5("kept lamp").kept(3600)).await;
        let app = Client::connect(dev.mqtt, Options::v5("app")).await;
        app.publish(&format!("{SHADOW}/update"), r#"{"state":{"desired":{"on":2}}}"#, 0).await;
        app.publish(&format!("{SHADOW}/get"), "", 1).await;
        let answer = lamp.next().await.payload;
        let over_http = http::get(dev.http, "/things/lamp/shadow").await.1;
        for shadow in [serde_json::from_str(&answer).expect("JSON"), over_http] {
            let on = &shadow["state"]["desired"]["on"];
            // A disk that is only below its reserve still writes.
            assert!(on == 1 || (status == "disk_full" && on == 2), "{shadow}");
        }
        let mut lamp = Client::connect(dev.mqtt, Options::v5("lamp")).await;
        lamp.subscribe("light", 1).await;
        lamp.publish("light", "on", 1).await;
        assert_eq!(lamp.next().await.payload, "on");
        let why = lamp.try_publish("job", "no", 1).await.expect_err("it cannot be stored");
        assert!(why.contains("QuotaExceeded"), "{why}");
        let mut away = Client::connect(dev.mqtt, Options::v5("away").kept(3600)).await;
        for n in 0..300 {
            assert_eq!(away.next().await.payload, n.to_string());
        }
        takes_writes(true).await;
        until("the node accepts again", async || lamp.try_publish("job", "yes", 1).await.is_ok())
            .await;
        assert_eq!(away.next().await.payload, "yes");
        assert!(dev.process.terminate().await.success(), "it ends in order");
    }
}

pub async fn remount(holder: &Running, folder: &Path, mode: &str) {
    let mut command = Command::new("nsenter");
    command.args([
        "-t",
        &holder.id().to_string(),
        "-U",
        "-m",
        "--preserve-credentials",
        "mount",
        "-o",
    ]);
    let mounted = command.arg(format!("remount,bind,{mode}")).arg(folder).status().await;
    assert!(mounted.expect("nsenter is there").success());
}
