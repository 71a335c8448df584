//! A new standby fetches the messages that were waiting for a leaf before the standby began to keep copies.
//!
//! A member that becomes the hub meanwhile goes on fetching from the former hub. The former hub keeps its messages, and does not
//! leave the cluster, until the new hub has confirmed that it has them all. A fetched message may be here already; the leaf drops
//! the repeat.

use std::collections::BTreeSet;

use bytes::Bytes;
use outpost_membership::PeerFrame;
use outpost_membership::leaf::{CopyNote, NOTE_LEAVES};
use outpost_membership::wire::BODY_BYTES_MAX;
use outpost_model::{NodeId, Now};
use outpost_store::ReadError;

use super::{FORMER_GATEWAY, Peer};
use crate::record;
use crate::shard::cluster::peers::leaves::from_leaf::renumbered;
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{LogLevel, Outboxes, Peers, Shard};

/// Messages and bytes of one answer. One answer is on its way between two members at a time.
pub(super) const PAGE: (usize, usize) = (256, 256 << 10);

/// The messages that this node may lack for one leaf.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lack {
    /// The member that has them. `None`: this node has been the hub since it knows the leaf.
    pub(super) source: Option<NodeId>,
    /// The last fetched message, by the source's numbers.
    pub(super) after: u64,
    /// This node has most of the messages. See [`super::gaps`].
    pub(super) is_gap: bool,
}

impl Lack {
    pub(super) fn all_of(source: Option<NodeId>) -> Self {
        Self { source, after: 0, is_gap: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Fills {
    /// Source and leaf.
    wanted: BTreeSet<(NodeId, NodeId)>,
    /// The sources with an open question.
    asked: BTreeSet<NodeId>,
    /// At a standby: the leaves with messages here, for which the hub has not sent `Complete`.
    unconfirmed: BTreeSet<NodeId>,
}

impl Peers {
    pub(crate) fn unconfirmed_copies(&self) -> u64 {
        let is_open = |peer: &&Peer| {
            peer.leaf.as_ref().is_some_and(|it| it.standby_for.is_some() && !it.is_confirmed)
        };
        self.all.outer.values().filter(is_open).map(|peer| peer.owed() as u64).sum()
    }

    pub(super) fn lack_of(&self, leaf: NodeId) -> Option<Lack> {
        self.leaf_link(leaf)?.lack
    }

    /// Call this when the source of a leaf's [`Lack`] has changed.
    pub(super) fn want_fill(&mut self, leaf: NodeId, now: Now) {
        if let Some(source) = self.lack_of(leaf).and_then(|lack| lack.source) {
            self.leaves.fills.wanted.insert((source, leaf));
            self.leaves.wake(now);
        }
    }

    pub(super) fn want_confirmation(&mut self, leaf: NodeId) {
        if self.leaf_link(leaf).is_some_and(|link| !link.is_confirmed) {
            self.leaves.fills.unconfirmed.insert(leaf);
        }
    }

    /// A link to a member has begun, perhaps with another store.
    pub(super) fn fill_again(&mut self, member: NodeId, now: Now) {
        self.leaves.fills.asked.remove(&member);
        self.leaves.order.sources.retain(|id| self.all.members.contains_key(id));
        for link in self.all.outer.values_mut().filter_map(|peer| peer.leaf.as_deref_mut()) {
            link.is_confirmed &= link.standby_for != Some(member);
            link.gaps.remove(&member);
        }
        if !self.leaves.fills.wanted.is_empty() {
            self.leaves.wake(now);
        }
    }

    /// See [`super::LeafLink::gateway`].
    fn gateway_of(&self, leaf: NodeId) -> u64 {
        let told = self.leaf_link(leaf).map(|link| link.gateway).filter(|told| *told != 0);
        let met = || self.all.outer.get(&leaf).map_or(0, |peer| peer.record.store_id);
        if self.has_former_gateway(leaf) { FORMER_GATEWAY } else { told.unwrap_or_else(met) }
    }

    pub(super) fn is_linked(&self, member: NodeId) -> bool {
        self.get(member).is_some_and(Peer::is_up)
    }
}

impl Outboxes<'_> {
    /// One step. It precedes the questions of a standby, so that a hub fetches before it clears.
    pub(super) fn fill_timeout(&mut self) {
        let sources = self.peers.leaves.fills.wanted.iter().map(|(source, _)| *source);
        for source in sources.collect::<BTreeSet<_>>() {
            self.fetch_next(source);
        }
        let mut unconfirmed = std::mem::take(&mut self.peers.leaves.fills.unconfirmed);
        let peers = &*self.peers;
        let hub_of = |leaf: &NodeId| peers.standby_for(*leaf).filter(|hub| peers.is_linked(*hub));
        unconfirmed.retain(|leaf| hub_of(leaf).is_some());
        let mut by_hub: Vec<_> = unconfirmed.iter().map(|leaf| (hub_of(leaf), *leaf)).collect();
        by_hub.sort_unstable();
        for some in by_hub.chunk_by(|a, b| a.0 == b.0).flat_map(|all| all.chunks(NOTE_LEAVES)) {
            let note = CopyNote::Confirm(some.iter().map(|(_, leaf)| *leaf).collect());
            if let Some(hub) = some[0].0 {
                peers.send_to_peer(hub, PeerFrame::CopyNote(note), self.events);
            }
        }
        if !unconfirmed.is_empty() {
            self.peers.leaves.wake(self.now);
        }
        self.peers.leaves.fills.unconfirmed = unconfirmed;
    }

    pub(super) fn fetch_next(&mut self, source: NodeId) {
        let of_source = (source, NodeId(0))..=(source, NodeId(u64::MAX));
        while let Some(&(_, leaf)) = self.peers.leaves.fills.wanted.range(of_source.clone()).next()
        {
            let Some(lack) = self.peers.lack_of(leaf).filter(|it| it.source == Some(source)) else {
                self.peers.leaves.fills.wanted.remove(&(source, leaf));
                continue;
            };
            if self.peers.is_linked(source) && self.peers.leaves.fills.asked.insert(source) {
                let fetch = CopyNote::Fetch { leaf, after: lack.after };
                self.peers.send_to_peer(source, PeerFrame::CopyNote(fetch), self.events);
            }
            return;
        }
    }

    fn send_copies(&mut self, to: NodeId, leaf: NodeId, after: u64) {
        let mut upto = after;
        let mut messages = Vec::new();
        let is_at_end = self.read_copies(leaf, &mut upto, &mut messages).unwrap_or_else(|error| {
            let leaf = self.peers.name(leaf);
            let to = self.peers.name(to);
            let text =
                format!("cannot read the messages for leaf {leaf}; {to} asks again: {error}");
            self.events.log(LogLevel::Warn, text);
            false
        });
        let source = self.peers.lack_of(leaf).and_then(|lack| lack.source);
        let is_hub = self.peers.standby_for(leaf).is_none();
        let is_filling = is_hub && source.is_some_and(|it| it != to && self.peers.is_linked(it));
        let note = CopyNote::Copies { leaf, upto, is_last: is_at_end && !is_filling, messages };
        self.peers.answer_peer(to, PeerFrame::CopyNote(note), self.journal, self.events);
    }

    /// Reads a page behind the number `upto`, and moves that number. Returns whether no further message waits, in the outbox
    /// or for the devices of a new gateway.
    pub(super) fn read_copies(
        &mut self,
        leaf: NodeId,
        upto: &mut u64,
        messages: &mut Vec<Bytes>,
    ) -> Result<bool, ReadError> {
        let Some(peer) = self.peers.all.outer.get(&leaf) else { return Ok(true) };
        let first = peer.outbox.partition_point(|owed| owed.seq <= *upto);
        let row = |owed: &Owed| (owed.seq, owed.bytes as usize, owed.durable);
        let mut rows: Vec<_> = peer.outbox.range(first..).take(PAGE.0).map(row).collect();
        // The outbox is read up to here. `None`: it has no further message.
        let mut end = rows.last().map(|(seq, ..)| *seq);
        if let Some(tail) = peer.tail.as_ref().filter(|it| end.is_none() && it.head.last > *upto) {
            let page = tail.page(*upto + 1, PAGE.0, self.journal)?;
            rows = page.rows.iter().map(row).collect();
            end = Some(page.next - 1);
        }
        if let Some(held) = self.peers.held_for_gateway(leaf, (*upto, PAGE.0), self.journal)? {
            let both = end.unwrap_or(u64::MAX).min(held.next - 1);
            rows.extend(held.rows.iter().map(row));
            rows.retain(|(seq, ..)| *seq <= both);
            end = Some(both);
        }
        if rows.is_empty() && end.is_none() {
            return Ok(true);
        }
        rows.sort_unstable();
        let mut bytes = 0;
        for (count, (seq, own_bytes, is_durable)) in rows.into_iter().enumerate() {
            if !is_durable || count == PAGE.0 || (bytes > 0 && bytes + own_bytes > PAGE.1) {
                return Ok(false);
            }
            let found = self.read_owed(leaf, seq, false)?;
            match found.map(|(message, _)| record::encode_message(&message)) {
                Some(row) if row.len() > BODY_BYTES_MAX - PAGE.1 => {
                    let effect = "a new standby gets no copy of a message that is nearly as large as a frame";
                    self.events.log_limit("BODY_BYTES_MAX", None, effect, self.now);
                }
                row => messages.extend(row),
            }
            *upto = seq;
            bytes += own_bytes;
        }
        *upto = end.unwrap_or(*upto);
        Ok(false)
    }

    /// The rows of the messages and the new cursor are in one batch.
    fn take_copies(
        &mut self,
        from: NodeId,
        leaf: NodeId,
        (upto, is_last): (u64, bool),
        messages: &[Bytes],
    ) -> Result<(), String> {
        self.peers.leaves.fills.asked.remove(&from);
        if let Some(lack) = self.peers.lack_of(leaf).filter(|lack| lack.source == Some(from)) {
            if upto <= lack.after && !is_last {
                self.peers.leaves.wake(self.now); // the source has nothing to send yet
                return Ok(());
            }
            for row in messages {
                let message = record::decode_message(row).map_err(|why| why.to_string())?;
                let origin = message.origin();
                let is_here = lack.is_gap && self.peers.has_got(leaf, origin, self.config.node);
                if let Some(link) = self.peers.leaf_link_mut(leaf).filter(|_| !lack.is_gap) {
                    link.fetched.insert(origin.node, origin.seq);
                }
                let share = self.peers.share_of(leaf);
                if share.is_some_and(|share| share.goes_down(&message.topic))
                    && self.takes_fetched(leaf, &message, is_here)
                {
                    let copy = renumbered(&message, self.journal, self.message_ids);
                    self.enqueue_or_hold((leaf, true), false, &copy);
                }
            }
            if !messages.is_empty() {
                let members = self.peers.all.members.keys().copied();
                self.peers.leaves.standby.postpone(members, leaf, self.message_ids.last());
            }
            if let Some(link) = self.peers.leaf_link_mut(leaf) {
                link.unfetched.remove(&from);
                link.gaps.get_mut(&from).into_iter().for_each(|gap| gap.after = upto);
                if !lack.is_gap || link.filled.is_some_and(|filled| filled.source == lack.source) {
                    link.filled = Some(Lack { after: upto, ..lack });
                }
            }
            self.set_lack(leaf, (!is_last).then_some(Lack { after: upto, ..lack }));
            if is_last && lack.after > 0 && !lack.is_gap {
                let leaf = self.peers.name(leaf);
                let from = self.peers.name(from);
                let text = format!("the earlier messages for leaf {leaf} have come from {from}");
                self.events.log(LogLevel::Info, text);
            }
        }
        self.continue_wait(leaf);
        self.fetch_next(from);
        Ok(())
    }

    pub(super) fn set_lack(&mut self, leaf: NodeId, lack: Option<Lack>) {
        if let Some(link) = self.peers.leaf_link_mut(leaf) {
            let had_source =
                std::mem::replace(&mut link.lack, lack).is_some_and(|it| it.source.is_some());
            self.peers.write_leaf_link(leaf, self.journal);
            if lack.is_none() {
                self.peers.leaves.order.end_fetch(leaf);
            } else if !had_source {
                self.note_waiting(leaf);
            }
        }
    }
}

impl Shard {
    /// A frame of a member.
    pub(in crate::shard::cluster::peers) fn handle_copy_note(
        &mut self,
        from: NodeId,
        note: CopyNote,
    ) -> Result<(), String> {
        if let CopyNote::Passed(all) = note {
            self.peers.take_passed(from, all);
            return Ok(());
        }
        self.peers.leaves.order.sources.insert(from);
        match note {
            CopyNote::Fetch { leaf, after } => self.outboxes().send_copies(from, leaf, after),
            CopyNote::Copies { leaf, upto, is_last, messages } => {
                self.outboxes().take_copies(from, leaf, (upto, is_last), &messages)?;
            }
            CopyNote::AskCursors(leaf) => self.send_cursors(from, leaf),
            CopyNote::Cursors(leaf, cursors) => self.take_cursors(from, leaf, cursors),
            CopyNote::Confirm(leaves) => self.confirm(from, leaves),
            CopyNote::Complete(leaves) => {
                for (leaf, gateway) in leaves {
                    let link = self.peers.leaf_link_mut(leaf);
                    if let Some(link) = link.filter(|link| link.standby_for == Some(from)) {
                        link.is_confirmed = true;
                        if gateway != 0 && std::mem::replace(&mut link.gateway, gateway) != gateway
                        {
                            self.peers.write_leaf_link(leaf, &mut self.journal);
                        }
                        self.peers.leaves.fills.unconfirmed.remove(&leaf);
                    }
                }
            }
            note => self.peers.handle_clearing(from, note, self.now)?,
        }
        Ok(())
    }

    /// A hub that has no living source fetches from the standby that asks.
    fn confirm(&mut self, standby: NodeId, mut leaves: Vec<NodeId>) {
        let forgotten = self.departures.forgotten_nodes(&self.peers, &self.config);
        leaves.retain(|leaf| self.peers.is_leaf(*leaf) && self.peers.standby_for(*leaf).is_none());
        for leaf in &leaves {
            let lack = self.peers.lack_of(*leaf);
            if lack.is_some_and(|lack| lack.source.is_none_or(|it| forgotten.contains(&it))) {
                self.outboxes().set_lack(*leaf, Some(Lack::all_of(Some(standby))));
                self.peers.want_fill(*leaf, self.now);
            }
        }
        leaves.retain(|leaf| self.peers.lack_of(*leaf).is_none());
        if !leaves.is_empty() {
            // The standby may delete its disk after this frame.
            let leaves = leaves.into_iter().map(|leaf| (leaf, self.peers.gateway_of(leaf)));
            let frame = PeerFrame::CopyNote(CopyNote::Complete(leaves.collect()));
            self.journal.hold(AfterSync::Peer(standby, frame));
        }
    }
}
