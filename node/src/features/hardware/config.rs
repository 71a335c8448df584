//! The keys of `[hardware]` and their checks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use outpost_actors::reserved::DeviceTopics;
use outpost_hardware::config::{
    Bias as Resistor, BoardKind, DEVICES_MAX, Parity as ParityBit, SerialConfig,
};
use outpost_hardware::edgex::Fault;
use outpost_hardware::port::address::Address;
use outpost_hardware::{ConfigError, DeviceConfig, Drivers, HardwareConfig, PortKind};
use serde_json::{Map, Value};

use super::edgex::{self, Edgex};
use super::export::config::{HomeAssistant, Sparkplug};
use super::shadow::thing;
use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};
use crate::config::{Checks, Config, closest};

section! {
    /// Pins, buses and serial lines of this machine.
    pub struct Hardware {
        /// A device. Like a device on the network, it publishes its state, retained, and accepts commands. A change
        /// restarts only this device.
        pub device: Vec<Device> = Vec::new(), applies Now;
        /// Modbus devices from the profiles and device lists of EdgeX.
        pub edgex: Edgex = Edgex::default(), applies Now;
        /// MQTT discovery of Home Assistant.
        pub home_assistant: HomeAssistant = HomeAssistant::default();
        /// A Sparkplug B edge node with all hardware devices.
        pub sparkplug: Sparkplug = Sparkplug::default();
        /// The mount point of sysfs, for USB ports and kernel drivers.
        pub sysfs_dir: PathBuf = PathBuf::from("/sys");
        /// The folder with the device files of `usb:` ports, for containers that mount the host's `/dev` elsewhere.
        pub dev_dir: PathBuf = PathBuf::from("/dev");
    }
}

section! {
    /// One device.
    pub struct Device {
        /// The device's name, one topic level, unique on the node.
        pub name: String = String::new(), if Required;
        /// The driver, such as `led`, `relay` or `button`.
        pub driver: String = String::new(), if Required;
        /// The owner of the line: a GPIO chip of this machine, or a simulation in memory.
        pub board: Board = Board::Linux;
        /// The GPIO chip of a Linux board, or the PWM chip of a servo.
        pub chip: PathBuf = PathBuf::from("/dev/gpiochip0");
        /// Offset of the line on the chip, as `gpioinfo` counts. Drivers of GPIO lines need this key.
        pub line: u32 = 0;
        /// Treats a low voltage as "on".
        pub active_low: bool = false;
        /// The input's resistor. With none, inside or outside, the input reads noise.
        pub bias: Bias = Bias::AsIs;
        /// Milliseconds for which an input must be stable. Lower: each bounce of a contact is an event; higher: short
        /// presses are missed.
        pub debounce_ms: u32 = 10, if Range(0, 10_000);
        /// The safe state of an output: at the start, at an orderly stop, and after a failure of its driver.
        pub initial: bool = false;
        /// Prefix of the topics `<topic_prefix>/<name>/<resource>` and `…/set`.
        pub topic_prefix: String = "hw".into();
        /// The bus or line: a device file, `usb:VENDOR:PRODUCT:SERIAL` or `tcp://HOST:PORT`.
        pub port: String = String::new();
        /// The I2C address or the Modbus unit.
        pub address: Option<u8> = None;
        /// Milliseconds between readings. Left out: the default of the driver.
        pub interval_ms: Option<u64> = None, if Range(1, 86_400_000);
        /// Milliseconds that the device has for an answer. A call of its driver is cut off after five times as long.
        pub timeout_ms: u64 = 1_000, if Range(10, 60_000);
        /// The change that a number must exceed to be published, by resource: `{ temperature = 0.2 }`.
        pub deadband: Map<String, Value> = Map::new();
        /// Seconds after which `availability` and unchanged values are published again; 0 turns that off.
        pub heartbeat_s: u64 = 60, if Range(0, 86_400);
        /// Seconds after which a command is rejected. Lower: slow links lose commands; higher: outputs switch long after
        /// the request.
        pub command_expiry_s: u64 = 10, if Range(1, 31_536_000);
        /// Keeps the shadow of the thing `<node>:<name>`.
        pub shadow: bool = true;
        /// A command for each start of the driver, such as `blink 1000`.
        pub on_start: Option<String> = None;
        /// The keys of the driver.
        pub settings: Map<String, Value> = Map::new();
        /// The settings of a serial line. All devices of the line need the same ones.
        pub serial: Serial = Serial::default();
    }
}

section! {
    /// The settings of a serial line.
    pub struct Serial {
        /// Bits a second.
        pub baud: u32 = 9_600, if Range(50, 12_000_000);
        /// Data bits of a character.
        pub data_bits: u8 = 8, if Range(5, 8);
        /// The parity bit.
        pub parity: Parity = Parity::None;
        /// Stop bits of a character.
        pub stop_bits: u8 = 1, if Range(1, 2);
        /// Lets the kernel switch an RS-485 transceiver with RTS. Most USB adapters switch by themselves.
        pub rs485: bool = false;
    }
}

choice! {
    /// The parity bit of a serial line.
    pub enum Parity {
        /// No parity bit.
        #[default]
        None = "none",
        /// Even parity.
        Even = "even",
        /// Odd parity.
        Odd = "odd",
    }
}

choice! {
    /// The owner of a line.
    pub enum Board {
        /// A GPIO chip of this machine.
        #[default]
        Linux = "linux",
        /// A simulation in memory.
        Simulated = "simulated",
        /// An Arduino with Firmata, on `port`.
        Firmata = "firmata",
    }
}

choice! {
    /// The resistor of an input.
    pub enum Bias {
        /// Unchanged from the board or the boot loader.
        #[default]
        AsIs = "as_is",
        /// Pull-up, to the supply.
        PullUp = "pull_up",
        /// Pull-down, to ground.
        PullDown = "pull_down",
        /// None.
        Disabled = "disabled",
    }
}

/// Checks each entry on its own, so that each issue has its place.
pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let drivers = Drivers::built_in();
    let (mut names, mut things) = (BTreeSet::new(), BTreeMap::new());
    for (index, device) in config.hardware.device.iter().enumerate() {
        let key = format!("hardware.device[{index}]");
        let is_gpio = drivers.get(&device.driver).is_some_and(|spec| spec.port == PortKind::Gpio);
        if is_gpio && !checks.is_given(&format!("{key}.line")) {
            checks.wrong(&format!("{key}.line"), "is missing", "");
        }
        let is_new = names.insert(&device.name);
        if checks.has_issue(&key) {
            continue;
        }
        check_device(device, &key, &drivers, checks);
        let (key, thing) = (format!("{key}.name"), thing(&config.node.name, &device.name));
        if !is_new {
            checks.wrong(&key, format!("{:?} is there twice", device.name), "");
        } else if device.shadow
            && let Some(other) = things.insert(thing.clone(), &device.name)
        {
            let message = format!("{:?} and {other:?} would share the shadow {thing}", device.name);
            checks.wrong(&key, message, "rename one, or give one shadow = false");
        }
    }
    let count = config.hardware.device.len();
    if count > DEVICES_MAX {
        checks.wrong(
            "hardware.device",
            format!("there are {count} devices, the limit is {DEVICES_MAX}"),
            "",
        );
    }
}

fn check_device(device: &Device, key: &str, drivers: &Drivers, checks: &mut Checks<'_>) {
    for (resource, band) in &device.deadband {
        if band.as_f64().is_none_or(|band| band < 0.0) {
            checks.wrong(
                &format!("{key}.deadband"),
                format!("{resource} is {band}"),
                "write a number of 0 or more",
            );
        }
    }
    let meant = closest(&device.driver, drivers.iter().map(|spec| spec.name));
    match (device_config(device).check(drivers).map(|checked| checked.address), meant) {
        (Ok(Address::File(path)), _) if !path.exists() => {
            let place = if device.port.is_empty() { "chip" } else { "port" };
            checks.absent(&format!("{key}.{place}"), format!("there is no {}", path.display()));
        }
        (Ok(_), _) => {}
        (Err(ConfigError::Driver { device, driver, .. }), Some(meant)) => {
            let message = format!("hardware device {device}: there is no driver {driver:?}");
            checks.wrong(key, message, format!("did you mean {meant:?}?"));
        }
        (Err(why), _) => checks.wrong(key, why.to_string(), ""),
    }
}

/// All devices of a configuration.
pub fn hardware_config(config: &Config) -> HardwareConfig {
    with_faults(config).0
}

/// All devices, and the faults of the EdgeX files.
pub(super) fn with_faults(config: &Config) -> (HardwareConfig, Vec<Fault>) {
    let section = &config.hardware;
    let mut device = section.device.iter().map(device_config).collect();
    let faults = edgex::add_devices(config, &mut device);
    let (sysfs_dir, dev_dir) = (section.sysfs_dir.clone(), section.dev_dir.clone());
    (HardwareConfig { device, sysfs_dir, dev_dir }, faults)
}

pub(crate) fn device_topics(config: &Config) -> DeviceTopics {
    let root = |device: &DeviceConfig| format!("{}/{}", device.topic_prefix, device.name);
    DeviceTopics(hardware_config(config).device.iter().map(root).collect())
}

fn serial_config(serial: &Serial) -> SerialConfig {
    let Serial { baud, data_bits, parity, stop_bits, rs485 } = *serial;
    let parity = match parity {
        Parity::None => ParityBit::None,
        Parity::Even => ParityBit::Even,
        Parity::Odd => ParityBit::Odd,
    };
    SerialConfig { baud, data_bits, parity, stop_bits, rs485 }
}

pub(super) fn device_config(device: &Device) -> DeviceConfig {
    DeviceConfig {
        name: device.name.clone(),
        driver: device.driver.clone(),
        board: match device.board {
            Board::Linux => BoardKind::Linux,
            Board::Simulated => BoardKind::Simulated,
            Board::Firmata => BoardKind::Firmata,
        },
        chip: device.chip.clone(),
        line: device.line,
        active_low: device.active_low,
        bias: match device.bias {
            Bias::AsIs => Resistor::AsIs,
            Bias::PullUp => Resistor::PullUp,
            Bias::PullDown => Resistor::PullDown,
            Bias::Disabled => Resistor::Disabled,
        },
        debounce_ms: device.debounce_ms,
        initial: device.initial,
        topic_prefix: device.topic_prefix.clone(),
        port: device.port.clone(),
        address: device.address,
        serial: serial_config(&device.serial),
        interval_ms: device.interval_ms,
        timeout_ms: device.timeout_ms,
        deadband: device
            .deadband
            .iter()
            .filter_map(|(name, band)| Some((name.clone(), band.as_f64()?)))
            .collect(),
        heartbeat_s: device.heartbeat_s,
        command_expiry_s: device.command_expiry_s,
        shadow: device.shadow,
        on_start: device.on_start.clone(),
        settings: device.settings.clone(),
        profile: None,
    }
}
