//! Recognizes a message of a leaf that two hubs have accepted.
//!
//! A leaf that loses its hub sends the messages that the hub has not released to the next one. Each topic keeps its order at a hub, so one
//! *run* of numbers stands for all messages that one hub has passed on without a break.

use minicbor::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

/// Runs of one topic of a leaf. A hub that returns after more changes of hub or restarts of the leaf may bring a message again.
const RUNS_KEPT: usize = 8;

/// The widest gap within a run. Each start of a leaf skips numbers, which the leaf may use after a restore.
const GAP: u64 = 1 << 24;

/// The messages that a job has handled of one topic of one leaf.
#[derive(Debug, Clone, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Origins(#[n(0)] Vec<Run>);

#[derive(Debug, Clone, Copy, Encode, Decode)]
struct Run {
    #[n(0)]
    hub: u64,
    #[n(1)]
    first: u64,
    #[n(2)]
    last: u64,
}

impl Origins {
    /// Stands for a topic in the key of its row.
    pub fn number_of(topic: &str) -> u64 {
        xxh3_64(topic.as_bytes())
    }

    /// A hub accepts no message twice, so its own runs do not count.
    pub fn is_double(&self, hub: u64, seq: u64) -> bool {
        self.0.iter().any(|run| run.hub != hub && (run.first..=run.last).contains(&seq))
    }

    pub fn add(&mut self, hub: u64, seq: u64) {
        let continues = |run: &&mut Run| run.hub == hub && seq.wrapping_sub(run.last) <= GAP;
        match self.0.last_mut().filter(continues) {
            Some(run) => run.last = seq,
            None => self.0.push(Run { hub, first: seq, last: seq }),
        }
        self.0.drain(..self.0.len().saturating_sub(RUNS_KEPT));
    }
}
