//! Decoding errors and the reason codes to answer with (MQTT 5, §4.13).

use std::fmt;

use crate::packet::ReasonCode;

/// The packet types, by their number in the fixed header (MQTT 5, §2.1.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum PacketKind {
    Connect = 1,
    Connack = 2,
    Publish = 3,
    Puback = 4,
    Pubrec = 5,
    Pubrel = 6,
    Pubcomp = 7,
    Subscribe = 8,
    Suback = 9,
    Unsubscribe = 10,
    Unsuback = 11,
    Pingreq = 12,
    Pingresp = 13,
    Disconnect = 14,
    Auth = 15,
}

impl PacketKind {
    const ALL: [Self; 15] = [
        Self::Connect,
        Self::Connack,
        Self::Publish,
        Self::Puback,
        Self::Pubrec,
        Self::Pubrel,
        Self::Pubcomp,
        Self::Subscribe,
        Self::Suback,
        Self::Unsubscribe,
        Self::Unsuback,
        Self::Pingreq,
        Self::Pingresp,
        Self::Disconnect,
        Self::Auth,
    ];

    /// The type in the first byte of a fixed header; `None` for the forbidden 0.
    pub fn from_first_byte(first: u8) -> Option<Self> {
        Self::ALL.get(usize::from(first >> 4).checked_sub(1)?).copied()
    }
}

impl fmt::Display for PacketKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connect => "CONNECT",
            Self::Connack => "CONNACK",
            Self::Publish => "PUBLISH",
            Self::Puback => "PUBACK",
            Self::Pubrec => "PUBREC",
            Self::Pubrel => "PUBREL",
            Self::Pubcomp => "PUBCOMP",
            Self::Subscribe => "SUBSCRIBE",
            Self::Suback => "SUBACK",
            Self::Unsubscribe => "UNSUBSCRIBE",
            Self::Unsuback => "UNSUBACK",
            Self::Pingreq => "PINGREQ",
            Self::Pingresp => "PINGRESP",
            Self::Disconnect => "DISCONNECT",
            Self::Auth => "AUTH",
        })
    }
}

/// The input is unchanged. The connection must be closed, unless [`Decoder::rejected`](crate::codec::Decoder::rejected) finds
/// the start of the next packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Malformed Packet (MQTT 5, §1.2).
    #[error("malformed {packet}: {field} {problem}")]
    Malformed { packet: PacketKind, field: &'static str, problem: &'static str },
    /// Protocol Error (MQTT 5, §1.2): well-formed, but not allowed.
    #[error("protocol error in {packet}: {field} {problem}")]
    Protocol { packet: PacketKind, field: &'static str, problem: &'static str },
    /// An error that is not answered: in a DISCONNECT, whose sender leaves, or a PINGREQ or PINGRESP with a body,
    /// which no MQTT client sends.
    #[error("refused {packet}: {field} {problem}")]
    Unanswered { packet: PacketKind, field: &'static str, problem: &'static str },
    /// This packet type is not allowed now, or from this side, or at all (MQTT 5, §2.1.2, §3.1).
    #[error("a packet of type {kind} {problem}")]
    Unexpected {
        /// The upper four bits of the first byte, 0 to 15.
        kind: u8,
        problem: &'static str,
    },
    /// Larger than this side accepts (MQTT 5, §3.1.2.11.4).
    #[error("the packet has {size} bytes and at most {limit} are accepted")]
    TooLarge {
        /// Size of the packet, fixed header included.
        size: u32,
        limit: u32,
    },
    #[error("{packet} contains more than {limit} {what}")]
    TooMany { packet: PacketKind, what: &'static str, limit: usize },
    /// A well-formed topic name that is not accepted (MQTT 5, §3.14.2.1, code 0x90).
    #[error("{packet}: {field} {problem}")]
    TopicName { packet: PacketKind, field: &'static str, problem: &'static str },
    /// An invalid topic alias (MQTT 5, §3.3.2.3.4).
    #[error("PUBLISH: topic alias 0 is not permitted (MQTT-3.3.2-8)")]
    TopicAliasZero,
    /// CONNECT with an unsupported protocol level (MQTT 5, §3.1.2.2). It may be answered with a 3.1.1 CONNACK, return
    /// code 1, which clients of every version understand.
    #[error("CONNECT: protocol level {level} is not supported")]
    UnsupportedVersion { level: u8 },
}

impl DecodeError {
    /// The reason code for a DISCONNECT or CONNACK before closing. After a CONNECT rejected for anything but its
    /// version clients expect no answer, and 3.1.1 has none. `None`: never answer.
    pub fn reason(&self) -> Option<ReasonCode> {
        Some(match self {
            Self::Malformed { .. } => ReasonCode::MalformedPacket,
            Self::Unanswered { .. } => return None,
            Self::Protocol { .. } | Self::Unexpected { .. } => ReasonCode::ProtocolError,
            Self::TooLarge { .. } => ReasonCode::PacketTooLarge,
            Self::TooMany { .. } => ReasonCode::QuotaExceeded,
            Self::TopicName { .. } => ReasonCode::TopicNameInvalid,
            Self::TopicAliasZero => ReasonCode::TopicAliasInvalid,
            Self::UnsupportedVersion { .. } => ReasonCode::UnsupportedProtocolVersion,
        })
    }
}

/// Nothing was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the packet has {size} bytes and its receiver accepts {limit}; nothing was written")]
pub struct TooLarge {
    /// Size of the packet, fixed header included, without the fields that may be omitted.
    pub size: usize,
    pub limit: u32,
}
