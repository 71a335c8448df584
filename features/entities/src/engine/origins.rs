//! Recognizes a message of a leaf that two hubs have accepted.
//!
//! A leaf that loses its hub sends the messages that the hub has not released to the next one. Each topic keeps its order at a hub, so one
//! *run* of numbers stands for all messages that one hub has passed on without a break.

use minicbor::{Decode, Encode};
use outpost_keyed::Unreadable;
use xxhash_rust::xxh3::xxh3_64;

use super::Turn;
use crate::letter::Letter;
use crate::rows;

/// Runs of one topic of a leaf. A hub that returns after more changes of hub or restarts of the leaf may bring a message again.
const RUNS_KEPT: usize = 8;

/// The widest gap within a run. Each start of a leaf skips numbers, which the leaf may use after a restore.
const GAP: u64 = 1 << 24;

#[derive(Debug, Clone, Copy, Encode, Decode)]
struct Run {
    #[n(0)]
    hub: u64,
    #[n(1)]
    first: u64,
    #[n(2)]
    last: u64,
}

impl Turn<'_> {
    /// Notes the message, unless it has come before.
    pub(super) fn is_double(&mut self, letter: &Letter, hub: u64) -> Result<bool, Unreadable> {
        let Some((leaf, seq)) = letter.origin else { return Ok(false) };
        let row_key = rows::origins(leaf, xxh3_64(letter.topic.as_bytes()));
        let mut runs: Vec<Run> = self.table.get(&row_key)?.unwrap_or_default();
        // A hub accepts no message twice, so its own runs do not count.
        if runs.iter().any(|run| run.hub != hub && (run.first..=run.last).contains(&seq)) {
            self.work.tally.doubles += 1;
            return Ok(true);
        }
        let continues = |run: &&mut Run| run.hub == hub && seq.wrapping_sub(run.last) <= GAP;
        match runs.last_mut().filter(continues) {
            Some(run) => run.last = seq,
            None => runs.push(Run { hub, first: seq, last: seq }),
        }
        runs.drain(..runs.len().saturating_sub(RUNS_KEPT));
        self.table.put(row_key, &runs);
        Ok(false)
    }
}
