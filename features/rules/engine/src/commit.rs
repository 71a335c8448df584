//! The second half of a round on the shard: results, rows and cursors, in the batch of one turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::rules::ResultOrigin;
use outpost_actors::shard::{FeedEntry, FeedSpec, LocalPublish, Shard};
use outpost_keyed::Unreadable;
use outpost_model::{MessageProperties, NodeId, Now, QoS};
use outpost_rule_sql::State;

use crate::action::{Output, Target};
use crate::request::Congestion;
use crate::{REMEDY_FEED, SHADOW_FEED, SINK_FEEDS, Sample};

#[derive(Debug, Default)]
pub struct Commit {
    /// Feeds to open or change. `None` closes one.
    pub(crate) feeds: Vec<(Arc<str>, Option<FeedSpec>)>,
    /// Prefixes of rows to delete.
    pub(crate) cleared: Vec<Vec<u8>>,
    pub(crate) rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(crate) cursors: Vec<(Arc<str>, u64)>,
    /// Cursors of shared rules. They may pass more entries than one batch deletes.
    pub(crate) releases: Vec<(Arc<str>, u64)>,
    /// Cursors of the entries that were taken from memory.
    pub(crate) live_cursors: Vec<(Arc<str>, u64)>,
    /// Each with the feed of its rule.
    pub(crate) outputs: Vec<(Arc<str>, ResultOrigin, Output)>,
    /// Messages that return from aside to a feed.
    pub(crate) retries: Vec<(Arc<str>, Sample)>,
    /// Entries for a member of release 0.3 that runs their rule.
    pub(crate) forwards: Vec<(Arc<str>, NodeId, FeedEntry)>,
    pub(crate) frames: Vec<Frame>,
    /// A rule could not read its state, so nothing of this commit may be used.
    pub(crate) failure: Option<Unreadable>,
}

/// Bytes for another member, or from it. Without bytes, the frame says that the sender's job has stopped.
#[derive(Debug, Clone)]
pub struct Frame {
    pub peer: NodeId,
    /// It begins with [`FRAME_NAMES`](crate::FRAME_NAMES).
    pub name: Arc<str>,
    pub bytes: Bytes,
}

/// The outcome of a commit, by the feed of each rule.
#[derive(Debug, Default)]
pub struct Receipt {
    pub(crate) congestions: BTreeMap<Arc<str>, Congestion>,
    pub(crate) refusals: Vec<(Arc<str>, String)>,
    /// The feeds that still have released entries.
    pub(crate) unreleased: Vec<Arc<str>>,
}

impl Commit {
    pub fn is_empty(&self) -> bool {
        self.is_live() && self.live_cursors.is_empty() && self.outputs.is_empty()
    }

    /// Whether the commit has at most the work of turns from memory, which nobody waits for.
    pub fn is_live(&self) -> bool {
        self.feeds.is_empty()
            && self.cleared.is_empty()
            && self.rows.is_empty()
            && self.cursors.is_empty()
            && self.releases.is_empty()
            && self.failure.is_none()
    }

    /// The frames to send once this commit and all earlier ones are on disk.
    pub fn take_frames(&mut self) -> Vec<Frame> {
        std::mem::take(&mut self.frames)
    }

    pub(crate) fn note_failure(&mut self, state: &State) {
        self.failure = self.failure.take().or_else(|| state.failure().cloned());
    }

    /// # Errors
    /// The disk cannot be read, so the state of a rule is ahead of its cursor. The engine must be opened again.
    pub fn apply(self, shard: &mut Shard, now: Now) -> Result<Receipt, Unreadable> {
        self.failure.map_or(Ok(()), Err)?;
        // First, as only this step can fail. It then has deleted nothing.
        shard.ack_feeds(&self.cursors, now).map_err(|why| Unreadable(why.to_string()))?;
        self.live_cursors.iter().for_each(|(feed, seq)| shard.ack_live(feed, *seq));
        for (feed, spec) in &self.feeds {
            match spec {
                Some(spec) => shard.open_feed(feed, spec, now),
                None => shard.close_feed(feed, now),
            }
        }
        self.cleared.iter().for_each(|prefix| shard.clear_reader_rows(prefix));
        self.rows.into_iter().for_each(|(key, value)| shard.write_reader_row(key, value));
        self.retries.into_iter().for_each(|(feed, sample)| retry(shard, &feed, sample, now));
        self.forwards.iter().for_each(|(feed, to, entry)| shard.forward_entry(feed, *to, entry));
        let mut receipt = Receipt::default();
        for (feed, seq) in self.releases {
            if shard.release_feed(&feed, seq, now) != Ok(true) {
                receipt.unreleased.push(feed);
            }
        }
        for (rule, origin, output) in self.outputs {
            receipt.deliver(shard, rule, origin, output, now);
        }
        Ok(receipt)
    }
}

impl Receipt {
    fn deliver(
        &mut self,
        shard: &mut Shard,
        rule: Arc<str>,
        origin: ResultOrigin,
        output: Output,
        now: Now,
    ) {
        let Output { target, message } = output;
        let feed = match target {
            Target::Subscribers => None,
            // The turn has given it to the device.
            Target::Hold { .. } => return,
            Target::Shadow => Some(SHADOW_FEED.to_owned()),
            Target::Remedy => Some(REMEDY_FEED.to_owned()),
            Target::Sink(name) => Some(format!("{SINK_FEEDS}{name}")),
        };
        let is_queued = message.qos > QoS::AtMostOnce;
        let topic = message.topic.to_string();
        let delivered = match &feed {
            None => shard.publish_result(message, origin, now),
            Some(feed) => {
                let mark = |entry: &mut FeedEntry| {
                    entry.client_id = Some((&*rule).into());
                    // A sink for Kafka finds there the topics from which the message has come.
                    if feed.starts_with(SINK_FEEDS) {
                        entry.lineage = origin.lineage.clone();
                    }
                };
                let is_open = shard.append_result(feed, message, &origin, mark, now);
                is_open.then_some(()).ok_or("its queue is not open")
            }
        };
        if let Err(why) = delivered {
            let target = feed.as_ref().unwrap_or(&topic);
            return self
                .refusals
                .push((rule, format!("the result for {target:?} was refused: {why}")));
        }
        let congestion = Congestion { topic, feed };
        if is_queued && !self.congestions.contains_key(&rule) && congestion.lasts(shard, &rule) {
            self.congestions.insert(rule, congestion);
        }
    }
}

/// The message keeps its publisher and its time.
fn retry(shard: &mut Shard, feed: &str, sample: Sample, now: Now) {
    let Sample { topic, payload, client_id, username, retain, wall_ms, wired, .. } = sample;
    let content_type = wired.map(|wired| crate::wired::content_type(wired).into());
    let properties = content_type
        .is_some()
        .then(|| Box::new(MessageProperties { content_type, ..MessageProperties::default() }));
    let publisher = |entry: &mut FeedEntry| {
        entry.client_id = Some(client_id.into());
        entry.user = username.map(Into::into);
    };
    shard.append_result(
        feed,
        LocalPublish { retain, properties, ..LocalPublish::new(topic, payload) },
        &ResultOrigin { wall_ms, ..ResultOrigin::default() },
        publisher,
        now,
    );
}
