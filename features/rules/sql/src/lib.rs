//! Rule SQL: plans, their evaluation and their state.
//!
//! ```text
//! text ─▶ syntax ─▶ dialect ─▶ planner ─▶ Plan
//!                                 Event ─▶ eval ─▶ select ─▶ results
//!                                            ▲
//!                                          State
//! ```
//!
//! ```
//! use outpost_rule_sql::{Event, NoHost, Plan};
//!
//! let plan = Plan::compile("SELECT topic(2) AS pump FROM 'plant/+' WHERE bar > 6", None)?;
//! let event = Event { topic: "plant/p7", payload: br#"{"bar":6.5}"#, ..Event::default() };
//! let mut results = Vec::new();
//! plan.evaluate(&event, &mut NoHost, &mut results)?;
//! assert_eq!(results, [br#"{"pump":"p7"}"#]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod condition;
mod dialect;
mod error;
mod eval;
mod event;
mod explain;
mod expr;
mod expression;
mod functions;
mod json;
pub mod limits;
mod operators;
pub mod pasted;
mod pattern;
mod payload;
mod plan;
mod planner;
mod select;
mod state;
mod syntax;
mod value;
mod wired;

pub use condition::Condition;
pub use dialect::Dialect;
pub use error::{CompileError, EvalError};
pub use event::{Event, Host, NoHost, is_column};
pub use expression::{Expression, Slashes};
pub use json::Mended;
pub use plan::{Plan, Verdict};
pub use state::{
    Absence, Closed, Held, Moment, Sources, State, StateFigures, StateLimits, Step, StoredRows,
};
pub use value::Value;
pub use wired::{Wired, WiredInput};

/// The names of all functions and windows, in lowercase. A name with two meanings comes twice.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    functions::names().chain(state::function_names())
}
