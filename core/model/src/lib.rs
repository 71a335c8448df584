//! The vocabulary of all crates: ids, time, dates, URLs, topics, messages and replicated maps.
//!
//! No IO, no clock, no randomness: time is an argument, see [`time::Now`].

pub mod age_clock;
pub mod calendar;
pub mod clock_discipline;
pub mod datagram;
pub mod duration;
pub mod ids;
pub mod lww;
pub mod message;
pub mod node_time;
pub mod observe;
pub mod peer_clocks;
pub mod reading;
pub mod role;
pub mod server_url;
pub mod share;
mod site_names;
pub mod thing_owners;
pub mod time;
pub mod topic;
pub mod topic_table;

pub use calendar::utc;
pub use ids::{MessageId, NodeId};
pub use lww::{LwwEntry, LwwMap, LwwPeer, LwwStamp};
pub use message::{Message, MessageProperties, QoS};
pub use node_time::{Date, Time};
pub use observe::{Figure, Meter, Observe};
pub use peer_clocks::SetBack;
pub use reading::{Quality, Reading};
pub use role::Role;
pub use server_url::ServerUrl;
pub use share::Share;
pub use site_names::SiteNames;
pub use thing_owners::ThingOwners;
pub use time::{Hlc, HlcClock, Now};
pub use topic::TopicFilter;
pub use topic_table::TopicTable;

/// The beginning of each client id that a node assigns.
pub const ASSIGNED_ID_PREFIX: &str = "auto-";

/// A count for people to read, such as `1 message` or `2 messages`.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}
