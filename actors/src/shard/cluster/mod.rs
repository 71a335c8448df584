//! The parts of a shard that only a node in a cluster needs. `docs/internals/protocol.md` describes their protocol.

mod connects;
pub(crate) mod leave;
pub(crate) mod peers;
pub(crate) mod presence;
pub(crate) mod subscriptions;
pub(crate) mod takeover;
