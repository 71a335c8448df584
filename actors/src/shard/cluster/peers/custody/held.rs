//! Held messages: the outbox of a store that is lost. Its filters stay in force, so later messages are held too.
//!
//! Each held message has an entry in memory, so their number has a limit of its own. Held messages never hold up a publisher: the oldest message makes room.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use outpost_membership::interest::PeerInterest;
use outpost_membership::{EVENT_SHARES_MAX, EventTarget, Interest, PeerFrame, TopicId};
use outpost_model::{Message, NodeId, QoS};
use outpost_store::Space;

use crate::channel::Recipient;
use crate::ledger::DropReason;
use crate::ledger::Ledger;
use crate::record::{self, FormerRecord, OutboxRecord, PartKind, SessionPart, WantedRecord};
use crate::shard::cluster::peers::custody::{RETRY_MS, STEP_MESSAGES, address_of};
use crate::shard::cluster::peers::outbox::{outbox_key, outbox_record, target_of};
use crate::shard::{Peers, Shard, ShardJournal};

/// Pause of work that waits for the next sync.
pub(super) const SYNC_RETRY_MS: u64 = 20;

pub(super) const HELD_LIMIT: &str = "limits.outbox_messages_max or outbox_bytes_max";

/// The lost store of one node. Several lost stores of the same node share one.
#[derive(Debug, Default)]
pub(super) struct FormerStore {
    pub(super) record: FormerRecord,
    /// When the messages are dropped, by the monotonic clock.
    pub(super) until_ms: u64,
    /// The durable filters of the store.
    pub(super) interest: PeerInterest,
    /// Clients with a session in the store that have not requested their messages yet. Each has the number after which
    /// its messages begin, see [`FormerRecord::after`].
    pub(super) clients: BTreeMap<String, u64>,
    /// The filters that clients have been served. These clients get new messages directly.
    pub(super) served: PeerInterest,
    pub(super) held: BTreeMap<u64, Held>,
    pub(super) bytes: u64,
    /// Messages that a receiver has got. They stay for other receivers, and the ledger has them as delivered.
    pub(super) taken: BTreeSet<u64>,
    /// Messages that are not in the tables below yet, because their topic has to be read from disk.
    pub(super) unindexed: BTreeSet<u64>,
    /// Messages for ordinary subscribers.
    pub(super) by_topic: BTreeSet<(ByteString, u64)>,
    pub(super) by_group: BTreeSet<(String, u64)>,
    /// Deliveries of sessions that were on their way to the store.
    pub(super) by_client: BTreeSet<(String, u64)>,
}

#[derive(Debug, Clone)]
pub(super) struct Held {
    pub(super) bytes: u32,
    pub(super) topic_id: TopicId,
    /// Absent until the message is indexed.
    pub(super) topic: Option<ByteString>,
    pub(super) target: Option<Arc<EventTarget>>,
    /// The batch after which the message can be read.
    pub(super) mark: u32,
}

impl Held {
    /// The delivery of a session that this message is.
    pub(super) fn delivery(&self) -> Option<SessionPart> {
        let part = self.target.as_ref()?.session.as_ref()?;
        let part: SessionPart = record::decode("session part", part).ok()?;
        matches!(part.kind, PartKind::Delivery { .. }).then_some(part)
    }

    pub(super) fn is_part(&self) -> bool {
        self.target.as_ref().is_some_and(|target| target.session.is_some())
    }

    pub(super) fn groups(&self) -> &[String] {
        self.target.as_ref().map_or(&[], |target| &target.groups)
    }
}

impl FormerStore {
    /// Messages that no receiver has taken.
    pub(super) fn waiting(&self) -> u64 {
        (self.held.len() - self.taken.len()) as u64
    }

    pub(super) fn note_served(&mut self, wanted: &[WantedRecord]) {
        for WantedRecord { filter, .. } in wanted.iter().filter(|one| one.after == u64::MAX) {
            let interest = Interest { pattern: filter.clone(), durable: true, live: false };
            // Above the limit of filters, spare copies count as waiting.
            _ = self.served.apply(&PeerFrame::InterestAdd(vec![interest]));
        }
    }

    /// A forgotten store gets new messages only while one of its clients has not come back.
    fn collects(&self) -> bool {
        !self.record.is_forgotten || !self.clients.is_empty()
    }

    fn insert(&mut self, seq: u64, held: Held, is_taken: bool) {
        self.bytes += u64::from(held.bytes);
        self.taken.extend(is_taken.then_some(seq));
        self.held.insert(seq, held);
        self.unindexed.insert(seq);
    }

    fn index(&mut self, seq: u64, topic: &str) {
        let Some(held) = self.held.get_mut(&seq).filter(|_| self.unindexed.remove(&seq)) else {
            return;
        };
        // Copied once for each topic: the name of a message keeps its whole packet in memory.
        let topic = ByteString::from(topic);
        let known = self.by_topic.range((topic.clone(), 0)..).next().map(|(name, _)| name);
        let topic = known.filter(|name| **name == topic).cloned().unwrap_or(topic);
        let is_plain = held.target.as_ref().is_none_or(|target| {
            !held.is_part() && target.hops == 0 && self.interest.wants(&topic).is_some()
        });
        self.by_topic.extend(is_plain.then(|| (topic.clone(), seq)));
        self.by_group.extend(held.groups().iter().map(|group| (group.clone(), seq)));
        let delivery = held.delivery().filter(|_| !self.taken.contains(&seq));
        self.by_client.extend(delivery.map(|part| (part.client_id, seq)));
        held.topic = Some(topic);
    }

    /// Returns the message, and whether a receiver had taken it.
    fn remove(&mut self, seq: u64) -> Option<(Held, bool)> {
        let held = self.held.remove(&seq)?;
        self.bytes -= u64::from(held.bytes);
        self.unindexed.remove(&seq);
        if let Some(topic) = &held.topic {
            self.by_topic.remove(&(topic.clone(), seq));
        }
        for group in held.groups() {
            self.by_group.remove(&(group.clone(), seq));
        }
        if let Some(part) = held.delivery() {
            self.by_client.remove(&(part.client_id, seq));
        }
        Some((held, self.taken.remove(&seq)))
    }
}

/// The key of the outbox, and one byte more.
fn held_key(node: NodeId, seq: u64) -> Vec<u8> {
    [outbox_key(node, seq), vec![1]].concat()
}

impl Peers {
    /// Adds the former stores that want a topic to its recipients. `has_member`: whether a share group has a member at any
    /// node.
    pub(crate) fn former_recipients(
        &self,
        topic: &str,
        has_member: impl Fn(&str) -> bool,
    ) -> Vec<Recipient> {
        let (mut found, mut served) = (Vec::new(), BTreeSet::new());
        let of_members =
            self.custody.former.iter().filter(|it| self.former_gateway(*it.0).is_none());
        for (node, former) in of_members.filter(|(_, it)| it.collects()) {
            let mut groups = Vec::new();
            former.interest.shares(topic, |name, _| {
                if !has_member(name) && groups.len() < EVENT_SHARES_MAX && served.insert(name) {
                    groups.push(name.to_string());
                }
            });
            let target = (!groups.is_empty())
                .then(|| Arc::new(EventTarget { groups, ..EventTarget::default() }));
            if target.is_some() || former.interest.wants(topic).is_some() {
                found.push(Recipient::Peer { peer: address_of(*node), durable: true, target });
            }
        }
        found
    }

    pub(super) fn write_held(&self, node: NodeId, seq: u64, journal: &mut ShardJournal) {
        let Some(former) = self.custody.former.get(&node) else { return };
        let Some(held) = former.held.get(&seq) else { return };
        let record = outbox_record(held.bytes, held.topic_id, held.target.as_deref());
        let taken = former.taken.contains(&seq).then_some(true);
        let row = record::encode(&OutboxRecord { taken, ..record });
        journal.put(Space::Outbox, held_key(node, seq), row);
    }

    /// A receiver has got a held message.
    pub(super) fn mark_taken(
        &mut self,
        node: NodeId,
        seq: u64,
        journal: &mut ShardJournal,
        ledger: &mut Ledger,
    ) {
        let former = self.custody.former.get_mut(&node);
        if former.is_some_and(|it| it.held.contains_key(&seq) && it.taken.insert(seq)) {
            ledger.delivered += 1;
            self.write_held(node, seq, journal);
        }
    }

    /// Removes a held message and its row. The caller settles the ledger and the body.
    pub(super) fn remove_held(
        &mut self,
        node: NodeId,
        seq: u64,
        journal: &mut ShardJournal,
    ) -> Option<(Held, bool)> {
        let removed = self.custody.former.get_mut(&node)?.remove(seq)?;
        journal.delete(Space::Outbox, held_key(node, seq));
        Some(removed)
    }
}

impl Shard {
    /// Holds a new message for a former store.
    pub(crate) fn hold_new(
        &mut self,
        node: NodeId,
        target: Option<Arc<EventTarget>>,
        message: &Message,
    ) {
        if message.qos == QoS::AtMostOnce {
            return;
        }
        // If the node's present store or a client of the lost store gets the message too, this copy is a spare.
        let present = self.peers.get(node).filter(|peer| peer.interest_received);
        let served = self.peers.custody.former.get(&node).map(|former| &former.served);
        let mut others = present.map(|peer| &peer.interest).into_iter().chain(served);
        let is_taken = target.is_none() && others.any(|it| it.wants(&message.topic) == Some(true));
        let held = Held {
            bytes: message.cost_bytes() as u32,
            topic_id: TopicId::of(&message.topic),
            topic: None,
            target,
            mark: self.journal.mark(),
        };
        self.ledger.owed += 1;
        self.journal.need_body(message);
        self.hold(node, message.id.seq, held, is_taken);
        if let Some(former) = self.peers.custody.former.get_mut(&node) {
            former.index(message.id.seq, &message.topic);
        }
        self.trim_held(node);
    }

    /// Holds a message that is owed, and whose body is counted.
    pub(super) fn hold(&mut self, node: NodeId, seq: u64, held: Held, is_taken: bool) {
        let Some(former) = self.peers.custody.former.get_mut(&node) else { return };
        if former.held.contains_key(&seq) {
            // It waited for two stores of the node.
            self.ledger.delivered += 1;
            return self.journal.release_body(self.peers.own_message(seq, &self.config));
        }
        let has_groups = !held.groups().is_empty();
        former.insert(seq, held, is_taken);
        self.ledger.delivered += u64::from(is_taken);
        self.peers.write_held(node, seq, &mut self.journal);
        if has_groups {
            self.peers.wake_custody(RETRY_MS, self.now);
        }
    }

    /// Ends a held message. If no receiver has taken it, it is dropped for the reason, or delivered without one.
    pub(super) fn end_held(&mut self, node: NodeId, seq: u64, why: Option<DropReason>) {
        let Some((_, is_taken)) = self.peers.remove_held(node, seq, &mut self.journal) else {
            return;
        };
        match why {
            _ if is_taken => {}
            Some(why) => self.ledger.drop(why, 1),
            None => self.ledger.delivered += 1,
        }
        self.journal.release_body(self.peers.own_message(seq, &self.config));
    }

    /// Keeps the held messages within the limits of an outbox. Messages that a receiver has taken go first.
    pub(super) fn trim_held(&mut self, node: NodeId) {
        let mut limits = self.config.outbox_limits();
        limits.messages = limits.messages.min(self.config.held_messages_max);
        while let Some(former) = self.peers.custody.former.get(&node)
            && (former.held.len() as u64 > limits.messages || former.bytes > limits.bytes)
            && let Some(&seq) = former.taken.first().or(former.held.keys().next())
        {
            let effect = format!(
                "the oldest messages for the lost store of {} are dropped",
                former.record.name
            );
            self.events.log_limit(HELD_LIMIT, None, &effect, self.now);
            self.end_held(node, seq, Some(DropReason::OutboxFull));
        }
    }

    /// Reads the topics of some held messages.
    pub(super) fn index_held(&mut self, node: NodeId) {
        for _ in 0..STEP_MESSAGES {
            let former = self.peers.custody.former.get(&node);
            let Some(&seq) = former.and_then(|former| former.unindexed.first()) else { return };
            let message = match self.read_held(node, seq) {
                Ok(Some(message)) => message,
                Ok(None) => continue,
                Err(after_ms) => return self.peers.wake_custody(after_ms, self.now),
            };
            if let Some(former) = self.peers.custody.former.get_mut(&node) {
                former.index(seq, &message.topic);
            }
        }
        self.peers.wake_custody(0, self.now);
    }

    /// Reads a held message. A damaged one is dropped.
    ///
    /// # Errors
    /// The milliseconds after which to try again.
    pub(super) fn read_held(
        &mut self,
        node: NodeId,
        seq: u64,
    ) -> Result<Option<Arc<Message>>, u64> {
        let former = self.peers.custody.former.get(&node);
        let Some(held) = former.and_then(|former| former.held.get(&seq)) else { return Ok(None) };
        if !self.journal.is_synced(held.mark) {
            return Err(SYNC_RETRY_MS);
        }
        let found = self.read_owed(node, seq, false).map_err(|_| RETRY_MS)?;
        if found.is_none() {
            self.end_held(node, seq, Some(DropReason::Damaged));
        }
        Ok(found.map(|(message, _)| message))
    }

    /// At start: the row of a held message.
    pub(crate) fn recover_held_row(&mut self, node: NodeId, seq: u64, row: &[u8]) -> Option<()> {
        let record: OutboxRecord = record::decode("held message", row).ok()?;
        let is_taken = record.taken == Some(true);
        let held = Held {
            bytes: record.bytes.unwrap_or(0),
            topic_id: record.topic.map_or(TopicId::UNKNOWN, TopicId),
            topic: None,
            target: target_of(record),
            mark: 0,
        };
        self.peers.former_mut(node, self.now).insert(seq, held, is_taken);
        self.ledger.owed += u64::from(!is_taken);
        self.journal.count_body(self.peers.own_message(seq, &self.config));
        Some(())
    }
}
