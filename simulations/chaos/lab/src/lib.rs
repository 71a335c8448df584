//! The lab: real nodes on loopback, the cables between them, faults, and clients.

pub mod cable;
pub mod clients;
pub mod folder;
pub mod inject;
pub mod ports;
pub mod rig;
pub mod settings;
pub mod site;
pub mod view;
pub mod watch;
