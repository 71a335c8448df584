//! Counts the messages that are dropped on the way between a leaf and its hub.
//!
//! A leaf writes its count in the same batch as the drop, so that a power cut cannot hide the loss of an acknowledged message.
//! A QoS 0 message causes no sync, so a crash can take the count of the latest ones.

use outpost_model::NodeId;
use outpost_store::{ReadError, Space};

use crate::record;
use crate::shard::{Events, LogLevel, Peers, ShardJournal};

/// In `Space::Meta` of a leaf: the drops for all hubs, since the store was created.
const KEY: &[u8] = b"dropped_for_hub";

impl Peers {
    pub(in crate::shard::cluster::peers) fn count_leaf_drop(
        &mut self,
        id: NodeId,
        journal: &mut ShardJournal,
    ) {
        if self.count_drop_in_memory(id) {
            self.write_drops(journal);
        }
    }

    /// Returns whether the peer is this leaf's hub.
    pub(super) fn count_drop_in_memory(&mut self, id: NodeId) -> bool {
        let Some(link) = self.leaf_link_mut(id) else { return false };
        link.dropped += 1;
        let is_hub = link.is_hub;
        self.leaves.dropped_for_hub += u64::from(is_hub);
        is_hub
    }

    pub(crate) fn write_drops(&self, journal: &mut ShardJournal) {
        if self.leaves.dropped_for_hub > 0 {
            journal.put_lazily(Space::Meta, KEY, record::encode(&self.leaves.dropped_for_hub));
        }
    }

    pub(crate) fn dropped_for_hub(&self) -> u64 {
        self.leaves.dropped_for_hub
    }

    pub(super) fn recover_drops(
        &mut self,
        journal: &ShardJournal,
        events: &mut Events,
    ) -> Result<(), ReadError> {
        let Some(row) = journal.store().get(Space::Meta, KEY)? else { return Ok(()) };
        if let Ok(count) = record::decode("count of drops", &row) {
            self.leaves.dropped_for_hub = count;
        } else {
            let text = "the count of dropped messages for the hub cannot be read, and starts at 0";
            events.log(LogLevel::Warn, text.to_owned());
        }
        Ok(())
    }
}
