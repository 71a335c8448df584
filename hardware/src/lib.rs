//! GPIO lines as devices of the node.
//!
//! ```text
//!             hw/<device>/set                 hw/<device>/state (retained)
//!    bus ───────────────────► device actor ─────────────────────────────► bus
//!                              │  ▲ edges
//!                       driver ▼  │            a driver that fails or panics is restarted, then quarantined,
//!                              board           by `outpost_flow::restart`; other devices continue
//! ```
//! The crate depends on neither MQTT nor the cluster, only on the trait [`Bus`].

pub mod board;
pub mod config;
mod device;
pub mod driver;
pub mod drivers;
mod supervisor;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

pub use board::{Board, Boards};
pub use config::{ConfigError, DeviceConfig, HardwareConfig};
pub use driver::{Driver, DriverError, Drivers};
pub use supervisor::{DeviceStatus, Hardware, Probe, STOPPED};

/// The broker as hardware sees it; the node implements it with a session.
pub trait Bus: Send + Sync + 'static {
    /// Never waits. After [`BusFull`] the device tries again.
    fn publish(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull>;

    /// Subscribes to `filter`. Dropping the receiver ends the subscription. The channel closes when the broker is down.
    ///
    /// The channel is bounded; messages beyond its capacity are dropped and counted by the broker.
    fn subscribe(&self, filter: &str) -> mpsc::Receiver<BusMessage>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BusMessage {
    pub topic: String,
    pub payload: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bus has no room for the message now; it was not published")]
pub struct BusFull;

pub type SharedBus = Arc<dyn Bus>;
