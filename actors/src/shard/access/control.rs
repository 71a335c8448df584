//! Requests of mosquitto's dynamic security. They carry passwords, so they are never routed, retained or stored.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use outpost_model::topic::pattern_matches;
use outpost_model::{Message, Now, QoS};
use outpost_mqtt::packet::ReasonCode;

use crate::ports::{Action, Identity, Standing};
use crate::reserved::{DYNSEC_REQUESTS, DYNSEC_RESPONSES};
use crate::session::SessionId;
use crate::shard::bridge::Kind;
use crate::shard::connection::Connection;
use crate::shard::durability::after_sync::AckTo;
use crate::shard::routing::deliver::Outgoing;
use crate::shard::{ConnId, Event, Shard};

/// A request that the access rules have allowed.
#[derive(Debug)]
pub struct ControlRequest {
    pub identity: Identity,
    pub remote: SocketAddr,
    pub payload: Bytes,
}

/// The way back to the client of a [`ControlRequest`].
#[derive(Debug, Clone, Copy)]
pub struct ControlTicket {
    conn: ConnId,
    ack_to: AckTo,
    /// As of the request, which may take the right away.
    may_read_response: bool,
}

impl Shard {
    /// Passes a request to the driver. `false`: no rule allows it, and nothing was done.
    pub(crate) fn take_control(
        &mut self,
        session: SessionId,
        payload: &Bytes,
        ack_to: AckTo,
    ) -> bool {
        let slot = &self.sessions[session];
        let (identity, Some(conn)) = (slot.identity(), slot.conn) else { return false };
        let Some(remote) = self.connections.get(conn).map(Connection::remote) else { return false };
        let needs_no_rule = self.access.is_open || slot.kind == Kind::Own;
        let is_revoked = matches!(
            self.access.standing(conn, &identity, &self.connections, &*self.gate),
            Standing::Revoked(_)
        );
        if needs_no_rule
            || is_revoked
            || !self.gate.allows(&identity, Action::Publish, DYNSEC_REQUESTS)
        {
            return false;
        }
        self.ledger.accept(false, false, true);
        let request = Box::new(ControlRequest { identity, remote, payload: payload.clone() });
        let may_read_response =
            self.access.may_receive(session, DYNSEC_RESPONSES, &self.sessions, &*self.gate);
        *self.access.requests.entry(conn).or_default() += 1;
        self.events
            .push_back(Event::Control(request, ControlTicket { conn, ack_to, may_read_response }));
        true
    }

    /// Acknowledges an [`Event::Control`] whose changes are durable, and sends the response to its client alone.
    /// A request that failed is rejected with `reason`.
    pub fn control_answered(
        &mut self,
        ControlTicket { conn, ack_to, may_read_response }: ControlTicket,
        (reason, response): (ReasonCode, Bytes),
        now: Now,
    ) {
        self.set_now(now);
        self.ledger.refused += u64::from(reason.is_error());
        if let Some(count @ 2..) = self.access.requests.remove(&conn) {
            self.access.requests.insert(conn, count - 1);
        }
        let session = self.connections.get(conn).and_then(Connection::session);
        if let Some(session) = session.filter(|_| may_read_response) {
            self.send_control_response(session, response);
        }
        match ack_to {
            AckTo::Client { session, number, id, qos: QoS::ExactlyOnce, .. }
                if !reason.is_error() && self.sessions.slot_of(session, number).is_some() =>
            {
                self.sessions.write_received(session, id, true, &self.scheduler, &mut self.journal);
                self.sessions.hold_ack(ack_to, reason, &mut self.journal);
            }
            _ => self.answer(ack_to, reason),
        }
        if let Some(session) = session {
            self.review_login(session);
        }
        self.settle();
        self.access_timeout();
    }

    fn send_control_response(&mut self, session: SessionId, payload: Bytes) {
        let mut subscriptions = self.sessions[session].subscriptions.iter();
        let subscription =
            subscriptions.find(|(filter, _)| pattern_matches(filter, DYNSEC_RESPONSES));
        let Some((_, id)) =
            subscription.and_then(|(_, cell)| self.scheduler.subscription_of(*cell))
        else {
            return;
        };
        let qos = QoS::AtMostOnce;
        let message = &Arc::new(Message {
            id: self.message_ids.next(&mut self.journal),
            topic: DYNSEC_RESPONSES.into(),
            payload,
            qos,
            retain: false,
            properties: None,
            accepted_wall_ms: self.now.wall_ms,
            expiry_s: None,
        });
        self.ledger.accept_wanted(1);
        let outgoing = Outgoing { message, qos, retain: false, ids: id.as_slice(), waits: false };
        self.enqueue_here(session, outgoing, None);
    }

    /// The user and the address of each connected client with a login.
    pub fn logins(&self) -> Vec<(Arc<str>, SocketAddr)> {
        let slots = self.sessions.iter().map(|(_, slot)| slot);
        slots
            .filter_map(|slot| {
                Some((slot.user.clone()?, self.connections.get(slot.conn?)?.remote()))
            })
            .collect()
    }
}
