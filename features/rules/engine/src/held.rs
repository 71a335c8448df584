//! Held values on their way through rules: the messages that have one, and the messages that end one.

use std::collections::BTreeSet;

use outpost_actors::held::{AVAILABILITY, Pace, offline_device};
use outpost_actors::rules::{POLL_EVENTS, content_type};
use outpost_actors::shard::{LocalPublish, Shard};
use outpost_model::{Date, Message, NodeId, Now, TopicFilter};
use outpost_rule_sql::{Event, Held, Plan, State, Value};

use crate::{Program, Sample, wired};

/// Retained messages of one filter among which a rule finds the held values at its start. Further values count from their next
/// message (`outpost_rules_starts_incomplete_total`).
const RULE_RETAINED_MAX: usize = 10_000;

/// The values that are held now.
#[derive(Debug, Default)]
pub(crate) struct Present {
    /// Each with the other node from which its messages come.
    pub values: Vec<(Sample, Option<u64>)>,
    /// A filter has reached [`RULE_RETAINED_MAX`].
    pub is_cut: bool,
}

pub(crate) fn kind_of(topic: &str, payload: &[u8], pace: Option<Pace>) -> Option<Held> {
    let is_shadow = topic.starts_with("$aws/things/")
        && (topic.ends_with("/update/accepted") || topic.ends_with("/update/documents"));
    let is_change = || topic.starts_with(POLL_EVENTS) && is_record_of_change(payload);
    match pace.or_else(|| is_change().then(|| Pace::new(0, 0))) {
        _ if is_shadow => Some(Held::Shadow),
        Some(Pace { interval_ms, limit_ms }) => {
            Some(Held::Reading { interval_ms, limit_ms: Some(limit_ms).filter(|ms| *ms > 0) })
        }
        None => None,
    }
}

/// Marks a message that stands for a held reading.
pub(crate) fn pass_on(held: Option<Held>, message: &mut LocalPublish) {
    if let Some(Held::Reading { interval_ms, limit_ms }) = held {
        let pace = Pace { interval_ms, limit_ms: limit_ms.unwrap_or(0) };
        pace.mark(message.properties.get_or_insert_default());
    }
}

/// The filters that a feed needs beside those of its rule, to get the `offline` of the devices whose values it reads.
pub(crate) fn availability_filters(plan: &Plan) -> Vec<TopicFilter> {
    let beside = |filter: &TopicFilter| {
        let (root, level) = filter.as_str().rsplit_once('/')?;
        let is_missing = !root.starts_with('$') && !matches!(level, "+" | "#");
        TopicFilter::new(format!("{root}/{AVAILABILITY}")).ok().filter(|_| is_missing)
    };
    let mut added = Vec::new();
    for filter in plan.filters().iter().filter(|_| plan.follows_holds()).filter_map(beside) {
        if !added.contains(&filter) && !plan.filters().contains(&filter) {
            added.push(filter);
        }
    }
    added
}

/// Whether a message may end held values of a rule, also if the rule does not read its topic.
pub(crate) fn is_end(plan: &Plan, topic: &str, payload: &[u8]) -> bool {
    offline_device(topic, payload).is_some() && plan.follows_holds()
}

pub(crate) fn handle_end(plan: &Plan, state: &mut State, event: &Event<'_>) {
    if let Some(root) = offline_device(event.topic, event.payload) {
        plan.end_device(state, root, event.wall_ms);
    }
}

/// The retained values that a rule would have got, as far as they still hold. `members` share the rule with this node.
pub(crate) fn present_values(
    program: &Program,
    members: &BTreeSet<NodeId>,
    shard: &Shard,
    now: Now,
    date: Date,
) -> Present {
    let me = shard.nodes().me;
    let definition = program.definition();
    let is_read = |Message { id, .. }: &Message| {
        definition.cluster || definition.once || id.node == me || members.contains(&id.node)
    };
    let is_offline = |message: &Message| {
        let (root, _) = message.topic.rsplit_once('/').unwrap_or_default();
        let availability = shard.retained_message(&format!("{root}/{AVAILABILITY}"), now);
        availability.is_some_and(|one| offline_device(&one.topic, &one.payload).is_some())
    };
    let mut present = Present::default();
    for filter in program.plan.filters() {
        let (retained, next) = shard.retained_matching(filter, "", RULE_RETAINED_MAX);
        present.is_cut |= next.is_some();
        let held = retained.iter().filter(|one| Pace::of(one).is_some());
        for message in held.filter_map(|one| shard.retained_message(&one.topic, now)) {
            if is_read(&message) && !is_offline(&message) {
                let sender = if message.id.node == me { message.origin() } else { message.id };
                let source = (message.origin().node != me).then_some(sender.node.0);
                present
                    .values
                    .extend(remainder(&message, now, date).map(|sample| (sample, source)));
            }
        }
    }
    present
}

/// A retained value as a message of this moment, with the rest of its limit.
fn remainder(message: &Message, now: Now, date: Date) -> Option<Sample> {
    let mut pace = Pace::of(message)?;
    if pace.limit_ms > 0 {
        let age_ms = now.wall_ms.saturating_sub(message.accepted_wall_ms);
        pace.limit_ms = pace.limit_ms.checked_sub(age_ms).filter(|rest_ms| *rest_ms > 0)?;
    }
    let event = Event {
        wall_ms: date.unix_ms(),
        wired: wired::type_of(&message.topic, content_type(message)),
        held: kind_of(&message.topic, &message.payload, Some(pace)),
        ..Event::of(message, "", None)
    };
    Some(Sample::of(&event, usize::MAX))
}

/// A device without an interval makes a record only when a value changes.
fn is_record_of_change(payload: &[u8]) -> bool {
    let record = Value::parse(payload).unwrap_or_default();
    record.members().into_iter().flatten().any(|(name, _)| name == "on_change")
}
