//! A span: one step of one message on one node.
//!
//! Ids of `accept` and `forward` follow from the message's id, so a peer finds its parent span without a field on the wire.

use std::borrow::Cow;

use outpost_model::{Message, MessageId, MessageProperties, NodeId, QoS};
use serde::{Deserialize, Serialize};

use crate::context::{TRACESTATE, TraceId, TraceParent, property};
use crate::mix;

/// Bytes of a topic, client id or rule in a span. Lower: long names are cut; higher: fewer spans fit the queue.
pub const SPAN_TEXT_BYTES_MAX: usize = 256;
/// A longer `tracestate` is left out of spans. It still reaches subscribers.
pub const TRACESTATE_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    Accept,
    Store,
    /// To the session in this slot, where the receiver is known.
    Deliver(Option<u32>),
    Forward(NodeId),
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Store => "store",
            Self::Deliver(_) => "deliver",
            Self::Forward(_) => "forward",
        }
    }
}

/// From the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok,
    Pending,
    Dropped,
    Refused,
}

impl Outcome {
    pub fn is_failure(self) -> bool {
        self >= Self::Dropped
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    pub outcome: Outcome,
    /// The name of a reason code or of a drop reason, or empty.
    pub reason: Cow<'static, str>,
    /// The access rule or the limit that decided, or empty.
    pub rule: Cow<'static, str>,
}

impl Ending {
    pub const OK: Self = Self::new(Outcome::Ok, "", "");

    pub const fn new(outcome: Outcome, reason: &'static str, rule: &'static str) -> Self {
        Self { outcome, reason: Cow::Borrowed(reason), rule: Cow::Borrowed(rule) }
    }

    pub fn refused(reason: Cow<'static, str>, rule: &str) -> Self {
        Self { outcome: Outcome::Refused, reason, rule: String::from(cut(rule)).into() }
    }
}

/// The known parts of a message. A refused message has no id, and one on disk has nothing else.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    pub id: Option<MessageId>,
    pub topic: &'a str,
    pub qos: Option<QoS>,
    pub payload_bytes: Option<usize>,
    pub properties: Option<&'a MessageProperties>,
}

impl<'a> Subject<'a> {
    pub fn of(message: &'a Message) -> Self {
        Self {
            id: Some(message.id),
            topic: &message.topic,
            qos: Some(message.qos),
            payload_bytes: Some(message.payload.len()),
            properties: message.properties.as_deref(),
        }
    }

    pub fn stored(id: MessageId) -> Self {
        Self { id: Some(id), ..Self::default() }
    }
}

/// Texts are copies, so that a span keeps no packet in memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub trace_id: TraceId,
    pub id: u64,
    pub parent_id: Option<u64>,
    pub trace_state: Box<str>,
    pub message: MessageId,
    pub step: Step,
    /// Microseconds since 1970.
    pub start_us: u64,
    pub duration_us: u64,
    pub topic: Box<str>,
    pub qos: Option<u8>,
    pub payload_bytes: Option<usize>,
    pub client_id: Box<str>,
    /// The name of the node at the other end, or empty.
    pub peer: Box<str>,
    pub ending: Ending,
}

impl Span {
    /// A pending span on `node`. Without a context it begins a trace.
    pub fn new(node: NodeId, step: Step, subject: Subject<'_>, start_us: u64, random: u64) -> Self {
        let message = subject.id.unwrap_or(MessageId { node, seq: random | 1 << 63 });
        let context = TraceParent::of(subject.properties);
        let trace_id = context.map_or(TraceId(mix(&[random]), random), |parent| parent.trace_id);
        let accept = accept_id(trace_id, message, node);
        let forward = |to| mix(&[accept_id(trace_id, message, to)]);
        let id = match step {
            Step::Accept => accept,
            Step::Forward(peer) => forward(peer),
            Step::Store | Step::Deliver(_) => random,
        };
        let parent_id = context.map(|context| match step {
            _ if !context.sampled => context.parent_id,
            Step::Accept if message.node == node => context.parent_id,
            Step::Accept => forward(node),
            _ => accept,
        });
        let state = context.and_then(|_| property(subject.properties, TRACESTATE));
        Self {
            trace_id,
            id,
            parent_id: parent_id.filter(|parent| *parent != id),
            trace_state: state
                .filter(|text| text.len() <= TRACESTATE_BYTES_MAX)
                .unwrap_or("")
                .into(),
            message,
            step,
            start_us,
            duration_us: 0,
            topic: cut(subject.topic),
            qos: subject.qos.map(|qos| qos as u8),
            payload_bytes: subject.payload_bytes,
            client_id: Box::default(),
            peer: Box::default(),
            ending: Ending::new(Outcome::Pending, "", ""),
        }
    }

    pub fn with_names(self, client_id: &str, peer: &str) -> Self {
        Self { client_id: cut(client_id), peer: cut(peer), ..self }
    }

    pub(crate) fn until(self, now_us: u64) -> Self {
        Self { duration_us: now_us.saturating_sub(self.start_us), ..self }
    }

    pub(crate) fn end_us(&self) -> u64 {
        self.start_us.saturating_add(self.duration_us)
    }

    pub(crate) fn message_id(&self) -> String {
        format!("{}-{}", self.message.node, self.message.seq)
    }

    /// Approximate memory, with the allocator's rounding.
    pub(crate) fn cost_bytes(&self) -> usize {
        let texts =
            [&*self.topic, &self.client_id, &self.peer, &self.trace_state, &self.ending.rule];
        size_of::<Self>() + texts.iter().map(|text| text.len() + 16).sum::<usize>()
    }
}

pub(crate) fn accept_id(trace_id: TraceId, message: MessageId, node: NodeId) -> u64 {
    mix(&[trace_id.1, message.node.0, message.seq, node.0])
}

fn cut(text: &str) -> Box<str> {
    text[..text.floor_char_boundary(SPAN_TEXT_BYTES_MAX)].into()
}
