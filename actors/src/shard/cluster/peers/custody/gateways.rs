//! At a hub: the messages for a gateway that was replaced wait until the devices subscribe at the new gateway.
//!
//! The new gateway has no sessions, and would drop them. They are held like the messages for the lost store of a member, and go
//! back into the leaf's outbox when one of its filters matches.

use std::ops::Bound;

use bytes::Bytes;
use outpost_model::{Message, NodeId, Now, QoS};
use outpost_store::Space;

use crate::record;
use crate::shard::cluster::peers::custody::held::FormerStore;
use crate::shard::cluster::peers::custody::stores::{FILTER, RECORD, row_key};
use crate::shard::cluster::peers::custody::{HELD_MS_MAX, RETRY_MS, STEP_MESSAGES};
use crate::shard::{LogLevel, Peers, Shard, ShardJournal};

impl Peers {
    /// A member that has become a leaf has a former store too, which is that of a forgotten node.
    pub(super) fn former_gateway(&self, leaf: NodeId) -> Option<&FormerStore> {
        self.custody.former.get(&leaf).filter(|it| !it.record.is_forgotten && self.is_leaf(leaf))
    }

    pub(in crate::shard::cluster::peers) fn has_former_gateway(&self, leaf: NodeId) -> bool {
        self.former_gateway(leaf).is_some()
    }

    /// Whether a device of the replaced gateway had subscribed to a topic. A former standby knows that only from the held messages.
    pub(in crate::shard::cluster::peers) fn was_wanted(&self, leaf: NodeId, topic: &str) -> bool {
        self.former_gateway(leaf).is_some_and(|former| {
            let of_topic = (topic.into(), 0)..=(topic.into(), u64::MAX);
            let mut found = former.interest.wants(topic).is_some()
                || !former.unindexed.is_empty()
                || former.by_topic.range(of_topic).next().is_some();
            former.interest.shares(topic, |_, _| found = true);
            found
        })
    }

    /// Whether a new message is held: no device has subscribed again, or earlier messages of the topic are still held.
    pub(in crate::shard::cluster::peers) fn holds_for_gateway(
        &self,
        leaf: NodeId,
        message: &Message,
    ) -> bool {
        let Some(former) = self.former_gateway(leaf) else { return false };
        let topic = &message.topic;
        let mut earlier = former.by_topic.range((topic.clone(), 0)..=(topic.clone(), u64::MAX));
        message.qos > QoS::AtMostOnce
            && self.standby_for(leaf).is_none()
            && (!former.unindexed.is_empty()
                || earlier.next().is_some()
                || !self.has_subscribed(leaf, topic))
    }

    /// The filters or the link of a leaf have changed.
    pub(in crate::shard::cluster::peers) fn wake_gateway(&mut self, leaf: NodeId, now: Now) {
        if self.former_gateway(leaf).is_some_and(|former| !former.held.is_empty()) {
            self.wake_custody(0, now);
        }
    }

    /// Whether a message up to this number is still held.
    pub(in crate::shard::cluster::peers) fn holds_upto(&self, leaf: NodeId, upto: u64) -> bool {
        self.former_gateway(leaf).is_some_and(|it| it.held.range(..=upto).next().is_some())
    }

    /// The held messages behind a number: the number and the bytes of each, and whether the message is on disk.
    pub(in crate::shard::cluster::peers) fn held_for_gateway(
        &self,
        leaf: NodeId,
        after: u64,
        journal: &ShardJournal,
    ) -> impl Iterator<Item = (u64, usize, bool)> {
        let behind = (Bound::Excluded(after), Bound::Unbounded);
        let held = self.former_gateway(leaf).into_iter().flat_map(move |it| it.held.range(behind));
        held.map(|(seq, held)| (*seq, held.bytes as usize, journal.is_synced(held.mark)))
    }

    fn has_subscribed(&self, leaf: NodeId, topic: &str) -> bool {
        let peer = self.all.get(&leaf).filter(|peer| peer.interest_received);
        peer.is_some_and(|peer| peer.leaf_wants(topic).is_some())
    }
}

impl Shard {
    /// A leaf has come with a new store.
    pub(in crate::shard::cluster::peers) fn hold_for_gateway(&mut self, id: NodeId) {
        let rows = self.config.held_messages_max.try_into().unwrap_or(usize::MAX);
        self.load_tail(id, rows..=rows);
        let filters = self.peers.all.get(&id).map(|peer| peer.interest.durable_filters());
        let (name, now) = (self.peers.name(id), self.now);
        let former = self.peers.former_mut(id, now);
        (former.record.name, former.record.since_ms) = (name.clone(), now.wall_ms);
        (former.record.is_forgotten, former.until_ms) = (false, now.mono_ms + HELD_MS_MAX);
        self.journal.put(Space::Peers, row_key(id, RECORD, ""), record::encode(&former.record));
        for filter in filters.into_iter().flatten() {
            self.journal.put(Space::Peers, row_key(id, FILTER, &filter), Bytes::new());
            self.peers.add_former_filter(id, &filter, &mut self.journal, &mut self.events, now);
        }
        for owed in self.take_owed(id, |_| true) {
            self.hold_owed(id, &owed, false);
        }
        self.router.receivers_changed();
        let text = format!(
            "leaf {name} has a new store; {} messages wait for {} hours until its devices subscribe again",
            self.peers.held_for(id),
            HELD_MS_MAX / 3_600_000
        );
        self.events.log(LogLevel::Info, text);
    }

    /// Moves some held messages that the new gateway wants into its outbox.
    pub(super) fn serve_gateway(&mut self, leaf: NodeId) {
        let Some(former) = self.peers.former_gateway(leaf).filter(|it| it.unindexed.is_empty())
        else {
            return;
        };
        let (mut due, mut from) = (Vec::new(), Bound::Unbounded);
        while let Some((topic, _)) = former.by_topic.range((from, Bound::Unbounded)).next() {
            let last = (topic.clone(), u64::MAX);
            // A standby keeps all messages as copies, and the new hub holds them.
            if self.peers.standby_for(leaf).is_some() || self.peers.has_subscribed(leaf, topic) {
                let of_topic = former.by_topic.range((topic.clone(), 0)..=last.clone());
                due.extend(of_topic.take(STEP_MESSAGES).map(|(_, seq)| *seq));
            }
            from = Bound::Excluded(last);
        }
        due.sort_unstable();
        let has_more = due.len() >= STEP_MESSAGES;
        for seq in due.into_iter().take(STEP_MESSAGES) {
            if self.peers.all.get(&leaf).is_some_and(|peer| peer.quota.is_full()) {
                return self.peers.wake_custody(RETRY_MS, self.now);
            }
            match self.read_held(leaf, seq) {
                Ok(Some(message)) => {
                    let copy = self.message_ids.renumbered(&message, &mut self.journal);
                    self.enqueue_peer(leaf, true, None, false, copy);
                    self.peers.note_copy(leaf, self.now);
                    self.peers.custody.handed_over += 1;
                    self.end_held(leaf, seq, None);
                }
                Ok(None) => {}
                Err(after_ms) => return self.peers.wake_custody(after_ms, self.now),
            }
        }
        if has_more {
            self.peers.wake_custody(0, self.now);
        }
    }

    /// The leaf is removed.
    pub(in crate::shard::cluster::peers) fn end_former_gateway(&mut self, leaf: NodeId) {
        if self.peers.former_gateway(leaf).is_some() {
            self.peers.former_mut(leaf, self.now).until_ms = 0;
            self.expire_former(leaf);
        }
    }
}
