//! An Outpost node inside a Rust program. `docs/guides/embedding.md` is the guide.
//!
//! This crate is the only documented Rust interface. The crates below it change without notice.

mod client;
mod node;

pub use client::{Client, Message, SUBSCRIPTION_MESSAGES_MAX, Subscription};
pub use node::{Builder, Node};

/// What a driver of your own needs.
#[cfg(feature = "hardware")]
pub mod driver {
    pub use outpost_hardware::{
        DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, Port, PortKind, Readings,
        Report, Resource, Setting, Value, ValueType,
    };
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text names each wrong key with its place.
    #[error("the configuration is wrong:\n{0}")]
    Config(String),
    #[error("the node did not start: {0}")]
    Start(String),
    /// Nothing was published or subscribed.
    #[error("{0}")]
    Refused(String),
    /// A message may have been published all the same.
    #[error("the node is stopped, restarting or busy; try again")]
    Unavailable,
}
