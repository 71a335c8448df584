//! Access control for clients.

pub mod access;
pub(crate) mod api_keys;
pub mod devices;
pub(crate) mod doors;
pub mod dynsec;
mod dynsec_init;
pub(crate) mod file_checks;
pub mod gate;
pub mod jwt;
pub(crate) mod key_makers;
pub(crate) mod oidc;
pub(crate) mod password_cache;
mod revocations;
mod scram;
pub(crate) mod service;
pub(crate) mod stored;
mod upkeep;
