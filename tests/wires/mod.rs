//! Pins, buses and field devices.

pub mod field;
pub mod hardware;
