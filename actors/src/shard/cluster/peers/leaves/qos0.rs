//! At a leaf with `cluster.keep_qos0`: QoS 0 messages outlast a cut.
//!
//! On a working link they travel as always, and cost no write. They stay in memory until the hub confirms them, because a cut is
//! noticed late. Without a link they wait in the outbox, and do not hurry the next sync.

use std::collections::VecDeque;

use bytes::Bytes;
use outpost_membership::TopicId;
use outpost_model::{Message, NodeId};

use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Outboxes, Peers, ShardJournal};

/// Bytes of QoS 0 messages that a leaf remembers until its hub confirms them. Lower: a busy site loses the first readings of a
/// cut, before it notices the cut; higher: more memory. Metric: `outpost_peers_leaf_copies_given_up_total`.
pub const UNCONFIRMED_BYTES_MAX: usize = 2 << 20;

/// QoS 0 messages that share one sync while there is no link.
const UNHURRIED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct KeptQos0 {
    unconfirmed: VecDeque<Message>,
    bytes: usize,
    /// Rows of the outbox whose sync is not awaited yet.
    unhurried: Vec<u64>,
}

impl Peers {
    pub(in crate::shard::cluster::peers) fn note_unconfirmed(&mut self, sent: &Message) {
        if !self.leaves.copies.hub_releases {
            return;
        }
        // Copied, because a reference would keep the whole read buffer of a connection in memory.
        let (topic, payload) = ((*sent.topic).into(), Bytes::copy_from_slice(&sent.payload));
        let kept = &mut self.leaves.qos0;
        kept.bytes += sent.cost_bytes();
        kept.unconfirmed.push_back(Message { topic, payload, ..sent.clone() });
        while kept.bytes > UNCONFIRMED_BYTES_MAX
            && let Some(oldest) = kept.unconfirmed.pop_front()
        {
            kept.bytes -= oldest.cost_bytes();
            self.leaves.totals.copies_given_up += 1;
        }
    }

    pub(super) fn confirm_qos0(&mut self, upto: u64) {
        let kept = &mut self.leaves.qos0;
        while let Some(sent) = kept.unconfirmed.pop_front_if(|sent| sent.id.seq <= upto) {
            kept.bytes -= sent.cost_bytes();
        }
    }

    pub(in crate::shard::cluster::peers) fn note_unhurried(
        &mut self,
        seq: u64,
        journal: &mut ShardJournal,
    ) {
        self.leaves.qos0.unhurried.push(seq);
        if self.leaves.qos0.unhurried.len() >= UNHURRIED {
            self.hurry_qos0(journal);
        }
    }

    pub(super) fn hurry_qos0(&mut self, journal: &mut ShardJournal) {
        let Some(peer) = self.hub() else { return self.leaves.qos0.unhurried.clear() };
        for seq in self.leaves.qos0.unhurried.drain(..) {
            journal.hold_for_reading(AfterSync::Outbox { peer, seq });
        }
    }
}

impl Outboxes<'_> {
    /// Whether a QoS 0 message for a peer goes into the outbox.
    pub(in crate::shard::cluster::peers) fn keeps_qos0_for(
        &mut self,
        id: NodeId,
        message: &Message,
    ) -> bool {
        let is_to_hub = self.config.keeps_qos0 && self.peers.hub() == Some(id);
        let Some(hub) = self.peers.all.get(&id).filter(|_| is_to_hub) else { return false };
        let must_wait = !hub.phase.has_received_hello()
            || (hub.owed() > 0 && hub.owes(TopicId::of(&message.topic), u64::MAX, self.journal));
        if !must_wait {
            return false;
        }
        if self.journal.stalled().is_some() {
            // A row for each drop would pile up in memory, so the count is written when the store resumes.
            if !hub.is_up() {
                self.peers.count_drop_in_memory(id);
            }
            return false;
        }
        // The other half is for messages that were acknowledged.
        let limits = self.config.outbox_limits();
        let has_room =
            hub.quota.messages() < limits.messages / 2 && hub.quota.bytes() < limits.bytes / 2;
        if !has_room {
            // On a link, the message goes out at once instead.
            if !hub.is_up() {
                self.peers.count_leaf_drop(id, self.journal);
            }
            let limit = "half of limits.outbox_messages_max or outbox_bytes_max";
            self.events.log_limit(
                limit,
                None,
                "QoS 0 messages no longer wait for the hub",
                self.now,
            );
        }
        has_room
    }

    /// The link to the hub has ended. The hub recognizes the messages that it has got after all.
    pub(super) fn queue_unconfirmed(&mut self, hub: NodeId) {
        self.peers.leaves.qos0.bytes = 0;
        for sent in std::mem::take(&mut self.peers.leaves.qos0.unconfirmed) {
            let copy = self.message_ids.renumbered(&sent, self.journal);
            self.enqueue_peer(hub, true, None, false, copy);
        }
    }
}
