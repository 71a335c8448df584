//! The section `[[hardware.device]]`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use outpost_model::topic::{TopicError, check_name};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::board::simulated::SimulatedBoard;
use crate::catalogue::{DriverSpec, Drivers};
use crate::port::address::Address;
use crate::resource::Resource;
use crate::{DriverError, Open, OpenDevice, Port, PortKind};

/// Devices of a node. Lower: large panels do not fit; higher: a mistake in a generated file starts a thread for
/// each of its ports.
pub const DEVICES_MAX: usize = 1_024;

/// Longest debounce. Higher: a button seems dead.
pub const DEBOUNCE_MS_MAX: u32 = 10_000;

/// Topic levels below a device that no resource may have.
pub(crate) const RESERVED: [&str; 3] = ["set", "availability", "error"];

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HardwareConfig {
    /// The devices, in no particular order.
    pub device: Vec<DeviceConfig>,
    pub sysfs_dir: PathBuf,
    /// The folder of the device files that sysfs names.
    pub dev_dir: PathBuf,
}

impl Default for HardwareConfig {
    fn default() -> Self {
        Self { device: Vec::new(), sysfs_dir: "/sys".into(), dev_dir: "/dev".into() }
    }
}

/// One device. `docs/reference/config.md` describes the keys. A device restarts when any field changes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DeviceConfig {
    pub name: String,
    pub driver: String,
    pub board: BoardKind,
    pub chip: PathBuf,
    pub line: u32,
    pub active_low: bool,
    pub bias: Bias,
    pub debounce_ms: u32,
    /// The safe state of an output.
    pub initial: bool,
    /// The safe values of outputs by resource, each as a command or as `keep`.
    pub safe: BTreeMap<String, serde_json::Value>,
    pub topic_prefix: String,
    /// See [`crate::port::PortKind`]. Empty for none.
    pub port: String,
    /// The I2C address or the Modbus unit.
    pub address: Option<u8>,
    pub serial: SerialConfig,
    /// `None`: the default of the driver.
    pub interval_ms: Option<u64>,
    /// Time that the device has for an answer.
    pub timeout_ms: u64,
    /// Dead-bands by resource.
    pub deadband: BTreeMap<String, f64>,
    pub heartbeat_s: u64,
    pub command_expiry_s: u64,
    pub shadow: bool,
    /// Each value is published as JSON, with the time of its reading.
    pub timestamps: bool,
    /// A command for each start of the driver.
    pub on_start: Option<String>,
    /// The keys of [`DriverSpec::settings`].
    pub settings: serde_json::Map<String, serde_json::Value>,
    /// The registers of a Modbus device from an EdgeX profile.
    #[serde(skip)]
    pub profile: Option<std::sync::Arc<crate::modbus::Profile>>,
}

impl Default for DeviceConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            driver: String::new(),
            board: BoardKind::Linux,
            chip: "/dev/gpiochip0".into(),
            line: 0,
            active_low: false,
            bias: Bias::AsIs,
            debounce_ms: 10,
            initial: false,
            safe: BTreeMap::new(),
            topic_prefix: "hw".into(),
            port: String::new(),
            address: None,
            serial: SerialConfig::default(),
            interval_ms: None,
            timeout_ms: 1_000,
            deadband: BTreeMap::new(),
            profile: None,
            heartbeat_s: 60,
            command_expiry_s: 10,
            shadow: true,
            timestamps: false,
            on_start: None,
            settings: serde_json::Map::new(),
        }
    }
}

/// The settings of a serial line. All devices of the line must agree on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SerialConfig {
    pub baud: u32,
    pub data_bits: u8,
    pub parity: Parity,
    pub stop_bits: u8,
    /// The kernel switches an RS-485 transceiver with RTS.
    pub rs485: bool,
}

impl Default for SerialConfig {
    fn default() -> Self {
        Self { baud: 9_600, data_bits: 8, parity: Parity::None, stop_bits: 1, rs485: false }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Parity {
    None,
    Even,
    Odd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BoardKind {
    /// A GPIO chip of this machine, through the character device.
    #[default]
    Linux,
    /// Memory, for experiments and tests.
    Simulated,
    /// A microcontroller with Firmata, on the stream `port`.
    Firmata,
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
    #[error("hardware device {device}: {cause}")]
    Invalid { device: String, cause: String },
}

impl HardwareConfig {
    /// Checks everything that needs no access to a line.
    pub fn check(&self, drivers: &Drivers) -> Result<(), ConfigError> {
        self.checked(drivers).map(drop)
    }

    pub(crate) fn checked(
        &self,
        drivers: &Drivers,
    ) -> Result<Vec<(&DeviceConfig, Checked)>, ConfigError> {
        if self.device.len() > DEVICES_MAX {
            return Err(ConfigError::TooMany(self.device.len()));
        }
        let mut names = BTreeSet::new();
        if let Some(twice) = self.device.iter().find(|device| !names.insert(&device.name)) {
            return Err(ConfigError::Twice(twice.name.clone()));
        }
        self.device.iter().map(|device| Ok((device, device.check(drivers)?))).collect()
    }
}

/// The result of checking a device.
pub struct Checked {
    pub spec: DriverSpec,
    pub address: Address,
    pub resources: Vec<Resource>,
}

impl DeviceConfig {
    /// The topic of a resource, or of `availability` or `error`.
    pub fn topic(&self, resource: &str) -> String {
        format!("{}/{}/{resource}", self.topic_prefix, self.name)
    }

    /// The topic of commands for a resource.
    pub fn set_topic(&self, resource: &str) -> String {
        self.topic(resource) + "/set"
    }

    /// The topic of the outcomes of those commands.
    pub fn result_topic(&self, resource: &str) -> String {
        self.topic(resource) + "/result"
    }

    /// A key of `settings`; `None` when it is left out.
    pub fn setting<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, String> {
        let value = self.settings.get(key).map(T::deserialize).transpose();
        value.map_err(|error| format!("settings.{key}: {error}"))
    }

    /// Time after which a call of the driver counts as hung.
    pub fn deadline(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.saturating_mul(5))
    }

    /// Checks everything that needs no access to the device.
    pub fn check(&self, drivers: &Drivers) -> Result<Checked, ConfigError> {
        let device = self.name.clone();
        if !is_level(&self.name) {
            return Err(ConfigError::Name(device));
        }
        check_name(&self.topic_prefix)
            .and_then(|()| check_name(&self.set_topic("state")))
            .map_err(|source| ConfigError::Prefix { device: device.clone(), source })?;
        let Some(spec) = drivers.get(&self.driver) else {
            let known = drivers.iter().map(|spec| spec.name).collect::<Vec<_>>().join(", ");
            return Err(ConfigError::Driver { device, driver: self.driver.clone(), known });
        };
        if self.debounce_ms > DEBOUNCE_MS_MAX {
            return Err(ConfigError::Debounce { device, debounce_ms: self.debounce_ms });
        }
        self.check_with(spec).map_err(|cause| ConfigError::Invalid { device, cause })
    }

    fn check_with(&self, spec: &DriverSpec) -> Result<Checked, String> {
        let keys: Vec<_> = spec.settings.iter().map(|setting| setting.key).collect();
        self.settings.keys().try_for_each(|key| check_known("settings", key, &keys))?;
        let address = Address::of(self, spec.port)?;
        let resources = (spec.resources)(self)?;
        check_resources(&resources)?;
        // Without a list, the driver finds its resources on the device.
        if !resources.is_empty() {
            let names: Vec<_> = resources.iter().map(|resource| &*resource.name).collect();
            self.deadband.keys().try_for_each(|key| check_known("deadband", key, &names))?;
            crate::device::check_safe(&resources, self, spec)?;
            self.check_on_start(spec, &resources).map_err(|why| format!("on_start: {why}"))?;
        }
        Ok(Checked { spec: *spec, address, resources })
    }

    /// Drivers of GPIO lines parse their own commands, so they get the command on a simulated board.
    fn check_on_start(&self, spec: &DriverSpec, resources: &[Resource]) -> Result<(), String> {
        let Some(command) = &self.on_start else { return Ok(()) };
        let writable: Vec<_> = resources.iter().filter(|resource| resource.writable).collect();
        let [resource] = writable[..] else {
            return Err("the driver needs exactly one writable resource".into());
        };
        let value =
            resource.parse(command.as_bytes()).map_err(|form| format!("expected {form}"))?;
        let (PortKind::Gpio, Open::Driver(open)) = (spec.port, spec.open) else { return Ok(()) };
        let port = Port::Gpio(Arc::new(SimulatedBoard::default()));
        let driver = open(&OpenDevice { config: self, port: &port, edges: Arc::new(drop) });
        match driver.and_then(|mut driver| driver.write(&resource.name, &value, 0)) {
            Err(DriverError::Rejected(why)) => Err(why),
            _ => Ok(()),
        }
    }
}

fn check_known(table: &str, key: &str, known: &[&str]) -> Result<(), String> {
    match known {
        _ if known.contains(&key) => Ok(()),
        [] => Err(format!("{table} has the unknown key {key:?}; the driver takes none")),
        _ => Err(format!("{table} has the unknown key {key:?}; there are: {}", known.join(", "))),
    }
}

/// Checks that each resource has a topic of its own.
pub fn check_resources(resources: &[Resource]) -> Result<(), String> {
    let mut taken = BTreeSet::from(RESERVED);
    match resources.iter().find(|r| !is_level(&r.name) || !taken.insert(&r.name)) {
        None => Ok(()),
        Some(Resource { name, .. }) => Err(format!(
            "rename the resource {name:?}: a name is unique, has no / + #, and is none of {}",
            RESERVED.join(", ")
        )),
    }
}

fn is_level(name: &str) -> bool {
    !name.is_empty() && !name.contains('/') && check_name(name).is_ok()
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
            (&*porch.topic("state"), &*porch.set_topic("state")),
            ("hw/porch/state", "hw/porch/state/set")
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
    fn settings_are_checked_before_a_device_is_opened() {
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
        assert!(error.to_string().contains("button, "), "{error}");
    }

    #[test]
    fn mistakes_in_the_keys_of_a_driver_are_named() {
        for (keys, expected) in [
            ("driver='led'\nsettings.colour=1", "\"colour\"; the driver takes none"),
            ("driver='rotary_encoder'", "settings.line_b is missing"),
            ("driver='rotary_encoder'\nsettings.line_b='x'", "settings.line_b: invalid type"),
            ("driver='counter'\ndeadband.cuont=1", "\"cuont\"; there are: count"),
            ("driver='button'\non_start='on'", "exactly one writable resource"),
            ("driver='led'\non_start='blnk 1000'", "blink <20 to"),
            ("driver='servo'\nboard='simulated'\non_start='left'", "on_start: expected a"),
            ("driver='led'\nport='/dev/gpiochip1'", "takes chip instead of port"),
            ("driver='relay'\nsafe.state='pulse 5'", "safe.state: state is off or on"),
            ("driver='relay'\nsafe.stat='off'", "safe.stat: the device takes commands on: state"),
            ("driver='servo'", "/sys/class/pwm/pwmchip0"),
        ] {
            let config = read(&format!("[[device]]\nname='a'\n{keys}")).expect("readable");
            let error = config.check(&Drivers::built_in()).expect_err(keys).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    fn read(text: &str) -> Result<HardwareConfig, toml::de::Error> {
        toml::from_str(text)
    }
}
