//! Moves the second copy of a member's store. [`outpost_copy`] has the decisions.
//!
//! ```text
//!  own store ─▶ Fill ─▶ Owner ══ side connection ══▶ Holder ─▶ Shelf: one store for each copy
//!  empty disk ◀─ Staging ◀─ fetch ◀══ side connection ══┘
//! ```

pub mod fetch;
mod fill;
mod holder;
mod label;
#[cfg(test)]
mod oracle;
mod owner;
mod shelf;

use outpost_cluster::side::{Incoming, SideError};
use outpost_copy::wire;
use serde::de::DeserializeOwned;

pub use holder::{Holder, Host};
pub use owner::{Owner, Progress, Target};
pub use shelf::{COUNTED_MESSAGES_MAX, Held, Shelf};

async fn receive<T: DeserializeOwned>(incoming: &mut Incoming) -> Result<T, SideError> {
    let ended = || SideError::Broken("the other member has ended the connection".to_owned());
    wire::read(&incoming.receive().await?.ok_or_else(ended)?).map_err(SideError::Refused)
}

/// Runs work that reads or writes files. A panic goes on in the caller.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime stops, and drops the caller too.
        Err(_) => std::future::pending().await,
    }
}

fn now_ms() -> u64 {
    outpost_system::clock::now().mono_ms
}
