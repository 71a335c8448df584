//! Runs the calm twin: real nodes under a simulated clock, in a seeded world.
//!
//! ```text
//!  devices (MQTT) ──▶ ┌──────┐         ┌───────┐
//!  plant (Modbus) ◀─▶ │ site │ ◀links▶ │ cloud │ ──▶ webhook
//!                     └──────┘         └───────┘
//! ```
//! One thread plays all far ends of a run, and moves the clocks of its machines. It moves them only when no node
//! has work left. So a busy computer makes a run slower, and changes no result. The lab needs Linux.

#![cfg(target_os = "linux")]

mod api;
mod ballast;
mod clock;
mod devices;
mod faults;
mod installation;
mod lab;
mod links;
mod machine;
mod mqtt;
mod operator;
mod plant;
mod process;
mod setup;
pub mod sweep;
mod webhook;
mod wire;
