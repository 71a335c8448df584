//! The calls that an actor makes to its node.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::LocalPublish;
use outpost_model::MessageProperties;
use outpost_model::node_time::whole_ms;
use outpost_peripherals::plant::Demand;
use serde::Serialize;
use tokio::time::Instant;

use super::entry::Entry;
use super::supervisor::{Actors, Spec};
use crate::message::to_json;
use crate::{Actor, Client, Error, Mailbox, Message};

/// The node as an actor sees it. A context is also a [`Client`], so it publishes, sends requests and updates shadows.
///
/// Timers outlast a failure of the actor, and end with the process. Children end when the actor fails, so spawn them in [`Actor::start`].
///
/// ```
/// use outpost::{Actor, BoxError, Context, Mailbox, Node};
/// use std::time::Duration;
///
/// struct Plant;
/// struct Pump;
///
/// impl Actor for Plant {
///     type Message = String;
///
///     async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
///         context.spawn("pump", Mailbox::new("pump/run"), || Pump).await?;
///         context.every("flush", Duration::from_millis(20));
///         Ok(())
///     }
///
///     async fn handle_timer(&mut self, _: &str, context: &Context) -> Result<(), BoxError> {
///         Ok(context.send("pump/run", &5).await?)
///     }
///
///     async fn handle(&mut self, _: String, context: &Context) -> Result<(), BoxError> {
///         context.cancel("flush");
///         context.stop_child("pump").await;
///         Ok(())
///     }
/// }
///
/// impl Actor for Pump {
///     type Message = u32;
///
///     async fn handle(&mut self, seconds: u32, context: &Context) -> Result<(), BoxError> {
///         Ok(context.publish("log", format!("{} runs for {seconds} s", context.name())).await?)
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), BoxError> {
/// let node = Node::builder().temporary().spawn("plant", Mailbox::new("plant/halt"), || Plant).start().await?;
/// let line = node.client().subscribe("log").await?.next().await.unwrap();
/// assert_eq!(line.payload(), b"plant/pump runs for 5 s");
/// # node.stop().await; Ok(()) }
/// ```
pub struct Context {
    pub(super) actors: Arc<Actors>,
    pub(super) entry: Arc<Entry>,
    pub(super) message: Option<Message>,
}

impl Context {
    pub(super) fn new(actors: Arc<Actors>, entry: Arc<Entry>) -> Self {
        entry.timers.lock().begin_life();
        Self { actors, entry, message: None }
    }

    /// The name of the actor. The name of a child begins with the name of its parent, as in `plant/pump`.
    pub fn name(&self) -> &str {
        &self.entry.name
    }

    /// The MQTT message that is being handled, with its topic and properties. `None` in `start`, `stop` and `handle_timer`.
    pub fn message(&self) -> Option<&Message> {
        self.message.as_ref()
    }

    /// Publishes the value as JSON on the response topic of the message, with the message's correlation data. A sender that has named no
    /// response topic wants no reply, and nothing is published. [`Mailbox::replies`] limits the topics.
    pub async fn reply(&self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let request = self.message.as_ref().and_then(|message| message.properties.as_deref());
        let Some(MessageProperties { response_topic: Some(topic), correlation_data, .. }) = request
        else {
            return Ok(());
        };
        if !self.entry.mailbox.may_reply_on(topic) {
            return Err(Error::ResponseTopic(topic.to_string()));
        }
        let correlation_data = correlation_data.clone();
        let properties = MessageProperties { correlation_data, ..MessageProperties::default() };
        let reply = LocalPublish::new(topic.clone(), to_json(value)?);
        self.publish_checked(LocalPublish { properties: Some(Box::new(properties)), ..reply }).await
    }

    /// Gives a value to an output of [`Mailbox::holds`], written as on its topic `set`. The value counts for the time of the lease, so
    /// call this again from a timer. When the actor hangs or keeps failing, the lease ends, and the node writes the safe value.
    pub fn hold(&self, output: &str, value: &str, lease: Duration) -> Result<(), Error> {
        let refused = |why| Error::Refused(format!("{} cannot hold {output}: {why}", self.name()));
        if !self.entry.mailbox.outputs.iter().any(|own| own == output) {
            return Err(refused("name the output in Mailbox::holds".to_owned()));
        }
        let demand = Demand::Value(value.to_owned());
        let wired =
            self.actors.wired().ok_or_else(|| refused("the node has stopped".to_owned()))?;
        wired
            .plant()
            .hold(output, &self.entry.client.name, demand, whole_ms(lease))
            .map_err(refused)
    }

    /// Calls [`Actor::handle_timer`] once, after this time. It replaces a timer of the same name.
    pub fn after(&self, timer: &str, wait: Duration) {
        self.entry.timers.lock().set(timer, wait, None, Instant::now());
    }

    /// Calls [`Actor::handle_timer`] after each period. It replaces a timer of the same name. Calls that a slow handler has missed are left out.
    /// After a restart of the actor, a timer of the same period keeps its beat.
    pub fn every(&self, timer: &str, period: Duration) {
        let period = period.max(Duration::from_millis(1));
        self.entry.timers.lock().set(timer, period, Some(period), Instant::now());
    }

    /// Ends a timer, if there is one of this name.
    pub fn cancel(&self, timer: &str) {
        self.entry.timers.lock().cancel(timer);
    }

    /// Starts a child with a mailbox of its own, as [`Node::spawn`](crate::Node::spawn) starts an actor. A child that fails restarts alone. When
    /// the parent fails or stops, its children stop in order, and their mailboxes stay.
    pub async fn spawn<A: Actor>(
        &self,
        name: &str,
        mailbox: Mailbox,
        make: impl Fn() -> A + Send + Sync + 'static,
    ) -> Result<(), Error> {
        self.actors.spawn(Some(self.name()), Spec::new(name, mailbox, make)).await
    }

    /// Stops a child in order, if there is one of this name. Its mailbox stays, and goes on collecting messages.
    pub async fn stop_child(&self, name: &str) {
        let name = format!("{}/{name}", self.name());
        self.actors.stop_where(|entry| entry.name == name).await;
    }

    pub(super) async fn stop_children(&self) {
        self.actors.stop_where(|entry| entry.parent() == Some(self.name())).await;
    }
}

impl Deref for Context {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.entry.client
    }
}
