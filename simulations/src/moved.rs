//! The deliveries that travel as parts of moving sessions: their ways for the checker of order, and the bugs planted in them.

use std::sync::Arc;

use outpost_actors::record::{self, PartKind, SessionPart};
use outpost_membership::EventTarget;
use outpost_model::{Message, QoS};

use crate::Mutant;
use crate::client::number_in;
use crate::clock::Micros;
use crate::world::World;

/// The way of a delivery with its session.
#[derive(Debug, Default)]
pub struct Moved {
    pub hops: Vec<Hop>,
    /// When each hop ended.
    pub times: Vec<Micros>,
}

/// One step of a delivery from a node of its session to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hop {
    pub from: usize,
    pub to: usize,
    /// It came from the session's queue. Otherwise the node forwarded it at once.
    pub was_queued: bool,
    /// It may have been sent to the client, and so keeps its packet id and its place.
    pub was_sent: bool,
    /// The number of the client's connections until then. Two moves between the same nodes differ in it.
    pub connections: u64,
}

impl World {
    /// A part of a session reaches a node.
    pub(crate) fn note_part(
        &mut self,
        (from, to): (usize, usize),
        message: &mut Arc<Message>,
        target: &mut Arc<EventTarget>,
    ) {
        let part = target.session.as_ref().map(|bytes| record::decode("part", bytes));
        let Some(Ok(mut part)): Option<Result<SessionPart, _>> = part else { return };
        let client = part.client_id.strip_prefix("client-").and_then(|index| index.parse().ok());
        let (PartKind::Delivery { seq, record }, Some(client), Some(number)) =
            (&part.kind, client, number_in(&message.payload))
        else {
            return;
        };
        let client: usize = client;
        let connections = self.clients[client].link_number;
        let hop =
            Hop { from, to, was_queued: *seq > 0, was_sent: record.sent.is_some(), connections };
        let moved = self.history.moved.entry((client, number)).or_default();
        moved.hops.push(hop);
        moved.times.push(self.clock.now());
        if self.options.mutant == Some(Mutant::MoveRepeats) {
            self.repeat_earlier(client, message);
        }
        if self.plant(&mut part.kind) {
            Arc::make_mut(target).session = Some(record::encode(&part));
        }
    }

    /// Puts a message that the client has had in the place of this one.
    fn repeat_earlier(&self, client: usize, message: &mut Arc<Message>) {
        let mut had = self
            .history
            .deliveries
            .iter()
            .filter(|it| it.client == client && it.qos == QoS::ExactlyOnce);
        if let Some(earlier) = had.find(|it| it.topic == *message.topic) {
            Arc::make_mut(message).payload = format!("m{}", earlier.number).into();
        }
    }

    /// Returns whether the delivery was changed.
    fn plant(&mut self, kind: &mut PartKind) -> bool {
        let PartKind::Delivery { seq: seq @ 2.., record } = kind else { return false };
        match self.options.mutant {
            Some(Mutant::MoveLoses) if self.net_random.permille(100) => {
                *kind = PartKind::Served { lost: 0, number: 0 };
            }
            Some(Mutant::MoveReorders) if record.sent.is_none() => *seq ^= 1,
            _ => return false,
        }
        true
    }
}
