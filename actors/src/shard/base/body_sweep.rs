//! Deletes message bodies that a crash has left without a delivery. Runs in portions after a start, while clients connect.
//! The sweep needs all counts in memory, so a node with a backlog leaves it to a later start.

use outpost_model::MessageId;
use outpost_store::{ReadError, Space};

use crate::shard::base::journal::Journal;

/// Pause between two portions. Shorter: less time for clients that come back; longer: unneeded bodies occupy the disk for
/// longer.
const SWEEP_EVERY_MS: u64 = 50;

/// Pause after the store could not be read. Shorter: a failing disk is asked more often; longer: the sweep ends later.
const RETRY_MS: u64 = 5_000;

/// Keys in a portion. Fewer: the sweep takes longer; more: a turn takes longer.
const SWEEP_KEYS: usize = 1_024;

/// The next portion; absent when the sweep is over.
#[derive(Debug)]
pub(super) struct BodySweep {
    from_key: Vec<u8>,
    /// Monotonic clock.
    due_ms: u64,
}

impl<H> Journal<H> {
    /// Starts the sweep. All deliveries on disk must have been counted with [`Journal::count_body`].
    pub(crate) fn begin_body_sweep(&mut self, now_ms: u64) -> Result<(), ReadError> {
        if !self.knows_all_bodies() {
            return Ok(());
        }
        let first = self.store().scan_keys(Space::Messages, &[], &[], 1)?.pop();
        self.body_sweep =
            first.map(|key| BodySweep { from_key: key.to_vec(), due_ms: now_ms + SWEEP_EVERY_MS });
        Ok(())
    }

    pub(crate) fn body_sweep_due_ms(&self) -> Option<u64> {
        self.body_sweep.as_ref().map(|sweep| sweep.due_ms)
    }

    /// Deletes the unneeded bodies of the next portion, when it is due.
    pub(crate) fn sweep_bodies(&mut self, now_ms: u64) {
        let Some(BodySweep { from_key, .. }) =
            self.body_sweep.take_if(|sweep| sweep.due_ms <= now_ms)
        else {
            return;
        };
        if !self.knows_all_bodies() {
            return;
        }
        let Ok(keys) = self.store().scan_keys(Space::Messages, &[], &from_key, SWEEP_KEYS) else {
            self.body_sweep = Some(BodySweep { from_key, due_ms: now_ms + RETRY_MS });
            return;
        };
        let Some(last) = keys.last() else { return };
        let from_key = [last, &[0][..]].concat();
        self.body_sweep = Some(BodySweep { from_key, due_ms: now_ms + SWEEP_EVERY_MS });
        for key in keys {
            if MessageId::from_bytes(&key).is_none_or(|id| !self.is_needed(id)) {
                self.delete(Space::Messages, key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use outpost_model::NodeId;
    use outpost_store::{MemoryStore, Store};

    use super::*;

    #[test]
    fn bodies_without_a_delivery_are_deleted_and_others_stay() {
        let store = Arc::new(MemoryStore::new(1));
        let mut journal: Journal<()> = Journal::new(Arc::<MemoryStore>::clone(&store), false, 100);
        let id = |seq| MessageId { node: NodeId(1), seq };
        for seq in 1..=3 {
            journal.put(Space::Messages, id(seq).to_bytes().to_vec(), Bytes::new());
        }
        journal.commit();
        journal.handle_synced(store.sync_all());
        journal.count_body(id(2));
        journal.begin_body_sweep(0).expect("readable");
        journal.sweep_bodies(SWEEP_EVERY_MS - 1);
        assert!(journal.is_readable(), "not due yet");
        journal.sweep_bodies(SWEEP_EVERY_MS);
        journal.commit();
        journal.handle_synced(store.sync_all());
        let left = store.scan_keys(Space::Messages, &[], &[], 10).expect("readable");
        assert_eq!(left, [id(2).to_bytes().to_vec()]);
        journal.sweep_bodies(2 * SWEEP_EVERY_MS);
        assert_eq!(journal.body_sweep_due_ms(), None, "no body is left to look at");
    }
}
