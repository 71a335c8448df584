//! Devices on simulated boards, pseudo-terminals and sockets, seen from the bus.

mod faults;
mod gpio;
mod hot_plug;
mod protocols;
mod site;
mod topics;
