//! Sinks against real servers.

mod influx;
mod kills;
mod memory;
mod mistakes;
mod nats;
mod own_tables;
mod postgres;
mod reload;
pub mod site;
pub mod webhook;
