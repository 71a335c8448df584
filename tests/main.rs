//! End-to-end tests: nodes in this process and as processes, real sockets, third-party clients.

#[macro_use]
extern crate outpost_test_attribute;

mod support;

mod access;
mod bridges;
mod clusters;
mod commands;
mod config;
mod console;
mod embedding;
mod firmware;
mod fleet;
mod gateways;
mod guides;
mod history;
mod mqtt;
mod operations;
mod rules;
mod shadows;
mod sinks;
mod storage;
mod tidy;
#[cfg(target_os = "linux")]
mod twin;
mod wires;
