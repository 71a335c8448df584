//! Checks `[hardware]` and turns it into the settings of devices.

use std::collections::{BTreeMap, BTreeSet};

use outpost_actors::held::Pace;
use outpost_actors::ports::Action;
use outpost_actors::reserved::{DeviceTopics, refusal};
use outpost_hardware::config::{
    Bias as Resistor, BoardKind, DEVICES_MAX, Parity as ParityBit, SerialConfig,
};
use outpost_hardware::edgex::Fault;
use outpost_hardware::port::address::Address;
use outpost_hardware::{ConfigError, DeviceConfig, Drivers, HardwareConfig, PortKind, Report};

use super::edgex;
use super::shadow::thing;
use crate::config::{Bias, Board, Checks, Config, Device, Parity, Serial, closest};
use crate::feature::WiredDevice;

/// Checks each entry on its own, so that each issue has its place.
pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let drivers = super::drivers_with(checks.own_drivers());
    let mut names = BTreeSet::new();
    let mut things = BTreeMap::new();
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
        let key = format!("{key}.name");
        let thing = thing(&config.node.name, &device.name);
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
    let root = format!("{}/{}/", device.topic_prefix, device.name);
    if refusal(Action::Publish, &root).is_some() || root.starts_with("$aws/things/") {
        let message = format!("the topics below {root} belong to the node");
        checks.wrong(&format!("{key}.topic_prefix"), message, "write it like \"hw\"");
    }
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
    let sysfs_dir = section.sysfs_dir.clone();
    let dev_dir = section.dev_dir.clone();
    (HardwareConfig { device, sysfs_dir, dev_dir }, faults)
}

pub(super) fn device_topics(config: &Config) -> DeviceTopics {
    let drivers = Drivers::built_in();
    let only_value = |device: &DeviceConfig| {
        let resources = (drivers.get(&device.driver)?.resources)(device).ok()?;
        let mut writable = resources.into_iter().filter(|resource| resource.writable);
        writable.next().filter(|_| writable.next().is_none()).map(|resource| resource.name)
    };
    let root = |device: &DeviceConfig| {
        (format!("{}/{}", device.topic_prefix, device.name), only_value(device))
    };
    DeviceTopics(hardware_config(config).device.iter().map(root).collect())
}

/// Reads the files of profiles.
pub fn wired_devices(config: &Config) -> Vec<WiredDevice> {
    let drivers = Drivers::built_in();
    let wired = |device: DeviceConfig| {
        let spec = drivers.get(&device.driver);
        let resources = spec.and_then(|spec| (spec.resources)(&device).ok()).unwrap_or_default();
        let texts = outpost_hardware::text_resources(&device, &resources).into_iter().collect();
        let events = resources.into_iter().filter(|one| one.report == Report::Event);
        let interval_ms = device.interval_ms.or(spec.map(|spec| spec.interval_ms)).unwrap_or(0);
        WiredDevice {
            root: format!("{}/{}", device.topic_prefix, device.name),
            events: events.map(|resource| resource.name).collect(),
            texts,
            pace: Pace::new(interval_ms, device.heartbeat_s),
        }
    };
    hardware_config(config).device.into_iter().map(wired).collect()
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
        safe: device.safe.clone().into_iter().collect(),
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
        timestamps: device.timestamps,
        on_start: device.on_start.clone(),
        settings: device.settings.clone(),
        profile: None,
    }
}
