//! Decisions about the wired devices of a node. Time is an argument, in milliseconds of any monotonic clock.

pub mod health;
pub mod hold;
pub mod plant;
pub mod quadrature;
pub mod sampling;
