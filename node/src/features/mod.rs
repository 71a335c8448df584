//! The parts that a node can do without, one folder each.

pub mod bridge;
pub mod firmware;
pub mod gateways;
pub mod hardware;
pub mod heartbeat;
pub mod rules;
pub mod sinks;
pub mod tracing;
