//! A message as an entity gets it, and the properties of requests and replies.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use outpost_model::{Message, MessageProperties};

/// The user property of a request whose sender also wants to hear of a failure.
pub const ASK_PROPERTY: &str = "outpost-ask";

/// The user property of a reply that is a failure. The payload is then the reason.
pub const OUTCOME_PROPERTY: &str = "outpost-outcome";

/// An entity replies on any topic with this level. So a reply can lie within the share of a leaf.
pub const REPLY_LEVEL: &str = "$reply";

/// A request that has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Rejected,
    WrongType,
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Letter {
    #[n(0)]
    pub topic: String,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub payload: Vec<u8>,
    /// The age that the message had at its acceptance, for example behind a bridge.
    #[n(2)]
    pub earlier_ms: u64,
    #[n(3)]
    pub user: Vec<(String, String)>,
    #[n(4)]
    pub expiry_s: Option<u32>,
    /// The node and the number of its first id, if a hub has given it another one.
    #[n(5)]
    pub origin: Option<(u64, u64)>,
    #[n(6)]
    pub response_topic: Option<String>,
    #[n(7)]
    pub correlation_data: Option<ByteVec>,
    #[n(8)]
    pub content_type: Option<String>,
}

impl Outcome {
    pub fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::WrongType => "wrong-type",
            Self::Failed => "failed",
        }
    }

    /// A name of a later release counts as a failure.
    pub fn named(name: &str) -> Self {
        let known = [Self::Rejected, Self::WrongType].into_iter().find(|it| it.name() == name);
        known.unwrap_or(Self::Failed)
    }
}

impl Letter {
    pub fn new(message: &Message, earlier_ms: u64) -> Self {
        let none = MessageProperties::default();
        let properties = message.properties.as_deref().unwrap_or(&none);
        let origin = Some(message.origin()).filter(|origin| *origin != message.id);
        Self {
            topic: message.topic.to_string(),
            payload: message.payload.to_vec(),
            earlier_ms,
            user: properties.user.iter().map(|it| (it.0.to_string(), it.1.to_string())).collect(),
            expiry_s: message.expiry_s,
            origin: origin.map(|origin| (origin.node.0, origin.seq)),
            response_topic: properties.response_topic.as_deref().map(str::to_owned),
            correlation_data: properties.correlation_data.as_ref().map(|it| it.to_vec().into()),
            content_type: properties.content_type.as_deref().map(str::to_owned),
        }
    }

    /// `None`: the message has no properties.
    pub fn properties(&self) -> Option<MessageProperties> {
        let properties = MessageProperties {
            content_type: self.content_type.as_deref().map(Into::into),
            response_topic: self.response_topic.as_deref().map(Into::into),
            correlation_data: self.correlation_data.as_ref().map(|it| it.to_vec().into()),
            user: self.user.iter().map(|it| (it.0.as_str().into(), it.1.as_str().into())).collect(),
            ..MessageProperties::default()
        };
        (properties != MessageProperties::default()).then_some(properties)
    }

    pub(crate) fn is_ask(&self) -> bool {
        self.response_topic.is_some() && self.user.iter().any(|(name, _)| name == ASK_PROPERTY)
    }
}
