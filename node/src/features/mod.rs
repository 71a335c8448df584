//! The parts that a node can do without, one folder each. No feature names another one.

pub mod backup;
pub mod bridge;
pub mod copy;
pub mod device_health;
pub mod devices;
pub mod entities;
#[cfg(feature = "firmware")]
pub mod firmware;
#[cfg(feature = "gateways")]
pub mod gateways;
#[cfg(feature = "hardware")]
pub mod hardware;
pub mod heartbeat;
pub mod history;
pub(crate) mod pool;
#[cfg(feature = "rules")]
pub mod rules;
#[cfg(feature = "sinks")]
pub mod sinks;
pub(crate) mod sites;
pub mod tracing;
