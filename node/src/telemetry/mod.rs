//! The node's log, its traces and the export of spans. Metrics are in [`crate::http::metrics`].

pub mod log;
pub(crate) mod protocol;
pub(crate) mod traces;
