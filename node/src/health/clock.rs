//! The state of the node's clock, for `/healthz` and `outpost status`.

use std::time::UNIX_EPOCH;

use outpost_api::node::ClockStatus;
use outpost_model::node_time::{Basis, whole_ms};

use crate::system::clock::{Clock, machine_time};

pub(crate) fn status(clock: &Clock) -> ClockStatus {
    let basis = match clock.basis() {
        Basis::None => "uncertain",
        Basis::Inferred => "inferred",
        Basis::Own => "own",
        Basis::Hub => "hub",
        Basis::Synchronized => "synchronized",
    };
    ClockStatus {
        basis: basis.to_owned(),
        wall_ms: clock.date_ms(),
        machine_wall_ms: whole_ms(machine_time().duration_since(UNIX_EPOCH).unwrap_or_default()),
    }
}
