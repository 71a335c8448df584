//! Chooses messages that their publisher has not marked: one in so many, and those of a watched topic.
//!
//! The choice follows the node's count of accepted messages, so the fast path compares two numbers and draws nothing.

use outpost_model::{Message, TopicFilter};

use crate::context::{TRACEPARENT, TraceId, TraceParent, WATCHED, is_sampled, property};
use crate::mix;
use crate::span::accept_id;

/// Messages a second that a watch marks on one node. Higher: recent ways are replaced before a person has read them.
pub const WATCHED_RATE_MAX: u32 = 10;
/// A message with more user properties gets no context. Higher: a bridged node may refuse the message.
const MARKED_PROPERTIES_MAX: usize = 120;

/// Counts events within the present second.
#[derive(Debug, Default)]
pub(crate) struct PerSecond {
    second: u64,
    count: u32,
}

impl PerSecond {
    pub(crate) fn admit(&mut self, limit: u32, now_ms: u64) -> bool {
        if self.second != now_ms / 1_000 {
            *self = Self { second: now_ms / 1_000, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count <= limit
    }
}

#[derive(Debug)]
pub struct Sampler {
    seed: u64,
    draws: u64,
    one_in: u32,
    /// The count of accepted messages at the next sample.
    next: u64,
    watch: Option<Watch>,
}

#[derive(Debug)]
struct Watch {
    filter: TopicFilter,
    until_ms: u64,
    rate: PerSecond,
}

impl Sampler {
    pub fn new(seed: u64) -> Self {
        Self { seed, draws: 0, one_in: 0, next: u64::MAX, watch: None }
    }

    /// 0 turns the ratio off.
    pub fn set_ratio(&mut self, one_in: u32, accepted: u64) {
        self.one_in = one_in;
        self.next = if one_in == 0 { u64::MAX } else { accepted + self.gap() - 1 };
    }

    /// Replaces the watch.
    pub fn set_watch(&mut self, filter: TopicFilter, until_ms: u64) {
        self.watch = Some(Watch { filter, until_ms, rate: PerSecond::default() });
    }

    /// The watched filter and its remaining milliseconds.
    pub fn watch(&self, now_ms: u64) -> Option<(&TopicFilter, u64)> {
        let watch = self.watch.as_ref().filter(|watch| now_ms < watch.until_ms)?;
        Some((&watch.filter, watch.until_ms - now_ms))
    }

    /// Whether the next message must pass [`Sampler::mark`].
    #[inline]
    pub fn is_due(&self, accepted: u64) -> bool {
        accepted >= self.next || self.watch.is_some()
    }

    /// Messages that may take the fast path before the next sample.
    #[inline]
    pub fn unsampled(&self, accepted: u64) -> usize {
        usize::try_from(self.next.saturating_sub(accepted)).unwrap_or(usize::MAX)
    }

    /// Leaves a peer's message out of the ratio.
    #[inline]
    pub fn skip(&mut self) {
        self.next = self.next.saturating_add(1);
    }

    /// Adds a context to a chosen message. The publisher's own properties stay as they are (MQTT-3.3.2-17).
    #[cold]
    pub fn mark(&mut self, message: &mut Message, accepted: u64, now_ms: u64) {
        let is_drawn = accepted >= self.next;
        if is_drawn {
            self.next += self.gap();
        }
        let properties = message.properties.as_deref();
        if is_sampled(properties)
            || properties.is_some_and(|all| all.user.len() > MARKED_PROPERTIES_MAX)
        {
            return;
        }
        let name = if is_drawn && property(properties, TRACEPARENT).is_none() {
            TRACEPARENT
        } else if self.admit_watched(&message.topic, now_ms) {
            WATCHED
        } else {
            return;
        };
        let trace_id = TraceId(self.random(), self.random());
        let parent_id = accept_id(trace_id, message.id, message.id.node);
        let context = TraceParent { trace_id, parent_id, sampled: true }.to_string();
        message.properties.get_or_insert_default().user.push((name.into(), context.into()));
    }

    /// Whether the message's context comes from a node, and not from its publisher.
    pub fn has_marked(message: &Message) -> bool {
        let parent =
            property(message.properties.as_deref(), TRACEPARENT).and_then(TraceParent::parse);
        parent.is_some_and(|own| {
            own.parent_id == accept_id(own.trace_id, message.id, message.id.node)
        })
    }

    pub fn admit_watched(&mut self, topic: &str, now_ms: u64) -> bool {
        self.watch.take_if(|watch| watch.until_ms <= now_ms);
        let watch = self.watch.as_mut().filter(|watch| watch.filter.matches(topic));
        watch.is_some_and(|watch| watch.rate.admit(WATCHED_RATE_MAX, now_ms))
    }

    pub fn random(&mut self) -> u64 {
        self.draws += 1;
        mix(&[self.seed, self.draws])
    }

    /// Varies around `one_in`, because a fixed gap would always hit the same of several devices that take turns.
    fn gap(&mut self) -> u64 {
        1 + self.random() % (2 * u64::from(self.one_in) - 1)
    }
}
