//! Devices with the habits of real programs, under a virtual clock. The payloads follow the source or the documentation of
//! each program. `tests/bench/house` has the traffic of the programs themselves.

mod changes;
mod conventions;
mod gateways;
mod house;
mod node;
mod owners;
mod payloads;
mod pool;
mod residents;
mod times;
mod values;
