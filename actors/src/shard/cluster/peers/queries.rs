//! What a driver can ask of a shard about peers and leaves: names, backlogs and messages in custody.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::{Message, NodeId};

use crate::shard::{LeafStats, PeerBacklog, Shard};

impl Shard {
    /// Messages for a node's lost store that no receiver has taken.
    pub fn held_for(&self, node: NodeId) -> u64 {
        self.peers.held_for(node)
    }

    /// Sets the names of the leaves of all hubs.
    pub fn name_leaves(&mut self, names: BTreeMap<NodeId, String>) {
        self.peers.name_leaves(names, &mut self.journal)
    }

    /// The name of the leaf that has accepted a message, or the id of a removed leaf. `None` for the message of a member, and
    /// at a leaf.
    pub fn leaf_of(&self, message: &Message) -> Option<String> {
        self.peers.leaf_of(message)
    }

    /// Stores the name of a peer, after [`Shard::peer_up`].
    pub fn name_peer(&mut self, id: NodeId, name: &str) {
        self.peers.name_peer(id, name, &mut self.journal)
    }

    /// The name of a peer, or else its id.
    pub fn peer_name(&self, id: NodeId) -> String {
        self.peers.peer_name(id)
    }

    pub fn peer_names(&self) -> Vec<String> {
        self.peers.peer_names()
    }

    /// Whether a node is a peer, or was one until it was forgotten.
    pub fn was_peer(&self, id: NodeId) -> bool {
        self.peers.was_peer(id)
    }

    /// The forgotten peers that have not returned.
    pub fn forgotten_peers(&self) -> Vec<NodeId> {
        self.peers.forgotten_peers()
    }

    /// The nodes that are forgotten here, also those that never were peers of this node.
    pub fn forgotten_nodes(&self) -> BTreeSet<NodeId> {
        self.departures.forgotten_nodes(&self.peers, &self.config)
    }

    /// Also for a leaf of which this node is a standby.
    pub fn leaf(&self, id: NodeId) -> Option<LeafStats> {
        self.peers.leaf(id)
    }

    /// The leaves of a hub, or the hub of a leaf.
    pub fn leaves(&self) -> Vec<LeafStats> {
        self.peers.leaves()
    }

    /// The outbox of each member, or of a leaf's hub, linked or not. Reads at most one row for each.
    pub fn backlogs(&self) -> Vec<PeerBacklog> {
        self.peers.backlogs(&self.clocks, &self.journal, &self.config)
    }

    /// Messages for leaves of other hubs that may be on this disk alone. A leave waits for them.
    pub fn unconfirmed_copies(&self) -> u64 {
        self.peers.unconfirmed_copies()
    }
}
