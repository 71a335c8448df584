//! The decisions of the calm twin: a disturbed installation must do what one calm node does.
//!
//! ```text
//!  seed ──▶ world ──┬──▶ one calm node ─────────────────▶ record ──┬──▶ judge ──▶ verdict
//!                   └──▶ plan of nodes and faults ──▶ run ──▶ record ──┘
//! ```
//! The crate `outpost-twin` makes the runs. `docs/internals/twin.md` has the overview.

pub mod disturbance;
pub mod judge;
pub mod names;
pub mod part;
pub mod plan;
pub mod record;
pub mod time;
pub mod world;
