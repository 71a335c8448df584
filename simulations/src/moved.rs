//! The bugs that are planted in the deliveries of moving sessions.

use std::sync::Arc;

use outpost_actors::record::{self, PartKind, SessionPart};
use outpost_membership::{EventTarget, Lane, PeerFrame};
use outpost_model::{Message, QoS};

use crate::Mutant;
use crate::client::number_in;
use crate::network::Carried;
use crate::world::World;

impl World {
    /// A part of a session reaches a node.
    pub(crate) fn damage_part(
        &mut self,
        way: (usize, usize),
        message: &mut Arc<Message>,
        target: &mut Arc<EventTarget>,
    ) {
        let part = target.session.as_ref().map(|bytes| record::decode("part", bytes));
        let Some(Ok(mut part)): Option<Result<SessionPart, _>> = part else { return };
        let client = part.client_id.strip_prefix("client-").and_then(|index| index.parse().ok());
        let (PartKind::Delivery { .. }, Some(client), Some(_)) =
            (&part.kind, client, number_in(&message.payload))
        else {
            return;
        };
        if self.options.mutant == Some(Mutant::MoveRepeats) {
            self.repeat_earlier(client, message);
        }
        if self.mutant(Mutant::MoveReorders) {
            self.swap_with_next(way, message);
        }
        if self.mutant(Mutant::MoveLoses) && self.net_random.permille(100) {
            part.kind = PartKind::Unsubscribed { filter: String::new() };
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

    /// The new node sorts a queue by the ids of its messages, so only the payloads change places.
    fn swap_with_next(&mut self, (from, to): (usize, usize), message: &mut Arc<Message>) {
        let frames = &mut self.network.direction(from, to).lanes[Lane::Events.index()].frames;
        if let Some((_, Carried::Frame(PeerFrame::Event { message: next, target: Some(_), .. }))) =
            frames.front_mut()
            && next.topic == message.topic
        {
            std::mem::swap(&mut Arc::make_mut(message).payload, &mut Arc::make_mut(next).payload);
        }
    }
}
