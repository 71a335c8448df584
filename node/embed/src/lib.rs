//! An Outpost node inside a Rust program, with actors of your own.
//!
//! An [`Actor`] has state, a handler and a [`Mailbox`]. The mailbox is a persistent MQTT session of the node, so its messages
//! survive a panic of the actor, a kill of the process and a cut of the network.
//!
//! ```
//! use outpost::{Actor, BoxError, Context, Mailbox, Node};
//! use std::time::Duration;
//!
//! #[derive(Default)]
//! struct Meter {
//!     litres: u64,
//! }
//!
//! impl Actor for Meter {
//!     type Message = u64;
//!
//!     async fn handle(&mut self, litres: u64, context: &Context) -> Result<(), BoxError> {
//!         self.litres += litres;
//!         context.reply(&self.litres).await?;
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main] async fn main() -> Result<(), BoxError> {
//! let node = Node::builder().temporary().spawn("meter", Mailbox::new("water/used"), Meter::default).start().await?;
//! node.client().send("water/used", &40).await?;
//! let sum: u64 = node.client().request("water/used", &2, Duration::from_secs(60)).await?;
//! assert_eq!(sum, 42);
//! node.stop().await;
//! # Ok(()) }
//! ```
//!
//! An [`Entity`] is an actor for each device, whose state the node stores and the cluster places. A [`TestKit`] runs entities without a node.
//!
//! `docs/guides/embedding.md`, `docs/guides/entities.md` and `docs/guides/actors.md` are the guides. This crate is the only documented Rust
//! interface. The crates below it change without notice.

#![warn(missing_docs)]

mod actor;
mod client;
mod entity;
mod message;
mod node;
mod requests;
mod session;
mod shadow;

pub use actor::{
    ATTEMPTS_MAX, Actor, BoxError, Context, Health, MAILBOX_WINDOW, Mailbox, Reject, STOP_TIMEOUT,
};
pub use client::{Client, SUBSCRIPTION_MESSAGES_MAX, Subscription};
pub use entity::{AskError, Entity, Kind, Needs, Place, Step, TestKit};
pub use message::{FromMessage, Message};
/// The allocator of the program `outpost`. With glibc's, a busy node keeps much of the memory that it has freed.
///
/// ```
/// #[global_allocator]
/// static ALLOCATOR: outpost::Allocator = outpost::Allocator;
/// # fn main() {}
/// ```
pub use mimalloc::MiMalloc as Allocator;
pub use node::{Builder, Node};
/// The JSON library of this crate's interface, for `serde_json::json!` and `serde_json::Value`.
pub use serde_json;
pub use shadow::{Delta, Shadow, ShadowState};

/// The types for a driver of your own. `examples/embedded.rs` has such a driver.
#[cfg(feature = "hardware")]
pub mod driver {
    pub use outpost_hardware::driver::{DeviceId, Line, Outcome, Protocol};
    pub use outpost_hardware::port::{Stream, StreamEnd};
    pub use outpost_hardware::{
        DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, Port, PortKind, Readings,
        Report, Resource, Setting, Value, ValueType,
    };
}

/// The reason why a call has failed.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
/// # let node = outpost::Node::builder().temporary().start().await?;
/// let error = node.client().publish("valves/#", "open").await.unwrap_err();
/// assert!(matches!(error, outpost::Error::Refused(why) if why.contains("wildcard")));
/// # node.stop().await; Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text names each wrong key with its place.
    #[error("the configuration is wrong:\n{0}")]
    Config(String),
    /// Nothing runs, and the data folder is free.
    #[error("the node did not start: {0}")]
    Start(String),
    /// Nothing was published, subscribed, changed or spawned.
    #[error("{0}")]
    Refused(String),
    /// A message may have been published all the same.
    #[error("the node is stopped, restarting or busy; try again")]
    Unavailable,
    /// The request may have been carried out all the same.
    #[error("no reply to the request on {topic:?} within {limit:?}")]
    Timeout {
        /// The topic of the request.
        topic: String,
        /// The time limit of the request.
        limit: std::time::Duration,
    },
    /// A value has no JSON form, or a payload does not fit the type that was asked for.
    #[error("{0}")]
    Format(String),
    /// The sender of a request has named a response topic that [`Mailbox::replies`] does not allow. Nothing was published. A handler
    /// that returns this error sets the request aside, and the actor does not restart.
    #[error("the response topic {0:?} is outside the filters of Mailbox::replies")]
    ResponseTopic(String),
}

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/actors.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/entities.md")]
struct EntityGuide;
