//! The second copy of a member's store: the decisions of its *owner*, and the words between the owner and the *holder*.
//!
//! ```text
//!  synced groups ──┐
//!                  ├─▶ Sender ── frames ──▶ holder ── Answer::Synced ──▶ Sender
//!  pages of rows ──┘
//! ```
//! No acknowledgement waits for the holder. So the copy is a backup that is always current, and a start from it is a restore.

mod room;
mod sender;
pub mod wire;

pub use room::Disk;
pub use sender::{BUFFER_BYTES_MAX, FRAME_BYTES, Sender};

/// A copy that lacks older changes than this is stale. A replacement takes it only on an explicit command, because it would deliver
/// old messages again.
pub const STALE_AFTER_MS: u64 = 60_000;

/// A copy that has all older changes than this is shown as current.
pub const CURRENT_WITHIN_MS: u64 = 3_000;
