//! Publishing and subscribing without a socket.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_actors::broker::Broker;
use outpost_actors::shard::LocalPublish;
use outpost_model::TopicFilter;
use outpost_model::topic::check_name;
use outpost_node::feature::Context;
use outpost_node::leaves::Leaves;
use outpost_node::mqtt::data_thread::{DataThreadHandle, LOCAL_SUBSCRIPTIONS_MAX};
use outpost_node::shadow::ShadowHandle;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::message::to_json;
use crate::requests::{REPLY_PREFIX, Requests};
use crate::{Error, Message};

/// Messages that wait in a subscription of an embedding program. When it is full, the newest message is dropped and
/// counted in `outpost_hardware_dropped_total`. Lower: bursts are lost; higher: a slow reader holds more memory.
pub const SUBSCRIPTION_MESSAGES_MAX: usize = 1_024;

/// A client inside the node. It needs no login, and the access rules do not apply to it. Like any client, it is refused
/// on the topics of the node, such as a shadow's `delta`. Clones are cheap.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
/// # let node = outpost::Node::builder().temporary().start().await?;
/// let client = node.client();
/// let mut pumps = client.subscribe("pumps/#").await?;
/// client.publish("pumps/1/state", "on").await?;
/// client.retain("pumps/1/model", "P-200").await?;
/// client.send("pumps/1/speed", &[900, 1200]).await?;
/// for payload in ["on", "P-200", "[900,1200]"] {
///     assert_eq!(pumps.next().await.unwrap().payload(), payload.as_bytes());
/// }
/// # node.stop().await; Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) broker: DataThreadHandle,
    pub(crate) shadows: ShadowHandle,
    pub(crate) leaves: Leaves,
    pub(crate) requests: Arc<Requests>,
    pub(crate) reply_prefix: ByteString,
    /// The writer's name in the history of a shadow.
    pub(crate) name: ByteString,
    payload_bytes_max: usize,
}

impl Client {
    pub(crate) fn new(node: &Context<'_>) -> Self {
        Self {
            broker: node.data_thread.clone(),
            shadows: node.shadows.clone(),
            leaves: node.leaves.clone(),
            requests: Arc::default(),
            reply_prefix: REPLY_PREFIX.into(),
            name: "application".into(),
            payload_bytes_max: node.config.listen.mqtt.packet_max_bytes as usize,
        }
    }

    /// Publishes with QoS 1, and returns when the message is as durable as a PUBACK promises.
    pub async fn publish(&self, topic: &str, payload: impl Into<Bytes>) -> Result<(), Error> {
        self.publish_checked(LocalPublish::new(topic, payload)).await
    }

    /// Like [`Self::publish`], for a retained message. An empty payload removes the retained message.
    pub async fn retain(&self, topic: &str, payload: impl Into<Bytes>) -> Result<(), Error> {
        self.publish_checked(LocalPublish { retain: true, ..LocalPublish::new(topic, payload) })
            .await
    }

    /// Like [`Self::publish`], with the value as JSON.
    pub async fn send(&self, topic: &str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.publish(topic, to_json(value)?).await
    }

    /// Subscribes with QoS 0 to the messages that are published from now on, at any node of the cluster. For messages that must not
    /// be lost, use an [`Actor`](crate::Actor).
    pub async fn subscribe(&self, filter: &str) -> Result<Subscription, Error> {
        let refused = |why: &str| Error::Refused(format!("cannot subscribe to {filter:?}: {why}"));
        let checked = TopicFilter::new(filter).map_err(|why| refused(&format!("it {why}")))?;
        if checked.share_group().is_some() {
            return Err(refused("a share group needs an actor or an MQTT connection"));
        }
        let messages = self.broker.try_subscribe(checked, SUBSCRIPTION_MESSAGES_MAX).await;
        messages.map_err(|_| Error::Unavailable)?.map(Subscription).ok_or_else(|| {
            refused(&format!(
                "the node has LOCAL_SUBSCRIPTIONS_MAX = {LOCAL_SUBSCRIPTIONS_MAX} subscriptions of its own; drop some, or use a wildcard"
            ))
        })
    }

    pub(crate) async fn publish_checked(&self, message: LocalPublish) -> Result<(), Error> {
        let topic = message.topic.clone();
        let refused = |why: &str| Error::Refused(format!("cannot publish on {topic:?}: {why}"));
        check_name(&topic).map_err(|why| refused(&format!("it {why}")))?;
        let bytes = message.payload.len();
        let bytes_max = self.payload_bytes_max;
        if bytes > bytes_max {
            return Err(refused(&format!(
                "{bytes} bytes are above listen.mqtt.packet_max_bytes = {bytes_max}"
            )));
        }
        let message = LocalPublish { is_of_program: true, ..message };
        let reason = self.broker.publish(message).await.map_err(|_| Error::Unavailable)?;
        if !reason.is_error() {
            return Ok(());
        }
        let asked = topic.clone();
        match self.broker.with(move |shard, _| shard.reservation(&asked)).await {
            Ok(Some(why)) => Err(refused(why)),
            _ => Err(refused(&format!("the node answers {reason:?}"))),
        }
    }
}

/// The messages of one filter, from [`Client::subscribe`]. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription(mpsc::Receiver<Arc<outpost_model::Message>>);

impl Subscription {
    /// `None`: the node has stopped or has restarted its broker. Subscribe again to go on.
    pub async fn next(&mut self) -> Option<Message> {
        self.0.recv().await.as_deref().map(Message::of_shard)
    }
}
