//! The parts of a node, put together into one process.
//!
//! ```text
//!  Config ─▶ Node::start ─┬─ store (group commit thread)
//!                         ├─ tree ─┬─ shard-0 (data thread: MQTT, cells)
//!                         │        ├─ shadows (hub thread)
//!                         │        └─ bridges (to foreign brokers)  only with [[bridge]]
//!                         ├─ cluster (QUIC links)      only with [cluster]
//!                         ├─ hardware (devices)        a thread for each port
//!                         └─ http (its own thread)
//! ```

mod assembly;
pub mod audit;
pub mod auth;
pub mod cluster;
pub mod config;
pub mod docs;
pub mod feature;
pub mod features;
pub mod health;
pub mod http;
pub mod mqtt;
pub mod registry;
pub mod reload;
pub mod shadow;
pub mod system;
pub mod telemetry;

pub use assembly::{Hooks, Node, StartError};
