//! Adds entries to feeds.

use std::sync::Arc;

use outpost_flow::QueueFull;
use outpost_membership::timeline::property::StatedTime;
use outpost_model::topic::pattern_matches;
use outpost_model::{Message, Now, QoS};
use outpost_mqtt::window::Outbound;
use outpost_telemetry::Step;

use super::{FeedEntry, is_event_topic};
use crate::ledger::{DropReason, Ledger};
use crate::record::{DeliveryRecord, EntryRecord};
use crate::rules::{OUTCOME_CONTENT, content_type};
use crate::session::SessionId;
use crate::shard::base::disk_queue::DiskQueue;
use crate::shard::session::overtaking::SHORT_QUEUE;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{LocalPublish, MessageIds, Scheduler, Sessions, Shard, ShardJournal};

/// Bytes of QoS 0 entries that a feed keeps in memory. Further entries go to disk.
const BUFFER_BYTES: usize = 4 << 20;

impl SessionSlot {
    /// A feed gets the outcomes of commands only by a filter that ends in `/result`. One on `hw/#` would take them for values.
    fn passes_over(&self, message: &Message) -> bool {
        let names_it =
            |filter: &str| filter.ends_with("/result") && pattern_matches(filter, &message.topic);
        content_type(message) == Some(OUTCOME_CONTENT)
            && !self.subscriptions.iter().any(|(filter, _)| names_it(filter))
    }
}

impl Sessions {
    fn write_feed_row(
        &mut self,
        session: SessionId,
        entry: &FeedEntry,
        scheduler: &mut Scheduler,
        journal: &mut ShardJournal,
    ) {
        let message = &entry.message;
        let record = DeliveryRecord {
            node: message.id.node.0,
            seq: message.id.seq,
            qos: QoS::AtLeastOnce as u8,
            retain: message.retain,
            bytes: Some(message.cost_bytes() as u32),
            entry: Some(Box::new(EntryRecord {
                wall_ms: entry.wall_ms,
                shift_ms: Some(entry.shift_ms).filter(|ms| *ms > 0),
                arrived_ms: entry.arrived_ms,
                observed: entry.observed,
                source: entry.source.map(|node| node.0),
                remote: entry.remote,
                client_id: entry.client_id.as_deref().map(Into::into),
                user: entry.user.as_deref().map(Into::into),
                lineage: entry.lineage.to_vec().into(),
            })),
            ..DeliveryRecord::default()
        };
        let slot = &mut self[session];
        slot.rows_mark = journal.mark();
        journal.put_delivery(&DiskQueue::Session(slot.number).key(entry.seq), &record);
        journal.need_body(message);
        // The cell of a feed has no turns. It holds only the range of the rows.
        if let Some(body) = scheduler.session_mut(slot.cell) {
            let first = body.outbound.first_unsent().unwrap_or(entry.seq);
            body.outbound = Outbound::from_disk(first..entry.seq + 1);
        }
    }
}

impl Shard {
    /// Adds a routed message. `from` is the publishing session.
    pub(crate) fn enqueue_feed(
        &mut self,
        session: SessionId,
        message: &Arc<Message>,
        from: Option<SessionId>,
    ) {
        if is_event_topic(&message.topic) || self.sessions[session].passes_over(message) {
            return;
        }
        let entry = self.new_entry(session, message, from);
        self.add_entry(session, entry, message.qos > QoS::AtMostOnce);
    }

    pub(super) fn new_entry(
        &mut self,
        session: SessionId,
        message: &Arc<Message>,
        from: Option<SessionId>,
    ) -> FeedEntry {
        // Message numbers are reserved on disk, and each start begins at a random distance from the last one.
        let seq = self.message_ids.next(&mut self.journal).seq.max(self.sessions[session].next_seq);
        self.sessions[session].next_seq = seq + 1;
        self.feeds.unannounced.insert(session);
        let from = from.and_then(|from| self.sessions.get(from));
        let result = self.feeds.result.as_ref();
        let is_passed_on = result.is_some() || message.origin().node != self.config.node;
        // A hub gives the message of a leaf an id of its own.
        let is_of_leaf = is_passed_on
            && message.id.node == self.config.node
            && self.peers.is_leaf(message.origin().node);
        let sender = if is_of_leaf { message.origin().node } else { message.id.node };
        let wall_ms = result.map_or_else(
            || self.clocks.accepted_ms(message),
            |result| self.clocks.result_ms(message, result.wall_ms, self.now),
        );
        let has_earlier_time = is_passed_on || StatedTime::of(message).is_some();
        FeedEntry {
            seq,
            wall_ms,
            is_time_uncertain: false,
            shift_ms: 0,
            arrived_ms: has_earlier_time.then(|| self.clocks.wall_ms(self.now)),
            observed: None,
            stamp: None,
            source: result.and_then(|result| result.source).or(is_passed_on.then_some(sender)),
            remote: from.and_then(|slot| Some(self.connections.get(slot.conn?)?.remote())),
            message: Arc::clone(message),
            client_id: from
                .map(SessionSlot::client_id)
                .or_else(|| self.feeds.publisher_at_leaf(message).cloned()),
            user: from.and_then(|slot| slot.user.clone()),
            lineage: result.map_or_default(|result| result.lineage.clone()),
        }
    }

    /// `is_admitted`: the publisher would have been refused if `limits.queue_full` demanded it.
    pub(super) fn add_entry(
        &mut self,
        session: SessionId,
        mut entry: FeedEntry,
        is_admitted: bool,
    ) {
        if self.feeds.is_of_rule(session) {
            entry.observed = Some(self.clocks.observed(self.now));
        } else {
            entry.shift_ms = self.feeds.moments.shift_ms(entry.wall_ms, entry.seq);
        }
        let message = &entry.message;
        if self.sessions[session].queued > SHORT_QUEUE && self.feeds.of(session).record.overtakes {
            let outputs = (&mut self.journal, &mut self.events);
            let delivery = (entry.seq, &*message.topic);
            self.sessions.index_delivery(
                session,
                delivery,
                self.takeover.packet_ids(),
                outputs,
                &self.config,
                self.now,
            );
        }
        self.ledger.owed += 1;
        self.spans().span_begin(Step::Deliver(Some(session.into())), message);
        let is_qos0 = message.qos == QoS::AtMostOnce;
        let is_stalled = self.journal.stalled().is_some();
        let is_live = is_stalled && !is_admitted && self.feeds.is_of_rule(session);
        let feed = self.feeds.of(session);
        let bytes = feed.buffer_bytes + message.cost_bytes();
        if (is_live || is_qos0 && (is_stalled || !feed.record.stores_qos0)) && bytes <= BUFFER_BYTES
        {
            feed.buffer_bytes = bytes;
            feed.buffer.push_back(entry);
            if is_live {
                self.feeds.wake_reader(session, &mut self.events);
            }
            return;
        }
        if is_qos0 && (is_stalled || self.journal.failed().is_some()) {
            return self.notes().drop_message(session, DropReason::SlowDevice, message);
        }
        let is_refused = !is_admitted
            && self.sessions.lacks_room(&self.sessions[session])
            && self.config.when_full(&message.topic) == QueueFull::Refuse;
        if is_refused || !self.make_room(session, &message.topic) {
            return self.notes().drop_message(session, DropReason::QueueFull, message);
        }
        self.sessions.write_feed_row(session, &entry, &mut self.scheduler, &mut self.journal);
        self.sessions.count_queued(
            session,
            message.cost_bytes() as u64,
            &mut self.events,
            &mut self.budget,
            &self.config,
        );
        self.shorten_longest();
    }
}

impl crate::shard::Feeds {
    /// The client id of a message that is being routed for a leaf.
    pub(crate) fn publisher_at_leaf(&self, message: &Message) -> Option<&bytestring::ByteString> {
        self.leaf_publisher.as_ref().filter(|(id, _)| *id == message.id).map(|(_, client)| client)
    }
}

/// Accepts a message that only feeds receive.
pub(crate) fn unrouted_message(
    local: LocalPublish,
    journal: &mut ShardJournal,
    ledger: &mut Ledger,
    now: Now,
    message_ids: &mut MessageIds,
) -> Arc<Message> {
    let LocalPublish { topic, payload, qos, retain, expiry_s, properties, .. } = local;
    let id = message_ids.next(journal);
    let accepted_wall_ms = now.wall_ms;
    ledger.accept_wanted(1);
    Arc::new(Message { id, topic, payload, qos, retain, properties, accepted_wall_ms, expiry_s })
}
