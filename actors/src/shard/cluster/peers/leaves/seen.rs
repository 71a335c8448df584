//! At a leaf: the first ids of the latest messages from the cloud, on disk.
//!
//! A standby learns only in steps which of its copies the leaf has got. As the next hub, it may send those copies days later, to a
//! gateway that has restarted since.

use outpost_model::{MessageId, NodeId};
use outpost_store::{ReadError, Space};

use crate::shard::{Peers, ShardJournal};

/// Prefix of the rows in `Space::Meta`. They form a ring, whose places are the values of a `u16`.
const PREFIX: &[u8] = b"leaf_seen/";

impl Peers {
    /// The row joins the batch with the deliveries of the message.
    pub(crate) fn store_origin(&mut self, origin: MessageId, journal: &mut ShardJournal) {
        self.leaves.seen += 1;
        let key = [PREFIX, &(self.leaves.seen as u16).to_be_bytes()].concat();
        let row = [self.leaves.seen, origin.node.0, origin.seq].map(u64::to_be_bytes).concat();
        journal.put(Space::Meta, key, bytes::Bytes::from(row));
    }

    pub(super) fn recover_origins(&mut self, journal: &ShardJournal) -> Result<(), ReadError> {
        let mut rows = Vec::new();
        journal.shared_store().visit(Space::Meta, PREFIX, &mut |_, row| {
            if let ([count, node, seq], []) = row.as_chunks::<8>() {
                rows.push([*count, *node, *seq].map(u64::from_be_bytes));
            }
        })?;
        rows.sort_unstable();
        for [count, node, seq] in rows {
            self.leaves.seen = count;
            self.leaves.origins.insert(MessageId { node: NodeId(node), seq });
        }
        Ok(())
    }
}
