//! The data thread: a shard on a thread of its own, its loop, and the handle for other threads.
//!
//! ```text
//!  control plane (tokio, ractor)                         data thread (its own loop on epoll)
//!  http, hub, links, store ──DataThreadHandle──▶ commands ──▶ DataThread { Shard } ──events──▶ IoWorker, DataThreadPorts
//! ```

mod actor;
mod broker;
mod credential_checks;
mod event_loop;
mod handle;
mod local_subscriptions;
mod queued;
pub mod tail;
#[cfg(test)]
pub(crate) mod tests;
mod thread;
mod timer;

pub(crate) use actor::lower_timer_slack;
pub use actor::{DataThreadActor, DataThreadSpec};
pub use handle::{
    Command, ControlAnswer, DataThreadHandle, DataThreadPorts, Drops, Durable, NewLink, Request,
    ShardWork, Unavailable,
};
pub use local_subscriptions::LOCAL_SUBSCRIPTIONS_MAX;
pub use thread::DataThread;

/// Name of the data thread's actor.
pub(crate) const SHARD: &str = "shard-0";
