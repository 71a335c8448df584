//! Counts the messages that are dropped on the way between a leaf and its hub.
//!
//! A leaf writes its count in the same batch as the drop, so that a power cut cannot hide the loss of an acknowledged message.
//! A QoS 0 message causes no sync, so a crash can take the count of the latest ones.

use outpost_model::NodeId;
use outpost_store::{ReadError, Space};

use crate::record;
use crate::shard::{Peers, ShardJournal};

/// In `Space::Meta` of a leaf: the drops for all hubs, since the store was created.
const KEY: &[u8] = b"dropped_for_hub";

impl Peers {
    pub(in crate::shard::cluster::peers) fn count_leaf_drop(
        &mut self,
        id: NodeId,
        journal: &mut ShardJournal,
    ) {
        let Some(link) = self.leaf_link_mut(id) else { return };
        link.dropped += 1;
        if link.is_hub {
            self.leaves.dropped_for_hub += 1;
            journal.put_lazily(Space::Meta, KEY, record::encode(&self.leaves.dropped_for_hub));
        }
    }

    pub(crate) fn dropped_for_hub(&self) -> u64 {
        self.leaves.dropped_for_hub
    }

    pub(super) fn recover_drops(&mut self, journal: &ShardJournal) -> Result<(), ReadError> {
        let row = journal.store().get(Space::Meta, KEY)?;
        let count = row.and_then(|row| record::decode("count of drops", &row).ok());
        self.leaves.dropped_for_hub = count.unwrap_or(0);
        Ok(())
    }
}
