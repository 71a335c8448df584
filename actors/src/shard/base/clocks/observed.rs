//! The time for which the node has run without a freeze. Hold times and silence count it, so it goes on over restarts.

use outpost_model::Now;
use outpost_model::node_time::{OBSERVED_GAP_MS, Observed};

#[derive(Debug, Clone, Copy)]
pub(super) struct ObservedClock {
    /// The count minus the monotonic clock.
    less_mono_ms: i64,
}

impl ObservedClock {
    pub(super) fn begin(from: Observed, now: Now) -> Self {
        Self { less_mono_ms: from.ms().cast_signed().saturating_sub_unsigned(now.mono_ms) }
    }

    pub(super) fn at(self, now: Now) -> Observed {
        Observed::from_ms(now.mono_ms.saturating_add_signed(self.less_mono_ms))
    }

    /// The shard has not been called for so long.
    pub(super) fn handle_gap(&mut self, gap_ms: u64) {
        let frozen_ms = gap_ms.saturating_sub(OBSERVED_GAP_MS);
        self.less_mono_ms = self.less_mono_ms.saturating_sub_unsigned(frozen_ms);
    }
}
