//! The keys of the features, as plain data. The features check and use them.
//!
//! Every build has all of these sections. Equal files therefore have the same digest in every build, and a small build
//! can name the feature that a section needs.

pub mod bridge;
pub mod cpu;
pub mod firmware;
pub mod fleet;
pub mod gateways;
pub mod hardware;
pub mod heartbeat;
pub mod history;
pub mod rules;
pub mod share_group;
pub mod sink;
pub mod source;
pub mod store;
pub mod telemetry;
