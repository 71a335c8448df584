//! Finds the queues that do not move although their receivers are connected, whatever the cause.

use std::collections::BTreeMap;

/// A queue stands still when no message has left it for this long. With the pauses between two samples, a standstill is then
/// known within a minute.
pub const STANDSTILL_MS: u64 = 40_000;

/// For each queue of the last sample: its position, and the time of the first sample with that position.
#[derive(Debug)]
pub struct Standstills<Queue>(BTreeMap<Queue, (u64, u64)>);

impl<Queue> Default for Standstills<Queue> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Queue: Ord + Copy> Standstills<Queue> {
    /// Takes each queue that has messages and a connected receiver. Its position is a number that changes when a message leaves.
    /// Returns the queues that stand still, each with the milliseconds since it has last moved.
    pub fn sample(
        &mut self,
        positions: impl Iterator<Item = (Queue, u64)>,
        now_ms: u64,
    ) -> Vec<(Queue, u64)> {
        let with_start = |(queue, position)| {
            let unmoved = self.0.get(&queue).filter(|(before, _)| *before == position);
            (queue, unmoved.copied().unwrap_or((position, now_ms)))
        };
        self.0 = positions.map(with_start).collect();
        let ages = self.0.iter().map(|(queue, (_, at_ms))| (*queue, now_ms.saturating_sub(*at_ms)));
        ages.filter(|(_, age_ms)| *age_ms >= STANDSTILL_MS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_stands_still_only_while_it_neither_moves_nor_empties() {
        let mut all = Standstills::default();
        let mut sample =
            |at_s: u64, queues: &[(char, u64)]| all.sample(queues.iter().copied(), at_s * 1_000);
        assert_eq!(sample(0, &[('a', 7), ('b', 7), ('c', 7)]), []);
        assert_eq!(sample(39, &[('a', 7), ('b', 8)]), []);
        assert_eq!(sample(40, &[('a', 7), ('b', 8), ('c', 7)]), [('a', 40_000)]);
        assert_eq!(sample(79, &[('a', 9), ('b', 8), ('c', 7)]), [('b', 40_000)]);
    }
}
