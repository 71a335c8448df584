//! Latency of acknowledgements and deliveries, without a reading of the clock for each message.
//!
//! The shard's clock has milliseconds. Work that begins and ends at the same reading counts with the length of its turn,
//! from the first read to the last write.

use outpost_flow::Histogram;
use outpost_model::{Message, Now};

#[derive(Default)]
pub(crate) struct Latency {
    pub(super) histogram: Histogram,
    in_this_turn: u64,
}

impl Latency {
    pub(crate) fn record(&mut self, age_ms: u64) {
        match age_ms {
            0 => self.record_in_turn(1),
            _ => self.histogram.record(age_ms.saturating_mul(1_000), 1),
        }
    }

    pub(crate) fn record_in_turn(&mut self, count: u64) {
        self.in_this_turn += count;
    }

    /// Leaves out deliveries with the retain flag, whose age is no delay.
    pub(crate) fn record_delivery(&mut self, message: &Message, retain: bool, now: Now) {
        if !retain {
            self.record(now.wall_ms.saturating_sub(message.accepted_wall_ms));
        }
    }

    pub(super) fn end_turn(&mut self, length_us: u64) {
        if self.in_this_turn > 0 {
            self.histogram.record(length_us, std::mem::take(&mut self.in_this_turn));
        }
    }
}
