//! The choice of a runner, and a model of whole jobs under faults.

mod choice;
mod deployments;
mod model;
mod schedules;
mod stories;
