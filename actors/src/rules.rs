//! What the shard and the engine of rules share beside feeds.

use bytes::Bytes;
use outpost_model::NodeId;

/// The prefix of AWS's Basic Ingest. The name of a rule follows, and then the topic that the rule sees.
pub const INGEST_TOPICS: &str = "$aws/rules/";

/// The message or window from which a result stems.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResultOrigin {
    /// See [`crate::shard::FeedEntry::lineage`]. It must not be empty.
    pub lineage: Bytes,
    /// The result has this time in all feeds.
    pub wall_ms: u64,
    /// The other node that has sent the message.
    pub source: Option<NodeId>,
}
