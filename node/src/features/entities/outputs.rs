//! The commit of a turn on the shard: the release, the rows and the messages of the entities, in one batch.

use bytes::Bytes;
use outpost_actors::rules::ResultOrigin;
use outpost_actors::shard::{FeedEntry, FeedError, FeedSpec, LocalPublish, Shard};
use outpost_bridge::age;
use outpost_entities::{OUTCOME_PROPERTY, Output};
use outpost_keyed::{Change, Turn};
use outpost_model::{MessageProperties, Now};
use outpost_shadow::{RequestKind, parse_topic};

use super::{EPOCH_PROPERTY, FEEDS, Shared};
use crate::http::BoxFuture;
use crate::shadow::QueuedUpdates;
use crate::system::clock;

/// The shadow updates of all kinds. The queue of the shadow service is in memory only.
const SHADOW_FEED: &str = "entity-shadows";

/// An entity's message begins a new chain of rules.
const LINEAGE: &[u8; 8] = b"entities";

#[derive(Debug, Default)]
pub(super) struct Receipt {
    pub refusals: Vec<String>,
    pub has_more_to_release: bool,
    /// The topic of an output whose receiver is full now.
    pub congested: Option<String>,
}

/// # Errors
/// The disk cannot be read, and nothing was changed.
pub(super) fn apply(
    shard: &mut Shard,
    feed: &str,
    turn: Turn,
    outputs: Vec<Output>,
    now: Now,
) -> Result<Receipt, FeedError> {
    let is_released = turn.released.map_or(Ok(true), |seq| shard.release_feed(feed, seq, now))?;
    turn.writes.into_iter().for_each(|Change { key, value }| shard.write_reader_row(key, value));
    let date = shard.time(now).date;
    let mut receipt = Receipt { has_more_to_release: !is_released, ..Receipt::default() };
    for output in outputs {
        let origin = ResultOrigin {
            lineage: Bytes::from_static(LINEAGE),
            wall_ms: date.unix_ms().saturating_sub(output.age_ms),
            is_time_uncertain: date.is_uncertain(),
            ..ResultOrigin::default()
        };
        let message = message_of(output);
        let topic = message.topic.clone();
        if let Err(why) = deliver(shard, feed, message, origin, now) {
            receipt.refusals.push(format!("{topic:?} was refused: {why}"));
        } else if receipt.congested.is_none() && congestion(shard, &topic, feed).is_some() {
            receipt.congested = Some(topic.to_string());
        }
    }
    Ok(receipt)
}

/// The reason why a kind that has published on this topic must wait.
pub(super) fn congestion(shard: &Shard, topic: &str, feed: &str) -> Option<String> {
    let is_full = if is_shadow_update(topic) {
        shard.feed_refuses(SHADOW_FEED, topic)
    } else {
        shard.refuses_topic(topic, feed)
    };
    is_full.then(|| format!("a queue for {topic:?} is full, and limits.queue_full refuses more"))
}

impl Shared {
    pub(super) async fn write_shadows(&self) {
        let rejected = |feed: String, cause: String| -> BoxFuture<'_, ()> {
            let slot = feed.strip_prefix(FEEDS).and_then(|kind| self.slot(kind));
            _ = slot.map(|slot| slot.note_refusal(cause, clock::now().mono_ms));
            Box::pin(std::future::ready(()))
        };
        let (data_thread, shadows) = (&self.data_thread, &self.shadows);
        QueuedUpdates { feed: SHADOW_FEED, data_thread, shadows, rejected: &rejected }
            .write_always()
            .await;
    }
}

fn deliver(
    shard: &mut Shard,
    feed: &str,
    message: LocalPublish,
    origin: ResultOrigin,
    now: Now,
) -> Result<(), &'static str> {
    if !is_shadow_update(&message.topic) {
        return shard.publish_result(message, origin, now);
    }
    if shard.feeds(SHADOW_FEED).is_empty() {
        shard.open_feed(SHADOW_FEED, &FeedSpec::default(), now);
    }
    let name_writer = |entry: &mut FeedEntry| entry.client_id = Some(feed.into());
    let is_open = shard.append_result(SHADOW_FEED, message, &origin, name_writer, now);
    is_open.then_some(()).ok_or("its queue is not open")
}

fn is_shadow_update(topic: &str) -> bool {
    matches!(parse_topic(topic), Some((_, RequestKind::Update)))
}

/// The message that an output becomes.
pub fn message_of(output: Output) -> LocalPublish {
    let Output { topic, payload, retain, epoch, earlier_ms, correlation_data, outcome, .. } =
        output;
    let mut properties = MessageProperties { correlation_data, ..MessageProperties::default() };
    properties.user.push((EPOCH_PROPERTY.into(), epoch.to_string().into()));
    properties.user.extend(outcome.map(|it| (OUTCOME_PROPERTY.into(), it.name().into())));
    if earlier_ms > 0 {
        age::set(&mut properties, earlier_ms, "");
    }
    LocalPublish {
        retain,
        properties: Some(Box::new(properties)),
        ..LocalPublish::new(topic, payload)
    }
}
