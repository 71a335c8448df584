//! Modbus units by pymodbus as devices of a node: declared in TOML or by EdgeX, and exported.

mod commissioning;
mod control;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;

use crate::support::client::{Client, Options};
use crate::support::mosquitto::{Mosquitto, OPEN};
use crate::support::outpost::{Running, command};
use crate::support::tools::python_with_field_peers;
use crate::support::{http, repository, until, within};

/// Neighbours, so that they are one read.
const METER: &str = "
    target = { address = 9, type = 'i16', scale = 0.1, writable = true, maximum = 150, unit = '°C' }
    volts = { address = 10, type = 'f32', unit = 'V' }
    energy = { address = 12, type = 'i64', writable = true }
    label = { address = 16, type = 'text', length = 2, writable = true }
";

const MORE: &str = "
    flags = { address = 0 }
    flag = { address = 0, bit = 1, writable = true }
    exponent = { address = 10, writable = true }
    missing = { address = 18 }
    pump = { table = 'coil', address = 1, writable = true }
    door = { table = 'discrete', address = 1 }
    level = { table = 'input', address = 7 }
";

const SPARKPLUG: &str = "[hardware.sparkplug]\ngroup = 'plant'\nedge_node = 'edge'\nprimary_host = 'scada'\ncommands = true\n";

#[e2e(current_thread)]
async fn registers_are_read_and_written_over_tcp() {
    read_and_write("tcp", "").await;
}

#[e2e(current_thread)]
async fn registers_are_read_and_written_over_a_serial_line() {
    read_and_write("rtu", "").await;
}

#[e2e(current_thread)]
async fn registers_are_read_and_written_through_a_serial_server() {
    read_and_write("rtu-over-tcp", "framing = 'rtu'").await;
}

async fn read_and_write(kind: &str, keys: &str) {
    let (_unit, port) = unit(kind).await;
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::start(folder.path(), &(meter(&port, keys) + MORE)).await;
    for (name, value) in [
        ("volts", "230.1"),
        ("energy", "-5000000000"),
        ("label", "pump"),
        ("door", "true"),
        ("level", "2007"),
    ] {
        node.shows(&format!("hw/meter/{name}"), value).await;
    }
    node.process.logs("illegal data address").await;
    let cause = "meter/missing: address 18, counted from 0: exception 2";
    for words in [["hardware", "ls"], ["doctor", "hardware"]] {
        let url = format!("http://{}", node.http);
        let mut asking = command();
        asking.current_dir(folder.path()).args(words).args(["-c", "outpost.toml", "--url", &url]);
        Running::start(asking).says(cause).await;
    }
    let mut client = Client::connect(node.mqtt, Options::v5("operator")).await;
    for (name, value) in [
        ("target", "-0.3"),
        ("energy", "9007199254740993"),
        ("label", "fan"),
        ("pump", "true"),
        ("flag", "true"),
    ] {
        client.publish(&format!("hw/meter/{name}/set"), value, 1).await;
        node.shows(&format!("hw/meter/{name}"), value).await;
    }
    node.shows("hw/meter/flags", "1002").await;
    client.subscribe("hw/meter/error", 0).await;
    client.publish("hw/meter/target/set", "151", 1).await;
    while !client.next().await.payload.contains("above the maximum 150") {}

    client.subscribe("hw/meter/volts", 0).await;
    client.publish("hw/meter/exponent/set", &0x7fc0.to_string(), 1).await;
    while client.next_text().await != ("hw/meter/volts".into(), String::new()) {}
    node.has_problem("volts: the value is NaN").await;
    client.publish("hw/meter/exponent/set", &0x4366.to_string(), 1).await;
    node.shows("hw/meter/volts", "230.1").await;
    assert!(
        http::get(node.http, "/api/v1/stats").await.1["modbus"]["exceptions_total"].as_u64()
            > Some(0)
    );
}

#[e2e(current_thread)]
async fn a_write_without_a_confirmation_is_reported_when_the_connection_ends() {
    use tokio::io::AsyncReadExt;
    let gateway = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let config = meter(&format!("tcp://{}", gateway.local_addr().unwrap()), "")
        .replace(METER, "\nreset = { address = 1, write_only = true }");
    let mut node = Node::start(folder.path(), &config).await;
    node.shows("hw/meter/availability", "online").await;
    Client::connect(node.mqtt, Options::v5("operator")).await.publish("hw/meter/set", "1", 1).await;
    gateway.accept().await.unwrap().0.read_exact(&mut [0; 12]).await.unwrap();
    node.process.logs("not confirmed").await;
}

#[e2e(current_thread)]
async fn edgex_files_start_beside_a_fault_and_are_followed() {
    let (_unit, port) = unit("tcp").await;
    let folder = tempfile::tempdir().unwrap();
    let res = folder.path().join("res");
    let profile = include_str!("../../../hardware/edgex/samples/boiler.yaml");
    let list = include_str!("../../../hardware/edgex/samples/devices.yaml")
        .replace("1502", port.rsplit(':').next().unwrap());
    fs::create_dir_all(res.join("profiles")).unwrap();
    let utf16: Vec<u8> =
        format!("\u{feff}{list}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(res.join("devices.yaml"), utf16).unwrap();
    fs::write(res.join("profiles/boiler.yml"), profile.replace("COILS", "COIL")).unwrap();
    let mut node = Node::start(folder.path(), "hardware.edgex.dir = 'res'").await;
    node.shows("hw/boiler/Flow", "200.3").await;
    node.process.logs("boiler.yml:13: primaryTable").await;
    node.has_problem("boiler.yml:13: primaryTable").await;
    fs::write(res.join("profiles/boiler.yml"), profile).unwrap();
    node.shows("hw/boiler/Pump", "ON").await;
    Client::connect(node.mqtt, Options::v5("operator"))
        .await
        .publish("hw/boiler/Pump/set", "OFF", 1)
        .await;
    node.shows("hw/boiler/Pump", "OFF").await;
}

#[e2e(current_thread)]
async fn home_assistant_loses_a_device_that_was_deleted_while_the_node_was_down() {
    const ENABLED: &str = "hardware.home_assistant.enabled = true\n";
    const LAMP: &str =
        "[[hardware.device]]\nname = 'lamp'\ndriver = 'led'\nboard = 'simulated'\nline = 1";
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &[ENABLED, LAMP].concat()).await;
    let mut assistant = Client::connect(node.mqtt, Options::v4("assistant")).await;
    assistant.subscribe("homeassistant/device/+/+/config", 0).await;
    let config: Value = serde_json::from_str(&assistant.next().await.payload).unwrap();
    let key = |key: &str| config["components"]["switch-state"][key].as_str().unwrap();
    node.shows(config["availability_topic"].as_str().unwrap(), "online").await;
    assistant.publish(key("command_topic"), key("payload_on"), 1).await;
    node.shows(key("state_topic"), key("payload_on")).await;
    node.process.terminate().await;

    let is_retained = async |node: &Node| {
        http::get(node.http, "/api/v1/retained?filter=%23")
            .await
            .1
            .to_string()
            .contains("lamp/config")
    };
    let node = Node::start(folder.path(), "").await;
    assert!(is_retained(&node).await);
    node.process.terminate().await;
    let node = Node::start(folder.path(), ENABLED).await;
    until("the device is removed", async || !is_retained(&node).await).await;
}

#[e2e(current_thread)]
async fn a_sparkplug_host_on_the_node_reads_and_writes() {
    let (unit, port) = unit("tcp").await;
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(folder.path(), &(meter(&port, "") + SPARKPLUG)).await;
    let mut host = host(node.mqtt).await;
    unit.kill_9().await;
    host.says("DDEATH qos=0 seq=2").await;
    let client = Client::connect(node.mqtt, Options::v5("scada")).await;
    client.retain("spBv1.0/STATE/scada", r#"{"online":false,"timestamp":1}"#, 1).await;
    host.says("NDEATH qos=1 seq=None {'bdSeq': 0}").await;
}

#[e2e(current_thread)]
async fn a_sparkplug_host_at_another_broker_gets_the_will_and_the_next_birth() {
    let (_unit, port) = unit("tcp").await;
    let folder = tempfile::tempdir().unwrap();
    let broker = Mosquitto::start(OPEN).await;
    let config = format!("{}{SPARKPLUG}address = 'mqtt://{}'", meter(&port, ""), broker.addr);
    let node = Node::start(folder.path(), &config).await;
    let mut host = host(broker.addr).await;
    node.process.terminate().await;
    host.says("NDEATH qos=1 seq=None {'bdSeq': 0}").await;
    let node = Node::start(folder.path(), &config).await;
    host.says("NBIRTH qos=0 seq=0 {'bdSeq': 1,").await;
    node.process.kill_9().await;
    host.says("NDEATH qos=1 seq=None {'bdSeq': 1}").await;
}

/// A host that has seen births, its own write, and a rebirth.
async fn host(broker: SocketAddr) -> Running {
    let mut host = python("host.py", &broker.port().to_string());
    host.says("NBIRTH qos=0 seq=0 {'bdSeq': 0, 'Node Control/Rebirth': False}").await;
    host.says("DDATA qos=0 seq=2 {'target': -21.5}").await;
    host.says("DBIRTH qos=0 seq=1 {'energy': -5000000000, 'label': 'pump', 'target': -21.5, 'volts': 230.1}").await;
    host
}

async fn unit(kind: &str) -> (Running, String) {
    let mut unit = python("unit.py", kind);
    let port = unit.says("/").await;
    (unit, port)
}

fn python(script: &str, arg: &str) -> Running {
    let mut python = python_with_field_peers();
    python.arg(repository().join("tests/wires/field").join(script)).arg(arg);
    Running::start(python)
}

fn meter(port: &str, keys: &str) -> String {
    format!(
        "[[hardware.device]]\nname = 'meter'\ndriver = 'modbus'\nport = '{port}'\ninterval_ms = 200\ntimeout_ms = 10000\n\
         [hardware.device.settings]\nlate_ms = 0\n{keys}\n[hardware.device.settings.registers]{METER}"
    )
}

struct Node {
    process: Running,
    mqtt: SocketAddr,
    http: SocketAddr,
}

impl Node {
    async fn start(folder: &Path, config: &str) -> Self {
        let ports = "listen.mqtt.bind = '127.0.0.1:0'\nlisten.http.bind = '127.0.0.1:0'";
        fs::write(folder.join("outpost.toml"), format!("{ports}\n{config}\n")).unwrap();
        let mut node = command();
        node.current_dir(folder).args(["node", "-c", "outpost.toml"]);
        let mut process = Running::start(node);
        let line = process.logs("the node is up").await;
        let address = |key| {
            line.split_whitespace().find_map(|word| word.strip_prefix(key)?.parse().ok()).unwrap()
        };
        Self { mqtt: address("mqtt="), http: address("http="), process }
    }

    async fn shows(&self, topic: &str, value: &str) {
        let mut client = Client::connect(self.mqtt, Options::v5("reader")).await;
        client.subscribe(topic, 0).await;
        within(&format!("{topic} is {value}"), async {
            while client.next().await.payload != value {}
        })
        .await;
        client.disconnect().await;
    }

    async fn has_problem(&self, words: &str) {
        until(words, async || http::get(self.http, "/healthz").await.1.to_string().contains(words))
            .await;
    }
}
