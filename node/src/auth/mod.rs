//! Access control for clients and for web pages.

pub mod devices;
pub mod gate;
pub mod origins;
mod scram;
