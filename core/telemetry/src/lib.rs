//! Spans of messages, and the presence of peers while a person watches.
//!
//! ```text
//!  message ─Sampler─▶ context in a user property ─▶ Recorder of each node ─┬─▶ ways ─▶ HTTP API
//!                                                                          └─▶ otlp ─▶ collector
//! ```

pub mod context;
pub mod otlp;
mod presence;
mod recorder;
mod sampler;
mod span;
pub mod ways;

pub use presence::Presence;
pub use recorder::{Counters, Recorder};
pub use sampler::Sampler;
pub use span::{Ending, Outcome, Span, Step, Subject};

/// Feeds bytes to every parser, for fuzzing.
#[doc(hidden)]
pub fn exercise(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Some(parent) = context::TraceParent::parse(&text) {
        assert_eq!(context::TraceParent::parse(&parent.to_string()), Some(parent));
    }
    otlp::verdict(200, bytes);
    let _ = (otlp::headers(&text), otlp::traces_url(&text));
    if let Ok(span) = serde_json::from_slice(bytes) {
        ways::join(vec![("a", span)]);
    }
}

/// A number that looks random, is equal on all nodes for the same inputs, and is never 0.
fn mix(inputs: &[u64]) -> u64 {
    let step = |seed, input: &u64| xxhash_rust::xxh3::xxh3_64_with_seed(&input.to_le_bytes(), seed);
    inputs.iter().fold(0, step).max(1)
}

#[cfg(test)]
mod tests;
