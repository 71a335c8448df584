//! A disk that is full or fails. Requests that need the disk are refused with a reason, all others go on, and
//! everything resumes by itself. Nothing is acknowledged before it is durable. Writes accepted earlier wait in the
//! store.

use bytestring::ByteString;
use outpost_model::{Now, QoS};
use outpost_mqtt::packet::{Packet, Publish, ReasonCode};

use crate::channel::Recipient;
use crate::session::SessionId;
use crate::session::SessionMsg;
use crate::shard::connection::Connection;
use crate::shard::durability::after_sync::AckTo;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{LogLevel, Sessions, Shard};

/// Pause before a row that could not be read is read again. Shorter: a failing disk is asked more often; longer:
/// clients wait longer for their messages.
pub(crate) const REREAD_MS: u64 = 1_000;

const DISK: &str = "this node's disk takes no writes now (full or failing); try again later";
const QUEUE: &str =
    "no room: a receiver's queue or the memory of this node is full; try again later";

impl Sessions {
    pub(crate) fn reread_later(&mut self, session: SessionId, now: Now) {
        if self.get(session).is_some_and(|slot| slot.conn.is_some()) {
            self.wake_at(session, now.mono_ms + REREAD_MS);
        }
    }

    /// Whether a message can be accepted only with a write to disk.
    pub(crate) fn needs_disk(
        &self,
        publish: &Publish,
        ack_to: AckTo,
        recipients: &[Recipient],
    ) -> bool {
        let keeps = |session: SessionId| self.get(session).is_some_and(|s| s.durable);
        let is_written = match ack_to {
            AckTo::Client { session, qos: QoS::ExactlyOnce, .. } => keeps(session),
            _ => false,
        };
        is_written || publish.retain || self.has_durable(recipients)
    }

    /// Whether one of these recipients keeps a message of QoS 1 or 2 on disk.
    pub(crate) fn has_durable(&self, recipients: &[Recipient]) -> bool {
        recipients.iter().any(|recipient| match recipient {
            Recipient::Session { session, qos, .. } => {
                *qos > QoS::AtMostOnce && self.get(*session).is_some_and(|it| it.durable)
            }
            Recipient::Feed(_)
            | Recipient::Group(_)
            | Recipient::ClusterGroup(_)
            | Recipient::Peer { durable: true, .. }
            | Recipient::Peer { target: Some(_), .. } => true,
            Recipient::LeafLink { durable, .. } => *durable,
            Recipient::Peer { .. } | Recipient::Local(_) => false,
        })
    }
}

impl Shard {
    /// The store stopped for good.
    pub fn store_failed(&mut self, cause: String, now: Now) {
        self.set_now(now);
        self.events.log(
            LogLevel::Warn,
            format!("the store failed: {cause}; nothing is acknowledged any more, QoS 0 goes on"),
        );
        self.journal.fail(cause);
        self.connections.resume_all(&mut self.events); // publishers must not wait for a disk that is gone
    }

    /// The store writes nothing, or is nearly full: new work for the disk is refused.
    pub fn store_stalled(&mut self, cause: &str, now: Now) {
        self.set_now(now);
        if self.journal.stall(cause) {
            let text = format!(
                "store.stalled: {cause}; QoS 1 and 2 that need the disk are refused (0x97) or wait (3.1.1), QoS 0 and deliveries go on"
            );
            self.events.log(LogLevel::Warn, text);
            self.empty_shadow_queues();
            self.announce_stall();
            self.greet_hub_in_stall();
            self.peers.hub().into_iter().for_each(|hub| self.outboxes().pump(hub));
        }
    }

    pub fn store_resumed(&mut self, now: Now) {
        self.set_now(now);
        if !self.journal.resume() {
            return;
        }
        self.events.log(LogLevel::Warn, "store.resumed: everything is accepted again".to_owned());
        self.announce_stall();
        self.peers.write_drops(&mut self.journal);
        self.announcer().announce_held_up();
        self.connections.retry_held_publishes();
        self.connections.resume_all(&mut self.events);
        self.read_again();
        self.settle();
    }

    /// Reads rows again that could not be read while the disk was away.
    fn read_again(&mut self) {
        let waiting: Vec<SessionId> = self.sessions.iter().map(|(index, _)| index).collect();
        for session in waiting {
            self.transmit_again(session);
        }
        self.outboxes().pump_all();
    }

    /// Lets a connected session send what it can.
    pub(crate) fn transmit_again(&mut self, session: SessionId) {
        let Some(slot) = self.sessions.get(session) else { return };
        if slot.conn.is_some() && slot.next_seq > 1 {
            let cell = slot.cell;
            self.send(cell, SessionMsg::Transmit);
            self.run_cells();
        }
    }

    /// Whether a CONNECT must be refused while the disk takes no writes, because a durable session would have to be
    /// written or deleted. A session that is on disk already may resume.
    pub(crate) fn cannot_keep(existing: Option<&SessionSlot>, clean: bool, asks_s: u32) -> bool {
        let Some(slot) = existing.filter(|slot| slot.durable) else { return asks_s > 0 };
        clean || !slot.on_disk
    }
}

impl Shard {
    /// Adds a reason string to an acknowledgement that refuses a message for lack of room.
    pub(crate) fn explain_quota(&self, session: SessionId, packet: &mut Packet) {
        if let Packet::Puback(ack) | Packet::Pubrec(ack) = packet
            && ack.reason == ReasonCode::QuotaExceeded
            && ack.reason_string.is_none()
            && let Some(conn) = self.sessions.get(session).and_then(|slot| slot.conn)
            && self.connections.get(conn).is_some_and(Connection::wants_reasons)
        {
            let text = if self.journal.stalled().is_some() { DISK } else { QUEUE };
            ack.reason_string = Some(ByteString::from_static(text));
        }
    }
}
