//! Devices as the HTTP API, shadows and exporters see them.

use std::sync::Arc;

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
    pub commands_waiting: usize,
    /// Each resource with its last published value.
    pub resources: Vec<(Resource, Option<Value>)>,
    /// One entry for each of the resources.
    pub freshness: Vec<Freshness>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Freshness {
    /// The time of the last reading, in milliseconds since 1970.
    pub read_ms: Option<u64>,
    /// The value is from before the device went offline.
    pub is_stale: bool,
    /// The reason why the resource has no value.
    pub error: Option<String>,
}

impl DeviceStatus {
    /// The resources, without the values from before the device went offline.
    pub fn current_values(&self) -> Vec<(Resource, Option<Value>)> {
        let mut all = self.resources.clone();
        for ((_, value), freshness) in all.iter_mut().zip(&self.freshness) {
            value.take_if(|_| freshness.is_stale);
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
