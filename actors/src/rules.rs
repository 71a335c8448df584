//! What the shard and the engine of rules share beside feeds.

use bytes::Bytes;
use outpost_model::{Message, NodeId};

/// The prefix of AWS's Basic Ingest. The name of a rule follows, and then the topic that the rule sees.
pub const INGEST_TOPICS: &str = "$aws/rules/";

/// The prefix of the events with the polls of wired devices. The name of the device follows.
pub const POLL_EVENTS: &str = "$events/device_poll/";

/// The content type of the numbers and bits of wired devices, which are plain text, and of the empty message for a failed value.
pub const WIRED_CONTENT: &str = "text/x.wired";

/// The content type of the other messages of wired devices, such as a barcode or `online`.
pub const WIRED_TEXT_CONTENT: &str = "text/x.wired-text";

/// The content type of the objects that rules make of the records of polls.
pub const POLL_CONTENT: &str = "application/x.wired+json";

/// The content type of the outcome of a command to a wired device.
pub const OUTCOME_CONTENT: &str = "application/x.outcome+json";

/// The user property of a command that names the rule which has sent it.
pub const RULE_PROPERTY: &str = "outpost-rule";

pub fn content_type(message: &Message) -> Option<&str> {
    message.properties.as_ref()?.content_type.as_deref()
}

/// Whether a message is a value or a status of a wired device of any node.
pub fn is_wired(message: &Message) -> bool {
    matches!(content_type(message), Some(WIRED_CONTENT | WIRED_TEXT_CONTENT))
}

/// The message or window from which a result stems.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResultOrigin {
    /// See [`crate::shard::FeedEntry::lineage`]. It must not be empty.
    pub lineage: Bytes,
    /// The result has this time in all feeds.
    pub wall_ms: u64,
    pub is_time_uncertain: bool,
    /// The date has chosen the messages of a window, so no later correction removes the mark of its result.
    pub is_window: bool,
    /// The other node that has sent the message.
    pub source: Option<NodeId>,
}
