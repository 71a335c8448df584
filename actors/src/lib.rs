//! Actors and their supervision. Sessions, channels and subscribers are cells in a shard. The few large actors are
//! ractor's.

pub mod broker;
pub mod cell;
pub mod io_queue;
pub mod ledger;
pub mod out_buffer;
pub mod outages;
pub mod ports;
pub mod questions;
pub mod record;
pub mod reserved;
pub mod rules;
pub mod shadow_driver;
pub mod shard;
pub mod tree;
pub mod wire;

pub use outpost_model::TopicFilter;
