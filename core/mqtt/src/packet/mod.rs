//! The packets of MQTT 3.1.1 and 5 as one set of types. Fields that 3.1.1 lacks are absent there.

use bytes::Bytes;
use bytestring::ByteString;
use outpost_model::{MessageProperties, QoS};

pub(crate) mod ack;
pub(crate) mod auth;
pub(crate) mod connack;
pub(crate) mod connect;
pub(crate) mod disconnect;
pub(crate) mod publish;
mod reason;
pub(crate) mod suback;
pub(crate) mod subscribe;

pub use publish::{PublishHead, SUBSCRIPTION_IDS_MAX};
pub use reason::ReasonCode;
pub use subscribe::FILTERS_MAX;

use crate::error::PacketKind;

/// The protocol version of a connection (MQTT 5, §3.1.2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Version {
    /// MQTT 3.1 ("MQIsdp"), treated as 3.1.1 with its own name.
    V3 = 3,
    /// MQTT 3.1.1.
    V4 = 4,
    V5 = 5,
}

/// User properties, in the order sent.
pub type UserProperties = Vec<(ByteString, ByteString)>;

/// A packet number between 1 and 65,535 (MQTT 5, §2.2.1).
pub type PacketId = std::num::NonZeroU16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    Connect(Box<Connect>),
    Connack(Box<Connack>),
    Publish(Box<Publish>),
    Puback(Ack),
    Pubrec(Ack),
    Pubrel(Ack),
    Pubcomp(Ack),
    Subscribe(Subscribe),
    Suback(Suback),
    Unsubscribe(Unsubscribe),
    /// Answer to UNSUBSCRIBE, without codes in 3.1.1.
    Unsuback(Suback),
    Pingreq,
    Pingresp,
    /// End of the connection (3.1.1: from clients only).
    Disconnect(Box<Disconnect>),
    /// Extended authentication (5 only).
    Auth(Box<Auth>),
}

impl Packet {
    pub fn kind(&self) -> PacketKind {
        match self {
            Self::Connect(_) => PacketKind::Connect,
            Self::Connack(_) => PacketKind::Connack,
            Self::Publish(_) => PacketKind::Publish,
            Self::Puback(_) => PacketKind::Puback,
            Self::Pubrec(_) => PacketKind::Pubrec,
            Self::Pubrel(_) => PacketKind::Pubrel,
            Self::Pubcomp(_) => PacketKind::Pubcomp,
            Self::Subscribe(_) => PacketKind::Subscribe,
            Self::Suback(_) => PacketKind::Suback,
            Self::Unsubscribe(_) => PacketKind::Unsubscribe,
            Self::Unsuback(_) => PacketKind::Unsuback,
            Self::Pingreq => PacketKind::Pingreq,
            Self::Pingresp => PacketKind::Pingresp,
            Self::Disconnect(_) => PacketKind::Disconnect,
            Self::Auth(_) => PacketKind::Auth,
        }
    }
}

/// CONNECT (MQTT 5, §3.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connect {
    pub version: Version,
    /// The client is a bridge and marks itself as mosquitto does, by the highest bit of the protocol level (3.1 and
    /// 3.1.1). It does not get its own messages back, and retain flags are kept as published.
    pub bridge: bool,
    /// Empty: the server chooses one.
    pub client_id: ByteString,
    /// Clean start (5), clean session (3.1.1).
    pub clean_start: bool,
    /// 0: no timeout.
    pub keep_alive_s: u16,
    pub will: Option<Box<Will>>,
    pub username: Option<ByteString>,
    pub password: Option<Bytes>,
    /// `None`: 0; `u32::MAX`: never.
    pub session_expiry_s: Option<u32>,
    /// Absent = 65,535. Never 0.
    pub receive_max: Option<u16>,
    /// Largest packet the client accepts. Never 0.
    pub packet_max: Option<u32>,
    /// Highest topic alias the client accepts.
    pub topic_alias_max: Option<u16>,
    pub request_response_info: Option<bool>,
    /// Client wants reason strings and user properties on failures; absent = true.
    pub request_problem_info: Option<bool>,
    pub auth_method: Option<ByteString>,
    pub auth_data: Option<Bytes>,
    pub user: UserProperties,
}

impl Connect {
    pub fn new(version: Version, client_id: &str) -> Self {
        Self { client_id: client_id.to_owned().into(), ..connect::empty(version) }
    }
}

/// The will of a CONNECT (MQTT 5, §3.1.3.2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    /// Topic name, checked.
    pub topic: ByteString,
    pub payload: Bytes,
    pub qos: QoS,
    pub retain: bool,
    /// Seconds from the loss of the connection to the will; absent = 0.
    pub delay_s: Option<u32>,
    pub expiry_s: Option<u32>,
    pub properties: MessageProperties,
}

/// CONNACK (MQTT 5, §3.2). All options absent for 3.1.1.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Connack {
    pub session_present: bool,
    /// 0 = accepted; the codec translates others to the six return codes of 3.1.1.
    pub reason: ReasonCode,
    /// The server's session expiry, if different.
    pub session_expiry_s: Option<u32>,
    /// QoS 1 and 2 publishes the server accepts at once; absent = 65,535.
    pub receive_max: Option<u16>,
    /// Highest QoS of the server; absent = 2.
    pub qos_max: Option<QoS>,
    /// Absent = true.
    pub retain_available: Option<bool>,
    /// Largest packet the server accepts.
    pub packet_max: Option<u32>,
    pub assigned_client_id: Option<ByteString>,
    /// Highest topic alias the server accepts; absent = 0.
    pub topic_alias_max: Option<u16>,
    pub reason_string: Option<ByteString>,
    /// Absent = true.
    pub wildcard_available: Option<bool>,
    /// Absent = true.
    pub subscription_ids_available: Option<bool>,
    /// Absent = true.
    pub shared_available: Option<bool>,
    /// The server's keep alive, which replaces the client's.
    pub server_keep_alive_s: Option<u16>,
    pub response_info: Option<ByteString>,
    pub server_reference: Option<ByteString>,
    pub auth_method: Option<ByteString>,
    pub auth_data: Option<Bytes>,
    pub user: UserProperties,
}

/// PUBLISH (MQTT 5, §3.3).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    pub dup: bool,
    pub qos: QoS,
    pub retain: bool,
    /// Topic name; empty only together with `topic_alias` (5).
    pub topic: ByteString,
    /// Present exactly when QoS > 0.
    pub packet_id: Option<PacketId>,
    pub payload: Bytes,
    /// Replaces the topic (5). Never 0.
    pub topic_alias: Option<u16>,
    pub expiry_s: Option<u32>,
    /// Identifiers of the matching subscriptions; only from servers. Never 0.
    pub subscription_ids: Vec<u32>,
    /// Present when any of these properties is set.
    pub properties: Option<Box<MessageProperties>>,
}

impl Publish {
    /// The message that clears the retained one of a topic (MQTT 5, §3.3.1.3): QoS 0, retained, without a payload.
    pub fn clearing(topic: ByteString) -> Self {
        Self {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: true,
            topic,
            packet_id: None,
            payload: Bytes::new(),
            topic_alias: None,
            expiry_s: None,
            subscription_ids: Vec::new(),
            properties: None,
        }
    }
}

/// PUBACK, PUBREC, PUBREL, PUBCOMP (MQTT 5, §3.4–3.7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ack {
    pub packet_id: PacketId,
    /// The result; 3.1.1 has only success.
    pub reason: ReasonCode,
    pub reason_string: Option<ByteString>,
    pub user: UserProperties,
}

impl Ack {
    pub fn new(packet_id: PacketId, reason: ReasonCode) -> Self {
        Self { packet_id, reason, reason_string: None, user: Vec::new() }
    }
}

/// SUBSCRIBE (MQTT 5, §3.8).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribe {
    pub packet_id: PacketId,
    /// Sent along with matching messages, 1 to 268,435,455 (5).
    pub subscription_id: Option<u32>,
    /// At least one.
    pub filters: Vec<(ByteString, SubscribeOptions)>,
    pub user: UserProperties,
}

/// Options of a subscription (MQTT 5, §3.8.3.1). 3.1.1 has only `qos`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct SubscribeOptions {
    /// Highest QoS for deliveries.
    pub qos: QoS,
    /// Exclude messages published by this client.
    pub no_local: bool,
    /// Keep the retain flag as published.
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
}

/// When retained messages are sent (MQTT 5, §3.8.3.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
#[repr(u8)]
pub enum RetainHandling {
    /// At each SUBSCRIBE.
    #[default]
    Send = 0,
    SendIfNew = 1,
    Never = 2,
}

/// SUBACK and UNSUBACK (MQTT 5, §3.9, §3.11): one code for each filter, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suback {
    pub packet_id: PacketId,
    /// Granted QoS 0–2 or an error per filter. For 3.1.1 the codec encodes every error as 0x80.
    pub reasons: Vec<ReasonCode>,
    pub reason_string: Option<ByteString>,
    pub user: UserProperties,
}

/// UNSUBSCRIBE (MQTT 5, §3.10).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsubscribe {
    pub packet_id: PacketId,
    /// At least one.
    pub filters: Vec<ByteString>,
    pub user: UserProperties,
}

/// DISCONNECT (MQTT 5, §3.14).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Disconnect {
    /// 0 = normal.
    pub reason: ReasonCode,
    /// New session expiry, from the client only.
    pub session_expiry_s: Option<u32>,
    pub reason_string: Option<ByteString>,
    pub server_reference: Option<ByteString>,
    pub user: UserProperties,
}

/// AUTH (MQTT 5, §3.15).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Auth {
    /// 0x00, 0x18 or 0x19.
    pub reason: ReasonCode,
    pub method: Option<ByteString>,
    pub data: Option<Bytes>,
    pub reason_string: Option<ByteString>,
    pub user: UserProperties,
}
