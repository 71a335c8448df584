//! Every command of every guide, run by `tests/guides/run` on machines made of private namespaces.

use std::process::{Command, Stdio};

use crate::support::missing::give_up;
use crate::support::outpost::binary;
use crate::support::repository;
use crate::support::tools::{fetch_dbusmock, fetched, python_with_field_peers, python_with_kafka};

const NO_NAMESPACES: i32 = 77;

macro_rules! guides {
    ($($name:ident)+) => {
        const GUIDES: &[&str] = &[$(stringify!($name)),+];
        $(#[e2e] fn $name() { run(stringify!($name)); })+
    };
}

guides! {
    access api_access aws_iot backup bridge cluster coap command_line configuration containers devices
    durability dynsec firmware from_mosquitto hardware home_assistant install listeners operations overload
    monitoring packaging proxy readme refused_clients renewal rollouts secure_node service shadow_history shadows sites
    console stolen_node three_nodes tracing upgrade
    drivers dtls mqtt_sn heartbeats lwm2m
    commissioning control edgex exporters modbus
    modules fleet_settings
    sinks kafka
    history
    login_service single_sign_on
    jobs
    hawkbit esp gateway_updates
    health alertmanager discovery leaves chaos tutorial
    rules
    actors entities embedding failover seed_names workers
}

#[test]
fn every_guide_is_listed() {
    let folder = repository().join("docs/guides");
    for file in std::fs::read_dir(folder).expect("the guides") {
        let file = file.expect("readable").file_name().to_string_lossy().into_owned();
        let is_listed = file.strip_suffix(".md").is_none_or(|name| GUIDES.contains(&name));
        assert!(is_listed, "add {file} to tests/guides/mod.rs; see tests/guides/run");
    }
}

fn run(name: &str) {
    if matches!(name, "modbus" | "commissioning") {
        drop(python_with_field_peers());
    }
    if name == "kafka" {
        drop(python_with_kafka());
    }
    let mut runner = Command::new(repository().join("tests/guides/run"));
    let peers = fetched(&["mosquitto", "mosquitto_pub", "curl", "python3", "openssl", "ip"]);
    if name == "sinks" {
        fetched(&["influxd"]);
    }
    if name == "gateway_updates" {
        fetched(&["swupdate", "cpio"]);
    }
    if name == "alertmanager" {
        fetched(&["prometheus-alertmanager"]);
    }
    if name == "proxy" {
        fetched(&["tinyproxy"]);
    }
    if name == "drivers" {
        fetched(&["dbus-daemon", "socat"]);
        fetch_dbusmock();
    }
    runner.arg(name).env("OUTPOST_BIN", binary()).env("OUTPOST_PEERS", peers);
    let done = runner.stdin(Stdio::null()).output().expect("bash is there");
    let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    if done.status.code() == Some(NO_NAMESPACES) {
        give_up(&format!("this system permits no namespaces: {}", text.trim()));
    }
    assert!(done.status.success(), "tests/guides/run {name}: {}\n{text}", done.status);
}
