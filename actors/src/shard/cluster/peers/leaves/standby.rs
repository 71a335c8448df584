//! A standby keeps an outbox for the leaves of other hubs, so it can take over a leaf without anything from the leaf's hub.
//!
//! Members send all of `down` to hub and standby alike. The standby asks the hub whether the leaves have got their messages, and
//! then deletes its copies. An idle fleet costs no frames.

use std::collections::{BTreeMap, BTreeSet};

use outpost_membership::PeerFrame;
use outpost_membership::leaf::{CustodyNote, NOTE_LEAVES};
use outpost_model::{MessageId, NodeId, Now};

use crate::shard::{Peers, Shard};

/// A hub waits no longer for a message that a standby has named. A full outbox at the sender may have dropped that message.
const SENDER_WAIT_MS: u64 = 600_000;

/// Copies that are deleted in one turn. Higher: a turn takes longer.
const STEP_COPIES: usize = 8_192;

#[derive(Debug, Default)]
pub(super) struct Standby {
    /// At a standby: the next question for each hub.
    unasked: BTreeMap<NodeId, Question>,
    /// At a standby: the number up to which each leaf's copies are still to be deleted.
    cleared: BTreeMap<NodeId, u64>,
    /// At a hub: the oldest question of each standby, and all its later ones as one.
    asked: BTreeMap<NodeId, Vec<Question>>,
    /// At a hub, by standby and leaf: the standby's number, and the hub's number that the leaf must pass. The oldest pair and the
    /// newest are kept, so a leaf with a lasting backlog is cleared in steps.
    open: BTreeMap<(NodeId, NodeId), Vec<(u64, u64)>>,
}

#[derive(Debug, Default)]
struct Question {
    upto: u64,
    senders: BTreeMap<NodeId, u64>,
    leaves: BTreeSet<NodeId>,
    since_ms: u64,
}

impl Standby {
    pub(super) fn has_work(&self) -> bool {
        let Self { unasked, cleared, asked, open } = self;
        !(unasked.is_empty() && cleared.is_empty() && asked.is_empty() && open.is_empty())
    }

    pub(super) fn is_clearing(&self) -> bool {
        !self.cleared.is_empty()
    }
}

impl Peers {
    /// The hub of a leaf for which this node is a standby.
    pub(crate) fn standby_for(&self, leaf: NodeId) -> Option<NodeId> {
        self.leaf_link(leaf)?.standby_for
    }

    /// Notes a copy for the next question to the leaf's hub. `sent` is the message as it came from a member.
    pub(in crate::shard::cluster::peers) fn note_copy(
        &mut self,
        leaf: NodeId,
        sent: Option<MessageId>,
        now: Now,
    ) {
        let Some(hub) = self.standby_for(leaf) else { return };
        self.want_confirmation(leaf);
        let question = self.leaves.standby.unasked.entry(hub).or_default();
        question.leaves.insert(leaf);
        if let Some(MessageId { node, seq }) = sent {
            question.senders.insert(node, seq);
        }
        self.leaves.wake(now);
    }

    /// A link to a member has begun. Questions and answers may have been lost with the last link.
    pub(in crate::shard::cluster::peers) fn ask_again(&mut self, member: NodeId, now: Now) {
        self.fill_again(member, now);
        let waiting = self.all.outer.iter().filter(|(_, peer)| peer.owed() > 0).map(|(id, _)| *id);
        for leaf in waiting.filter(|id| self.standby_for(*id) == Some(member)).collect::<Vec<_>>() {
            self.note_copy(leaf, None, now);
        }
    }

    /// The question of a standby, or the answer of a hub.
    pub(super) fn handle_clearing(
        &mut self,
        from: NodeId,
        note: CustodyNote,
        now: Now,
    ) -> Result<(), String> {
        match note {
            CustodyNote::Ask { upto, senders, mut leaves } => {
                leaves.retain(|leaf| self.is_leaf(*leaf));
                let senders: Vec<_> =
                    senders.into_iter().filter(|it| self.contains(it.0)).collect();
                let questions = self.leaves.standby.asked.entry(from).or_default();
                if questions.len() < 2 {
                    questions.push(Question { since_ms: now.mono_ms, ..Question::default() });
                }
                let last = questions.last_mut().expect("there is one now");
                last.upto = upto;
                last.senders.extend(senders);
                last.leaves.extend(leaves);
            }
            CustodyNote::Cleared { upto, mut leaves } => {
                leaves.retain(|leaf| self.standby_for(*leaf) == Some(from));
                self.leaves.standby.cleared.extend(leaves.into_iter().map(|leaf| (leaf, upto)));
            }
            _ => return Err("a frame for a hub or a leaf; the peer is a member".to_owned()),
        }
        self.leaves.wake(now);
        Ok(())
    }

    /// Whether this hub has the messages that a standby has named. A member without a link has them on its own disk.
    fn has_all_of(&self, question: &Question, now: Now) -> bool {
        let lacks = |(id, seq): (&NodeId, &u64)| {
            self.get(*id).is_some_and(|peer| peer.is_up() && peer.record.events_seen < *seq)
        };
        now.mono_ms > question.since_ms + SENDER_WAIT_MS || !question.senders.iter().any(lacks)
    }

    /// Whether a leaf has got all that this hub had for the leaf up to a number. The outbox of a rebuilt hub is empty too, so
    /// only a leaf that has linked here since the start counts.
    fn has_delivered(&self, leaf: NodeId, upto: u64) -> bool {
        let has_linked = self.leaf_link(leaf).is_some_and(|link| link.has_linked);
        has_linked
            && !self.holds_upto(leaf, upto)
            && self.all.get(&leaf).is_some_and(|peer| !peer.owes_upto(upto))
    }
}

impl Shard {
    /// One step as a standby and as a hub.
    pub(super) fn standby_timeout(&mut self) {
        self.delete_cleared();
        self.ask_hubs();
        self.answer_standbys();
    }

    fn ask_hubs(&mut self) {
        let upto = self.message_ids.last();
        for (hub, question) in std::mem::take(&mut self.peers.leaves.standby.unasked) {
            let senders: Vec<_> = question.senders.into_iter().take(NOTE_LEAVES).collect();
            for leaves in Vec::from_iter(question.leaves).chunks(NOTE_LEAVES) {
                let ask =
                    CustodyNote::Ask { upto, senders: senders.clone(), leaves: leaves.into() };
                self.peers.send_to_peer(hub, PeerFrame::Custody(ask), &mut self.events);
            }
        }
    }

    fn answer_standbys(&mut self) {
        let mut asked = std::mem::take(&mut self.peers.leaves.standby.asked);
        let mut open = std::mem::take(&mut self.peers.leaves.standby.open);
        let (peers, last) = (&self.peers, self.message_ids.last());
        // A standby asks again on its next link.
        asked.retain(|standby, questions| {
            while questions.first().is_some_and(|first| peers.has_all_of(first, self.now)) {
                let Question { upto, leaves, .. } = questions.remove(0);
                for leaf in leaves {
                    let pairs = open.entry((*standby, leaf)).or_default();
                    pairs.truncate(1);
                    pairs.push((upto, last));
                }
            }
            !questions.is_empty() && peers.is_linked(*standby)
        });
        let mut answers = BTreeMap::<(NodeId, u64), Vec<NodeId>>::new();
        open.retain(|&(standby, leaf), pairs| {
            let is_source = peers.lack_of(leaf).is_some_and(|lack| lack.source == Some(standby));
            let is_passed = |(_, own): &(u64, u64)| !is_source && peers.has_delivered(leaf, *own);
            let passed = pairs.partition_point(is_passed);
            if let Some((upto, _)) = pairs.drain(..passed).next_back() {
                answers.entry((standby, upto)).or_default().push(leaf);
            }
            !pairs.is_empty() && peers.is_linked(standby) && peers.is_leaf(leaf)
        });
        for ((standby, upto), leaves) in answers {
            for leaves in leaves.chunks(NOTE_LEAVES) {
                let cleared = CustodyNote::Cleared { upto, leaves: leaves.into() };
                peers.send_to_peer(standby, PeerFrame::Custody(cleared), &mut self.events);
            }
        }
        (self.peers.leaves.standby.asked, self.peers.leaves.standby.open) = (asked, open);
    }

    fn delete_cleared(&mut self) {
        let mut deleted = 0;
        while deleted < STEP_COPIES
            && let Some((leaf, upto)) = self.peers.leaves.standby.cleared.pop_first()
        {
            if self.peers.standby_for(leaf).is_none() {
                continue;
            }
            let count = self.remove_acked(leaf, upto);
            self.refill_outbox(leaf);
            deleted += count;
            if self.peers.all.get(&leaf).is_some_and(|peer| peer.owes_upto(upto)) {
                if count > 0 {
                    self.peers.leaves.standby.cleared.insert(leaf, upto);
                } else {
                    self.peers.note_copy(leaf, None, self.now); // the rows are not synced yet
                }
            }
        }
    }
}
