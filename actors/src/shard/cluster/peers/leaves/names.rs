//! The names of the leaves of all hubs, so that a sink at any member can name the leaf of a message.

use std::collections::BTreeMap;

use outpost_model::{Message, NodeId};
use outpost_store::{ReadError, Space};

use crate::record;
use crate::shard::{Peers, ShardJournal};

/// Key in `Space::Meta`. The names are stored, because a sink may read its backlog before the table of leaves has come.
const KEY: &[u8] = b"leaf_names";

impl Peers {
    /// Sets the names of the leaves of all hubs.
    pub(crate) fn name_leaves(
        &mut self,
        names: BTreeMap<NodeId, String>,
        journal: &mut ShardJournal,
    ) {
        if names != self.leaves.names {
            let row: Vec<(u64, &str)> = names.iter().map(|(id, name)| (id.0, &**name)).collect();
            journal.put(Space::Meta, KEY, record::encode(&row));
            self.leaves.names = names;
        }
    }

    /// The name of the leaf that has accepted a message, or the id of a removed leaf. `None` for the message of a member, and
    /// at a leaf.
    pub(crate) fn leaf_of(&self, message: &Message) -> Option<String> {
        let origin = message.properties.as_ref()?.origin.filter(|_| self.hub().is_none())?;
        Some(self.leaf_name(origin.node))
    }

    pub(crate) fn leaf_name(&self, leaf: NodeId) -> String {
        self.leaves.names.get(&leaf).cloned().unwrap_or_else(|| self.name(leaf))
    }

    pub(super) fn recover_leaf_names(&mut self, journal: &ShardJournal) -> Result<(), ReadError> {
        let row = journal.store().get(Space::Meta, KEY)?.unwrap_or_default();
        // An unreadable row is written again with the next table.
        let names: Vec<(u64, &str)> = record::decode("leaf names", &row).unwrap_or_default();
        self.leaves.names.extend(names.into_iter().map(|(id, name)| (NodeId(id), name.to_owned())));
        Ok(())
    }
}

impl Peers {
    /// Whether a hub expects a node as a leaf.
    pub(crate) fn is_listed_as_leaf(&self, node: NodeId) -> bool {
        self.leaves.names.contains_key(&node)
    }
}
