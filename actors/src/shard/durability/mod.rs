//! Writes to the store, work that waits for a sync, and recovery at a start.

pub(crate) mod acks;
pub(crate) mod after_sync;
mod bodies;
pub(crate) mod body_sweep;
pub(crate) mod disk_queue;
pub(crate) mod gathering;
pub(crate) mod journal;
pub(crate) mod message_ids;
pub(crate) mod outage;
pub(crate) mod recover;
mod row_buffer;
pub(crate) mod salvage;
pub(crate) mod summary;

/// The journal of a shard: what waits for a sync is an [`after_sync::AfterSync`].
pub(crate) type ShardJournal = journal::Journal<after_sync::AfterSync>;
