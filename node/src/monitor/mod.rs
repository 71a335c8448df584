//! Tasks that watch the running node: its parts and certificates, its clock, its degraded modes, and its data thread.

pub mod checks;
pub(crate) mod clock_step;
pub(crate) mod disk_room;
pub(crate) mod listener_renewal;
pub mod modes;
pub mod watchdog;
