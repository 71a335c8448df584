//! Sinks against real servers.

mod influx;
mod kills;
mod mistakes;
mod nats;
mod postgres;
mod site;
mod webhook;
