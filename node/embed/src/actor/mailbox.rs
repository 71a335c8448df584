//! The description of an actor's mailbox.

use std::collections::BTreeSet;

use bytestring::ByteString;
use outpost_actors::ports::Action;
use outpost_actors::reserved::refusal;
use outpost_actors::shard::ALARM_EVENTS;
use outpost_model::TopicFilter;
use outpost_model::topic::pattern_matches;
use outpost_peripherals::plant::split_name;
use outpost_shadow::ShadowKey;

use crate::requests::REPLY_PREFIX;

/// Attempts of an actor at one message before the message is set aside, unless `Mailbox::attempts_max` has another number. With the pauses
/// between restarts, the eighth attempt begins 4.5 s after the first. Lower: a brief fault sets messages aside; higher: a bad message holds
/// up the mailbox for longer.
pub const ATTEMPTS_MAX: u32 = 8;

/// Messages that have left a mailbox for its actor, and are not acknowledged yet. Lower: a fast actor waits for its messages; higher: more memory for each actor.
pub const MAILBOX_WINDOW: u16 = 32;

/// The messages that an actor gets.
///
/// A mailbox is the persistent session `$actor/NAME`. It keeps the messages of QoS 1 and 2 on disk, within the limits of a session's queue,
/// also while the program does not run. Each topic keeps its order. When the program adds a filter, the actor first gets the retained
/// messages of that filter.
///
/// The default has no filter, which suits an actor that only has timers.
///
/// ```
/// let mailbox = outpost::Mailbox::new("cmd/site-7/valve")
///     .and("all/emergency")
///     .deltas("site-7-valve")
///     .named_deltas("site-7-valve", "limits")
///     .health()
///     .replies("site-7/reply/#")
///     .attempts_max(20);
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Mailbox {
    filters: Vec<ByteString>,
    /// Each shadow with the topic of its deltas.
    pub(super) shadows: Vec<(ByteString, ShadowKey)>,
    has_health: bool,
    pub(super) outputs: Vec<String>,
    replies: Vec<ByteString>,
    attempts_max: Option<u32>,
}

impl Mailbox {
    /// A mailbox for the messages that match a topic filter, from all nodes. With `$share/GROUP/FILTER`, several actors share the messages.
    pub fn new(filter: &str) -> Self {
        Self::default().and(filter)
    }

    /// Adds a topic filter. [`Context::message`](crate::Context::message) has the topic of each message.
    pub fn and(mut self, filter: &str) -> Self {
        self.filters.push(filter.into());
        self
    }

    /// Adds the deltas of a thing's classic shadow, for [`Actor::handle_delta`](crate::Actor::handle_delta).
    pub fn deltas(self, thing: &str) -> Self {
        self.with_shadow(ShadowKey::classic(thing))
    }

    /// Like [`Self::deltas`], for a named shadow.
    pub fn named_deltas(self, thing: &str, name: &str) -> Self {
        self.with_shadow(ShadowKey::named(thing, name))
    }

    /// Adds the failures and recoveries of devices, for [`Actor::handle_health`](crate::Actor::handle_health).
    pub fn health(mut self) -> Self {
        self.has_health = true;
        self
    }

    /// Makes the actor the holder of a wired output of this node, such as `pump/run`. The output has its safe value unless
    /// [`Context::hold`](crate::Context::hold) gives it another one, and is free again when the actor stops.
    pub fn holds(mut self, output: &str) -> Self {
        self.outputs.push(output.to_owned());
        self
    }

    /// Allows replies on the topics of this filter, besides `reply/#`.
    ///
    /// The sender of a request chooses the response topic, and no access rule binds an actor. Without this limit, a device could make the
    /// actor publish on a topic that is closed to that device.
    pub fn replies(mut self, filter: &str) -> Self {
        self.replies.push(filter.into());
        self
    }

    /// Sets the attempts at one message, in place of [`ATTEMPTS_MAX`]. With `u32::MAX`, a failing message holds up the mailbox until it succeeds.
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.attempts_max = Some(attempts);
        self
    }

    fn with_shadow(mut self, key: ShadowKey) -> Self {
        self.shadows.push((key.topic("update/delta").into(), key));
        self
    }

    /// The first mistake, as a sentence.
    pub(super) fn check(&self, filters_max: usize) -> Result<(), String> {
        let count = self.subscriptions().len();
        if count > filters_max {
            return Err(format!(
                "its {count} filters are above limits.subscriptions_max = {filters_max}"
            ));
        }
        for filter in self.filters.iter().chain(&self.replies) {
            let checked = TopicFilter::new(filter.clone())
                .map_err(|why| format!("the filter {filter:?} {why}"))?;
            if let Some(why) = refusal(Action::Subscribe, checked.pattern()) {
                return Err(format!("the filter {filter:?} is closed: {why}"));
            }
        }
        for (_, key) in &self.shadows {
            key.wrong_name()
                .map_or(Ok(()), |why| Err(format!("the shadow of {:?}: {why}", key.thing)))?;
        }
        self.outputs.iter().try_for_each(|output| split_name(output).map(drop))?;
        if self.attempts_max == Some(0) {
            return Err("attempts_max is 0; a message needs at least one attempt".into());
        }
        Ok(())
    }

    /// The filters of the session.
    pub(super) fn subscriptions(&self) -> Vec<ByteString> {
        let deltas = self.shadows.iter().map(|(topic, _)| topic);
        let health = self.has_health.then(|| ALARM_EVENTS.into());
        let all: BTreeSet<_> = self.filters.iter().chain(deltas).cloned().chain(health).collect();
        all.into_iter().collect()
    }

    pub(super) fn has_share_group(&self) -> bool {
        self.subscriptions().iter().any(|filter| filter.starts_with("$share/"))
    }

    pub(super) fn shadow_of(&self, topic: &str) -> Option<&ShadowKey> {
        self.shadows.iter().find(|(deltas, _)| *deltas == *topic).map(|(_, key)| key)
    }

    pub(super) fn is_health(&self, topic: &str) -> bool {
        self.has_health && topic == ALARM_EVENTS
    }

    /// Whether the node has queued this for an earlier version of the program, which had asked for deltas or events.
    pub(super) fn is_leftover(&self, topic: &str) -> bool {
        let matches = |filter: &ByteString| {
            TopicFilter::new(filter.clone()).is_ok_and(|it| pattern_matches(it.pattern(), topic))
        };
        topic.starts_with('$') && !self.filters.iter().any(matches)
    }

    pub(super) fn may_reply_on(&self, topic: &str) -> bool {
        topic.split('/').next() == Some(REPLY_PREFIX)
            || self.replies.iter().any(|filter| pattern_matches(filter, topic))
    }

    pub(super) fn attempts(&self) -> u32 {
        self.attempts_max.unwrap_or(ATTEMPTS_MAX)
    }
}
