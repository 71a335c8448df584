//! The other nodes as clients and rules see them: up, down or forgotten, and whether they have rules.
//!
//! A node is down only after [`NODE_AWAY_MS_MAX`] without a path, so a change of the path is no event. The state is stored, so a
//! restart of this node is no event either. A leaf sees one other node, its hub.

use std::collections::BTreeMap;

use bytes::Bytes;
use outpost_membership::PeerFrame;
use outpost_model::{NodeId, Now};
use outpost_store::{ReadError, Space};

use crate::shard::cluster::peers::link::Link;
use crate::shard::cluster::peers::links::REROUTE_MS_MAX;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{
    Departures, DrainPhase, Event, Events, Feeds, Peers, RULE_FEEDS, ShardConfig, ShardJournal,
};

/// Time without a link or circuit after which a node is reported as down. Shorter: a change of the path looks like an outage;
/// longer: subscribers and rules learn of a lost node later.
pub const NODE_AWAY_MS_MAX: u64 = 5_000;

/// Prefix of the node's id in `Space::Meta`. The row has one byte for `is_up`, and one for `has_roles`.
const PREFIX: &[u8] = b"node_state/";

/// This node among the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodesView {
    pub me: NodeId,
    pub phase: DrainPhase,
    pub peers: BTreeMap<NodeId, NodeView>,
    pub forgotten: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    pub name: String,
    /// The node was reported as down, or has never had a link to this one.
    pub is_down: bool,
    /// The node has a link now, with or without a relay.
    pub is_linked: bool,
    /// The lead of the node's stamps over those of this node, once the link has measured it.
    pub stamps_ahead_ms: Option<i64>,
    /// The node runs a build without rules, so it takes no part in a shared rule.
    pub lacks_rules: bool,
    /// The roles that the node has announced on the present link. Only release 0.3 has any.
    pub roles: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct Nodes {
    all: BTreeMap<NodeId, Node>,
    /// The earliest `down_at_ms`.
    due_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct Node {
    /// The state that was reported last.
    is_up: Option<bool>,
    /// The node has announced roles on its last link.
    has_roles: bool,
    down_at_ms: Option<u64>,
}

impl Nodes {
    fn find_due(&mut self) {
        self.due_ms = self.all.values().filter_map(|node| node.down_at_ms).min();
    }

    pub(super) fn handle_reached(&mut self, id: NodeId) {
        let node = self.all.entry(id).or_default();
        node.down_at_ms = None;
        self.find_due();
    }

    /// The node counts as down at this time. A link that ended before its hello does not postpone the report.
    pub(super) fn expect_by(&mut self, id: NodeId, down_at_ms: u64) {
        let node = self.all.entry(id).or_default();
        if node.down_at_ms.is_none() && node.is_up != Some(false) {
            node.down_at_ms = Some(down_at_ms);
        }
        self.find_due();
    }

    pub(super) fn remove(&mut self, id: NodeId, journal: &mut ShardJournal) {
        self.all.remove(&id);
        self.find_due();
        journal.delete(Space::Meta, key(id));
    }

    /// The nodes that count as down from now on.
    pub(super) fn take_lost(&mut self, now_ms: u64) -> Vec<NodeId> {
        let take_due = |(id, node): (&NodeId, &mut Node)| {
            node.down_at_ms.take_if(|at_ms| *at_ms <= now_ms).map(|_| *id)
        };
        let lost = self.all.iter_mut().filter_map(take_due).collect();
        self.find_due();
        lost
    }
}

impl Peers {
    pub(super) fn send_roles(&self, id: NodeId, events: &mut Events, config: &ShardConfig) {
        if config.has_rules {
            self.send_to_peer(id, PeerFrame::RuleRoles(Bytes::new()), events);
        }
    }

    pub(super) fn peer_roles(
        &mut self,
        id: NodeId,
        roles: Bytes,
        feeds: &Feeds,
        journal: &mut ShardJournal,
        events: &mut Events,
    ) {
        let Some(link) = self.link_mut(id) else { return };
        link.roles = Some(roles);
        let node = self.nodes.all.entry(id).or_default();
        if !std::mem::replace(&mut node.has_roles, true) {
            self.write_node(id, journal);
        }
        feeds.wake_rules(events);
    }

    /// The link or circuit to a peer has ended. `ended` is that link, unless it was down already.
    pub(super) fn node_lost(
        &mut self,
        id: NodeId,
        ended: Option<&Link>,
        feeds: &Feeds,
        journal: &mut ShardJournal,
        events: &mut Events,
        now: Now,
    ) {
        if !self.contains(id) {
            return;
        }
        self.nodes.expect_by(id, now.mono_ms + NODE_AWAY_MS_MAX);
        let node = self.nodes.all.entry(id).or_default();
        // The roles come before the hello of the cluster state.
        let was_without_roles =
            ended.is_some_and(|link| link.has_state_hello && link.roles.is_none());
        if was_without_roles && std::mem::take(&mut node.has_roles) {
            self.write_node(id, journal);
        }
        feeds.wake_rules(events);
    }

    pub(crate) fn nodes_due_ms(&self) -> Option<u64> {
        self.nodes.due_ms
    }

    /// The name and the reported state of each peer.
    pub(crate) fn node_states(&self) -> impl Iterator<Item = (String, &'static str)> + '_ {
        let all = self.nodes.all.iter();
        all.filter_map(|(id, node)| Some((self.peer_name(*id), state(node.is_up?))))
    }

    /// At start, after the peers. Peers that must dial this node get more time than after a lost link.
    pub(crate) fn recover_nodes(
        &mut self,
        journal: &ShardJournal,
        now: Now,
    ) -> Result<(), ReadError> {
        let known = self.iter().filter(|(_, peer)| was_linked(peer)).map(|(id, _)| id);
        for id in known.chain(self.hub()).collect::<Vec<_>>() {
            let row = journal.store().get(Space::Meta, &key(id))?.unwrap_or_default();
            let flag = |index: usize| row.get(index).map(|byte| *byte != 0);
            let is_up = flag(0);
            let has_roles = flag(1).unwrap_or(false);
            let down_at_ms = (is_up != Some(false)).then_some(now.mono_ms + REROUTE_MS_MAX);
            self.nodes.all.insert(id, Node { is_up, has_roles, down_at_ms });
        }
        self.nodes.find_due();
        Ok(())
    }

    fn write_node(&self, id: NodeId, journal: &mut ShardJournal) {
        let Some(node) = self.nodes.all.get(&id) else { return };
        let row = vec![u8::from(node.is_up == Some(true)), u8::from(node.has_roles)];
        journal.put(Space::Meta, key(id), row.into());
    }

    pub(crate) fn nodes_view(&self, departures: &Departures, config: &ShardConfig) -> NodesView {
        let view = |(id, peer): (NodeId, &Peer)| {
            let node = self.nodes.all.get(&id);
            let roles = peer.link.as_ref().and_then(|link| link.roles.clone());
            // The roles come before the hello of the cluster state.
            let lacks_rules = roles.is_none()
                && was_linked(peer)
                && (peer.shares_state() || !node.is_some_and(|node| node.has_roles));
            let is_down = !was_linked(peer) || node.is_some_and(|node| node.is_up == Some(false));
            (
                id,
                NodeView {
                    name: self.peer_name(id),
                    is_down,
                    is_linked: peer.is_up(),
                    stamps_ahead_ms: peer.link.as_ref().and_then(|link| link.ages_ahead_ms),
                    lacks_rules,
                    roles,
                },
            )
        };
        NodesView {
            me: config.node,
            phase: departures.drain_phase(),
            peers: self.iter().map(view).collect(),
            forgotten: self.forgotten_peers(),
        }
    }

    /// Returns the state to announce, if it has changed.
    pub(super) fn set_up(
        &mut self,
        id: NodeId,
        is_up: bool,
        journal: &mut ShardJournal,
    ) -> Option<&'static str> {
        if self.nodes.all.entry(id).or_default().is_up.replace(is_up) == Some(is_up) {
            return None;
        }
        self.write_node(id, journal);
        Some(state(is_up))
    }
}

impl Feeds {
    pub(super) fn wake_rules(&self, events: &mut Events) {
        if self.names(RULE_FEEDS).next().is_some() {
            events.push_back(Event::Feed(RULE_FEEDS.into()));
        }
    }
}

fn was_linked(peer: &Peer) -> bool {
    peer.record.store_id != 0
}

fn state(is_up: bool) -> &'static str {
    if is_up { "up" } else { "down" }
}

fn key(id: NodeId) -> Vec<u8> {
    [PREFIX, &id.0.to_be_bytes()].concat()
}
