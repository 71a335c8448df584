//! The calls that an entity makes during a step.

use std::time::Duration;

use bytes::Bytes;
use outpost_entities::{Call, Effects};
use outpost_model::node_time::whole_ms;
use serde::Serialize;

use super::{Entity, Kind};
use crate::message::to_json;
use crate::{Error, Message};

/// One call of an [`Entity`]. Its effects take place together with the new state, or not at all. A mistake, such as a wildcard in a
/// topic, fails the step.
///
/// ```
/// use outpost::{BoxError, Entity, Kind, Step, TestKit};
/// use std::time::Duration;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Zone;
///
/// impl Entity for Zone {
///     type Message = u64;
///     type Reply = ();
///
///     fn handle(&mut self, minutes: u64, step: &mut Step) -> Result<(), BoxError> {
///         step.publish(&format!("hw/{}/set", step.key()), "on");
///         step.remind("off", Duration::from_secs(60 * minutes));
///         Ok(())
///     }
///
///     fn remind(&mut self, _: &str, step: &mut Step) -> Result<(), BoxError> {
///         step.publish(&format!("hw/{}/set", step.key()), "off");
///         Ok(())
///     }
/// }
///
/// const ZONE: Kind<Zone> = Kind::keyed("zone", "irrigate/{key}");
///
/// let mut kit = TestKit::new().add(ZONE);
/// kit.tell(ZONE, "north", &10);
/// kit.crash();
/// kit.advance(Duration::from_secs(600));
/// let commands = kit.published("hw/north/set");
/// assert!(commands.iter().map(|it| it.payload()).eq([&b"on"[..], b"off"]));
/// ```
#[derive(Debug)]
pub struct Step {
    key: String,
    message: Option<Message>,
    age_ms: u64,
    epoch: u64,
    is_repeat: bool,
    pub(super) effects: Effects,
}

impl Step {
    pub(super) fn new(call: Call<'_>) -> Self {
        Self {
            key: call.key.to_owned(),
            message: call.letter.map(Message::of_letter),
            age_ms: call.age_ms,
            epoch: call.epoch,
            is_repeat: call.is_repeat,
            effects: Effects::default(),
        }
    }

    /// The level `{key}` of the topic. A singleton has the empty text.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The MQTT message that is being handled, with its topic and properties. `None` for a reminder.
    pub fn message(&self) -> Option<&Message> {
        self.message.as_ref()
    }

    /// The time since a node has accepted the message, with any wait in a cut. For a reminder, the time since it was due.
    ///
    /// The outputs of a message are as old as that message, so a driver refuses the commands of an old order.
    pub fn age(&self) -> Duration {
        Duration::from_millis(self.age_ms)
    }

    /// A number that rises with each start and each takeover. Each output has it in the user property `outpost-epoch`, so a receiver can
    /// ignore a runner that was replaced.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether a runner that has died or was cut off may have handled this message. The state does not have its effect, but its outputs
    /// may have left.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    /// Publishes with QoS 1. An update of a shadow works too.
    pub fn publish(&mut self, topic: &str, payload: impl Into<Bytes>) {
        self.effects.publish(topic, payload.into(), false);
    }

    /// Like [`Self::publish`], for a retained message.
    pub fn retain(&mut self, topic: &str, payload: impl Into<Bytes>) {
        self.effects.publish(topic, payload.into(), true);
    }

    /// Like [`Self::publish`], with the value as JSON.
    pub fn send(&mut self, topic: &str, value: &(impl Serialize + ?Sized)) {
        self.send_checked(Ok(topic.to_owned()), to_json(value));
    }

    /// Sends a message to another entity, or to this one.
    pub fn tell<E: Entity>(&mut self, to: Kind<E>, key: &str, message: &(impl Serialize + ?Sized)) {
        self.send_checked(to.topic_of(key), to_json(message));
    }

    /// Calls [`Entity::remind`] once, after this time. It replaces a reminder of the same name. A reminder lies on disk, counts the time in
    /// which no node runs, and ignores any setting of a clock.
    pub fn remind(&mut self, name: &str, after: Duration) {
        self.effects.remind(name, whole_ms(after), false);
    }

    /// Calls [`Entity::remind`] after each period. A reminder of this name and period keeps its beat. Missed calls are made up by one.
    pub fn remind_every(&mut self, name: &str, period: Duration) {
        self.effects.remind(name, whole_ms(period), true);
    }

    /// Ends a reminder, if there is one of this name.
    pub fn cancel(&mut self, name: &str) {
        self.effects.cancel(name);
    }

    /// Deletes the state and all reminders of this key, at the end of the step. Its next message starts it anew.
    pub fn delete(&mut self) {
        self.effects.delete();
    }

    fn send_checked(&mut self, topic: Result<String, Error>, payload: Result<Bytes, Error>) {
        match (topic, payload) {
            (Ok(topic), Ok(payload)) => self.publish(&topic, payload),
            (Err(why), _) | (_, Err(why)) => self.effects.fail(why.to_string()),
        }
    }
}
