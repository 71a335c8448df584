//! A client's queue for HTTP: figures, messages without removing them, and dropping messages on request.

use bytes::Bytes;
use outpost_model::Now;
use outpost_mqtt::packet::PacketId;
use outpost_mqtt::window::{Delivery, Outbound, packet_id_of};

use crate::ledger::{DropReason, Exit};
use crate::ports::{ACTOR_CLIENTS, ASIDE, REASON_PROPERTY};
use crate::session::SessionId;
use crate::shard::base::disk_queue::DiskQueue;
use crate::shard::session::queue::ReadFailure;
use crate::shard::{Clocks, Events, LocalPublish, LogLevel, Shard, ShardJournal, Why};

/// Messages in one page of a queue.
pub const QUEUE_PAGE_MAX: usize = 256;

/// Payload bytes after which a page ends. Higher: the data thread builds larger answers.
pub const QUEUE_PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Deliveries dropped by one request. Lower: a long queue takes more requests; higher: one turn of the shard takes longer.
pub const DRAIN_AT_ONCE_MAX: usize = 512;

#[derive(Debug, Clone)]
pub struct QueueInfo {
    /// Queued QoS 1 and 2 deliveries.
    pub queued: u32,
    pub queued_bytes: u64,
    pub messages_limit: u32,
    pub bytes_limit: u64,
    /// Whether the queue is full; `limits.queue_full` sets the consequence.
    pub full: bool,
    pub in_flight: usize,
    /// Deliveries in memory, in flight or waiting. Others are on disk only.
    pub in_memory: usize,
    /// Sequence number of the next delivery. Numbers count up for the life of the session.
    pub next_seq: u64,
}

#[derive(Debug, Clone)]
pub struct QueuedMessage {
    /// Sequence number in the session.
    pub seq: u64,
    /// `waiting`, `in_flight` or `on_disk`.
    pub state: &'static str,
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    /// Time of acceptance by this node, milliseconds since 1970.
    pub accepted_wall_ms: u64,
    pub expires_in_s: Option<u32>,
    /// A UTF-8 payload.
    pub payload: Option<String>,
    /// Any other payload, in hexadecimal.
    pub payload_hex: Option<String>,
    pub user_properties: Vec<(String, String)>,
}

/// A page of a queue, in order.
#[derive(Debug, Clone)]
pub struct QueuePage {
    pub messages: Vec<QueuedMessage>,
    /// The `after` of the next page.
    pub next: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drained {
    pub drained: usize,
    /// The `upto` of the next request; absent when no delivery below it can be dropped.
    pub again_upto: Option<u64>,
}

impl Why<'_> {
    pub(crate) fn queue(&self, client_id: &str) -> Option<QueueInfo> {
        let slot = self.sessions.get(self.sessions.of_client(client_id)?)?;
        let outbound = self.scheduler.session(slot.cell).map(|session| &session.outbound);
        Some(QueueInfo {
            queued: slot.queued,
            queued_bytes: slot.queued_bytes,
            messages_limit: slot.queue_limits(self.config).messages as u32,
            bytes_limit: slot.queue_limits(self.config).bytes,
            full: slot.full,
            in_flight: outbound.map_or(0, Outbound::in_flight),
            in_memory: outbound.map_or(0, Outbound::len_hot),
            next_seq: slot.next_seq,
        })
    }
}

impl Shard {
    /// Deliveries after a sequence number, in order. `None` when the client has no session.
    pub fn queue_page(&mut self, client_id: &str, after: u64, now: Now) -> Option<QueuePage> {
        self.set_now(now);
        let session = self.sessions.of_client(client_id)?;
        let slot = self.sessions.get(session)?;
        let number = slot.number;
        let mut page = Page::default();
        let Some(body) = self.scheduler.session(slot.cell) else {
            return Some(page.finish());
        };
        let cold = body.outbound.cold();
        for (delivery, sent) in body.outbound.iter().filter(|(d, _)| d.seq > after) {
            if page.is_full() {
                return Some(page.finish());
            }
            page.push(delivery, if sent { "in_flight" } else { "waiting" }, &self.clocks, now);
        }
        let from = cold.start.max(after + 1);
        // A disk that does not answer ends the page.
        let rows =
            cold_rows(number, from, cold.end, QUEUE_PAGE_MAX + 1, &mut self.events, &self.journal)
                .unwrap_or_default();
        for (seq, row) in rows {
            if page.is_full() {
                return Some(page.finish());
            }
            if let Ok((delivery, _)) = self.queue_rows().read_delivery(seq, &row) {
                page.push(&delivery, "on_disk", &self.clocks, now);
            }
        }
        page.full = false;
        Some(page.finish())
    }

    /// Whether a client in this process should still act on a message that it has received. A drain may have dropped the delivery
    /// meanwhile, and a delivery that has expired is dropped now. After `false`, the client sends no acknowledgement.
    pub fn confirm_delivery(
        &mut self,
        client_id: &str,
        (id, payload): (PacketId, &[u8]),
        now: Now,
    ) -> bool {
        self.set_now(now);
        let Some(session) = self.sessions.of_client(client_id) else { return false };
        let Some(body) = self.scheduler.session_mut(self.sessions[session].cell) else {
            return false;
        };
        // Packet ids repeat, so after a long drain the id alone may name a later delivery.
        let is_asked = |it: &&Delivery| packet_id_of(it.seq) == id && it.message.payload == payload;
        let Some(asked) = body.outbound.iter().map(|(delivery, _)| delivery).find(is_asked) else {
            return false;
        };
        if asked.message.expiry_left_s(self.clocks.time(now).wall_ms) != Some(0) {
            return true;
        }
        let seq = asked.seq;
        if let Some(expired) = body.outbound.give_up_one(seq) {
            self.drop_delivery(session, &expired, DropReason::Expired);
            self.transmit_again(session);
            self.settle();
        }
        false
    }

    fn drop_delivery(&mut self, session: SessionId, delivery: &Delivery, reason: DropReason) {
        let exit = self.notes().explain_drop(session, reason, &delivery.message);
        let cost_bytes = delivery.message.cost_bytes() as u64;
        self.forget_delivery(session, delivery.seq, delivery.message.id, cost_bytes, exit);
    }

    pub(crate) fn drain_queue(&mut self, session: SessionId, upto: u64) -> Option<Drained> {
        let (gone, drained) = self.take_deliveries(session, upto)?;
        gone.iter().for_each(|delivery| self.drop_delivery(session, delivery, DropReason::Drained));
        Some(drained)
    }

    /// Moves messages that an actor has set aside to the end of its mailbox, in the batch of this turn. `upto` and the answer are
    /// those of [`Shard::queue_drain`]. A full mailbox takes none. `None`: this mailbox has set nothing aside.
    pub fn retry_aside(&mut self, mailbox: &str, upto: u64, now: Now) -> Option<Drained> {
        self.set_now(now);
        let to = self.sessions.of_client(mailbox).filter(|_| mailbox.starts_with(ACTOR_CLIENTS))?;
        let aside = self.sessions.of_client(&format!("{mailbox}{ASIDE}"))?;
        if self.sessions.lacks_room(&self.sessions[to]) {
            return Some(Drained { drained: 0, again_upto: None });
        }
        let next_seq = self.sessions[aside].next_seq;
        let upto = if upto == 0 { next_seq } else { upto.min(next_seq) };
        self.sessions.overtaking.forget(aside, &mut self.journal);
        let (taken, drained) = self.take_deliveries(aside, upto)?;
        for Delivery { seq, message, .. } in taken {
            self.forget_delivery(
                aside,
                seq,
                message.id,
                message.cost_bytes() as u64,
                Exit::Delivered,
            );
            let mut properties = message.properties.clone();
            properties
                .iter_mut()
                .for_each(|it| it.user.retain(|(name, _)| name != REASON_PROPERTY));
            let again = LocalPublish::new(message.topic.clone(), message.payload.clone());
            self.queue_for(mailbox, LocalPublish { properties, ..again }, now);
        }
        Some(drained)
    }

    /// The caller forgets the deliveries.
    fn take_deliveries(
        &mut self,
        session: SessionId,
        upto: u64,
    ) -> Option<(Vec<Delivery>, Drained)> {
        let slot = self.sessions.get(session)?;
        let cell = slot.cell;
        let number = slot.number;
        let body = self.scheduler.session_mut(cell)?;
        let mut gone = body.outbound.give_up(upto, DRAIN_AT_ONCE_MAX);
        let more_in_memory = gone.len() == DRAIN_AT_ONCE_MAX;
        let cold = body.outbound.cold();
        let mut again = more_in_memory;
        if !more_in_memory && cold.start < upto.min(cold.end) {
            let end = upto.min(cold.end);
            let found = cold_rows(
                number,
                cold.start,
                end,
                DRAIN_AT_ONCE_MAX,
                &mut self.events,
                &self.journal,
            );
            let readable = self.journal.is_readable() && found.is_some();
            let rows = found.unwrap_or_default();
            let all = readable && rows.len() < DRAIN_AT_ONCE_MAX;
            let next = rows.last().map_or(cold.start, |(seq, _)| seq + 1);
            let mut next = if all { end } else { next };
            for (seq, row) in rows {
                match self.queue_rows().read_delivery(seq, &row) {
                    Ok((delivery, _)) => gone.push(delivery),
                    Err(ReadFailure::Damaged(message, cost_bytes)) => {
                        let exit = Exit::Dropped(DropReason::Damaged);
                        self.forget_delivery(session, seq, message, cost_bytes, exit);
                    }
                    Err(ReadFailure::Later) => {
                        next = seq; // the disk did not answer: it stays, and what is behind it
                        break;
                    }
                }
            }
            again = next < end;
            if let Some(body) = self.scheduler.session_mut(cell) {
                body.outbound.skip_cold(next);
            }
        }
        let drained = gone.len();
        if drained > 0 {
            self.sessions.note_deletion(self.journal.mark());
        }
        Some((gone, Drained { drained, again_upto: again.then_some(upto) }))
    }
}

#[derive(Default)]
struct Page {
    messages: Vec<QueuedMessage>,
    bytes: usize,
    full: bool,
}

impl Page {
    fn is_full(&mut self) -> bool {
        self.full = self.messages.len() >= QUEUE_PAGE_MAX || self.bytes >= QUEUE_PAGE_BYTES_MAX;
        self.full
    }

    fn push(&mut self, delivery: &Delivery, state: &'static str, clocks: &Clocks, now: Now) {
        let message = &delivery.message;
        self.bytes += message.payload.len();
        let payload = std::str::from_utf8(&message.payload).map(ToOwned::to_owned);
        let user = message.properties.iter().flat_map(|properties| &properties.user);
        self.messages.push(QueuedMessage {
            seq: delivery.seq,
            state,
            topic: message.topic.to_string(),
            qos: delivery.qos as u8,
            retain: delivery.retain,
            accepted_wall_ms: clocks.to_wall(message.accepted_wall_ms),
            expires_in_s: message.expiry_left_s(clocks.time(now).wall_ms),
            payload_hex: payload.is_err().then(|| hex::encode(&message.payload)),
            payload: payload.ok(),
            user_properties: user
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
        });
    }

    fn finish(self) -> QueuePage {
        let next = self.messages.last().map(|m| m.seq).filter(|_| self.full);
        QueuePage { messages: self.messages, next }
    }
}

/// Synced rows of deliveries with sequence numbers from `from` up to but not including `end`, in order. `None`: the disk does
/// not answer.
pub(crate) fn cold_rows(
    number: u64,
    from: u64,
    end: u64,
    limit: usize,
    events: &mut Events,
    journal: &ShardJournal,
) -> Option<Vec<(u64, Bytes)>> {
    if from >= end {
        return Some(Vec::new());
    }
    match DiskQueue::Session(number).page(from..end, limit, journal.store()) {
        Ok(page) => Some(page.rows),
        Err(error) => {
            events.log(LogLevel::Warn, format!("a queue cannot be looked at: {error}"));
            None
        }
    }
}
