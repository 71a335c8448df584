//! Fair shares of the data thread's turns, and figures about turns. A client that sends much waits for its next share.

use std::sync::atomic::{AtomicU64, Ordering};

use outpost_actors::shard::{ConnId, Received};
use outpost_flow::TurnShare;

use super::connection::Connection;
use super::{IoWorker, ShardPort};

/// Upper bounds of the histogram's classes, microseconds. The last class has none.
const CLASSES_US: [u64; 9] = [250, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000];

/// The class's value of the metric's label, milliseconds.
const NAMES: [&str; CLASSES_US.len() + 1] =
    ["0.25", "0.5", "1", "2", "5", "10", "20", "50", "100", "inf"];

/// Turns by duration, from the first byte read to the last byte written.
#[derive(Debug, Default)]
pub struct TurnStats {
    counts: [AtomicU64; CLASSES_US.len() + 1],
    longest_us: AtomicU64,
    waited: AtomicU64,
    batched_sends: AtomicU64,
}

impl TurnStats {
    /// Counts a turn. Only the data thread writes here, so load and store need not be atomic together.
    pub(crate) fn count(&self, took_us: u64) {
        let count = &self.counts[CLASSES_US.partition_point(|end_us| *end_us <= took_us)];
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        if took_us > self.longest_us.load(Ordering::Relaxed) {
            self.longest_us.store(took_us, Ordering::Relaxed);
        }
    }

    pub fn longest_us(&self) -> u64 {
        self.longest_us.load(Ordering::Relaxed)
    }

    /// Number of times a client had used its share of a turn and waited for the next.
    pub fn waited(&self) -> u64 {
        self.waited.load(Ordering::Relaxed)
    }

    pub(crate) fn count_waits(&self, count: u64) {
        self.waited.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts connections that were written to with one system call.
    pub(super) fn count_sends(&self, count: usize) {
        self.batched_sends.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Number of writes that shared a system call with other writes.
    pub fn batched_sends(&self) -> u64 {
        self.batched_sends.load(Ordering::Relaxed)
    }

    /// The number of turns in each class, with the class's upper bound in milliseconds.
    pub fn by_length(&self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES
            .into_iter()
            .zip(&self.counts)
            .map(|(name, count)| (name, count.load(Ordering::Relaxed)))
    }
}

impl<P: ShardPort> IoWorker<P> {
    /// Passes bytes to the shard. Only the packets and bytes that the shard takes count for the turn.
    pub(super) fn receive(&self, id: ConnId, bytes: &[u8], packets_max: usize) -> Received {
        let received = self.shard.receive(id, bytes, packets_max);
        self.share.set(self.share.get().with(received.packets, received.used));
        received
    }

    /// Whether this turn reads only from clients that send little.
    pub(super) fn is_turn_used_up(&self) -> bool {
        self.share.get().is_used_up()
    }

    /// Call this at the end of each turn.
    pub fn reset_shares(&self) {
        self.share.set(TurnShare::default());
    }

    /// Whether a client waits for its next share of a turn.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Queues a connection that has used its share of this turn.
    pub(super) fn wait_for_turn(&self, id: ConnId) {
        self.waiting.borrow_mut().push_back(id);
        self.stats.count_waits(1);
    }

    /// Reads from waiting connections: at least from one, then from more until the turn is used up.
    pub fn serve_waiting(&self) {
        let waiting = self.waiting.borrow().len();
        for served in 0..waiting {
            if served > 0 && self.is_turn_used_up() {
                return;
            }
            let Some(next) = self.waiting.borrow_mut().pop_front() else { return };
            self.with_connection(next, |connection: &Connection| connection.take_turn(self));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_turn_is_counted_once_where_it_belongs() {
        let turns = TurnStats::default();
        for took_us in [0, 249, 250, 1_999, 2_000, 99_999, 100_000, 7_000_000] {
            turns.count(took_us);
        }
        let counted: Vec<_> = turns.by_length().filter(|(_, count)| *count > 0).collect();
        let expected = [("0.25", 2), ("0.5", 1), ("2", 1), ("5", 1), ("100", 1), ("inf", 2)];
        assert_eq!((counted.as_slice(), turns.longest_us()), (&expected[..], 7_000_000));
    }
}
