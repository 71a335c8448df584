//! Device-based MQTT discovery of Home Assistant: one retained message for each device.
//!
//! The retained messages of an earlier run arrive by subscription, so devices and resources that were deleted meanwhile
//! are removed too.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use outpost_modbus::Register;
use serde_json::{Map, Value as Json, json};

use super::{Exporter, Message, Output};
use crate::config::DeviceConfig;
use crate::modbus::Profile;
use crate::resource::{Resource, ValueType};
use crate::status::{DeviceStatus, Event};

/// Device classes with the units that imply them.
const CLASSES: [(&str, &[&str]); 11] = [
    ("temperature", &["°C", "°F", "K"]),
    ("voltage", &["V", "mV"]),
    ("current", &["A", "mA"]),
    ("power", &["W", "kW"]),
    ("apparent_power", &["VA"]),
    ("reactive_power", &["var"]),
    ("energy", &["Wh", "kWh", "MWh"]),
    ("frequency", &["Hz", "kHz"]),
    ("pressure", &["Pa", "hPa", "kPa", "bar", "mbar", "psi"]),
    ("illuminance", &["lx"]),
    ("signal_strength", &["dBm"]),
];

/// The range of a number without limits. Home Assistant's own default is 1 to 100.
const UNLIMITED: f64 = 4_294_967_296.0;

pub struct Discovery {
    prefix: String,
    node: String,
    /// The message of each device by topic. Null while its resources are unknown.
    announced: BTreeMap<String, Json>,
    outputs: Vec<Output>,
}

impl Discovery {
    pub fn new(prefix: &str, node: &str) -> Self {
        Self {
            prefix: prefix.into(),
            node: node.into(),
            announced: BTreeMap::new(),
            outputs: Vec::new(),
        }
    }

    fn topic(&self, level: &str) -> String {
        format!("{}/device/outpost-{}/{level}/config", self.prefix, identifier(&self.node))
    }

    fn announce(&mut self, device: &DeviceStatus) {
        let topic = self.topic(&identifier(&device.config.name));
        let old = self.announced.entry(topic.clone()).or_default().clone();
        if !device.resources.is_empty() {
            self.replace(topic, &old, message(&self.node, device));
        }
    }

    /// A component is removed by a message that has only its platform.
    fn replace(&mut self, topic: String, old: &Json, new: Json) {
        let mut removal = new.clone();
        for (key, component) in old["components"].as_object().into_iter().flatten() {
            if new["components"].get(key).is_none() {
                removal["components"][key] = json!({ "platform": component["platform"] });
            }
        }
        if removal != new {
            self.outputs.push(retained(&topic, &removal));
        }
        if *old != new {
            self.outputs.push(retained(&topic, &new));
        }
        self.announced.insert(topic, new);
    }

    fn remove(&mut self, topic: String) {
        self.announced.remove(&topic);
        self.outputs.push(Output::Retain(Message { topic, payload: Bytes::new() }));
    }

    fn handle_earlier(&mut self, message: &Message) {
        let (topic, old) =
            (message.topic.clone(), outpost_json::parse(&message.payload).unwrap_or_default());
        match self.announced.get(&topic) {
            None => self.remove(topic),
            Some(new) if new["components"].is_object() => self.replace(topic, &old, new.clone()),
            Some(_) => _ = self.announced.insert(topic, old),
        }
    }
}

impl Exporter for Discovery {
    fn filters(&self) -> Vec<String> {
        vec![self.topic("+"), format!("{}/status", self.prefix)]
    }

    fn handle_devices(&mut self, devices: Vec<DeviceStatus>, _: u64) {
        let present: Vec<_> =
            devices.iter().map(|device| self.topic(&identifier(&device.config.name))).collect();
        let gone: Vec<_> =
            self.announced.keys().filter(|topic| !present.contains(topic)).cloned().collect();
        gone.into_iter().for_each(|topic| self.remove(topic));
        devices.iter().for_each(|device| self.announce(device));
    }

    fn handle_event(&mut self, event: Event, _: u64) {
        match event {
            Event::Device(device) => self.announce(&device),
            Event::Removed(device) => self.remove(self.topic(&identifier(&device.name))),
            Event::Reading { .. } => {}
        }
    }

    fn handle_message(&mut self, message: &Message, is_retained: bool, _: u64) {
        match (message.topic.ends_with("/config"), is_retained) {
            (true, true) => self.handle_earlier(message),
            (false, false) if message.payload == "online" => {
                let known = self.announced.iter().filter(|(_, json)| !json.is_null());
                self.outputs.extend(known.map(|(topic, json)| retained(topic, json)));
            }
            _ => {}
        }
    }

    fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }
}

fn retained(topic: &str, json: &Json) -> Output {
    Output::Retain(Message { topic: topic.into(), payload: json.to_string().into() })
}

/// Home Assistant allows only letters, digits, `-` and `_`. Different names stay different.
fn identifier(name: &str) -> String {
    name.bytes().fold(String::new(), |mut text, byte| {
        match byte {
            b'_' => text.push_str("__"),
            _ if byte == b'-' || byte.is_ascii_alphanumeric() => text.push(byte.into()),
            _ => _ = write!(text, "_{byte:02x}"),
        }
        text
    })
}

fn message(node: &str, status: &DeviceStatus) -> Json {
    let config = &status.config;
    let (id, profile) =
        (format!("outpost/{node}/{}", config.name), Profile::of(config).unwrap_or_default());
    let mut components = Map::new();
    for (resource, _) in &status.resources {
        let mut registers = profile.resources.iter().map(|declared| &declared.register);
        let (platform, mut keys) =
            component(config, resource, registers.find(|one| one.name == resource.name));
        keys["unique_id"] = format!("{id}/{}", resource.name).into();
        components.insert(format!("{platform}-{}", identifier(&resource.name)), keys);
    }
    let mut device = json!({ "identifiers": [id], "name": config.name, "model": config.driver });
    for (key, text) in [("manufacturer", &profile.manufacturer), ("model", &profile.model)] {
        if !text.is_empty() {
            device[key] = text.as_str().into();
        }
    }
    json!({
        "device": device,
        "origin": { "name": "Outpost" },
        "availability_topic": config.topic("availability"),
        "components": components,
    })
}

fn component(
    config: &DeviceConfig,
    resource: &Resource,
    register: Option<&Register>,
) -> (&'static str, Json) {
    let (platform, mut keys) = platform(resource, register);
    keys["platform"] = platform.into();
    keys["name"] = json!((resource.name != "state").then_some(&resource.name));
    if register.is_none_or(|register| register.readable) {
        keys["state_topic"] = config.topic(&resource.name).into();
        // An empty payload withdraws a value. Home Assistant would ignore it and show the old one.
        if register.is_some() && platform != "text" {
            keys["value_template"] = "{{ value or None }}".into();
        }
    }
    if resource.writable {
        keys["command_topic"] = config.set_topic(&resource.name).into();
    }
    (platform, keys)
}

fn platform(resource: &Resource, register: Option<&Register>) -> (&'static str, Json) {
    let is_bool = resource.value_type == ValueType::Bool;
    if let Some([off, on]) = resource.states.or(is_bool.then_some(["false", "true"])) {
        let platform = if resource.writable { "switch" } else { "binary_sensor" };
        return (platform, json!({ "payload_off": off, "payload_on": on }));
    }
    let labels: Vec<_> =
        register.iter().flat_map(|one| &one.labels).map(|(_, label)| label).collect();
    match (resource.value_type, resource.writable) {
        (ValueType::Integer | ValueType::Float, true) => ("number", number(resource, register)),
        (ValueType::Integer | ValueType::Float, false) => {
            let mut keys = quantity(resource);
            let is_total = keys["device_class"] == "energy";
            keys["state_class"] = if is_total { "total" } else { "measurement" }.into();
            ("sensor", keys)
        }
        (_, true) if labels.is_empty() => ("text", json!({})),
        (_, true) => ("select", json!({ "options": labels })),
        (_, false) => ("sensor", json!({})),
    }
}

fn number(resource: &Resource, register: Option<&Register>) -> Json {
    let usual_step = if resource.value_type == ValueType::Integer { 1.0 } else { 0.001 };
    let step =
        register.filter(|one| one.format.is_integer()).map_or(usual_step, |one| one.scale.abs());
    let mut keys = quantity(resource);
    let (low, high) = register.and_then(Register::range).unwrap_or((-UNLIMITED, UNLIMITED));
    keys["min"] = register.and_then(|one| one.minimum).unwrap_or(low).into();
    keys["max"] = register.and_then(|one| one.maximum).unwrap_or(high).into();
    keys["step"] = step.max(0.001).into();
    keys
}

/// Unit and device class.
fn quantity(resource: &Resource) -> Json {
    let (unit, is_humidity) = match &*resource.unit.to_lowercase() {
        "" => return json!({}),
        "degrees celsius" | "celsius" | "degc" | "cel" | "℃" => ("°C", false),
        "degrees fahrenheit" | "fahrenheit" | "degf" => ("°F", false),
        "%rh" => ("%", true),
        "%" => ("%", resource.name.to_lowercase().contains("humidity")),
        _ => (&*resource.unit, false),
    };
    let class = CLASSES.iter().find(|(_, units)| units.contains(&unit)).map(|(class, _)| *class);
    json!({ "unit_of_measurement": unit, "device_class": class.or(is_humidity.then_some("humidity")) })
}
