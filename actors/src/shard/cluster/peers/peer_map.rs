//! The peers of a node by their ids, members apart from the other ends of leaf links.
//!
//! A lookup finds both kinds, because outbox and inbox serve both. A loop sees only members. So no loop over peers gives a leaf
//! a say in the cluster, or takes longer with a thousand leaves.

use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, Iter, IterMut, Keys, Values, ValuesMut};

use outpost_model::NodeId;

use crate::shard::cluster::peers::peer::Peer;

#[derive(Default)]
pub(crate) struct PeerMap {
    pub(super) members: BTreeMap<NodeId, Peer>,
    /// The leaves of a hub, or the hub of a leaf.
    pub(super) outer: BTreeMap<NodeId, Peer>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signatures are those of a map")]
impl PeerMap {
    pub(crate) fn get(&self, id: &NodeId) -> Option<&Peer> {
        self.members.get(id).or_else(|| self.outer.get(id))
    }

    pub(crate) fn get_mut(&mut self, id: &NodeId) -> Option<&mut Peer> {
        self.members.get_mut(id).or_else(|| self.outer.get_mut(id))
    }

    /// An unknown id becomes a member.
    pub(super) fn entry(&mut self, id: NodeId) -> Entry<'_, NodeId, Peer> {
        if self.outer.contains_key(&id) { self.outer.entry(id) } else { self.members.entry(id) }
    }

    pub(super) fn iter(&self) -> Iter<'_, NodeId, Peer> {
        self.members.iter()
    }

    pub(super) fn iter_mut(&mut self) -> IterMut<'_, NodeId, Peer> {
        self.members.iter_mut()
    }

    pub(super) fn keys(&self) -> Keys<'_, NodeId, Peer> {
        self.members.keys()
    }

    pub(super) fn values(&self) -> Values<'_, NodeId, Peer> {
        self.members.values()
    }

    pub(super) fn values_mut(&mut self) -> ValuesMut<'_, NodeId, Peer> {
        self.members.values_mut()
    }
}
