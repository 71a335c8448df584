//! Passes the calls of the driver, frames about interest, and timers to the parts for peers and leaves.

use std::collections::{BTreeMap, BTreeSet};

use outpost_membership::frame::InterestSync;
use outpost_model::{Message, NodeId};

use crate::session::SessionId;
use crate::session::SessionMsg;
use crate::shard::cluster::peers::nodes::NodesView;
use crate::shard::cluster::peers::subacks::Needs;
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

    /// At a hub: whether each of its leaves has a link.
    pub fn site_links(&self) -> BTreeMap<NodeId, bool> {
        self.peers.site_links()
    }

    /// At a hub: the id of the store of each linked leaf.
    pub fn site_stores(&self) -> Vec<(NodeId, u64)> {
        let store_of = |id| {
            let peer = self.peers.all.get(&id).filter(|peer| peer.phase().has_received_hello())?;
            Some((id, peer.record.store_id))
        };
        self.site_links().into_keys().filter_map(store_of).collect()
    }

    /// At a leaf: the messages for any hub that were dropped since the store was created.
    pub fn dropped_for_hub(&self) -> u64 {
        self.peers.dropped_for_hub()
    }

    /// The outbox of each member, or of a leaf's hub, linked or not. Reads at most one row for each.
    pub fn backlogs(&self) -> Vec<PeerBacklog> {
        self.peers.backlogs(&self.clocks, &self.journal, &self.config)
    }

    /// Messages for leaves of other hubs that may be on this disk alone. A leave waits for them.
    pub fn unconfirmed_copies(&self) -> u64 {
        self.peers.unconfirmed_copies()
    }

    pub fn is_peer(&self, id: NodeId) -> bool {
        self.peers.is_peer(id)
    }

    pub(crate) fn feed_timeout(&mut self) {
        if self.peers.handle_change_log_timeout(self.now.mono_ms) {
            for id in self.peers.ids().collect::<Vec<_>>() {
                self.pump_retained(id);
                self.cluster_state.pump_state(
                    id,
                    &mut self.peers,
                    &mut self.events,
                    &self.config,
                    self.now,
                );
            }
        }
    }

    pub(super) fn peer_interest_sync(
        &mut self,
        id: NodeId,
        sync: InterestSync,
    ) -> Result<(), String> {
        match sync {
            InterestSync::Check { .. } if self.peers.holds_check(id, &sync) => {}
            InterestSync::Check { number, sent_ms, version } => {
                self.handle_check(id, number, sent_ms, version);
            }
            InterestSync::Stored { number, sent_ms } => {
                self.peers.end_doubt(id, &mut self.router, &self.config);
                self.peers.handle_stored(
                    id,
                    number,
                    sent_ms,
                    &mut self.events,
                    &self.config,
                    self.now,
                );
            }
            InterestSync::Versions { is_all, versions } => self.peer_versions(id, is_all, versions),
            InterestSync::Filters(part) => self.peer_filters(id, part)?,
            InterestSync::ShadowTopics(_) => return Err("a frame for leaves".to_owned()),
        }
        Ok(())
    }

    pub(crate) fn answer_when_confirmed(
        &mut self,
        session: SessionId,
        answer: SessionMsg,
        needs: Needs,
    ) {
        let Self { peers, sessions, events, config, now, .. } = self;
        if let Some((cell, answer)) =
            peers.hold_answer((session, answer), needs, sessions, events, config, *now)
        {
            self.send(cell, answer);
        }
    }

    pub(crate) fn end_interest_turn(&mut self) {
        while let Some((cell, answer)) =
            self.peers.poll_answer(&self.sessions, &mut self.events, self.now)
        {
            self.send(cell, answer);
            self.settle();
        }
        if self.peers.own.is_due() {
            let Self { peers, clocks, journal, events, config, now, .. } = self;
            peers.send_checks(clocks, journal, events, config, *now);
        }
    }

    /// The reader of the feeds of rules gets an [`Event::Feed`](crate::shard::Event::Feed) when the view of a peer changes.
    pub fn nodes(&self) -> NodesView {
        self.peers.nodes_view(&self.departures, &self.config)
    }

    /// The hello of a peer has come.
    pub(super) fn node_reached(&mut self, id: NodeId) {
        self.peers.nodes.handle_reached(id);
        self.report_node(id, true);
        self.feeds.wake_rules(&mut self.events);
    }

    /// A peer is about to be forgotten, and still has its name and its outbox.
    pub(super) fn node_forgotten(&mut self, id: NodeId) {
        self.take_back_entries(id);
        // A renamed node may take the name of a former peer.
        if id != self.config.node {
            self.report_node(id, false);
            self.raise_node(&self.peers.peer_name(id), "forgotten");
        }
        self.peers.nodes.remove(id, &mut self.journal);
        self.feeds.wake_rules(&mut self.events);
    }

    pub(crate) fn nodes_timeout(&mut self) {
        if self.peers.nodes_due_ms().is_some_and(|due_ms| due_ms <= self.now.mono_ms) {
            for id in self.peers.nodes.take_lost(self.now.mono_ms) {
                self.report_node(id, false);
            }
            self.feeds.wake_rules(&mut self.events);
        }
    }

    fn report_node(&mut self, id: NodeId, is_up: bool) {
        if let Some(state) = self.peers.set_up(id, is_up, &mut self.journal) {
            self.raise_node(&self.peers.peer_name(id), state);
        }
    }

    /// The node with the connection of a client id, or else with its persistent session, as far as known here.
    pub fn node_of(&self, client_id: &str) -> Option<NodeId> {
        self.cluster_state.node_of(client_id, &self.config)
    }
}
