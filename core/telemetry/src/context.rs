//! W3C Trace Context in the user properties of MQTT 5.

use std::fmt;

use outpost_model::MessageProperties;
use serde::{Deserialize, Serialize};

pub const TRACEPARENT: &str = "traceparent";
pub const TRACESTATE: &str = "tracestate";
/// The context of a watched message. It travels between nodes, and subscribers do not get it.
pub const WATCHED: &str = "outpost-watched";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceId(pub u64, pub u64);

impl TraceId {
    /// From 32 lower-case hexadecimal digits that are not all zero.
    pub fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_at_checked(16)?;
        Some(Self(hex(high, 16)?, hex(low, 16)?)).filter(|id| *id != Self(0, 0))
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    pub trace_id: TraceId,
    pub parent_id: u64,
    pub sampled: bool,
}

impl TraceParent {
    /// Versions after 00 may have further fields.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.trim_ascii().split('-');
        let version = hex(fields.next()?, 2).filter(|version| *version != 0xff)?;
        let trace_id = TraceId::parse(fields.next()?)?;
        let parent_id = hex(fields.next()?, 16).filter(|id| *id != 0)?;
        let sampled = hex(fields.next()?, 2)? & 1 == 1;
        (version > 0 || fields.next().is_none()).then_some(Self { trace_id, parent_id, sampled })
    }

    /// The context of a message.
    pub fn of(properties: Option<&MessageProperties>) -> Option<Self> {
        let parse = |name| Self::parse(property(properties, name)?);
        parse(WATCHED).or_else(|| parse(TRACEPARENT))
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{:016x}-{:02x}", self.trace_id, self.parent_id, u8::from(self.sampled))
    }
}

#[inline]
pub fn is_sampled(properties: Option<&MessageProperties>) -> bool {
    properties.is_some() && TraceParent::of(properties).is_some_and(|parent| parent.sampled)
}

/// The first user property of this name, in any case.
#[inline]
pub fn property<'a>(properties: Option<&'a MessageProperties>, name: &str) -> Option<&'a str> {
    let found = properties?.user.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map(|(_, value)| &**value)
}

/// A copy without the user property. `None`: there is no such property.
#[inline]
pub fn without(properties: Option<&MessageProperties>, name: &str) -> Option<MessageProperties> {
    property(properties, name)?;
    let mut copy = properties?.clone();
    copy.user.retain(|(key, _)| !key.eq_ignore_ascii_case(name));
    Some(copy)
}

fn hex(text: &str, digits: usize) -> Option<u64> {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_hex = text.len() == digits && text.bytes().all(is_digit);
    is_hex.then(|| u64::from_str_radix(text, 16).ok())?
}
