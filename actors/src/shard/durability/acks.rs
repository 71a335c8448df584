//! Acknowledgements of publishes: at once, or after the sync that makes the message durable.

use std::collections::BTreeMap;

use outpost_model::{MessageId, QoS};
use outpost_mqtt::packet::{ReasonCode, Version};

use crate::session::SessionMsg;
use crate::shard::durability::after_sync::{AckTo, AfterSync};
use crate::shard::routing::service::Service;
use crate::shard::{Event, Retained, Scheduler, Sessions, Shard, ShardJournal, Takeover};

/// Publishes that are still to be acknowledged.
#[derive(Default)]
pub(crate) struct Acks {
    /// Publishes of this turn.
    pending: Vec<(AckTo, MessageId, ReasonCode)>,
    /// Messages of this turn on which a cell panicked.
    crashed: Vec<MessageId>,
    /// Requests that services work on, by number.
    requests: BTreeMap<u64, (Service, AckTo)>,
    last_request_id: u64,
    under_way: [usize; Service::ALL.len()],
}

impl Acks {
    /// Acknowledges a publish at the end of the turn.
    pub(crate) fn push(&mut self, ack_to: AckTo, id: MessageId, reason: ReasonCode) {
        self.pending.push((ack_to, id, reason));
    }

    /// A cell panicked on this message; its publisher gets an error.
    pub(crate) fn note_crashed(&mut self, id: MessageId) {
        self.crashed.push(id);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn end_turn(&mut self) {
        self.crashed.clear();
    }

    /// Panics when a publish of the turn was not acknowledged, refused or held.
    #[cfg(debug_assertions)]
    pub(crate) fn check(&self) {
        assert!(self.pending.is_empty(), "publishes without an answer: {:?}", self.pending);
        assert!(self.crashed.is_empty(), "messages of an earlier turn: {:?}", self.crashed);
        assert_eq!(self.under_way.iter().sum::<usize>(), self.requests.len(), "requests");
    }

    /// Number of a new request to a service.
    pub(crate) fn begin_request(&mut self, service: Service, ack_to: AckTo) -> u64 {
        self.last_request_id += 1;
        self.requests.insert(self.last_request_id, (service, ack_to));
        self.under_way[service.index()] += 1;
        self.last_request_id
    }

    pub(crate) fn end_request(&mut self, request_id: u64) -> Option<AckTo> {
        let (service, ack_to) = self.requests.remove(&request_id)?;
        self.under_way[service.index()] -= 1;
        Some(ack_to)
    }

    pub(crate) fn requests(&self, service: Service) -> usize {
        self.under_way[service.index()]
    }
}

impl Takeover {
    pub(crate) fn must_wait(
        &self,
        ack_to: AckTo,
        id: MessageId,
        reason: ReasonCode,
        retained: &Retained,
        sessions: &Sessions,
        journal: &ShardJournal,
    ) -> bool {
        if sessions.has_held(ack_to) {
            return true; // acknowledgements keep their order
        }
        if reason.is_error() {
            return false;
        }
        // The QoS 2 packet id of a durable session is written to disk.
        let is_written = match ack_to {
            AckTo::Client { session, qos: QoS::ExactlyOnce, .. } => {
                sessions.get(session).is_some_and(|s| s.durable)
            }
            _ => false,
        };
        is_written || journal.is_needed(id) || retained.was_written(id) || self.was_forwarded(id)
    }
}

impl Sessions {
    pub(crate) fn has_held(&self, ack_to: AckTo) -> bool {
        let AckTo::Client { session, number, .. } = ack_to else { return false };
        let slot = self.get(session);
        slot.is_some_and(|s| s.number == number && s.held > 0)
    }

    pub(crate) fn hold_ack(
        &mut self,
        ack_to: AckTo,
        reason: ReasonCode,
        journal: &mut ShardJournal,
    ) {
        if let AckTo::Client { session, number, .. } = ack_to
            && let Some(slot) = self.get_mut(session)
            && slot.number == number
        {
            slot.held += 1;
        }
        journal.hold(AfterSync::Settle(ack_to, reason));
    }

    /// Deletes the QoS 2 packet id of a refused message, in the batch that would have stored the id. Otherwise a copy
    /// sent later would be acknowledged as if the message were safe.
    pub(crate) fn forget_received(
        &mut self,
        ack_to: AckTo,
        scheduler: &Scheduler,
        journal: &mut ShardJournal,
    ) {
        if let AckTo::Client { session, number, id, qos: QoS::ExactlyOnce, .. } = ack_to
            && self.slot_of(session, number).is_some()
        {
            self.write_received(session, id, false, scheduler, journal);
        }
    }
}

impl Shard {
    pub(crate) fn settle_acks(&mut self) {
        let mut acks = std::mem::take(&mut self.acks.pending);
        for (ack_to, id, mut reason) in acks.drain(..) {
            if self.acks.crashed.contains(&id) {
                reason = ReasonCode::UnspecifiedError;
            }
            if reason.is_error() {
                self.sessions.forget_received(ack_to, &self.scheduler, &mut self.journal);
            }
            if self.takeover.must_wait(
                ack_to,
                id,
                reason,
                &self.retained,
                &self.sessions,
                &self.journal,
            ) {
                self.sessions.hold_ack(ack_to, reason, &mut self.journal);
            } else {
                self.settle_ack(ack_to, reason);
            }
        }
        if self.acks.pending.is_empty() {
            self.acks.pending = acks; // its memory is used again
        }
    }

    pub(crate) fn settle_ack(&mut self, ack_to: AckTo, reason: ReasonCode) {
        match ack_to {
            AckTo::None => {}
            AckTo::Node(job) => self.events.push_back(Event::Published(job, reason)),
            AckTo::Client { session, number, conn, id, qos, received_ms } => {
                let Some(slot) = self.sessions.get(session).filter(|s| s.number == number) else {
                    return;
                };
                let (cell, same_link) = (slot.cell, slot.conn == Some(conn));
                let is_v5 = self.connections.get(conn).is_some_and(|c| c.version() == Version::V5);
                if reason.is_error() {
                    self.sessions.forget_received(ack_to, &self.scheduler, &mut self.journal);
                } else {
                    self.ack_latency.record(self.now.mono_ms.saturating_sub(received_ms));
                }
                let close = reason.is_error() && same_link && !is_v5;
                // The session needs the outcome in any case, as a refused QoS 2 packet id is free again.
                let same_link = same_link && !close;
                self.send_now(cell, SessionMsg::Accepted { id, qos, reason, same_link });
                if close {
                    self.close(conn, reason, "");
                }
            }
        }
    }
}
