//! A job with state that one member runs, and that any keeper can take over.
//!
//! ```text
//!  source: feed ── Entries ──▶ runner: work, commit ── Update ──▶ keepers: copy
//!               ◀── Release ──                      ◀── Confirm ──
//! ```
//! Each node is a *source*, with the messages that it has accepted. The *keepers* have the job's code and a copy of its state, and one of
//! them is the *runner*. A message stays at its source until every keeper has stored its effect. So any keeper can take over, and the
//! sources send again what its copy lacks. States never merge: the branch of a runner that loses is dropped.
//!
//! `docs/internals/keyed.md` has the protocol and its reasons.

pub mod choice;
mod frame;
mod job;
mod marks;
mod origins;
mod place;
mod replica;
mod rows;
mod runner;
mod source;
mod standing;

pub use frame::{Entry, Frame, Header};
pub use job::{Contact, Counts, Job, Start, Turn};
pub use origins::Origins;
pub use place::{Place, Seat};
pub use replica::LOG_BYTES_MAX;
pub use rows::{Change, MemoryRows, Row, Rows, Scoped, Unreadable, decode, encode, rows_of_job};
pub use runner::Waiting;
pub use source::{Accepted, Page};
pub use standing::{Needs, Standing, View};

/// Bytes of entries, of commits or of rows in one frame. The last one may exceed them.
pub const PAGE_BYTES: usize = 512 << 10;
