//! Moves unsent deliveries of a queue in memory to free sequence numbers, so that they are sent earlier.

use super::{Queue, SendProgress, State};

impl Queue {
    pub(crate) fn seqs_from(&self, from: u64, count: usize) -> Vec<u64> {
        let start = self.slots.partition_point(|slot| slot.delivery.seq < from);
        self.slots.range(start..).take(count).map(|slot| slot.delivery.seq).collect()
    }

    pub(crate) fn renumber(&mut self, seq: u64, to: u64) -> bool {
        let index_of = |seq| self.slots.binary_search_by_key(&seq, |slot| slot.delivery.seq);
        let (Ok(old), Err(new)) = (index_of(seq), index_of(to)) else { return false };
        let is_unsent = self.slots[old].state == State::Queued(SendProgress::Unsent);
        if !is_unsent || !(self.cursor..=old).contains(&new) || self.restored + self.held > 0 {
            return false;
        }
        let Some(mut slot) = self.slots.remove(old) else { return false };
        slot.delivery.seq = to;
        self.slots.insert(new, slot);
        true
    }
}
