//! Access control for clients and for web pages.

pub mod access;
pub(crate) mod api_keys;
pub mod devices;
pub mod dynsec;
mod dynsec_init;
pub mod gate;
pub mod jwt;
pub mod origins;
mod password_cache;
mod revocations;
mod scram;
