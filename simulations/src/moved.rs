//! The bugs that are planted in the deliveries of moving sessions.

use std::sync::Arc;

use outpost_actors::record::{self, PartKind, SessionPart};
use outpost_membership::EventTarget;
use outpost_model::{Message, QoS};

use crate::Mutant;
use crate::client::number_in;
use crate::world::World;

impl World {
    /// A part of a session reaches a node.
    pub(crate) fn damage_part(
        &mut self,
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
