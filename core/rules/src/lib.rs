//! Rule SQL: plans, their evaluation and their state.
//!
//! ```text
//! text ─▶ syntax ─▶ dialect ─▶ planner ─▶ Plan
//!                                 Event ─▶ eval ─▶ select ─▶ results
//! ```
//!
//! ```
//! use outpost_rules::{Event, NoHost, Plan};
//!
//! let plan = Plan::compile("SELECT topic(2) AS pump FROM 'plant/+' WHERE bar > 6", None)?;
//! let event = Event { topic: "plant/p7", payload: br#"{"bar":6.5}"#, ..Event::default() };
//! let mut results = Vec::new();
//! plan.evaluate(&event, &mut NoHost, &mut results)?;
//! assert_eq!(results, [br#"{"pump":"p7"}"#]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod dialect;
mod error;
mod eval;
mod event;
mod explain;
mod expr;
mod functions;
mod json;
pub mod limits;
mod operators;
mod pattern;
mod payload;
mod plan;
mod planner;
mod select;
mod state;
mod syntax;
mod value;

pub use dialect::Dialect;
pub use error::{CompileError, EvalError};
pub use event::{Event, Host, NoHost};
pub use plan::{Expression, Plan, Verdict};
pub use value::Value;
