//! The model of a device: its traffic, and the values that this traffic means.

use std::collections::BTreeMap;
use std::path::{Component, PathBuf};

use outpost_formats::hex;
use serde::Deserialize;

use crate::{DeviceConfig, DriverSpec, PortKind};

/// `docs/internals/writing_drivers.md` describes the keys.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Model {
    /// The crate that the driver adapts.
    pub library: String,
    /// The I2C address at which the chip answers.
    pub address: Option<u8>,
    pub(super) device: DeviceConfig,
    pub(super) answers: BTreeMap<Hex, Hex>,
    pub(super) registers: BTreeMap<Hex, Hex>,
    pub(super) emits: String,
    pub(super) edges: Vec<(u32, bool)>,
    pub(super) files: BTreeMap<PathBuf, String>,
    pub(super) checksum: bool,
    pub(super) values: BTreeMap<String, serde_json::Value>,
    pub(super) commands: Vec<(String, String, Output)>,
    pub(super) start: Output,
    pub(super) stop: Output,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Hex(pub Vec<u8>);

impl TryFrom<String> for Hex {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        hex::decode(&text)
            .map(Self)
            .ok_or_else(|| format!("{text:?} is not pairs of hexadecimal digits"))
    }
}

/// The effect of a call on the device.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, expecting = "expected hexadecimal bytes, or a table of files and their texts")]
pub(super) enum Output {
    Bytes(Hex),
    Files(BTreeMap<PathBuf, String>),
}

impl Default for Output {
    fn default() -> Self {
        Self::Bytes(Hex::default())
    }
}

impl Model {
    /// The models of the drivers that come with the node, by driver.
    pub fn built_in() -> BTreeMap<String, Self> {
        Self::parse(include_str!("models.toml")).expect("a test runs every model")
    }

    /// Parses TOML with one table for each driver.
    pub fn parse(text: &str) -> Result<BTreeMap<String, Self>, String> {
        let all: BTreeMap<String, Self> =
            toml::from_str(text).map_err(|error| error.to_string())?;
        for (name, model) in &all {
            if model.values.is_empty() && model.commands.is_empty() {
                return Err(format!(
                    "[{name}] needs `values` or `commands`, or every driver would pass"
                ));
            }
            let is_inside =
                |file: &PathBuf| file.components().all(|part| matches!(part, Component::Normal(_)));
            if !model.files.keys().all(is_inside) {
                return Err(format!(
                    "[{name}]: the paths in `files` are relative to /sys, without `..`"
                ));
            }
        }
        Ok(all)
    }

    /// The configuration of the modelled device. A trial never opens its `port`.
    pub fn config(&self, spec: &DriverSpec) -> DeviceConfig {
        let port = match (&*self.device.port, spec.port) {
            ("", PortKind::I2c) => "/dev/i2c-1",
            ("", PortKind::Spi) => "/dev/spidev0.0",
            ("", PortKind::Stream) => "/dev/ttyUSB0",
            (port, _) => port,
        };
        DeviceConfig {
            name: spec.name.into(),
            driver: spec.name.into(),
            port: port.into(),
            ..self.device.clone()
        }
    }
}
