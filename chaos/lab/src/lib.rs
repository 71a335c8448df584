//! The lab: real nodes on loopback, the cables between them, faults, and clients.

pub mod clients;
pub mod view;
