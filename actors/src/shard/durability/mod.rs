//! Acknowledgements and other work that waits for a sync, and recovery at a start.

pub(crate) mod acks;
pub(crate) mod after_sync;
pub(crate) mod outage;
pub(crate) mod recover;
pub(crate) mod salvage;

/// The journal of a shard: what waits for a sync is an [`after_sync::AfterSync`].
pub(crate) type ShardJournal = super::base::journal::Journal<after_sync::AfterSync>;
