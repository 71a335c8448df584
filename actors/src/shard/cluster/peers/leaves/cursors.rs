//! A new hub continues where the leaf's last hub has ended, if that hub lives.
//!
//! The leaf sends each message again that the last hub has not released. The rules, sinks and history of the last hub have most
//! of these, so the new hub passes such a message only to the members that the last hub still owes messages. Such a member then
//! gets a complete series from either hub, so each topic keeps its order, and drops the repeats.

use std::collections::BTreeSet;

use outpost_membership::leaf::{CopyNote, LeafCursors};
use outpost_membership::{PeerFrame, TopicCursors, TopicId};
use outpost_model::{Message, NodeId};

use super::Peer;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Peers, Shard};

/// The question of a new hub, until the leaf's link begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fetch {
    Asked(NodeId),
    Answered(NodeId),
}

/// The events that earlier hubs have routed, beyond this hub's own cursor.
#[derive(Debug)]
pub(super) struct Routed {
    store: u64,
    events: u64,
    topics: TopicCursors,
    owed: BTreeSet<NodeId>,
}

/// [`Routed`] in the row of a leaf: store, events, topics and members.
pub(super) type RoutedRecord = (u64, u64, Vec<(u64, u64)>, Vec<u64>);

impl Routed {
    pub(super) fn record(&self) -> RoutedRecord {
        let topics = self.topics.iter().map(|(topic, seq)| (topic.0, seq)).collect();
        (self.store, self.events, topics, self.owed.iter().map(|id| id.0).collect())
    }
}

impl From<RoutedRecord> for Routed {
    fn from((store, events, list, owed): RoutedRecord) -> Self {
        let topics = list.into_iter().map(|(topic, seq)| (TopicId(topic), seq)).collect();
        Self { store, events, topics, owed: owed.into_iter().map(NodeId).collect() }
    }
}

impl Peers {
    /// If an earlier hub has routed this event: the members to which that hub still owes messages of the leaf.
    pub(crate) fn routed_before(&self, leaf: NodeId, sent: &Message) -> Option<&BTreeSet<NodeId>> {
        let routed = self.routed(leaf)?;
        let seq = sent.id.seq;
        let is_covered =
            seq <= routed.events || routed.topics.covers(TopicId::of(&sent.topic), seq);
        is_covered.then_some(&routed.owed)
    }

    /// `None` too when the leaf's events have passed all cursors of the earlier hubs.
    pub(super) fn routed(&self, leaf: NodeId) -> Option<&Routed> {
        let peer = self.all.outer.get(&leaf)?;
        let routed = peer.leaf.as_ref()?.routed.as_deref()?;
        let last = routed.events.max(routed.topics.last());
        (routed.store == peer.record.store_id && last > peer.record.events_seen).then_some(routed)
    }
}

impl Shard {
    /// A hub that still has the leaf's link could route further events, so it does not answer. The new hub asks again.
    pub(super) fn send_cursors(&mut self, to: NodeId, leaf: NodeId) {
        let owed = self.releases().members_owed(leaf);
        let cursors = match self.peers.all.outer.get(&leaf) {
            Some(peer) if peer.is_up() => return,
            Some(peer) => self.cursors_of(leaf, peer, owed),
            None => LeafCursors::default(),
        };
        let note = CopyNote::Cursors(leaf, cursors);
        self.journal.hold(AfterSync::Peer(to, PeerFrame::CopyNote(note)));
    }

    fn cursors_of(&self, leaf: NodeId, peer: &Peer, mut owed: BTreeSet<NodeId>) -> LeafCursors {
        let store = peer.record.store_id;
        let seen = peer.record.events_seen;
        let mut topics = peer.ahead.cursors().clone();
        let released = if owed.is_empty() { seen } else { self.peers.last_release(leaf) };
        let mut events = seen;
        if let Some(earlier) = self.peers.routed(leaf) {
            events = events.max(earlier.events);
            earlier.topics.iter().for_each(|(topic, seq)| topics.advance(topic, seq));
            owed.extend(&earlier.owed);
        }
        let topics = topics.iter().take(outpost_membership::TOPIC_CURSORS_MAX).collect();
        LeafCursors { store, released, events, topics, owed: owed.into_iter().collect() }
    }

    pub(super) fn take_cursors(&mut self, from: NodeId, leaf: NodeId, cursors: LeafCursors) {
        let link = self.peers.leaf_link_mut(leaf);
        let Some(link) = link.filter(|link| link.fetch == Some(Fetch::Asked(from))) else { return };
        link.fetch = Some(Fetch::Answered(from));
        link.passed.take_if(|_| cursors.store != 0);
        self.continue_behind(leaf, cursors);
    }

    pub(super) fn continue_behind(&mut self, leaf: NodeId, cursors: LeafCursors) {
        let LeafCursors { store, released, events, topics, owed } = cursors;
        if store == 0 || self.peers.all.get(&leaf).is_none_or(Peer::is_up) {
            return;
        }
        self.meet_store(leaf, store);
        let Some(peer) = self.peers.all.outer.get_mut(&leaf) else { return };
        // The hello names this cursor, so a leaf whose disk was put back takes a new store id.
        let seen = peer.record.events_seen.max(released);
        peer.record.events_seen = seen;
        let topics = topics.into_iter().collect();
        let owed = owed.into_iter().collect();
        if let Some(link) = &mut peer.leaf {
            link.routed = Some(Box::new(Routed { store, events, topics, owed }));
        }
        self.peers.remove_topic_cursors(&mut self.journal, leaf, seen);
        self.peers.write_peer(leaf, &mut self.journal);
        self.peers.write_leaf_link(leaf, &mut self.journal);
    }
}
