//! Rows that describe long queues, so that neither memory nor a start needs all of their rows. See
//! [`crate::shard::base::summary`] for the keys.

use minicbor::{Decode, Encode};

/// The start that wrote a row. A row counts only at the next start, because earlier releases do not keep it up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct WrittenBy {
    /// The first message number of that start.
    #[n(0)]
    pub life: u64,
    /// The id of the store on disk, which changes when a repair may have lost rows.
    #[n(1)]
    pub store_id: u64,
}

/// Present while the counts of shared message bodies are on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct TotalsRecord {
    #[n(0)]
    pub by: WrittenBy,
    #[n(1)]
    pub bodies: u64,
    /// Rows of queues and outboxes that need a body.
    #[n(2)]
    pub deliveries: u64,
    /// Bodies that have a row with their count.
    #[n(3)]
    pub counts: u64,
}

/// The deliveries of a session from `first` on and below `end`. Later rows are counted at a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct QueueHead {
    #[n(0)]
    pub first: u64,
    #[n(1)]
    pub end: u64,
    #[n(2)]
    pub messages: u32,
    #[n(3)]
    pub bytes: u64,
    #[n(4)]
    pub has_qos2: bool,
    /// Some deliveries have moved here, and may be out of order.
    #[n(5)]
    pub is_unsorted: bool,
}

/// The part of an outbox that is on disk only: the rows of `owner` from `from` to `last`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct OutboxHead {
    #[n(0)]
    pub by: WrittenBy,
    /// The peer has no row below this number.
    #[n(1)]
    pub first: u64,
    /// The peer in the keys of the rows. After a change of hub that is the earlier hub.
    #[n(2)]
    pub owner: u64,
    #[n(3)]
    pub from: u64,
    #[n(4)]
    pub last: u64,
    #[n(5)]
    pub messages: u64,
    #[n(6)]
    pub bytes: u64,
    /// Rows below this number may be missing in the index of topics.
    #[n(7)]
    pub indexed_from: u64,
    /// Some messages may be for share groups.
    #[n(8)]
    pub has_groups: bool,
    /// The rows have the keys of messages that are held for a lost store.
    #[cbor(n(9), default)]
    pub is_held: bool,
    /// Held messages that a receiver has got.
    #[cbor(n(10), default)]
    pub taken: u64,
    /// Other tails whose rows are being moved into this one. The figures above include them.
    #[cbor(n(11), default)]
    pub sources: Vec<OutboxHead>,
}
