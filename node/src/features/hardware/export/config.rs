//! The sections `[hardware.home_assistant]` and `[hardware.sparkplug]`.

use std::path::PathBuf;

use outpost_hardware::export::sparkplug;
use outpost_model::topic::check_name;

use crate::config::schema::section;
use crate::config::{Checks, Config};
use crate::features::bridge::config::{Bridge, BridgeProtocol};
use crate::features::bridge::{Settings, SettingsError};

section! {
    /// MQTT discovery of Home Assistant.
    pub struct HomeAssistant {
        /// Announces each hardware device, with an entity for each resource.
        pub enabled: bool = false;
        /// The discovery prefix of Home Assistant.
        pub prefix: String = "homeassistant".into();
    }
}

section! {
    /// A Sparkplug B edge node.
    pub struct Sparkplug {
        /// The group id. The edge node runs only with this key.
        pub group: Option<String> = None;
        /// The edge node id; by default the node's name.
        pub edge_node: Option<String> = None;
        /// The id of the primary host application. Births wait until it is online.
        pub primary_host: Option<String> = None;
        /// Carries out DCMD messages. Each client that may publish them can then write to all devices.
        pub commands: bool = false;
        /// Another broker, written as for a bridge; by default this node.
        pub address: Option<String> = None;
        /// The user name at that broker.
        pub remote_username: Option<String> = None;
        /// A file whose first line is the password.
        pub remote_password_file: Option<PathBuf> = None;
        /// The authorities for the broker's certificate, as for a bridge.
        pub cafile: Option<PathBuf> = None;
        /// A client certificate.
        pub certfile: Option<PathBuf> = None;
        /// The key of the client certificate.
        pub keyfile: Option<PathBuf> = None;
    }
}

pub(in crate::features::hardware) fn check(config: &Config, checks: &mut Checks<'_>) {
    let prefix = &config.hardware.home_assistant.prefix;
    if check_name(prefix).is_err() || prefix.ends_with('/') || prefix.starts_with('$') {
        checks.wrong(
            "hardware.home_assistant.prefix",
            "is no topic prefix",
            "write it without + # $ and a final /",
        );
    }
    let (keys, key) =
        (&config.hardware.sparkplug, |name: &str| format!("hardware.sparkplug.{name}"));
    if keys.group.is_none() && *keys != Sparkplug::default() {
        checks.wrong(&key("group"), "is missing", "");
    }
    for (name, id) in [
        ("group", &keys.group),
        ("edge_node", &keys.edge_node),
        ("primary_host", &keys.primary_host),
    ] {
        if id.as_ref().is_some_and(|id| id.contains('/') || check_name(id).is_err()) {
            checks.wrong(&key(name), "is no Sparkplug id", "write one topic level, without / + #");
        }
    }
    match remote(config) {
        Some(Ok(settings)) => settings
            .missing_files()
            .into_iter()
            .for_each(|one| checks.absent(&key(&one.key), one.why)),
        Some(Err(wrong)) => {
            wrong.into_iter().for_each(|one| checks.wrong(&key(&one.key), one.why, one.help))
        }
        None => {}
    }
}

pub(super) fn edge_node(config: &Config) -> Option<sparkplug::Settings> {
    let Sparkplug { group, edge_node, primary_host, commands, .. } =
        config.hardware.sparkplug.clone();
    let edge_node = edge_node.unwrap_or_else(|| config.node.name.clone());
    Some(sparkplug::Settings { group: group?, edge_node, primary_host, commands })
}

/// The other broker of the edge node. Each Sparkplug broker has MQTT 3.1.1.
pub(super) fn remote(config: &Config) -> Option<Result<Settings, Vec<SettingsError>>> {
    let (keys, ids) = (config.hardware.sparkplug.clone(), edge_node(config)?);
    let broker = Bridge {
        name: "sparkplug".into(),
        address: keys.address?,
        protocol_version: BridgeProtocol::Mqttv311,
        remote_clientid: Some(format!("{}.{}", ids.group, ids.edge_node)),
        remote_username: keys.remote_username,
        remote_password_file: keys.remote_password_file,
        cafile: keys.cafile,
        certfile: keys.certfile,
        keyfile: keys.keyfile,
        ..Bridge::default()
    };
    Some(Settings::of_client(&broker, &config.node.name, config.listen.mqtt.packet_max_bytes))
}
