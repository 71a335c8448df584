//! Pins, buses and serial lines as devices of the node.
//!
//! ```text
//!                       supervisor: assigns devices to ports, cuts off hung calls, sends heartbeats
//!                            │
//!  bus ── …/set ──► device ◄─┴─► owner of the port (a thread) ──► driver ──► lease ──► port
//!  bus ◄─ readings ───┴──► events, for exporters
//! ```
//! The crate depends on neither MQTT nor the cluster, only on the trait [`Bus`].

#[cfg(feature = "bluetooth")]
mod ble;
pub mod board;
mod buses;
pub mod catalogue;
pub mod chips;
pub mod config;
mod context;
mod device;
pub mod diagnosis;
pub mod driver;
pub mod drivers;
pub mod edgex;
pub mod export;
mod holders;
mod kernel;
mod listen;
pub mod modbus;
mod owner;
mod plant;
pub mod port;
pub mod reference;
pub mod resource;
mod roster;
mod status;
mod supervisor;
pub mod trial;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

pub use board::{Board, Boards};
pub use catalogue::{DriverSpec, Drivers, Open, Setting};
pub use config::{ConfigError, DeviceConfig, HardwareConfig};
pub use device::{COMMANDS_WAITING_MAX, Fate, Wish, text_resources};
pub use driver::{Driver, DriverError, Handover, OpenDevice, Readings};
pub use port::{Port, PortKind};
pub use resource::{Report, Resource, Value, ValueType};
pub use status::{DeviceState, DeviceStatus, Event, OutputStatus};
pub use supervisor::{Hardware, Policy, Probe, STOPPED};

/// The facts by which a receiver weighs a value that is published only on change.
#[derive(Debug, Clone, Copy)]
pub struct Held {
    pub is_text: bool,
    /// 0: the device is not polled.
    pub interval_ms: u64,
    /// 0: the value is not repeated.
    pub heartbeat_s: u64,
}

/// The broker as hardware sees it; the node implements it with a session.
pub trait Bus: Send + Sync + 'static {
    /// The date of the node, for the times of readings.
    fn date(&self) -> outpost_model::Date;

    /// Never waits. After [`BusFull`] the device tries again.
    fn publish(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull>;

    /// Like [`Bus::publish`], for a number or a bit, and for the empty payload that withdraws a value.
    fn publish_number(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull> {
        self.publish(topic, payload, retain)
    }

    /// Publishes and retains a value that holds until the next one.
    fn publish_held(&self, topic: &str, payload: Bytes, held: Held) -> Result<(), BusFull> {
        if held.is_text {
            self.publish(topic, payload, true)
        } else {
            self.publish_number(topic, payload, true)
        }
    }

    /// Publishes the outcome of a command, with the correlation data of that command.
    fn publish_result(
        &self,
        topic: &str,
        payload: Bytes,
        correlation: Option<Bytes>,
    ) -> Result<(), BusFull> {
        let _ = correlation;
        self.publish(topic, payload, false)
    }

    /// The number of messages below this root that were taken and then refused, since the last call.
    fn take_refused(&self, root: &str) -> u64 {
        let _ = root;
        0
    }

    /// Whether the records of polls have a reader. Otherwise none is built.
    fn reads_polls(&self) -> bool {
        false
    }

    /// Passes on the record of a poll, which is a JSON object. Never waits. After [`BusFull`] the device tries again.
    fn raise_poll(&self, device: &str, record: Bytes) -> Result<(), BusFull> {
        let _ = (device, record);
        Ok(())
    }

    /// Subscribes to `filter`. Dropping the receiver ends the subscription. The channel closes when the broker is down.
    ///
    /// The channel is bounded; messages beyond its capacity are dropped and counted by the broker.
    fn subscribe(&self, filter: &str) -> mpsc::Receiver<BusMessage>;

    /// Reports a device that has been paused or quarantined. Never waits.
    fn quarantined(&self, device: &str, cause: &str) {
        let _ = (device, cause);
    }

    /// The total that was last stored under this name, also by an earlier process.
    fn total(&self, name: &str) -> Result<Option<i64>, String> {
        let _ = name;
        Ok(None)
    }

    /// Stores a total. Never waits. After [`BusFull`] the device tries again.
    fn store_total(&self, name: &str, total: i64) -> Result<(), BusFull> {
        let _ = (name, total);
        Ok(())
    }

    /// The row with the state of a device's outputs, as it was last stored.
    fn outputs(&self, device: &str) -> Result<Option<Vec<u8>>, String> {
        let _ = device;
        Ok(None)
    }

    /// Stores or deletes that row. Never waits. After [`BusFull`] the device tries again.
    fn store_outputs(&self, device: &str, row: Option<Vec<u8>>) -> Result<(), BusFull> {
        let _ = (device, row);
        Ok(())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BusMessage {
    pub topic: String,
    pub payload: Bytes,
    /// Time since the message was published. `u64::MAX` when that is not known.
    pub age_ms: u64,
    pub is_retained: bool,
    /// The rule whose result the message is.
    pub rule: Option<String>,
    pub correlation: Option<Bytes>,
    /// The reason why the device must not carry out the command.
    pub refusal: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bus has no room for the message now; it was not published")]
pub struct BusFull;

pub type SharedBus = Arc<dyn Bus>;
