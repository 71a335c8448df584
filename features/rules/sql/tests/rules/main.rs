//! Rule SQL through its public API.

mod backlog;
mod clock;
mod dialects;
mod errors;
mod explanations;
mod functions;
mod held;
mod jq;
mod limits;
mod pasted;
mod random_state;
mod random_text;
mod reference;
mod series;
mod spoiled;
mod steps;
mod storage;
mod support;
mod templates;
mod windows;
mod wired;
