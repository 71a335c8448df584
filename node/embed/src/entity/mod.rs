//! Entities: actors whose state, reminders and outputs commit with the acknowledgement of each message.

mod ask;
mod code;
mod kind;
mod kit;
mod step;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use ask::AskError;
pub use kind::Kind;
pub use kit::TestKit;
pub use outpost_entities::Place;
pub use outpost_keyed::Needs;
pub use step::Step;

use crate::{BoxError, FromMessage};

/// The state of one key, with the handler of its messages. [`Kind`] gives it a name and a topic.
///
/// The first message of a key starts from `Default`. The node stores the state after each *step*, which is one call of a method. The state,
/// the effects on the [`Step`], the reply and the acknowledgement of the message are one write. So each message counts once, over any crash.
/// After an error or a panic, nothing of the step remains.
///
/// A method may run again for the same message after a takeover, so it does no IO and reads no clock. An [`Actor`](crate::Actor) does that work.
///
/// ```
/// use outpost::{BoxError, Entity, Kind, Node, Step};
/// use std::time::Duration;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Meter {
///     litres: u64,
/// }
///
/// impl Entity for Meter {
///     type Message = u64;
///     type Reply = u64;
///
///     fn handle(&mut self, litres: u64, _: &mut Step) -> Result<u64, BoxError> {
///         self.litres += litres;
///         Ok(self.litres)
///     }
/// }
///
/// const METER: Kind<Meter> = Kind::keyed("meter", "water/{key}/used");
///
/// # #[tokio::main] async fn main() -> Result<(), BoxError> {
/// let node = Node::builder().temporary().entities(METER).start().await?;
/// node.client().tell(METER, "flat-7", &40).await?;
/// assert_eq!(node.client().ask(METER, "flat-7", &2, Duration::from_secs(60)).await?, 42);
/// # node.stop().await; Ok(()) }
/// ```
pub trait Entity: Default + Serialize + DeserializeOwned + 'static {
    /// The type of the messages, usually one that serde reads from JSON. A message that does not fit is set aside.
    type Message: FromMessage;

    /// The answer to a message with a response topic, as JSON. Use `()` for none.
    type Reply: Serialize + DeserializeOwned;

    /// Handles one message. After an error or a panic, the message is parked and tried again, and the later messages of this key wait
    /// behind it. Return a [`Reject`](crate::Reject) for a message that can never succeed. The sender of [`Client::ask`](crate::Client::ask)
    /// gets each failure at once instead.
    fn handle(&mut self, message: Self::Message, step: &mut Step) -> Result<Self::Reply, BoxError>;

    /// Handles a reminder of [`Step::remind`] or [`Step::remind_every`]. After a failure, the reminder comes again until it succeeds.
    fn remind(&mut self, name: &str, _step: &mut Step) -> Result<(), BoxError> {
        Err(format!("the entity has no `remind` for the reminder {name:?}").into())
    }

    /// Runs once for each key, in the step of its first message. A singleton starts without a message.
    fn start(&mut self, _step: &mut Step) {}
}
