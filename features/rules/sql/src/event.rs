//! The input of a plan: an event, and the host that provides everything else.

use std::net::SocketAddr;

use outpost_model::{Message, MessageId, MessageProperties, Quality, Reading};

use crate::json::{self, Object};
use crate::{EvalError, Held, Mended, Moment, Value, Wired};

/// A message, or another trigger in the shape of one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Event<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub client_id: &'a str,
    pub username: Option<&'a str>,
    pub qos: u8,
    pub retain: bool,
    /// The time of arrival at the first node. All functions of time read it, so a replay gives the same result.
    pub wall_ms: u64,
    /// No trusted clock has confirmed that time.
    pub is_time_uncertain: bool,
    /// For hold times. `None`: the event lies as far before the [time of the state](crate::State::set_time) as its date says.
    pub moment: Option<Moment>,
    /// The node that has passed the message on. Such a message can come after newer ones.
    pub source: Option<u64>,
    /// The address of the publisher.
    pub remote: Option<SocketAddr>,
    pub id: Option<MessageId>,
    pub properties: Option<&'a MessageProperties>,
    pub wired: Option<Wired>,
    /// `None`: the message is a sample, which counts once.
    pub held: Option<Held>,
    /// With this room, a `NaN` in a JSON payload spoils only its own value. It serves one payload.
    pub mended: Option<&'a Mended>,
}

/// The surroundings of a plan.
pub trait Host {
    /// The local replica of a shadow, as the JSON of `get/accepted`.
    fn shadow(&mut self, thing: &str, name: Option<&str>) -> Result<Option<Vec<u8>>, EvalError>;

    /// The output of a module, or `None` if the module drops the input.
    fn wasm(&mut self, module: &str, input: &[u8]) -> Result<Option<Vec<u8>>, EvalError>;

    fn random(&mut self) -> u64;

    /// The newest reading of a wired resource of this node, such as `tank/level`, and the label of its value.
    fn wired(&mut self, _input: &str) -> (Reading, Option<String>) {
        (Reading { quality: Quality::Failed, ..Reading::default() }, None)
    }

    /// A decision of the rule has rested on a wired value that has failed.
    fn handle_blind_decision(&mut self) {}

    /// The time of the last removal of a device that a topic or a value names, in milliseconds since 1970.
    fn passed_on_ms(&self, _names: &str) -> Option<u64> {
        None
    }

    /// A number that changes when [`Self::passed_on_ms`] has news. `None`: no name was ever removed.
    fn removals_version(&self) -> Option<u64> {
        None
    }

    /// The name of this node.
    #[allow(clippy::unnecessary_literal_bound, reason = "other hosts borrow the name")]
    fn node(&self) -> &str {
        ""
    }
}

/// A host without shadows, modules or randomness.
#[derive(Debug)]
pub struct NoHost;

impl Host for NoHost {
    fn shadow(&mut self, _: &str, _: Option<&str>) -> Result<Option<Vec<u8>>, EvalError> {
        Ok(None)
    }

    fn wasm(&mut self, module: &str, _: &[u8]) -> Result<Option<Vec<u8>>, EvalError> {
        Err(EvalError::Rule(format!("module {module} is not loaded")))
    }

    fn random(&mut self) -> u64 {
        0
    }
}

/// The prefix of topics whose payload holds the columns of an event.
pub(crate) const EVENTS: &str = "$events/";

/// The fields of a message in EMQX's dialect.
pub(crate) const COLUMNS: [&str; 14] = [
    "id",
    "clientid",
    "username",
    "peerhost",
    "peername",
    "topic",
    "qos",
    "payload",
    "flags",
    "pub_props",
    "timestamp",
    "publish_received_at",
    "node",
    "event",
];

/// Whether a message has a field of this name.
pub fn is_column(name: &str) -> bool {
    COLUMNS.contains(&name) || name == CLIENT_ATTRIBUTES
}

/// Fields of a message that EMQX has and an [`Event`] lacks.
pub(crate) const ABSENT_COLUMNS: [&str; 2] = ["headers", "metadata"];

/// The attributes that EMQX's authentication can give a client. Clients have none here, so the object is empty.
pub(crate) const CLIENT_ATTRIBUTES: &str = "client_attrs";

impl<'a> Event<'a> {
    pub fn of(message: &'a Message, client_id: &'a str, username: Option<&'a str>) -> Self {
        Self {
            topic: &message.topic,
            payload: &message.payload,
            client_id,
            username,
            qos: message.qos as u8,
            retain: message.retain,
            wall_ms: message.accepted_wall_ms,
            is_time_uncertain: false,
            moment: None,
            source: None,
            remote: None,
            id: Some(message.id),
            properties: message.properties.as_deref(),
            wired: None,
            held: None,
            mended: None,
        }
    }

    pub(crate) fn column(&self, name: &str, host: &dyn Host) -> Value<'a> {
        match name {
            "id" => self.id_bits().map(|bits| format!("{bits:032X}")).into(),
            "clientid" => self.client_id.into(),
            "username" => self.username.into(),
            "peerhost" => self.remote.map(|remote| remote.ip().to_canonical().to_string()).into(),
            "peername" => self.remote.map(|remote| remote.to_string()).into(),
            CLIENT_ATTRIBUTES => json::object([]),
            "topic" => self.topic.into(),
            "qos" => Value::Int(self.qos.into()),
            "payload" => Value::bytes(self.payload),
            "flags" => json::object([("dup", false.into()), ("retain", self.retain.into())]),
            "pub_props" => self.publish_properties(),
            "timestamp" | "publish_received_at" => Value::Int(self.wall_ms.into()),
            "node" => host.node().to_owned().into(),
            "event" => "message.publish".into(),
            _ => Value::Undefined,
        }
    }

    pub(crate) fn id_bits(&self) -> Option<u128> {
        self.id.map(|id| u128::from_be_bytes(id.to_bytes()))
    }

    pub(crate) fn user_properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let pairs = self.properties.into_iter().flat_map(|properties| &properties.user);
        pairs.map(|(key, value)| (&**key, &**value))
    }

    fn publish_properties(&self) -> Value<'a> {
        let mut user = Object::default();
        self.user_properties().for_each(|(key, value)| user.insert(key, &value.into()));
        let user = ("User-Property", user.finish());
        let Some(all) = self.properties else { return json::object([user]) };
        let pair = |(key, value): (&str, &str)| json::entry(key.into(), value.into());
        json::object([
            user,
            ("User-Property-Pairs", json::array(self.user_properties().map(pair))),
            ("Content-Type", all.content_type.as_deref().into()),
            ("Response-Topic", all.response_topic.as_deref().into()),
            ("Correlation-Data", all.correlation_data.as_deref().map(Value::bytes).into()),
            ("Payload-Format-Indicator", all.payload_is_utf8.map(usize::from).into()),
        ])
    }
}
