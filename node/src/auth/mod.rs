//! Access control for clients and for web pages.

pub(crate) mod api_keys;
pub mod devices;
pub mod gate;
pub mod jwt;
pub mod origins;
mod scram;
