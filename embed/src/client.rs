//! Publishing and subscribing without a socket.

use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::broker::Broker;
use outpost_actors::ports::Action;
use outpost_actors::reserved::refusal;
use outpost_actors::shard::LocalPublish;
use outpost_model::TopicFilter;
use outpost_model::topic::check_name;
use outpost_node::mqtt::data_thread::DataThreadHandle;
use tokio::sync::mpsc;

use crate::Error;

/// Messages that wait in a subscription of an embedding program. When it is full, the newest message is dropped and
/// counted in `outpost_hardware_dropped_total`. Lower: bursts are lost; higher: a slow reader holds more memory.
pub const SUBSCRIPTION_MESSAGES_MAX: usize = 1_024;

/// A client inside the node. It needs no login, and the access rules do not apply to it.
#[derive(Clone)]
pub struct Client {
    broker: DataThreadHandle,
    payload_bytes_max: usize,
}

impl Client {
    pub(crate) fn new(broker: DataThreadHandle, payload_bytes_max: usize) -> Self {
        Self { broker, payload_bytes_max }
    }

    /// Publishes with QoS 1, and returns when the message is as durable as a PUBACK promises.
    pub async fn publish(&self, topic: &str, payload: impl Into<Bytes>) -> Result<(), Error> {
        self.send(LocalPublish::new(topic, payload)).await
    }

    /// Like [`Self::publish`], for a retained message. An empty payload removes the retained message.
    pub async fn retain(&self, topic: &str, payload: impl Into<Bytes>) -> Result<(), Error> {
        self.send(LocalPublish { retain: true, ..LocalPublish::new(topic, payload) }).await
    }

    /// Subscribes with QoS 0 to the messages that are published from now on, at any node of the cluster.
    pub async fn subscribe(&self, filter: &str) -> Result<Subscription, Error> {
        let refused = |why: &str| Error::Refused(format!("cannot subscribe to {filter:?}: {why}"));
        let checked = TopicFilter::new(filter).map_err(|why| refused(&format!("it {why}")))?;
        if checked.share_group().is_some() {
            return Err(refused("a share group needs an MQTT connection"));
        }
        let messages = self.broker.subscribe(checked, SUBSCRIPTION_MESSAGES_MAX).await;
        messages.map(Subscription).map_err(|_| Error::Unavailable)
    }

    async fn send(&self, message: LocalPublish) -> Result<(), Error> {
        let topic = message.topic.clone();
        let refused = |why: &str| Error::Refused(format!("cannot publish on {topic:?}: {why}"));
        check_name(&topic).map_err(|why| refused(&format!("it {why}")))?;
        if let Some(why) = refusal(Action::Publish, &topic) {
            return Err(refused(why));
        }
        let (bytes, bytes_max) = (message.payload.len(), self.payload_bytes_max);
        if bytes > bytes_max {
            return Err(refused(&format!(
                "{bytes} bytes are above listen.mqtt.packet_max_bytes = {bytes_max}"
            )));
        }
        let reason = self.broker.publish(message).await.map_err(|_| Error::Unavailable)?;
        if reason.is_error() {
            return Err(refused(&format!("the node answers {reason:?}")));
        }
        Ok(())
    }
}

/// The messages of one filter. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription(mpsc::Receiver<Arc<outpost_model::Message>>);

impl Subscription {
    /// `None`: the node has stopped or has restarted its broker. Subscribe again to go on.
    pub async fn next(&mut self) -> Option<Message> {
        self.0.recv().await.map(Message)
    }
}

#[derive(Debug, Clone)]
pub struct Message(Arc<outpost_model::Message>);

impl Message {
    pub fn topic(&self) -> &str {
        &self.0.topic
    }

    pub fn payload(&self) -> &[u8] {
        &self.0.payload
    }
}
