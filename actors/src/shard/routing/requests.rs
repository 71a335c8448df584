//! Requests that a service works on, and the turns of their clients.
//!
//! The shadow hub gets `limits.shadow_in_flight_max` requests of a client at a time. Further requests wait in the client's queue,
//! while its other messages pass. A connection with a full queue is not read beyond its next PUBLISH, so no request is refused.

use bytestring::ByteString;
use outpost_flow::{Class, Pressure};
use outpost_model::{Message, Now};
use outpost_mqtt::packet::ReasonCode;

use crate::shard::durability::after_sync::AckTo;
use crate::shard::memory::SHED_DIVISOR;
use crate::shard::routing::service::Service;
use crate::shard::routing::shadow_queues::Request;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{ConnId, Event, Shard};

/// A source of shadow requests that can be made to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Asker {
    Client(ByteString),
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
            Some(Asker::Client(client)) => {
                self.shadow_queues.note_answer(&client);
                self.send_due_requests(self.shadow_queues.bytes());
                let session = self.sessions.of_client(&client);
                if let Some(conn) = session.and_then(|session| self.sessions[session].conn) {
                    self.connections.resume(conn, &mut self.events);
                }
            }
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
        let awaits_answer = self.awaits_shadow_answers(conn);
        self.connections.get(conn).is_some_and(|connection| !connection.paused || awaits_answer)
    }

    /// The shadow requests of clients that wait in a queue or for their answer.
    pub fn open_shadow_requests(&self) -> usize {
        self.shadow_queues.len()
    }

    /// Hands a message to the service that owns its topic.
    pub(super) fn request(
        &mut self,
        service: Service,
        message: &Message,
        from: Option<u32>,
        ack_to: AckTo,
    ) {
        let client =
            from.and_then(|session| self.sessions.get(session)).map(SessionSlot::client_id);
        let request =
            Request { topic: message.topic.clone(), payload: message.payload.clone(), ack_to };
        match client {
            Some(client) if service == Service::Shadows && self.journal.stalled().is_none() => {
                let (charged, bytes_max) =
                    (self.shadow_queues.bytes(), self.shadow_queue_bytes_max());
                if let Some(request) = self.shadow_queues.push(&client, request, bytes_max) {
                    self.ask_service(service, client.clone(), request, Some(Asker::Client(client)));
                }
                self.send_due_requests(charged);
            }
            client => self.ask_service(service, client.unwrap_or_default(), request, None),
        }
    }

    /// A full disk gives no answers, and must not stop live messages.
    pub(crate) fn empty_shadow_queues(&mut self) {
        self.budget.recharge(Class::Buffers, self.shadow_queues.bytes() as u64, 0);
        for (client, request) in self.shadow_queues.take_all() {
            self.ask_service(Service::Shadows, client, request, None);
        }
        self.connections.resume_all(&mut self.events);
    }

    /// Whether the client of a connection has a shadow request that will be answered.
    pub(crate) fn awaits_shadow_answers(&self, conn: ConnId) -> bool {
        self.client_of(conn).is_some_and(|client| self.shadow_queues.has(client))
            && self.journal.stalled().is_none()
    }

    /// Whether the next PUBLISH of a connection has to stay unread. A QoS 2 request does not wait in a queue, because the node
    /// stores its packet id at once. After a crash, the node would take the repeated request for a duplicate.
    pub(crate) fn pauses_for_shadows(&mut self, conn: ConnId, is_qos2: bool) -> bool {
        let (key, bytes_max) = if is_qos2 {
            ("limits.shadow_in_flight_max", 0)
        } else {
            ("limits.shadow_queue_bytes_max", self.shadow_queue_bytes_max())
        };
        let is_full = |client: &&str| {
            self.shadow_queues.is_full(client, self.config.shadow_in_flight_max, bytes_max)
                && self.journal.stalled().is_none()
        };
        let Some(client) = self.client_of(conn).filter(is_full).map(str::to_owned) else {
            return false;
        };
        self.ledger.shadow_waits += 1;
        let effect = "its next messages wait for the answers to its shadow requests";
        self.events.log_limit(key, Some(&client), effect, self.now);
        true
    }

    fn client_of(&self, conn: ConnId) -> Option<&str> {
        self.sessions.client_id(self.connections.get(conn)?.session()?)
    }

    fn shadow_queue_bytes_max(&self) -> usize {
        let part = if self.budget.pressure() >= Pressure::Slow { SHED_DIVISOR } else { 1 };
        self.config.shadow_queue_bytes_max / part
    }

    /// `charged`: the bytes of the queues as the memory budget has them.
    fn send_due_requests(&mut self, charged: usize) {
        // A node that stops has no other clients to leave room for.
        let in_flight_max =
            if self.stopping.is_some() { usize::MAX } else { self.config.shadow_in_flight_max };
        while let Some((client, request)) = self.shadow_queues.pop(in_flight_max) {
            self.ask_service(
                Service::Shadows,
                client.clone(),
                request,
                Some(Asker::Client(client)),
            );
        }
        self.budget.recharge(Class::Buffers, charged as u64, self.shadow_queues.bytes() as u64);
    }

    fn ask_service(
        &mut self,
        service: Service,
        client: ByteString,
        request: Request,
        asker: Option<Asker>,
    ) {
        let Request { topic, payload, ack_to } = request;
        let is_awaited = ack_to != AckTo::None || asker.is_some();
        let request_id =
            if is_awaited { self.acks.begin_request(service, ack_to, asker) } else { 0 };
        self.events.push_back(Event::Request { service, topic, payload, client, request_id });
    }
}
