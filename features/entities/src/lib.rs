//! Entities: one state for each key of a kind, with reminders and parked messages.
//!
//! ```text
//!  Job ── entries ─▶ Engine ── state, message ─▶ Code (the program's handler)
//!      ◀─ changes ──        ◀─ state, effects ──
//! ```
//! A *step* is one call of the handler. All state lies in the rows of a [job](outpost_keyed), so a key takes no memory between its steps.
//! The changes of a turn, its outputs and the acknowledgement of its messages are one batch.

mod code;
mod engine;
mod guard;
mod inspect;
mod kind_job;
mod letter;
mod pattern;
mod plan;
mod rows;

pub use code::{
    Call, Code, Done, Effects, Failure, OUTPUT_BYTES_MAX, Output, Program, REMINDERS_MAX,
    STATE_BYTES_MAX,
};
pub use engine::{
    ASIDE_BYTES_MAX, ASIDE_MESSAGES_MAX, Engine, KEY_BYTES_MAX, MESSAGE_ATTEMPTS_MAX, Mail, Moment,
    Order, PARKED_BYTES_MAX, PARKED_MESSAGES_MAX, Tally, Turn, Work,
};
pub use guard::{Guard, OpenStep};
pub use inspect::{AsideView, KeyView, ReminderView, Troubles, read_key, read_keys, read_troubles};
pub use kind_job::{KindJob, Round};
pub use letter::{ASK_PROPERTY, Letter, OUTCOME_PROPERTY, Outcome, REPLY_LEVEL};
pub use outpost_keyed::{Place, Seat};
pub use pattern::Pattern;
pub use plan::{KIND_ROWS, Offered, Offers, Plan};
pub use rows::Summary;
