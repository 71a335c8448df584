//! The node's part for leaves.
//!
//! ```text
//!  HTTP API ─▶ admin ─┬─▶ rows in the registry ─▶ follow ─▶ shard, shadow service, `Leaves`, links
//!  gateway's line ────┴─▶ members (addresses, outboxes, the CA's key)
//!  a leaf's knock, a drain ─▶ hubs ─▶ rows in the registry
//! ```

mod admin;
mod assign;
mod enrol;
mod follow;
mod giving_away;
mod hubs;
mod line;
mod members;
mod pace;
mod policies;
mod table;

pub(crate) use admin::{LeafAdmin, Refusal};
pub(crate) use follow::{Follower, own_row};
pub(super) use members::for_leaf;
