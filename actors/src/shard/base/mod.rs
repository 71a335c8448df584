//! The lowest floor of the shard: settings, clocks and the journal. It knows no session, no peer and no [`Shard`](super::Shard), and other
//! floors add no methods to its types. `tests/tidy/shard.rs` checks both.

mod bodies;
pub(crate) mod body_sweep;
pub(crate) mod clocks;
pub(crate) mod config;
pub(crate) mod disk_queue;
pub(crate) mod disk_share;
pub(crate) mod gathering;
pub(crate) mod journal;
pub(crate) mod limits;
pub(crate) mod message_ids;
mod row_buffer;
pub(crate) mod summary;
