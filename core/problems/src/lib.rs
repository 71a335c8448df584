//! The one list of problems. A problem has a subject, a cause, a start and a remedy.
//!
//! ```text
//!  parts, figures, effects ─▶ OwnList ─┬─▶ metrics, console, log
//!                                      ├─▶ a site's report ─▶ `leaf ls`, the site's alarm ─┐
//!                                      └─▶ merged ◀─ other members, devices, sites ◀───────┘
//!                                            └─▶ `outpost status`
//! ```

mod clock;
pub mod effects;
pub mod features;
mod figures;
pub mod fleet;
mod list;
pub mod parts;
pub mod paths;
pub mod words;

pub use clock::describe_clock;
pub use figures::{Drops, Figures};
pub use list::{Change, Facts, OwnList, merged};
pub use outpost_api::problems::{ListedProblem, ProblemLevel as Level};

/// Problems of one kind that are listed singly, for example queues that stand still. One further entry counts the rest.
pub const SINGLY_LISTED_MAX: usize = 10;

/// A problem whose start is not known yet.
pub fn problem(
    level: Level,
    subject: &str,
    part: impl Into<String>,
    cause: impl Into<String>,
    remedy: impl Into<String>,
) -> ListedProblem {
    let subject = subject.to_owned();
    let part = part.into();
    let cause = cause.into();
    let remedy = remedy.into();
    ListedProblem { level, subject, part, cause, remedy, ..ListedProblem::default() }
}

/// Stands in the list for the problems of a part that could not be asked.
pub fn unknown(part: &str, why: &str) -> ListedProblem {
    let part = format!("problems of {part}");
    let cause = format!("are unknown: {why}");
    problem(Level::Warning, "node", part, cause, "outpost actors")
}

/// Stands in the list for the problems that follow from the [`Figures`] of the data thread.
pub fn silent_data_thread() -> ListedProblem {
    let cause = "does not answer, so the state of queues and clients is unknown";
    problem(Level::Warning, "node", "data thread", cause, "outpost actors")
}

/// The first problems, and one entry named `part` for the rest.
pub fn shortened(mut all: Vec<ListedProblem>, part: &str, remedy: &str) -> Vec<ListedProblem> {
    let rest = all.split_off(all.len().min(SINGLY_LISTED_MAX));
    if let Some(worst) = rest.iter().max_by_key(|one| one.level) {
        all.push(problem(worst.level, &worst.subject, part, rest.len().to_string(), remedy));
    }
    all
}
