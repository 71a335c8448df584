//! What a site is given, and what the site reports. A site is a leaf of a hub.
//!
//! ```text
//!  --site region=north ─▶ Address ─▶ DOWN ────▶ the site runs a rule, settings or a release
//!  a line of the fleet ◀─ judge ◀─── REPORTS ◀─ the site's report
//! ```
//! All of it lies in the registry, so every member can show every site.

mod address;
mod budget;
mod drops;
pub mod report;
mod rows;
mod selector;
pub mod trial;

pub use address::{ADDRESS_ROWS, Address, Change, Kind};
pub use budget::MonthlyBytes;
pub use drops::Drops;
pub use rows::{
    ALARM_ROWS, DOWN, EARLIER_PUSH_ROWS, POLICY_ROWS, PUSH_ROWS, REPORT_ROWS, REPORTS, RULE_ROWS,
    WATCH_ROWS,
};
pub use selector::{Labels, Selector};
