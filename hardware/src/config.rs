//! The section `[[hardware.device]]`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use outpost_model::topic::{TopicError, check_name};
use serde::Deserialize;

use crate::driver::Drivers;

/// Devices of a node. Lower: large panels do not fit; higher: a mistake in a generated file starts more actors (7 KB
/// each) than a board has lines.
pub const DEVICES_MAX: usize = 1_024;

/// Longest debounce. Higher: a button seems dead.
pub const DEBOUNCE_MS_MAX: u32 = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HardwareConfig {
    /// The devices, in no particular order.
    pub device: Vec<DeviceConfig>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceConfig {
    /// The name, one level of the device's topics. Unique on the node.
    pub name: String,
    /// The driver: `led`, `relay` or `button`.
    pub driver: String,
    #[serde(default)]
    pub board: BoardKind,
    /// The GPIO chip of a Linux board.
    #[serde(default = "first_chip")]
    pub chip: PathBuf,
    /// The line's offset on the chip, as `gpioinfo` counts.
    pub line: u32,
    /// A low voltage means "on".
    #[serde(default)]
    pub active_low: bool,
    /// The resistor of an input.
    #[serde(default)]
    pub bias: Bias,
    /// An input's level counts after it has been stable for this long. 0: every bounce of a contact is an event; too
    /// high: short presses are missed.
    #[serde(default = "usual_debounce_ms")]
    pub debounce_ms: u32,
    /// State of an output at the start and at an orderly stop of the node.
    #[serde(default)]
    pub initial: bool,
    /// Topics are `<topic_prefix>/<name>/state` and `…/set`.
    #[serde(default = "usual_prefix")]
    pub topic_prefix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BoardKind {
    /// A GPIO chip of this machine, through the character device.
    #[default]
    Linux,
    /// Memory, for experiments and tests.
    Simulated,
}

/// The resistor of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bias {
    /// As set by the board or the boot loader.
    #[default]
    AsIs,
    PullUp,
    PullDown,
    Disabled,
}

/// No device was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{0} hardware devices are configured, the limit is {DEVICES_MAX}")]
    TooMany(usize),
    #[error("hardware device {0:?}: the name must be one topic level, not empty and without / + #")]
    Name(String),
    #[error("hardware device {device}: the topic prefix {source}")]
    Prefix { device: String, source: TopicError },
    #[error("hardware device {0}: the name is used twice")]
    Twice(String),
    #[error("hardware device {device}: there is no driver {driver:?}; there are: {known}")]
    Driver { device: String, driver: String, known: String },
    #[error(
        "hardware device {device}: debounce_ms is {debounce_ms}, the limit is {DEBOUNCE_MS_MAX}"
    )]
    Debounce { device: String, debounce_ms: u32 },
}

impl HardwareConfig {
    /// Checks everything that needs no access to a line.
    pub fn check(&self, drivers: &Drivers) -> Result<(), ConfigError> {
        if self.device.len() > DEVICES_MAX {
            return Err(ConfigError::TooMany(self.device.len()));
        }
        let mut names = BTreeSet::new();
        for device in &self.device {
            device.check(drivers)?;
            if !names.insert(&device.name) {
                return Err(ConfigError::Twice(device.name.clone()));
            }
        }
        Ok(())
    }
}

impl DeviceConfig {
    /// The topic of its state; retained.
    pub fn state_topic(&self) -> String {
        format!("{}/{}/state", self.topic_prefix, self.name)
    }

    pub fn set_topic(&self) -> String {
        format!("{}/{}/set", self.topic_prefix, self.name)
    }

    fn check(&self, drivers: &Drivers) -> Result<(), ConfigError> {
        if self.name.is_empty() || self.name.contains('/') || check_name(&self.name).is_err() {
            return Err(ConfigError::Name(self.name.clone()));
        }
        check_name(&self.topic_prefix)
            .and_then(|()| check_name(&self.state_topic()))
            .map_err(|source| ConfigError::Prefix { device: self.name.clone(), source })?;
        if !drivers.contains(&self.driver) {
            let (device, driver) = (self.name.clone(), self.driver.clone());
            return Err(ConfigError::Driver {
                device,
                driver,
                known: drivers.names().collect::<Vec<_>>().join(", "),
            });
        }
        if self.debounce_ms > DEBOUNCE_MS_MAX {
            return Err(ConfigError::Debounce {
                device: self.name.clone(),
                debounce_ms: self.debounce_ms,
            });
        }
        Ok(())
    }
}

fn first_chip() -> PathBuf {
    "/dev/gpiochip0".into()
}

fn usual_debounce_ms() -> u32 {
    10
}

fn usual_prefix() -> String {
    "hw".into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_section_gets_the_usual_values() {
        let config = read("[[device]]\nname = 'porch'\ndriver = 'led'\nline = 17").expect("valid");
        assert_eq!(config.check(&Drivers::built_in()), Ok(()));
        let porch = &config.device[0];
        assert_eq!(
            (porch.board, porch.debounce_ms, porch.bias),
            (BoardKind::Linux, 10, Bias::AsIs)
        );
        assert_eq!(
            (&*porch.state_topic(), &*porch.set_topic()),
            ("hw/porch/state", "hw/porch/set")
        );
    }

    #[test]
    fn misspelt_keys_are_refused() {
        assert!(
            read("[[device]]\nname = 'a'\ndriver = 'led'\nline = 1\nactivelow = true").is_err()
        );
        assert!(read("[[devices]]\nname = 'a'").is_err());
    }

    #[test]
    fn what_can_be_known_beforehand_is_checked() {
        for (more, expected) in [
            ("name = 'a/b'", ConfigError::Name("a/b".into())),
            ("name = '+'", ConfigError::Name("+".into())),
            (
                "name = 'a'\ndebounce_ms = 10001",
                ConfigError::Debounce { device: "a".into(), debounce_ms: 10_001 },
            ),
            (
                "name = 'a'\ntopic_prefix = 'x/#'",
                ConfigError::Prefix { device: "a".into(), source: TopicError::WildcardInName },
            ),
        ] {
            let config =
                read(&format!("[[device]]\ndriver = 'led'\nline = 1\n{more}")).expect("readable");
            assert_eq!(config.check(&Drivers::built_in()), Err(expected));
        }
        let twice = read(
            "[[device]]\nname='a'\ndriver='led'\nline=1\n[[device]]\nname='a'\ndriver='led'\nline=2",
        );
        assert_eq!(
            twice.expect("readable").check(&Drivers::built_in()),
            Err(ConfigError::Twice("a".into()))
        );
        let unknown = read("[[device]]\nname='a'\ndriver='laser'\nline=1").expect("readable");
        let error = unknown.check(&Drivers::built_in()).expect_err("there is no laser");
        assert!(error.to_string().ends_with("there are: button, led, relay"), "{error}");
    }

    fn read(text: &str) -> Result<HardwareConfig, toml::de::Error> {
        toml::from_str(text)
    }
}
