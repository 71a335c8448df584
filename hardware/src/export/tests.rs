//! Both exporters, with one Modbus device.

use std::sync::Arc;

use prost::Message as _;
use serde_json::{Value as Json, json};

use super::home_assistant::Discovery;
use super::sparkplug::{EdgeNode, Settings};
use super::*;
use crate::{DeviceConfig, DeviceState, Value};
use outpost_discovery::sparkplug::{Field, Metric, Payload};

const REGISTERS: &str = "
    energy = { address = 0, type = 'u64', unit = 'kWh' }
    mode = { address = 4, writable = true, labels = { 0 = 'cool', 1 = 'heat' } }
    pump = { address = 0, table = 'coil', writable = true }
    target = { address = 5, scale = 0.5, writable = true, minimum = 5, unit = 'degrees Celsius' }";

#[test]
fn resources_become_entities() {
    let mut discovery = Discovery::new("homeassistant", "gw");
    discovery.handle_devices(vec![device("Küche 1", REGISTERS)], 0);
    let [sent] = &messages(&mut discovery)[..] else { panic!() };
    assert_eq!(sent.topic, "homeassistant/device/outpost-gw/K_c3_bcche_201/config");
    let all = components(sent);
    assert_eq!(all["sensor-energy"]["state_class"], "total_increasing");
    assert_eq!(all["select-mode"]["options"], json!(["cool", "heat"]));
    assert_eq!(all["switch-pump"]["command_topic"], "hw/Küche 1/pump/set");
    let target = ["min", "step", "device_class"].map(|key| &all["number-target"][key]);
    assert_eq!(json!(target), json!([5.0, 0.5, "temperature"]));
    discovery.handle_message(&message("homeassistant/status", "online"), false, 0);
    assert_eq!(messages(&mut discovery), std::slice::from_ref(sent));
}

#[test]
fn a_meter_that_can_be_set_is_also_a_sensor_with_its_own_scale() {
    let table = json!({ "cellar/count": { "device_class": "gas", "unit": "m3", "scale": 0.01 } });
    let entities = super::home_assistant::entities(table.as_object().unwrap()).unwrap();
    let mut discovery = Discovery::new("ha", "gw").with_entities(entities);
    discovery.handle_devices(vec![device("cellar", "count = { address = 0, writable = true }")], 0);
    let all = components(&messages(&mut discovery)[0]);
    let keys = ["device_class", "state_class", "unit_of_measurement", "command_topic"];
    let sensor = keys.map(|key| &all["sensor-count"][key]);
    assert_eq!(json!(sensor), json!(["gas", "total_increasing", "m³", null]));
    assert!(all["sensor-count"]["value_template"].as_str().unwrap().contains("* 0.01"));
    let number = keys.map(|key| &all["number-count"][key]);
    assert_eq!(json!(number), json!([null, null, null, "hw/cellar/count/set"]));
}

#[test]
fn a_number_has_the_range_of_its_register() {
    for (keys, range) in [
        ("type = 'u16'", [0.0, 65_535.0]),
        ("type = 'i16', scale = -0.1", [-3_276.7, 3_276.8]),
        ("mask = 0xf0, shift = 4, offset = 1", [1.0, 16.0]),
    ] {
        let mut discovery = Discovery::new("ha", "gw");
        let register = format!("a = {{ address = 0, writable = true, {keys} }}");
        discovery.handle_devices(vec![device("d", &register)], 0);
        let number = &components(&messages(&mut discovery)[0])["number-a"];
        assert_eq!(json!([number["min"], number["max"]]), json!(range));
    }
}

#[test]
fn an_entity_takes_its_value_out_of_a_payload_with_a_timestamp() {
    let mut discovery = Discovery::new("ha", "gw");
    let mut status = device("d", REGISTERS);
    Arc::make_mut(&mut status.config).timestamps = true;
    discovery.handle_devices(vec![status], 0);
    for (_, entity) in components(&messages(&mut discovery)[0]).as_object().unwrap() {
        assert!(entity["value_template"].as_str().unwrap().contains("value_json.value"));
    }
}

#[test]
fn entities_of_an_earlier_run_are_removed() {
    let [mut earlier, mut later] = [(); 2].map(|()| Discovery::new("ha", "gw"));
    earlier.handle_devices(vec![device("a", REGISTERS), device("b", REGISTERS)], 0);
    later.handle_devices(vec![device("a", "energy = { address = 0 }")], 0);
    messages(&mut earlier).iter().for_each(|old| later.handle_message(old, true, 0));
    let [first, removal, last, gone] = &messages(&mut later)[..] else { panic!() };
    assert_eq!(components(removal)["switch-pump"], json!({ "platform": "switch" }));
    assert_eq!((first, gone), (last, &message("ha/device/outpost-gw/b/config", "")));
}

#[test]
fn one_sequence_runs_through_births_data_and_deaths() {
    let mut node = edge_node(None, false);
    let mut status = device("d", REGISTERS);
    assert_eq!(sequence(&mut node), ["NBIRTH 0", "DBIRTH 1"]);
    let reading = |value| Event::Reading {
        device: Arc::clone(&status.config),
        resource: "energy".into(),
        value: Value::Integer(value),
    };
    (0..255).for_each(|value| node.handle_event(reading(value), 0));
    assert_eq!(sequence(&mut node)[253..], ["DDATA 255", "DDATA 0"]);
    node.handle_event(Event::Device(status.clone().into()), 0);
    assert!(Payload::decode(&*messages(&mut node)[0].payload).unwrap().metrics[0].is_null);
    node.handle_event(reading(u64::MAX.into()), 0);
    assert_eq!(sequence(&mut node), ["DDEATH 2", "DBIRTH 3"]);
    status.is_online = false;
    node.handle_event(Event::Device(status.into()), 0);
    assert_eq!(sequence(&mut node), ["DDEATH 4"]);
}

#[test]
fn the_session_follows_the_primary_host() {
    let mut node = edge_node(Some("scada"), false);
    let mut state = |online: bool, timestamp: u64| {
        let payload = json!({ "online": online, "timestamp": timestamp }).to_string();
        node.handle_message(&message("spBv1.0/STATE/scada", payload), true, 0);
        node.take_outputs()
    };
    assert_eq!(
        [state(false, 1), state(true, 5), state(true, 5), state(false, 4)].map(|all| all.len()),
        [0, 2, 0, 0]
    );
    assert_eq!(state(false, 5), [Output::Reconnect]);
}

#[test]
fn an_older_state_starts_no_birth_in_the_next_session() {
    let settings = settings(Some("scada"), false);
    let births = |timestamp: u64| {
        let mut node = EdgeNode::new(settings.clone(), 0);
        let payload = json!({ "online": true, "timestamp": timestamp }).to_string();
        node.handle_message(&message("spBv1.0/STATE/scada", payload), true, 0);
        matches!(node.take_outputs()[..], [Output::Publish(_)])
    };
    assert_eq!([2_000, 1_000, 2_000].map(births), [true, false, true]);
}

#[test]
fn a_birth_has_no_value_from_before_an_outage() {
    let mut status = device("d", REGISTERS);
    status.resources[0].1 = Some(Value::Integer(7));
    status.resources[2].1 = Some(Value::Bool(true));
    status.readings[0].quality = outpost_model::Quality::Stale;
    let mut node = EdgeNode::new(settings(None, false), 0);
    node.handle_devices(vec![status], 0);
    let metrics = Payload::decode(&*messages(&mut node)[1].payload).unwrap().metrics;
    assert_eq!([metrics[0].is_null, metrics[2].is_null], [true, false]);
}

#[test]
fn a_command_is_as_old_as_its_timestamp() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let metrics =
        vec![Metric { name: "target".into(), value: Some(Field::Int(1)), ..Metric::default() }];
    let payload = Payload { timestamp: Some(NOW_MS - 60_000), metrics, seq: None }.encode_to_vec();
    let mut node = edge_node(None, true);
    node.handle_message(&message("spBv1.0/g/DCMD/n/d", payload), false, NOW_MS);
    assert!(matches!(node.take_outputs().pop(), Some(Output::Command { age_ms: 60_000, .. })));
}

#[test]
fn only_live_whole_and_allowed_commands_are_carried_out() {
    let metric = Metric {
        name: "target".into(),
        datatype: 2,
        value: Some(Field::Int(0xfffe)),
        ..Metric::default()
    };
    let payload = Payload { metrics: vec![metric], ..Payload::default() }.encode_to_vec();
    let outcome = |commands, is_retained, payload: &[u8]| {
        let mut node = edge_node(None, commands);
        node.handle_message(&message("spBv1.0/g/DCMD/n/d", payload.to_vec()), is_retained, 0);
        node.take_outputs().pop().unwrap()
    };
    let command = Output::Command {
        device: "d".into(),
        values: vec![("target".into(), "-2".into())],
        age_ms: 0,
    };
    assert_eq!(outcome(true, false, &payload), command);
    let cut = (1..payload.len()).map(|len| outcome(true, false, &payload[..len]));
    let others = [
        outcome(false, false, &payload),
        outcome(true, true, &payload),
        outcome(true, false, &payload.repeat(5_000)),
    ];
    assert!(cut.chain(others).all(|output| matches!(output, Output::Rejected(_))));
}

fn device(name: &str, registers: &str) -> DeviceStatus {
    let config: DeviceConfig = toml::from_str(&format!(
        "name = '{name}'\ndriver = 'modbus'\n[settings.registers]\n{registers}"
    ))
    .unwrap();
    let resources = (crate::modbus::DRIVER.resources)(&config).unwrap();
    DeviceStatus {
        outputs: Vec::new(),
        slow_polls: None,
        config: config.into(),
        port: String::new(),
        state: DeviceState::Running,
        is_online: true,
        restarts: 0,
        failures: 0,
        last_cause: None,
        withdrawn: None,
        loss: None,
        commands_waiting: 0,
        readings: vec![outpost_model::Reading::default(); resources.len()],
        resources: resources.into_iter().map(|resource| (resource, None)).collect(),
    }
}

fn settings(host: Option<&str>, commands: bool) -> Settings {
    Settings {
        group: "g".into(),
        edge_node: "n".into(),
        primary_host: host.map(Into::into),
        commands,
        host_timestamp: Arc::default(),
    }
}

fn edge_node(host: Option<&str>, commands: bool) -> EdgeNode {
    let mut node = EdgeNode::new(settings(host, commands), 0);
    node.handle_devices(vec![device("d", REGISTERS)], 0);
    node
}

fn message(topic: &str, payload: impl Into<Bytes>) -> Message {
    Message { topic: topic.into(), payload: payload.into() }
}

fn messages(exporter: &mut dyn Exporter) -> Vec<Message> {
    let message = |output| match output {
        Output::Publish(message) | Output::Retain(message) => message,
        other => panic!("{other:?}"),
    };
    exporter.take_outputs().into_iter().map(message).collect()
}

fn components(message: &Message) -> Json {
    serde_json::from_slice::<Json>(&message.payload).unwrap()["components"].take()
}

fn sequence(node: &mut EdgeNode) -> Vec<String> {
    let line = |one: Message| {
        format!(
            "{} {}",
            one.topic.split('/').nth(2).unwrap(),
            Payload::decode(one.payload).unwrap().seq()
        )
    };
    messages(node).into_iter().map(line).collect()
}
