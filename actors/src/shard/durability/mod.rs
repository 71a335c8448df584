//! Writes to the store, work that waits for a sync, and recovery at a start.

pub(crate) mod acks;
pub(crate) mod after_sync;
pub(crate) mod body_sweep;
pub(crate) mod journal;
pub(crate) mod message_ids;
pub(crate) mod outage;
pub(crate) mod recover;
mod row_buffer;
pub(crate) mod salvage;
