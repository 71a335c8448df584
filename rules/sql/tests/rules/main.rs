//! Rule SQL through its public API.

mod clock;
mod dialects;
mod errors;
mod explanations;
mod functions;
mod limits;
mod once;
mod random_state;
mod random_text;
mod reference;
mod series;
mod storage;
mod support;
mod windows;
