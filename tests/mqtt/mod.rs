//! One node as an MQTT broker.

pub mod clients;
pub mod conformance;
pub mod expiry;
pub mod fan_out;
pub mod io_threads;
pub mod listeners;
pub mod publish;
pub mod qos;
pub mod retained;
pub mod shared;
pub mod small_devices;
pub mod takeover;
pub mod will;
