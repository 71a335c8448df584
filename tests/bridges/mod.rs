//! Bridges to other brokers.

pub mod brokers;
pub mod faults;
pub mod links;
pub mod retained;
