//! The shadow service on a thread of its own, and the way to it from other threads.

mod actor;
mod changes;
mod handle;
mod links;
mod queued_updates;
mod reading;
mod resend;
mod rows;
mod thread;

pub use actor::{ShadowActor, ShadowMsg, ShadowSpec};
pub use changes::{Changes, Glance, Look};
pub use handle::{HttpResponse, NotKnownYet, QuarantinedPeer, ShadowCommand, ShadowHandle, Sites};
pub use links::ShadowLinks;
pub use outpost_shadow::ShadowsLeft;
pub(crate) use queued_updates::QueuedUpdates;
pub use resend::Resent;
pub use thread::REQUESTS_MAX;
