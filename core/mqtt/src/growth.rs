//! A window that follows its client: it holds as many deliveries as the client has acknowledged in the last fifth of a second.
//!
//! A client that acknowledges at once doubles its window with each round trip. A client that needs 10 ms for a message
//! acknowledges 20 in that time, and keeps the window with which it has started.

/// Shorter: the window of a distant client cannot grow; longer: slower clients get a large window too.
pub const PERIOD_MS: u64 = 200;

/// A small message counts with this many bytes more, for its packet and its place in the queue.
const OVERHEAD_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Growth {
    /// The end of the present period.
    until_ms: u64,
    /// Acknowledgements in the present period, and in the one before.
    acked: u32,
    before: u32,
    bytes_max: u32,
}

impl Growth {
    /// `bytes_max`: the bytes that the window may have in flight from now on.
    pub(crate) fn handle_acks(&mut self, count: u32, bytes_max: u32, now_ms: u64) {
        if now_ms >= self.until_ms {
            let is_next = now_ms < self.until_ms + PERIOD_MS;
            self.before = if is_next { self.acked } else { 0 };
            self.until_ms = if is_next { self.until_ms } else { now_ms } + PERIOD_MS;
            self.acked = 0;
        }
        self.acked = self.acked.saturating_add(count);
        self.bytes_max = bytes_max;
    }

    /// The deliveries of this size that may be in flight.
    pub(crate) fn size(&self, bytes: usize, now_ms: u64) -> usize {
        let acked = if now_ms < self.until_ms {
            self.acked.max(self.before)
        } else if now_ms < self.until_ms + PERIOD_MS {
            self.acked
        } else {
            return 0;
        };
        (acked as usize).min(self.bytes_max as usize / (bytes + OVERHEAD_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: u32 = 4 << 20;

    fn after_a_second_at(per_s: u32) -> Growth {
        let mut growth = Growth::default();
        (0..1_000)
            .step_by(10)
            .for_each(|ms| growth.handle_acks(per_s / 100, BYTES_MAX, 7_000 + ms));
        growth
    }

    #[test]
    fn the_window_holds_a_fifth_of_a_second_of_work() {
        assert_eq!(
            [100, 50_000].map(|per_s| after_a_second_at(per_s).size(64, 8_000)),
            [20, 10_000]
        );
    }

    #[test]
    fn large_messages_get_a_smaller_window() {
        assert_eq!(after_a_second_at(50_000).size(16_320, 8_000), 256);
    }

    #[test]
    fn a_client_that_has_paused_starts_anew() {
        let mut growth = after_a_second_at(50_000);
        assert_eq!(growth.size(64, 8_000 + PERIOD_MS), 0);
        growth.handle_acks(1, BYTES_MAX, 9_000);
        assert_eq!(growth.size(64, 9_000), 1);
    }
}
