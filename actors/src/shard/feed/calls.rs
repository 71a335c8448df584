//! The calls of rules, sinks and other readers of feeds.

use std::sync::Arc;

use bytestring::ByteString;
use outpost_model::{NodeId, Now};
use serde_json::Value;

use crate::ledger::DropReason;
use crate::ports::{FEED_CLIENTS, Identity};
use crate::record::FeedRecord;
use crate::shard::feed::{Feed, FeedEntry, FeedError, FeedSpec, FeedView};
use crate::shard::{LocalPublish, Shard};

impl Shard {
    /// Deletes the entries up to and including `seq`, in the batch of this turn.
    ///
    /// # Errors
    /// No entry was deleted.
    pub fn ack_feed(&mut self, name: &str, seq: u64, now: Now) -> Result<(), FeedError> {
        self.ack_feeds(&[(name.into(), seq)], now)
    }

    /// The feeds with this prefix that have got readable entries since the last call.
    pub fn take_ready_feeds(&mut self, prefix: &str) -> Vec<Arc<str>> {
        self.feeds.ready.extract_if(.., |name| name.starts_with(prefix)).collect()
    }

    /// Whether the store refuses batches for now. The deletions of further entries would pile up in memory.
    pub fn is_disk_behind(&self) -> bool {
        self.journal.is_busy()
    }

    /// Whether all entries of a feed can be read.
    pub fn is_feed_synced(&self, name: &str) -> bool {
        self.feeds.find(name).is_some_and(|session| {
            self.feeds.by_session[&session].readable_below >= self.sessions[session].next_seq
        })
    }

    /// The feeds whose name begins with `prefix`.
    pub fn feeds(&self, prefix: &str) -> Vec<FeedView> {
        let view = |(session, feed): (&u32, &Feed)| {
            let slot = &self.sessions[*session];
            let dropped = |why: &DropReason| slot.drops().map_or(0, |drops| drops.count_of(*why));
            FeedView {
                name: Arc::clone(&feed.name),
                queued: u64::from(slot.queued) + feed.buffer.len() as u64,
                queued_bytes: slot.queued_bytes + feed.buffer_bytes as u64,
                dropped: DropReason::ALL.iter().map(dropped).sum(),
                next_seq: slot.next_seq,
            }
        };
        let all = self.feeds.by_session.iter();
        all.filter(|(_, feed)| feed.name.starts_with(prefix)).map(view).collect()
    }

    /// Creates a feed, or changes it and keeps its entries. The feed exists until [`Shard::close_feed`], also over restarts.
    pub fn open_feed(&mut self, name: &str, spec: &FeedSpec, now: Now) {
        self.set_now(now);
        let FeedSpec { cluster, stores_qos0, overtakes, .. } = *spec;
        let record = FeedRecord { cluster, stores_qos0, overtakes };
        let session = self.feeds.find(name).unwrap_or_else(|| self.new_feed(name, record));
        if self.feeds.record(session) != Some(record) {
            self.subscribing().set_feed_filters(session, &[]); // withdraws the interest as it was announced
            self.feeds.of(session).record = record;
            self.sessions.overtaking.forget(session, &mut self.journal);
            self.session_rows().write_session(session, None);
        }
        self.subscribing().set_feed_filters(session, &spec.filters);
        self.feeds.review_watched(&self.sessions);
        self.expect_held_for_feed(session);
        self.announce_shadow_reader(name);
    }

    /// Deletes a feed. Its entries count as dropped.
    pub fn close_feed(&mut self, name: &str, now: Now) {
        self.set_now(now);
        let Some(session) = self.feeds.find(name) else { return };
        self.ledger.drop(DropReason::SessionEnded, self.feeds.of(session).buffer.len() as u64);
        self.end_session(session);
        self.feeds.by_session.remove(&session);
        self.feeds.by_name.remove(name);
        self.feeds.unannounced.remove(&session);
        self.feeds.ready.remove(name);
        self.feeds.review_watched(&self.sessions);
        self.announce_shadow_reader(name);
    }

    fn new_feed(&mut self, name: &str, record: FeedRecord) -> u32 {
        let client_id = ByteString::from(format!("{FEED_CLIENTS}{name}"));
        // Earlier releases allow clients this id.
        if let Some(session) = self.sessions.of_client(&client_id) {
            self.end_session(session);
        }
        let session = self.sessions.new_session(
            &Identity { client_id, user: None, roles: Vec::new() },
            &self.peers,
            &mut self.scheduler,
        );
        let expiry_s = self.config.session.session_expiry_s_max;
        self.session_rows().set_expiry(session, expiry_s.max(1));
        self.feeds.make_feed(session, record, &mut self.sessions);
        self.session_rows().write_session(session, None);
        session
    }

    /// Up to `count_max` entries of a feed that wait in the outbox of one absent peer, in order. They are older than the entries
    /// that are still in the feed.
    pub fn stranded_entries(
        &mut self,
        feed: &str,
        count_max: usize,
    ) -> Result<Option<(NodeId, Vec<FeedEntry>)>, FeedError> {
        self.outboxes().stranded_entries(feed, count_max)
    }

    /// At a leaf: queues the events about the devices of the share, in the batch of this turn.
    pub fn send_health_to_hub(&mut self, events: &[Value], now: Now) {
        self.set_now(now);
        self.outboxes().send_health_to_hub(events);
    }

    /// The synced, unacknowledged entries above `after`, in order. The last one may exceed `bytes_max`.
    pub fn read_feed(
        &mut self,
        name: &str,
        after: u64,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<FeedEntry>, FeedError> {
        self.queues().read_feed(name, after, count_max, bytes_max)
    }

    /// Like [`Shard::ack_feed`], for all of these feeds or for none.
    pub fn ack_feeds(&mut self, cursors: &[(Arc<str>, u64)], now: Now) -> Result<(), FeedError> {
        self.set_now(now);
        self.queues().ack_feeds(cursors)
    }

    /// Some entries of quiet topics that wait behind a backlog, each topic oldest first. The reader must have acknowledged all that
    /// it has read. An entry without [`Shard::ack_feed_ahead`] comes again in its turn, or with the next entry of its topic.
    pub fn read_feed_ahead(
        &mut self,
        name: &str,
        bytes_max: usize,
        now: Now,
    ) -> Result<Vec<FeedEntry>, FeedError> {
        self.queues().read_feed_ahead(name, bytes_max, now)
    }

    /// Deletes one entry of [`Shard::read_feed_ahead`].
    pub fn ack_feed_ahead(
        &mut self,
        name: &str,
        entry: (u64, &str),
        now: Now,
    ) -> Result<(), FeedError> {
        self.set_now(now);
        self.queues().ack_feed_ahead(name, entry)
    }

    /// Adds a result to one feed. `false`: there is no such feed.
    pub fn append_result(
        &mut self,
        feed: &str,
        local: LocalPublish,
        origin: impl FnOnce(&mut FeedEntry),
        now: Now,
    ) -> bool {
        self.set_now(now);
        self.queues().append_result(feed, local, origin)
    }

    /// Whether `limits.queue_full` holds back messages on this topic for a feed now.
    pub fn feed_refuses(&self, feed: &str, topic: &str) -> bool {
        self.feeds.feed_refuses(feed, topic, &self.sessions, &self.config)
    }
}
