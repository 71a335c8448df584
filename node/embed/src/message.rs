//! A received message, and its conversion to the types of a program.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_actors::shard::LocalPublish;
use outpost_entities::Letter;
use outpost_model::MessageProperties;
use outpost_mqtt::packet::Publish;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// An MQTT message. Clones share the payload.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
/// # let node = outpost::Node::builder().temporary().start().await?;
/// let mut levels = node.client().subscribe("tanks/+/level").await?;
/// node.client().send("tanks/7/level", &80).await?;
/// let message = levels.next().await.unwrap();
/// assert_eq!((message.topic(), message.payload()), ("tanks/7/level", &b"80"[..]));
/// assert_eq!(message.json::<u8>()?, 80);
/// assert_eq!(message.user_properties().count(), 0);
/// # node.stop().await; Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Message {
    pub(crate) topic: ByteString,
    pub(crate) payload: Bytes,
    pub(crate) properties: Option<Arc<MessageProperties>>,
    is_retained: bool,
}

impl Message {
    /// The topic name, without wildcards.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The bytes as they were published.
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Reads the payload as JSON. A byte-order mark before the JSON is skipped.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(outpost_json::without_bom(&self.payload)).map_err(|why| {
            Error::Format(format!(
                "the payload is no {} in JSON: {why}",
                std::any::type_name::<T>()
            ))
        })
    }

    /// The content type of MQTT 5, such as `text/csv`.
    pub fn content_type(&self) -> Option<&str> {
        self.properties.as_ref()?.content_type.as_deref()
    }

    /// The topic on which the sender expects a reply (MQTT 5).
    pub fn response_topic(&self) -> Option<&str> {
        self.properties.as_ref()?.response_topic.as_deref()
    }

    /// The user properties of MQTT 5, as names and values in their order.
    pub fn user_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().flat_map(|all| &all.user).map(|(name, value)| (&**name, &**value))
    }

    /// Whether an actor gets this as a retained message, for a filter that is new in its mailbox. Such a message may be of any age.
    pub fn is_retained(&self) -> bool {
        self.is_retained
    }

    pub(crate) fn of_packet(publish: Publish) -> Self {
        let Publish { topic, payload, properties, retain, .. } = publish;
        Self { topic, payload, properties: properties.map(Arc::from), is_retained: retain }
    }

    pub(crate) fn of_local(local: LocalPublish) -> Self {
        let LocalPublish { topic, payload, properties, .. } = local;
        Self { topic, payload, properties: properties.map(Arc::from), is_retained: false }
    }

    pub(crate) fn of_letter(letter: &Letter) -> Self {
        Self {
            topic: letter.topic.as_str().into(),
            payload: Bytes::copy_from_slice(&letter.payload),
            properties: letter.properties().map(Arc::new),
            is_retained: false,
        }
    }

    pub(crate) fn of_shard(message: &outpost_model::Message) -> Self {
        let properties = message.properties.as_deref().cloned().map(Arc::new);
        Self {
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            properties,
            is_retained: false,
        }
    }
}

/// A type that an actor can receive, or that a request can return.
///
/// Every type that serde can deserialize is read from JSON. [`Message`] takes any message as it is. Implement this trait for another
/// format:
///
/// ```
/// use outpost::{Error, FromMessage, Message};
///
/// struct Switch(bool);
///
/// impl FromMessage for Switch {
///     fn from_message(message: &Message) -> Result<Self, Error> {
///         match message.payload() {
///             b"ON" => Ok(Self(true)),
///             b"OFF" => Ok(Self(false)),
///             _ => Err(Error::Format("the payload is neither ON nor OFF".into())),
///         }
///     }
/// }
/// ```
pub trait FromMessage: Sized {
    /// After an error, an actor's message is set aside with that error as the reason.
    fn from_message(message: &Message) -> Result<Self, Error>;
}

impl<T: DeserializeOwned> FromMessage for T {
    fn from_message(message: &Message) -> Result<Self, Error> {
        message.json()
    }
}

impl FromMessage for Message {
    fn from_message(message: &Message) -> Result<Self, Error> {
        Ok(message.clone())
    }
}

pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, Error> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|why| {
        Error::Format(format!("cannot write {} as JSON: {why}", std::any::type_name::<T>()))
    })
}
