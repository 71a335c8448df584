//! The available drivers, with their ports, settings and resources.

use std::collections::BTreeMap;

use crate::config::DeviceConfig;
use crate::driver::{OpenDriver, OpenProtocol};
use crate::drivers;
use crate::port::PortKind;
use crate::resource::Resource;

#[derive(Debug, Clone, Copy)]
pub struct DriverSpec {
    pub name: &'static str,
    /// One line for lists.
    pub about: &'static str,
    pub port: PortKind,
    /// The keys of a device's `settings`. Other keys are rejected.
    pub settings: &'static [Setting],
    /// Default time between readings. 0: the device is read only after events.
    pub interval_ms: u64,
    /// Checks a configuration without touching the device, and lists the resources.
    pub resources: fn(&DeviceConfig) -> Result<Vec<Resource>, String>,
    pub open: Open,
}

#[derive(Debug, Clone, Copy)]
pub enum Open {
    Driver(OpenDriver),
    /// Needs [`PortKind::Stream`]. Devices with the same driver name share the stream.
    Protocol(OpenProtocol),
}

/// A key that a driver reads with [`DeviceConfig::setting`].
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    pub key: &'static str,
    /// The default as the reference shows it; empty for none.
    pub default: &'static str,
    pub about: &'static str,
}

#[derive(Debug, Clone)]
pub struct Drivers {
    by_name: BTreeMap<&'static str, DriverSpec>,
}

impl Drivers {
    pub fn built_in() -> Self {
        let mut all = Self { by_name: BTreeMap::new() };
        drivers::peripherals().into_iter().for_each(|spec| all.register(spec));
        drivers::GPIO.into_iter().for_each(|spec| all.register(spec));
        all.register(crate::modbus::DRIVER);
        all
    }

    /// Adds or replaces a driver.
    pub fn register(&mut self, spec: DriverSpec) {
        self.by_name.insert(spec.name, spec);
    }

    pub fn get(&self, name: &str) -> Option<&DriverSpec> {
        self.by_name.get(name)
    }

    /// All drivers, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &DriverSpec> {
        self.by_name.values()
    }
}
