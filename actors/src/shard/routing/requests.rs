//! Requests that a service works on, and the turns of their clients.
//!
//! A connection with `limits.shadow_in_flight_max` unanswered shadow requests is not read beyond its next PUBLISH. So the reports
//! that a device has queued wait in its own socket, in their order, and none is refused.

use outpost_model::{Message, Now};
use outpost_mqtt::packet::ReasonCode;

use crate::shard::connection::Connection;
use crate::shard::durability::after_sync::AckTo;
use crate::shard::routing::service::Service;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{ConnId, Event, Shard};

/// From this number of unanswered shadow requests on, a connection may have only one. The backlogs of many devices then leave room
/// in the queue of the shadow hub.
const CROWDED_REQUESTS: usize = 256;

/// A source of shadow requests that can be made to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Asker {
    Connection(ConnId),
    /// The links to other nodes, whose messages the shadow hub checks.
    Links,
}

impl Shard {
    /// A service has settled a request that came as [`Event::Request`].
    pub fn ack_request(&mut self, request_id: u64, reason: ReasonCode, now: Now) {
        self.set_now(now);
        let Some((ack_to, asker)) = self.acks.end_request(request_id) else { return };
        if reason.is_error() {
            self.answer(ack_to, reason); // a refusal promises nothing about the disk
        } else if self.journal.is_settled() || ack_to == AckTo::None {
            self.settle_ack(ack_to, reason);
        } else {
            self.sessions.hold_ack(ack_to, reason, &mut self.journal);
        }
        match asker {
            Some(Asker::Connection(conn)) => self.connections.resume(conn, &mut self.events),
            Some(Asker::Links) if self.peers.has_stalled_events() => {
                self.connections.retry_held_publishes();
            }
            _ => {}
        }
        self.settle();
    }

    /// A service has no room for a request. Returns whether the sender learns of that.
    pub fn refuse_request(&mut self, request_id: u64, now: Now) -> bool {
        let is_acknowledged = self.acks.is_acknowledged(request_id);
        self.ack_request(request_id, ReasonCode::QuotaExceeded, now);
        is_acknowledged
    }

    /// Whether the pause of a connection is over, or ends with the answer to a shadow request.
    pub fn will_resume(&self, conn: ConnId) -> bool {
        let awaits_answer =
            self.acks.requests_of(Asker::Connection(conn)) > 0 && self.journal.stalled().is_none();
        self.connections.get(conn).is_some_and(|connection| !connection.paused || awaits_answer)
    }

    /// Hands a message to the service that owns its topic.
    pub(super) fn request(
        &mut self,
        service: Service,
        message: &Message,
        from: Option<u32>,
        ack_to: AckTo,
    ) {
        let from = from.and_then(|session| self.sessions.get(session));
        let takes_turns = service == Service::Shadows && self.journal.stalled().is_none();
        let asker = from.and_then(|slot| slot.conn).filter(|_| takes_turns).map(Asker::Connection);
        let is_awaited = ack_to != AckTo::None || asker.is_some();
        let request_id =
            if is_awaited { self.acks.begin_request(service, ack_to, asker) } else { 0 };
        let (topic, payload) = (message.topic.clone(), message.payload.clone());
        let client = from.map(SessionSlot::client_id).unwrap_or_default();
        self.events.push_back(Event::Request { service, topic, payload, client, request_id });
    }

    /// Whether the next PUBLISH of a connection has to wait. A full disk gives no answers, and must not stop live messages.
    #[inline]
    pub(crate) fn awaits_shadow_answers(&self, conn: ConnId) -> bool {
        let allowed = match self.acks.requests(Service::Shadows) {
            0 => return false,
            CROWDED_REQUESTS.. => 1,
            _ => self.config.shadow_in_flight_max,
        };
        self.acks.requests_of(Asker::Connection(conn)) >= allowed
            && self.journal.stalled().is_none()
    }

    #[cold]
    pub(crate) fn note_shadow_wait(&mut self, conn: ConnId) {
        self.ledger.shadow_waits += 1;
        let session = self.connections.get(conn).and_then(Connection::session);
        let client_id = session.and_then(|session| self.sessions.client_id(session));
        let effect = "its next messages wait for the answers to its shadow requests";
        self.events.log_limit("limits.shadow_in_flight_max", client_id, effect, self.now);
    }
}
