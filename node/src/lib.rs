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
pub mod bridge;
pub mod cluster;
pub mod config;
pub mod data_thread;
pub mod docs;
pub mod feature;
pub mod firmware;
pub mod gateway;
pub mod hardware;
pub mod hawkbit;
pub mod health;
pub mod heartbeat;
pub mod http;
pub mod io_worker;
pub mod jobs;
pub mod listen;
pub mod lwm2m;
pub mod modules;
pub mod registry;
pub mod reload;
pub mod rollouts;
pub mod rules;
pub mod shadow;
pub mod sinks;
pub mod system;
mod task_actor;
pub mod telemetry;

pub use assembly::{Hooks, Node, StartError};
