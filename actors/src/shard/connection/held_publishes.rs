//! Publishes of 3.1.1 clients that no receiver has room for: their protocol has no refusal, so they are held back.

use std::collections::VecDeque;

use outpost_mqtt::packet::Publish;

use crate::shard::ConnId;
use crate::shard::connection::Connections;

/// QoS 1 and 2 publishes held back for one client while its other packets are read. Lower: a client that sends more before it
/// reads has its own acknowledgements held back behind them; higher: more memory for each publisher to an absent receiver.
const HELD_PUBLISHES_MAX: usize = 128;

/// Bytes of payload in the held publishes of one client, and one message more.
const HELD_PUBLISHES_BYTES_MAX: usize = 256 * 1024;

/// Held publishes of one client, in order. One word while there are none.
#[derive(Debug, Default)]
pub(super) struct HeldPublishes(Option<Box<Waiting>>);

#[derive(Debug, Default)]
struct Waiting {
    publishes: VecDeque<Box<Publish>>,
    payload_bytes: usize,
}

impl HeldPublishes {
    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |waiting| waiting.publishes.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// `part` is 1, or how much less it may be when memory is short.
    pub(super) fn is_full(&self, part: usize) -> bool {
        let is_full = |w: &Waiting| {
            w.publishes.len() >= HELD_PUBLISHES_MAX / part
                || w.payload_bytes >= HELD_PUBLISHES_BYTES_MAX / part
        };
        self.0.as_deref().is_some_and(is_full)
    }

    pub(super) fn payload_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |waiting| waiting.payload_bytes)
    }

    pub(super) fn push_back(&mut self, publish: Box<Publish>) {
        let waiting = self.0.get_or_insert_default();
        waiting.payload_bytes += publish.payload.len();
        waiting.publishes.push_back(publish);
    }

    pub(super) fn push_front(&mut self, publish: Box<Publish>) {
        let waiting = self.0.get_or_insert_default();
        waiting.payload_bytes += publish.payload.len();
        waiting.publishes.push_front(publish);
    }

    pub(super) fn pop_front(&mut self) -> Option<Box<Publish>> {
        let waiting = self.0.as_mut()?;
        let publish = waiting.publishes.pop_front()?;
        waiting.payload_bytes -= publish.payload.len();
        Some(publish)
    }

    pub(super) fn into_all(self) -> VecDeque<Box<Publish>> {
        self.0.map_or_else(VecDeque::new, |waiting| waiting.publishes)
    }
}

impl Connections {
    /// Holds back a publish that a receiver has no room for, before the later ones of its client.
    pub(crate) fn hold_publish(&mut self, conn: ConnId, publish: Box<Publish>) {
        if let Some(connection) = self.get_mut(conn) {
            connection.extras.held_mut().push_front(publish);
            self.holding.push(conn);
        }
    }

    /// Stops or resumes the reading of packets, for a packet that waits for a login service.
    pub(crate) fn set_asking(&mut self, conn: ConnId, is_asking: bool) {
        if let Some(connection) = self.get_mut(conn) {
            connection.extras.set_asking(is_asking);
        }
    }

    /// A receiver may have room again: held publishes are tried at the end of the turn.
    pub(crate) fn retry_held_publishes(&mut self) {
        self.retry_held = true;
    }

    pub(crate) fn holds_publishes(&self) -> bool {
        !self.holding.is_empty()
    }

    pub(crate) fn all_held_publishes(&self) -> usize {
        self.slots.iter().map(|(_, connection)| connection.held_publishes()).sum()
    }

    pub(crate) fn has_retry(&self) -> bool {
        self.retry_held
    }

    /// The same, once.
    pub(crate) fn take_retry(&mut self) -> bool {
        std::mem::take(&mut self.retry_held)
    }
}
