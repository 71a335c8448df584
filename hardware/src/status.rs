//! Devices as the HTTP API, shadows and exporters see them.

use std::sync::Arc;

use outpost_model::{Quality, Reading};
pub use outpost_peripherals::health::DeviceState;

use crate::config::DeviceConfig;
use crate::resource::{Resource, Value};

#[derive(Debug, Clone, PartialEq)]
pub struct DeviceStatus {
    /// Name, driver and topics.
    pub config: Arc<DeviceConfig>,
    /// The port as configured.
    pub port: String,
    pub state: DeviceState,
    /// The value of the topic `availability`. It stays `true` while a device is retried after a failure.
    pub is_online: bool,
    pub restarts: u64,
    pub failures: u64,
    pub last_cause: Option<String>,
    /// The first resources that have lost their values by a fault, with the causes.
    pub withdrawn: Option<String>,
    /// The readings that have not reached the bus lately, with the cause.
    pub loss: Option<String>,
    pub commands_waiting: usize,
    /// Each resource with its last published value.
    pub resources: Vec<(Resource, Option<Value>)>,
    /// The newest reading of each of the resources, whatever the dead-band has published.
    pub readings: Vec<Reading>,
    /// The outputs that a rule holds, or whose last command has failed.
    pub outputs: Vec<OutputStatus>,
    /// The time between two polls and the wanted one, in milliseconds, while the port cannot keep the interval.
    pub slow_polls: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct OutputStatus {
    /// Empty for a short command that names no resource.
    pub resource: String,
    /// The rule that holds the output.
    pub holder: Option<String>,
    /// The value of that rule, or the safe one.
    pub wanted: Option<Value>,
    /// The reason why the node leaves the output alone.
    pub hand: Option<String>,
    pub problem: Option<String>,
    /// The problem is worth an alarm, because no client has caused it.
    pub is_failure: bool,
}

impl DeviceStatus {
    /// The readings by the name of their resource. A resource that has neither been read nor has failed has none.
    pub fn readings(&self) -> impl Iterator<Item = (&str, &Reading)> {
        let names = self.resources.iter().map(|(resource, _)| resource.name.as_str());
        names
            .zip(&self.readings)
            .filter(|(_, reading)| reading.time_ms.is_some() || reading.quality == Quality::Failed)
    }

    /// The resources, without the values from before the device went offline.
    pub fn current_values(&self) -> Vec<(Resource, Option<Value>)> {
        let mut all = self.resources.clone();
        for ((_, value), reading) in all.iter_mut().zip(&self.readings) {
            value.take_if(|_| reading.current().is_none());
        }
        all
    }
}

/// A change, from [`crate::Hardware::events`]. A receiver that lags starts again from [`crate::Hardware::devices`].
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A device is new, went online or offline, has other resources, or has lost a value. Going online includes the first values.
    Device(Arc<DeviceStatus>),
    /// A value of an online device has passed the dead-band.
    Reading { device: Arc<DeviceConfig>, resource: String, value: Value },
    /// A device was deleted from the configuration.
    Removed(Arc<DeviceConfig>),
}
