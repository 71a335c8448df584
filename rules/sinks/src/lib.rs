//! Connections to webhooks, InfluxDB, PostgreSQL and NATS JetStream.
//!
//! ```text
//!  topics, rules ─▶ feed sink/NAME ─▶ worker ─▶ server
//!                        ▲              │ ▲
//!                        └─ ack ────────┤ └─ retry ─┐
//!                                       └─▶ dead letters (store)
//! ```
//! A message leaves the feed when the server has accepted it, or when it is a durable dead letter.

mod dead_letters;
mod host;
mod server;
mod settings;
mod sink;
mod sinks;
mod view;
mod worker;

pub use host::{Host, ShardWork};
pub use settings::{Credentials, Settings, Target};
pub use sink::{Error, Sink};
pub use sinks::{FEED_PREFIX, Sinks};
pub use view::{observe, problem};
