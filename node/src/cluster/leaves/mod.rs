//! The node's part for leaves.
//!
//! ```text
//!  HTTP API ─▶ admin ─┬─▶ rows in the registry ─▶ follow ─▶ shard, shadow hub, `Leaves`, links
//!  gateway's line ────┴─▶ members (releases, outboxes, the CA's key)
//! ```

mod admin;
mod follow;
mod line;
mod members;

pub(crate) use admin::{LeafAdmin, Refusal};
pub(crate) use follow::{Follower, own_row};
