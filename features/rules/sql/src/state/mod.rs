//! Rules with state: windows with their aggregates, and functions over a series of values.
//!
//! ```text
//! planner ─▶ program ─▶ run ◀─▶ table ◀─▶ cache, stored
//!                        ├─ follow ─▶ series ─▶ debounce
//!                        ├─ hold ─▶ span
//!                        └─ window ─▶ aggregate
//! ```
//!
//! The table holds each row encoded, as the store does. A run decodes the rows that it needs, and writes all of them back or none.

mod aggregate;
mod cache;
mod debounce;
mod ending;
mod follow;
mod group;
mod hold;
mod planning;
mod row;
mod run;
mod series;
mod span;
mod step;
mod stored;
mod table;
mod window;

pub use debounce::Moment;
pub use group::Sources;
pub use hold::{Absence, Held};
pub(crate) use planning::{Program, is_function, plan};
pub use run::Closed;
pub use step::Step;
pub use stored::StoredRows;
pub use table::{State, StateFigures, StateLimits};

/// The name of each function with state, and of each window.
pub(crate) fn function_names() -> impl Iterator<Item = &'static str> {
    let aggregates = aggregate::ALL.iter().map(|(name, _)| *name);
    aggregates.chain(series::NAMES).chain(window::NAMES).chain(planning::BOUNDS)
}
