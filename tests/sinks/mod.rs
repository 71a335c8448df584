//! Sinks against real servers.

mod influx;
mod influx3;
mod kafka;
mod kafka_cluster;
mod kafka_source;
pub mod kills;
mod letters;
mod memory;
mod mistakes;
mod nats;
mod own_tables;
pub mod pool;
mod postgres;
mod reload;
pub mod site;
mod slow;
pub mod webhook;
mod wired;
