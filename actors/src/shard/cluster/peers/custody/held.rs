//! Held messages: the outbox of a store that is lost. Its filters stay in force while it collects, so later messages are held
//! too.
//!
//! The messages are a [`Tail`], so they stay on disk, within the limits of an outbox. They never hold up a publisher: taken
//! messages make room first, and then the oldest ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use outpost_membership::interest::PeerInterest;
use outpost_membership::{EVENT_SHARES_MAX, EventTarget, Interest, PeerFrame, TopicId};
use outpost_model::{Message, NodeId, Now, QoS};
use outpost_mqtt::window::SendProgress;
use outpost_store::Space;

use crate::channel::Recipient;
use crate::ledger::{DropReason, Ledger};
use crate::record::{self, FormerRecord, PartKind, SessionPart, WantedRecord};
use crate::shard::base::disk_queue::DiskQueue;
use crate::shard::cluster::peers::custody::contents::{Contents, Search};
use crate::shard::cluster::peers::custody::{Loss, RETRY_MS, STEP_MESSAGES, address_of};
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::cluster::peers::tail::{Page, Tail};
use crate::shard::cluster::takeover::receipts::needs_receipt;
use crate::shard::{Outboxes, Peers, ShardConfig, ShardJournal};

/// Divisor of the memory budget that gives the room for the names of held topics and clients. If a name finds no room, searches
/// read all messages.
const NAMES_SHARE: u64 = 16;

/// Pause of work that waits for the next sync.
pub(super) const SYNC_RETRY_MS: u64 = 20;

/// The name of the limit of held messages, for the log.
const HELD_LIMIT: &str = "limits.outbox_messages_max or outbox_bytes_max";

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
    /// The held messages.
    pub(super) queue: Tail,
    pub(super) contents: Contents,
    /// No taken message has a lower number.
    pub(super) taken_from: u64,
    /// The numbers and topics of taken messages that were dropped since the last step. Absent clients may have lacked them.
    pub(super) dropped_taken: Vec<(u64, ByteString)>,
    /// For a replaced gateway: the messages up to this number that its devices want have left.
    pub(super) offered: u64,
    /// The search for further ones, and the number up to which it goes.
    pub(super) offering: Option<(Search, u64)>,
}

impl Owed {
    /// The part of a moving session that this message carries, if that part is a delivery.
    pub(super) fn delivery(&self) -> Option<SessionPart> {
        let part = self.target.as_ref()?.session.as_ref()?;
        let part: SessionPart = record::decode("session part", part).ok()?;
        matches!(part.kind, PartKind::Delivery { .. }).then_some(part)
    }

    /// That delivery, if it is for this client and may be served. The node's present store has got a taken one too, and may have
    /// dropped it for lack of the session. So a taken one is served if the receipts would recognize a repeat.
    pub(super) fn delivery_for(&self, client_id: &str) -> Option<SessionPart> {
        let mut part = self.delivery().filter(|part| part.client_id == client_id)?;
        if self.is_taken
            && let PartKind::Delivery { seq, record } = &mut part.kind
        {
            *seq = 0;
            if !needs_receipt(record) || record.progress() != SendProgress::Unsent {
                return None;
            }
        }
        Some(part)
    }

    /// The share groups that this message is for.
    pub(super) fn groups(&self) -> &[String] {
        self.target.as_ref().map_or(&[], |target| &target.groups)
    }
}

impl FormerStore {
    /// Messages that no receiver has taken.
    pub(super) fn waiting(&self) -> u64 {
        self.queue.head.messages.saturating_sub(self.queue.head.taken)
    }

    /// Notes the filters of a request that have got all their held messages.
    pub(super) fn note_served(&mut self, wanted: &[WantedRecord]) {
        for WantedRecord { filter, .. } in wanted.iter().filter(|one| one.after == u64::MAX) {
            let interest = Interest { pattern: filter.clone(), durable: true, live: false };
            // Above the limit of filters, spare copies count as waiting.
            _ = self.served.apply(&PeerFrame::InterestAdd(vec![interest]));
        }
    }

    /// How the node has lost this store.
    pub(super) fn loss(&self) -> Loss {
        match self.record {
            FormerRecord { is_forgotten: true, .. } => Loss::Forgotten,
            // With the record of an earlier store, that store may still return.
            FormerRecord { restored_upto: Some(_), .. } if self.record.stores.is_empty() => {
                Loss::Restored
            }
            _ => Loss::Replaced,
        }
    }

    /// Whether new messages are held for this store. A store that is not expected back gets them only while one of its clients has
    /// not come back.
    pub(super) fn collects(&self) -> bool {
        self.loss() == Loss::Replaced || !self.clients.is_empty()
    }

    /// Whether a message is for ordinary subscribers, and not only for share groups or a moving session.
    pub(super) fn is_plain(&self, owed: &Owed, topic: &str) -> bool {
        owed.target.as_ref().is_none_or(|target| {
            !owed.is_part && target.hops == 0 && self.interest.wants(topic).is_some()
        })
    }
}

impl Peers {
    /// Adds the former stores that want a topic to its recipients. `has_member`: whether a share group has a member at any
    /// node.
    pub(crate) fn former_recipients(
        &self,
        topic: &str,
        has_member: impl Fn(&str) -> bool,
    ) -> Vec<Recipient> {
        let mut found = Vec::new();
        let mut served = BTreeSet::new();
        // Messages for a replaced gateway are routed to its leaf, and are held from there.
        let of_members =
            self.custody.former.iter().filter(|it| self.former_gateway(*it.0).is_none());
        for (node, former) in of_members.filter(|(_, it)| it.collects()) {
            let mut groups = Vec::new();
            former.interest.shares(topic, |name, _| {
                // A group with a member needs no held copy, and one store is enough for a group without.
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

    /// The former store of a node, for a change of its messages. Its head is written with the next batch.
    pub(super) fn change_held(&mut self, node: NodeId) -> Option<&mut FormerStore> {
        let former = self.custody.former.get_mut(&node)?;
        self.tails.changed.insert(address_of(node));
        Some(former)
    }

    /// Marks a held message as taken, because a receiver has got it. The message stays for further receivers.
    pub(super) fn mark_taken(
        &mut self,
        node: NodeId,
        owed: Owed,
        journal: &mut ShardJournal,
        ledger: &mut Ledger,
    ) {
        let Some(former) = self.change_held(node).filter(|_| !owed.is_taken) else { return };
        former.taken_from = former.taken_from.min(owed.seq);
        former.queue.head.taken += 1;
        former.queue.replace(Owed { is_taken: true, ..owed }, journal);
        ledger.delivered += 1;
    }

    /// Adds a held message to the [`Contents`] of its store, within the memory for names.
    pub(super) fn note_contents(
        &mut self,
        node: NodeId,
        owed: &Owed,
        topic: Option<&str>,
        config: &ShardConfig,
    ) {
        let custody = &mut self.custody;
        let Some(FormerStore { contents, .. }) = custody.former.get_mut(&node) else { return };
        let room = config.memory_bytes_max / NAMES_SHARE;
        let has_room = room == 0 || custody.contents_bytes < room;
        let before = contents.bytes;
        contents.note(owed, topic, has_room);
        custody.contents_bytes += contents.bytes - before;
    }

    /// Takes the stored head of held messages, at start. Returns how many of them are owed.
    pub(crate) fn recover_held(&mut self, queue: Tail, now: Now) -> u64 {
        self.tails.changed.insert(queue.owner());
        let former = self.former_mut(address_of(queue.owner()), now);
        former.queue = queue;
        former.waiting()
    }

    /// Counts a held message that no head has counted, at start. The index may lack that message.
    pub(crate) fn recover_held_row(&mut self, address: NodeId, owed: &Owed, now: Now) {
        self.tails.changed.insert(address);
        let queue = &mut self.former_mut(address_of(address), now).queue;
        queue.count(owed);
        queue.head.from = queue.head.from.min(owed.seq);
        queue.head.indexed_from = queue.head.last + 1;
    }

    /// Whether held messages may lie between the rows of a node's outbox, where version 0.1 keeps them.
    pub(crate) fn has_earlier_held(&self, node: NodeId) -> bool {
        self.custody.former.get(&node).is_some_and(|former| !former.record.is_migrated)
    }

    /// Writes that no former store has keys of version 0.1 any more, so that later starts do not look for them.
    pub(crate) fn note_held_migrated(&mut self, journal: &mut ShardJournal) {
        for (node, former) in self.custody.former.iter_mut().filter(|it| !it.1.record.is_migrated) {
            former.record.is_migrated = true;
            former.write_record(*node, journal);
        }
    }
}

impl Outboxes<'_> {
    /// Holds a new message for a former store.
    pub(crate) fn hold_new(
        &mut self,
        node: NodeId,
        target: Option<Arc<EventTarget>>,
        message: &Message,
    ) {
        let Some(former) = self.peers.custody.former.get(&node) else { return };
        // If the node's present store or a client of the lost store gets the message too, this copy is a spare.
        let present = self.peers.get(node).filter(|peer| peer.interest_received);
        let wants = |interest: &PeerInterest| interest.wants(&message.topic) == Some(true);
        // The directory lists neither local clients nor the devices of a gateway, so these never count as back.
        let are_clients_back = former.clients.is_empty()
            && self.config.local_clients.is_empty()
            && !self.peers.has_former_gateway(node);
        // Leaves get their messages from a standby, so only the store's own clients could miss this one.
        let is_for_leaves =
            || are_clients_back && self.peers.is_only_for_leaves(&former.interest, &message.topic);
        let goes_to_present = || present.is_some_and(|peer| wants(&peer.interest));
        // A message with a target is for a share group or a moving session, and has no other copy.
        let is_taken =
            target.is_none() && (wants(&former.served) || is_for_leaves() || goes_to_present());
        // Past its time, a store collects only for the clients that may have subscribed again during a cut.
        let is_over =
            self.now.mono_ms >= former.until_ms && (is_taken || present.is_some_and(Peer::is_up));
        if message.qos == QoS::AtMostOnce || is_over {
            return;
        }
        let before = (former.queue.head.messages, former.queue.head.bytes);
        let bytes = message.cost_bytes() as u32;
        let topic = TopicId::of(&message.topic);
        let owed = Owed { is_taken, ..Owed::on_disk(message.id.seq, bytes, topic, target) };
        self.ledger.owed += 1;
        self.journal.need_body(message);
        self.peers.note_contents(node, &owed, Some(&message.topic), self.config);
        self.hold(node, owed);
        self.trim_held(node, Some(before));
    }

    /// Holds a message that is owed, and whose body is counted.
    pub(super) fn hold(&mut self, node: NodeId, owed: Owed) {
        let Some(former) = self.peers.change_held(node) else { return };
        let seq = owed.seq;
        let has_groups = !owed.groups().is_empty();
        former.offered = former.offered.min(seq.saturating_sub(1));
        if owed.is_taken {
            former.taken_from = former.taken_from.min(seq);
            self.ledger.delivered += 1;
        }
        former.queue.follow_syncs(self.journal);
        if let Some(was_taken) = former.queue.add(owed, self.journal) {
            // It waited for two stores of the node.
            self.ledger.delivered += u64::from(!was_taken);
            self.journal.release_body(self.peers.own_message(seq, self.config));
        }
        if has_groups {
            self.peers.wake_custody(RETRY_MS, self.now);
        }
    }

    /// Ends a held message. If no receiver has taken it, it is dropped for the reason, or delivered without one.
    pub(super) fn end_held(&mut self, node: NodeId, owed: &Owed, why: Option<DropReason>) {
        let Some(former) = self.peers.change_held(node) else { return };
        former.queue.remove(owed, self.journal);
        match why {
            _ if owed.is_taken => {}
            Some(why) => self.ledger.drop(why, 1),
            None => self.ledger.delivered += 1,
        }
        self.journal.release_body(self.peers.own_message(owed.seq, self.config));
    }

    /// Keeps the held messages within the limits of an outbox. Messages that a receiver has taken go first. The others only make
    /// room for a new message, so a lower limit drops none: `before` has the count and the bytes without that message.
    pub(super) fn trim_held(&mut self, node: NodeId, before: Option<(u64, u64)>) {
        let limits = self.config.outbox_limits();
        let mut rows = 1;
        for _ in 0..STEP_MESSAGES {
            let Some(former) = self.peers.custody.former.get_mut(&node) else { return };
            let FormerStore { queue, taken_from, .. } = former;
            let has_taken = queue.head.taken > 0 && *taken_from <= queue.head.last;
            let Some(kept) = (if has_taken { Some((0, 0)) } else { before }) else { return };
            let fits = queue.head.messages <= limits.messages.max(kept.0)
                && queue.head.bytes <= limits.bytes.max(kept.1);
            // While rows still come from an outbox, the oldest message may not be here yet.
            if fits || !queue.sources.is_empty() || queue.is_empty() {
                return;
            }
            let from = if has_taken { *taken_from } else { 0 };
            let Ok(page) = queue.page(from, rows, self.journal) else { return };
            let found = page.rows.into_iter().find(|owed| owed.is_taken || !has_taken);
            let next = found.as_ref().map_or(page.next, |owed| owed.seq + 1);
            *(if has_taken { taken_from } else { &mut queue.head.from }) = next;
            let Some(owed) = found else {
                if rows >= STEP_MESSAGES {
                    break;
                }
                rows *= 8;
                continue;
            };
            let name = &former.record.name;
            let effect = format!("the oldest messages for the lost store of {name} are dropped");
            self.events.log_limit(HELD_LIMIT, None, &effect, self.now);
            self.drop_held(node, &owed);
        }
        self.peers.wake_custody(0, self.now);
    }

    /// Drops a held message to make room. Counts one drop for each client that is being served and still lacks the message, even if
    /// another client has taken it. The next step counts the clients that have not come back.
    fn drop_held(&mut self, node: NodeId, owed: &Owed) {
        let custody = &self.peers.custody;
        let may_be_missed = owed.is_taken && !custody.former[&node].clients.is_empty();
        if may_be_missed || custody.heirs.requesting(node).next().is_some() {
            match self.read_held(node, owed.seq) {
                Ok(None) => return,
                Ok(Some((_, message))) => {
                    let custody = &self.peers.custody;
                    if custody.former[&node].is_plain(owed, &message.topic) {
                        let awaiting = custody.heirs.count_awaiting(node, &message);
                        let further = awaiting.saturating_sub((!owed.is_taken).into());
                        self.ledger.drop_unqueued(DropReason::OutboxFull, further);
                        let dropped = &mut self.peers.former_mut(node, self.now).dropped_taken;
                        dropped.extend(may_be_missed.then(|| (owed.seq, message.topic.clone())));
                    }
                }
                Err(_) => {}
            }
        }
        self.end_held(node, owed, Some(DropReason::OutboxFull));
    }

    /// Adds a page of held messages to the [`Contents`].
    ///
    /// # Errors
    /// The milliseconds after which the work goes on.
    pub(super) fn read_contents(&mut self, node: NodeId) -> Result<(), u64> {
        let former = self.peers.custody.former.get(&node).filter(|it| !it.contents.is_read());
        let Some(FormerStore { queue, contents, .. }) = former else { return Ok(()) };
        let page = queue.page(contents.read_below, STEP_MESSAGES, self.journal);
        let Page { rows, next } = page.map_err(|_| RETRY_MS)?;
        let is_last = next > queue.head.last;
        for owed in rows {
            let lacks_topic = self.peers.custody.former[&node].contents.lacks_topic(&owed);
            let found = if lacks_topic { self.read_held(node, owed.seq)? } else { None };
            let topic = found.as_ref().map(|(_, message)| &*message.topic);
            self.peers.note_contents(node, &owed, topic, self.config);
        }
        if let Some(former) = self.peers.custody.former.get_mut(&node) {
            former.contents.read_below = if is_last { u64::MAX } else { next };
        }
        if is_last { Ok(()) } else { Err(0) }
    }

    /// Reads a held message, if it is still there. A damaged one is dropped.
    ///
    /// # Errors
    /// The milliseconds after which to try again.
    pub(super) fn read_held(
        &mut self,
        node: NodeId,
        seq: u64,
    ) -> Result<Option<(Owed, Arc<Message>)>, u64> {
        let Some(former) = self.peers.custody.former.get_mut(&node) else { return Ok(None) };
        former.queue.follow_syncs(self.journal);
        let Some(owed) = former.queue.get(seq, self.journal).map_err(|_| RETRY_MS)? else {
            return Ok(None);
        };
        if !owed.durable {
            return Err(SYNC_RETRY_MS);
        }
        let found = self.read_owed(node, seq, false).map_err(|_| RETRY_MS)?;
        if found.is_none() {
            self.end_held(node, &owed, Some(DropReason::Damaged));
        }
        Ok(found.map(|(message, _)| (owed, message)))
    }

    /// Gives a held message of version 0.1 its present key, at start. All rows change in one batch.
    pub(crate) fn migrate_held(&mut self, node: NodeId, owed: Owed) {
        self.journal
            .delete(Space::Outbox, [&*DiskQueue::Outbox(node).key(owed.seq), &[1]].concat());
        self.peers.former_mut(node, self.now);
        self.ledger.owed += 1;
        self.hold(node, owed);
    }
}
