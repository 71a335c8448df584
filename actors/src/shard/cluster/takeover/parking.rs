//! Parking keeps messages in order during a move. A message that reaches the new owner directly could overtake an older one that
//! the earlier node has yet to forward, so it is *parked*: kept outside the queue until no older one can come. The wait ends
//! early, and the order may be lost, at `PARKED_MS_MAX` or `PARKED_BYTES_MAX`.
//!
//! [`outpost_membership::parking`] decides which messages wait. This module has the rows, the limits and the parts: `Parked` asks
//! the earlier node whose messages it still forwards, and `Senders` is the answer.
//!
//! A parked message is acknowledged like a queued one, so it has a row. A start queues these rows at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_membership::MEMBERS_MAX;
use outpost_membership::parking::Parking;
use outpost_membership::{TopicId, takeover};
use outpost_model::{Message, MessageId, NodeId, Now};
use outpost_shadow::is_notification;
use outpost_store::{ReadError, Space};

use crate::ledger::{DropReason, Ledger};
use crate::record::{self, DeliveryRecord, ParkedRecord, PartKind};
use crate::session::SessionId;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::cluster::takeover::migrate_in::delivery_of;
use crate::shard::cluster::takeover::repeats::forwarded;
use crate::shard::routing::deliver::Outgoing;
use crate::shard::{
    ClusterState, LogLevel, Peers, Sessions, Shard, ShardConfig, ShardJournal, Takeover,
};

/// Bytes of the new messages that wait for older ones while sessions move. Lower: busy sessions lose their order in a move; higher: memory.
/// `outpost_mqtt_moves_unordered_total`
pub const PARKED_BYTES_MAX: usize = 16 << 20;

/// Before the session number in `Space::Meta`.
const PREFIX: &[u8] = b"parked/";

/// The parked messages of all sessions.
#[derive(Debug, Default)]
pub(super) struct Parkings {
    all: BTreeMap<SessionId, Parking<Parked>>,
    /// Sessions that are looked at before the turn ends.
    changed: BTreeSet<SessionId>,
    /// No session has an earlier timeout.
    due_ms: Option<u64>,
    /// Bytes of all parked messages.
    bytes: usize,
    /// The number in the key of the newest row.
    last_row: u64,
    /// Times that a session has stopped waiting for older messages.
    pub(super) unordered: u64,
}

/// A message that waits for older ones, with the number of its row.
#[derive(Debug)]
struct Parked {
    row: u64,
    record: DeliveryRecord,
    message: Arc<Message>,
}

impl Parkings {
    /// Whether no session has a timeout or a change to look at.
    pub(super) fn is_idle(&self) -> bool {
        self.due_ms.is_none() && self.changed.is_empty()
    }

    /// The time at which [`Shard::continue_parking`] has work.
    pub(super) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        if self.changed.is_empty() { self.due_ms } else { Some(now_ms) }
    }

    /// Whether parked messages wait for the parts of a node.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        self.bytes > 0 && self.all.values().any(|parking| parking.waits_for(node))
    }

    /// The nodes that may still forward messages for a session.
    pub(super) fn earlier_nodes(&self, session: SessionId) -> impl Iterator<Item = NodeId> {
        self.all.get(&session).into_iter().flat_map(Parking::earlier_nodes)
    }

    /// Handles `End`: a node has sent its queue, and may still get forwarded messages from the nodes in `upstream`.
    pub(super) fn handle_end(
        &mut self,
        session: SessionId,
        node: NodeId,
        upstream: Option<Vec<u64>>,
    ) {
        self.change(session, |it| {
            it.handle_upstream(upstream.into_iter().flatten().take(MEMBERS_MAX).map(NodeId))
        });
        self.change(session, |it| it.handle_end(node));
    }

    /// Handles `Senders`: a node names the nodes whose messages it still forwards.
    pub(super) fn handle_report(
        &mut self,
        session: SessionId,
        node: NodeId,
        senders: &[u64],
        me: NodeId,
    ) {
        self.change(session, |it| {
            it.handle_report(node, senders.iter().copied().map(NodeId).collect(), me)
        });
    }

    /// Ends the wait for a node that forwards nothing any more.
    pub(super) fn handle_gone(&mut self, session: SessionId, node: NodeId) {
        self.change(session, |it| it.handle_gone(node));
    }

    /// Changes the parking of a session, if it has one, and has it looked at before the turn ends.
    fn change(&mut self, session: SessionId, change: impl FnOnce(&mut Parking<Parked>)) {
        if let Some(parking) = self.all.get_mut(&session) {
            change(parking);
            self.changed.insert(session);
        }
    }

    /// Ends the waits whose time is over. Returns the sessions whose messages may lose their order.
    fn handle_timeout(&mut self, now: Now) -> Vec<SessionId> {
        let mut late = Vec::new();
        let now_ms = now.mono_ms;
        if self.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            for (session, parking) in &mut self.all {
                if parking.poll_timeout().is_some_and(|due_ms| due_ms <= now_ms) {
                    late.extend(parking.handle_timeout(now_ms).then_some(*session));
                    self.changed.insert(*session);
                }
            }
            self.due_ms = self.all.values().filter_map(Parking::poll_timeout).min();
        }
        self.unordered += late.len() as u64;
        late
    }
}

/// The key of a parked message, for the session of this number.
fn row_key(number: u64, row: u64) -> Vec<u8> {
    [PREFIX, &number.to_be_bytes(), &row.to_be_bytes()].concat()
}

impl Takeover {
    /// Makes the new messages of an arriving session wait for the linked nodes that have parts of it.
    pub(super) fn begin_parking(
        &mut self,
        session: SessionId,
        peers: &Peers,
        cluster_state: &ClusterState,
        sessions: &Sessions,
        config: &ShardConfig,
    ) {
        let me = config.node;
        let client_id = &sessions[session].client_id;
        let claim =
            cluster_state.session_claim(client_id, config).filter(|(owner, _)| *owner == me);
        let Some((_, claim)) = claim else { return };
        let migration = cluster_state.migration(me, client_id).unwrap_or_default();
        let expected = takeover::expected_from(&claim, Some(&migration));
        for node in expected.difference(&migration.received_from) {
            if peers.get(*node).is_some_and(Peer::shares_state) {
                self.parkings.all.entry(session).or_default().expect(*node);
            }
        }
        self.parkings.change(session, |it| it.begin_move(&expected));
    }

    /// Begins the parking for each session that awaits its queue from a peer whose link begins. The peer's outbox may have messages
    /// in front of that session. These messages wait for the older queue and the receipts.
    pub(crate) fn park_for_returned(
        &mut self,
        peer: NodeId,
        cluster_state: &ClusterState,
        sessions: &Sessions,
        config: &ShardConfig,
    ) {
        for session in self.migrations.all.keys() {
            if cluster_state.awaits_queue(&sessions[*session].client_id, peer, config) {
                self.parkings.all.entry(*session).or_default().expect(peer);
            }
        }
    }

    /// Drops the parked messages of a session that ends.
    pub(crate) fn drop_parked(
        &mut self,
        session: SessionId,
        sessions: &Sessions,
        journal: &mut ShardJournal,
        ledger: &mut Ledger,
    ) {
        for parked in self.take_parked(session) {
            self.delete_parked(sessions[session].number, &parked, journal);
            ledger.drop_unqueued(DropReason::SessionEnded, 1);
        }
    }

    /// Ends the parking of a session, and returns its messages in order.
    fn take_parked(&mut self, session: SessionId) -> Vec<Parked> {
        let Some(mut parking) = self.parkings.all.remove(&session) else {
            return Vec::new();
        };
        parking.give_up();
        parking.poll_released()
    }

    /// Deletes the row of a parked message, and frees its bytes.
    fn delete_parked(&mut self, number: u64, parked: &Parked, journal: &mut ShardJournal) {
        self.parkings.bytes -= parked.message.cost_bytes();
        journal.delete(Space::Meta, row_key(number, parked.row));
    }

    /// Handles `Parked`: the new owner of a leaving session has parked messages, and gets reports from now on.
    pub(super) fn handle_parked(&mut self, session: SessionId, owner: NodeId) {
        if let Some(leaving) = self.migrations.leaving_mut(session).filter(|it| it.to == owner) {
            leaving.reported = Some(0);
            self.recheck();
        }
    }
}

impl Shard {
    /// Sends the new owner the nodes whose messages are still forwarded, if it has asked and they have changed.
    pub(super) fn report_senders(&mut self, session: SessionId) {
        let Some(leaving) = self.takeover.migrations.leaving_mut(session) else { return };
        if leaving.reported.is_some_and(|count| count != leaving.senders.len()) {
            leaving.reported = Some(leaving.senders.len());
            let to = leaving.to;
            let nodes = leaving.senders.keys().map(|node| node.0).collect();
            let client_id = self.sessions[session].client_id();
            self.outboxes().send_part(to, &client_id, None, PartKind::Senders { nodes }, None);
        }
    }
}

impl Shard {
    /// Parks a message from the node that accepted it, if older ones may still be on their way. False: it is not parked.
    pub(super) fn park_direct(&mut self, session: SessionId, outgoing: &Outgoing<'_>) -> bool {
        let Some(parking) = self.takeover.parkings.all.get(&session) else { return false };
        let message = outgoing.message;
        // A retained message is not forwarded under its id.
        let waits = !outgoing.retain && parking.awaits(message.id.node, None);
        let candidate = self.takeover.direct(message, &self.peers, &self.config);
        if is_notification(&message.topic) {
            return false; // notifications of shadows have their own order
        }
        if !waits && !parking.has_topic(candidate.topic) {
            return false; // no older message is on its way, and none of its topic is parked
        }
        if !outgoing.retain && self.takeover.has_had(session, &candidate) {
            return false; // the caller drops a repeat
        }
        let record = self.retained.record_to_forward(outgoing, None, &self.config);
        self.park(session, (!outgoing.retain).then_some(message.id), record, message);
        self.takeover.migrations.forwarded.insert(message.id); // its acknowledgement waits for the row
        true
    }

    /// Parks a message that an earlier node of the session has forwarded, like [`Shard::park_direct`]. Also releases the parked
    /// messages that have waited for this one.
    pub(super) fn park_forwarded(
        &mut self,
        (session, via): (SessionId, NodeId),
        record: &DeliveryRecord,
        message: &Arc<Message>,
    ) -> bool {
        let candidate = forwarded(record, &message.topic);
        let is_repeat = self.takeover.has_had(session, &candidate);
        let parking = self.takeover.parkings.all.get_mut(&session);
        let Some(parking) = parking.filter(|_| candidate.way.is_some()) else { return false };
        let topic = candidate.topic;
        let id = candidate.id;
        let awaits_others = parking.awaits(id.node, Some(via));
        let due = if awaits_others {
            Vec::new()
        } else {
            parking.handle_forwarded(topic, id, self.now.mono_ms)
        };
        // A status must not pass an older one of another node, such as the will of the earlier connection.
        let is_kept = || self.retained.get(&message.topic).is_some_and(|kept| kept.id == id);
        let is_newer_status = message.retain
            && parking.first_of(topic).is_some_and(|first| {
                first.record.node != record.node
                    && (first.message.accepted_wall_ms <= message.accepted_wall_ms || is_kept())
            });
        // It also waits behind an older parked message of its node and topic. Repeats and notifications of shadows never wait.
        let waits = (awaits_others || parking.has_upto(topic, id) || is_newer_status)
            && !is_repeat
            && !is_notification(&message.topic);
        if waits {
            self.park(session, Some(id), record.clone(), message);
        }
        self.unpark(session, due);
        waits
    }

    /// Writes the row of a parked message. Without an `id`, the message only keeps its place in its topic. Above
    /// [`PARKED_BYTES_MAX`], the session stops waiting.
    fn park(
        &mut self,
        session: SessionId,
        id: Option<MessageId>,
        record: DeliveryRecord,
        message: &Arc<Message>,
    ) {
        self.protocol_log().parking("parked", session, record.message_id(), &message.topic);
        let parkings = &mut self.takeover.parkings;
        let Some(parking) = parkings.all.get_mut(&session) else { return };
        if parking.poll_timeout().is_none() && self.peers.has_stalled_events() {
            self.connections.retry_held_publishes(); // the older messages may stand behind these events
        }
        parkings.last_row += 1;
        parkings.bytes += message.cost_bytes();
        let stored = ParkedRecord {
            delivery: record,
            message: record::encode_message(message).to_vec().into(),
        };
        let row = parkings.last_row;
        let key = row_key(self.sessions[session].number, parkings.last_row);
        self.journal.put(Space::Meta, key, record::encode(&stored));
        let parked = Parked { row, record: stored.delivery, message: Arc::clone(message) };
        parking.park(TopicId::of(&message.topic), id, parked, self.now.mono_ms);
        parkings.due_ms = parkings.due_ms.into_iter().chain(parking.poll_timeout()).min();
        parkings.changed.insert(session);
        if parkings.bytes > PARKED_BYTES_MAX {
            parking.give_up();
            parkings.unordered += 1;
            self.protocol_log().moved("unordered", session, None);
            self.events.log_limit(
                "PARKED_BYTES_MAX",
                self.sessions.client_id(session),
                "its messages may change their order in its move",
                self.now,
            );
        }
    }

    /// Queues the messages that need not wait any more, and asks earlier nodes about the others.
    pub(super) fn continue_parking(&mut self) {
        for session in self.takeover.parkings.handle_timeout(self.now) {
            self.protocol_log().moved("unordered", session, None);
            let effect = "its earlier node is too slow, and older messages may follow newer ones";
            self.events.log_limit(
                "PARKED_MS_MAX",
                self.sessions.client_id(session),
                effect,
                self.now,
            );
        }
        while let Some(session) = self.takeover.parkings.changed.pop_first() {
            let Some(parking) = self.takeover.parkings.all.get_mut(&session) else { continue };
            let released = parking.poll_released();
            let unasked = parking.poll_questions();
            if parking.is_over() {
                self.takeover.parkings.all.remove(&session);
            }
            let client_id = self.sessions[session].client_id();
            for node in unasked {
                self.outboxes().send_part(node, &client_id, None, PartKind::Parked, None);
            }
            self.unpark(session, released);
        }
    }

    /// Releases all parked messages of a session whose move to this node is over, or that has left. Those of a session that has
    /// left follow as forwarded ones, and are parked again.
    pub(super) fn end_parking(&mut self, session: SessionId) {
        let released = self.takeover.take_parked(session);
        self.unpark(session, released);
    }

    /// Deletes the rows of released messages, and queues the messages.
    fn unpark(&mut self, session: SessionId, released: Vec<Parked>) {
        let number = self.sessions[session].number;
        for parked in released {
            self.takeover.delete_parked(number, &parked, &mut self.journal);
            if self.sessions.slot_of(session, number).is_some() {
                self.queue_parked(session, parked.record, &parked.message);
            } else {
                self.ledger.drop_unqueued(DropReason::SessionEnded, 1);
            }
        }
    }

    /// Queues a released message, or forwards it if its session has left.
    fn queue_parked(&mut self, session: SessionId, record: DeliveryRecord, message: &Arc<Message>) {
        self.protocol_log().parking("released", session, record.message_id(), &message.topic);
        self.note_moved_delivery(session);
        // A forwarded message has the id of its part, and is checked like any other part.
        if (record.node, record.seq) != (message.id.node.0, message.id.seq) {
            return self.receive_delivery(session, 0, record, message);
        }
        let Some(delivery) = delivery_of(0, &record, message) else { return };
        self.takeover.note_single(message.id);
        if !record.retain && !self.arrivals().is_new_directly(session, message) {
            return;
        }
        if self.takeover.has_left(session) {
            self.forward_delivery(session, 0, record, message);
        } else {
            self.takeover.reserve_next_seq(session, &mut self.sessions);
            self.enqueue_here(session, Outgoing { waits: true, ..Outgoing::of(&delivery) }, None);
            self.run_cells();
        }
    }

    /// Queues all parked messages at start, after the receipts.
    pub(crate) fn recover_parked(
        &mut self,
        sessions: &hashbrown::HashMap<u64, SessionId>,
    ) -> Result<(), ReadError> {
        let store = self.journal.shared_store();
        store.visit(Space::Meta, PREFIX, &mut |key, row| {
            self.journal.delete(Space::Meta, key.to_vec());
            let number = crate::shard::durability::recover::number_of(&key[PREFIX.len()..]);
            let session = number.and_then(|number| sessions.get(&number).copied());
            let parked = record::decode::<ParkedRecord>("parked message", row)
                .and_then(|it| Ok((record::decode_message(&it.message)?, it.delivery)));
            match (session.filter(|session| self.sessions.contains(*session)), parked) {
                (Some(session), Ok((mut message, record))) => {
                    message.accepted_wall_ms = self.clocks.correct_age(message.accepted_wall_ms);
                    self.queue_parked(session, record, &Arc::new(message));
                }
                (None, Ok(_)) => self.ledger.drop_unqueued(DropReason::SessionEnded, 1),
                (_, Err(error)) => {
                    self.ledger.drop_unqueued(DropReason::Damaged, 1);
                    self.events.log(LogLevel::Warn, format!("{error}; it is left out"));
                }
            }
        })
    }
}
