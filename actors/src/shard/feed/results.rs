//! The results of a feed's reader: messages and rows that join its acknowledgement in one batch.
//!
//! Results are never refused for lack of room, since half a batch cannot be taken back. The reader asks for room before it
//! reads on, so a queue exceeds its limit by one batch at most.

use bytes::Bytes;
use outpost_bridge::age;
use outpost_flow::Pressure;
use outpost_model::{Message, Now};
use outpost_mqtt::packet::Publish;
use outpost_store::Space;

use super::FeedEntry;
use crate::channel::Recipient;
use crate::reserved::OF_DEVICE;
use crate::rules::ResultOrigin;
use crate::shard::clocks::CLOCK_AHEAD_MS_MAX;
use crate::shard::routing::publish::Audience;
use crate::shard::{Clocks, Feeds, LocalPublish, Queues, Sessions, Shard, ShardConfig};

impl LocalPublish {
    /// Gives a rule's result the age that its cause had on arrival, for example from a wait in Kafka or behind a bridge.
    pub fn inherit_age(&mut self, cause: &Message) {
        let age_ms = age::earlier_ms(cause.properties.as_deref());
        if age_ms > 0 {
            age::set(self.properties.get_or_insert_default(), age_ms, "");
        }
    }
}

impl Feeds {
    /// The time of acceptance of a message. A result has the time of its message, so the feeds of other nodes get that time
    /// too. Expiry and retained messages count from now.
    pub(crate) fn acceptance_ms(&self, publish: &Publish, clocks: &Clocks, now: Now) -> u64 {
        let result = self.result.as_ref().filter(|_| !publish.retain && publish.expiry_s.is_none());
        let age_ms = result.map_or(0, |result| clocks.wall_ms(now).saturating_sub(result.wall_ms));
        now.wall_ms.saturating_sub(age_ms)
    }

    pub(crate) fn feed_refuses(
        &self,
        feed: &str,
        topic: &str,
        sessions: &Sessions,
        config: &ShardConfig,
    ) -> bool {
        config.refuses_when_full(topic)
            && self.find(feed).is_some_and(|session| sessions.lacks_room(&sessions[session]))
    }
}

impl ShardConfig {
    fn refuses_when_full(&self, topic: &str) -> bool {
        self.when_full(topic) == outpost_flow::QueueFull::Refuse
    }
}

impl Queues<'_> {
    pub(crate) fn append_result(
        &mut self,
        feed: &str,
        local: LocalPublish,
        origin: impl FnOnce(&mut FeedEntry),
    ) -> bool {
        let Some(session) = self.feeds.find(feed) else { return false };
        let message = self.message_ids.unrouted(local, self.journal, self.ledger, self.now);
        let mut entry = self.new_entry(session, &message, None);
        (entry.arrived_ms, entry.source) = (Some(entry.wall_ms), Some(self.config.node));
        origin(&mut entry);
        self.add_entry(session, entry, true);
        true
    }
}

impl Shard {
    /// Publishes a result.
    ///
    /// # Errors
    /// The reason; the message was not published.
    pub fn publish_result(
        &mut self,
        mut local: LocalPublish,
        origin: ResultOrigin,
        now: Now,
    ) -> Result<(), &'static str> {
        self.set_now(now);
        if self.config.device_topics.contains(&local.topic) {
            return Err(OF_DEVICE);
        }
        if local.retain || local.expiry_s.is_some() {
            // Such a result is accepted as new, and a command must still be as old as its cause.
            let age_ms = self.clocks.wall_ms(self.now).saturating_sub(origin.wall_ms);
            age::add(&local.topic, &mut local.properties, age_ms);
        }
        self.feeds.result = Some(origin);
        let routed = self.route_local(local, Audience::All, 0);
        self.feeds.result = None;
        self.settle();
        routed.map_err(|_| "the retained messages are at their limit (limits.retained_max)")
    }

    /// Publishes a message that a reader has fetched from outside the node. The message counts as new for expiry and in
    /// feeds. A command is as old as `written_ms`, its time in milliseconds since 1970 at the other server.
    ///
    /// # Errors
    /// The reason; the message was not published.
    pub fn publish_input(
        &mut self,
        mut local: LocalPublish,
        lineage: Bytes,
        written_ms: Option<u64>,
        now: Now,
    ) -> Result<(), &'static str> {
        self.set_now(now);
        // On any topic, because a rule may make a command of the message.
        let written_ms = written_ms
            .filter(|ms| *ms <= self.clocks.wall_ms(self.now).saturating_add(CLOCK_AHEAD_MS_MAX));
        let age_ms =
            written_ms.map_or(age::UNKNOWN, |ms| self.clocks.wall_ms(self.now).saturating_sub(ms));
        age::set(local.properties.get_or_insert_default(), age_ms, "");
        self.publish_result(
            local,
            ResultOrigin { lineage, wall_ms: self.clocks.wall_ms(self.now), source: None },
            now,
        )
    }

    /// The reason why a reader that can wait should not publish a QoS 1 message on this topic now. With `spares_all`, a
    /// full receiver counts even where `limits.queue_full` would drop messages.
    pub fn holds_back(&self, topic: &str, spares_all: bool) -> Option<String> {
        if self.journal.stalled().is_some() {
            return Some("the store takes no new work".into());
        }
        let is_short = self.budget.pressure() >= Pressure::Refuse;
        if !(is_short || self.sessions.has_full_receiver(&self.peers, &self.config))
            || !(spares_all || self.config.refuses_when_full(topic))
        {
            return None;
        }
        let lacks_room = |r: &&Recipient| {
            self.room().is_full(r) || (is_short && self.router.would_pile_up(r, &self.sessions))
        };
        Some(match self.subscriptions().find_recipients(topic).iter().find(lacks_room)? {
            Recipient::Session { session, .. } | Recipient::Feed(session) => {
                let slot = &self.sessions[*session];
                let away = if slot.conn.is_none() && !self.feeds.contains(*session) {
                    ", and the client is away"
                } else {
                    ""
                };
                format!("the queue of {:?} is full{away}", slot.client_id())
            }
            Recipient::Group(group) => {
                format!(
                    "the queues of all members of {:?} are full",
                    self.router.group_name(*group)
                )
            }
            Recipient::ClusterGroup(shared) => {
                format!("the queues of all members of {:?} are full", shared.name)
            }
            _ => "the queue for another node is full".into(),
        })
    }

    /// Whether a publisher on this topic would be refused now. The queue of the feed `reader` does not count.
    pub fn refuses_topic(&self, topic: &str, reader: &str) -> bool {
        let own = self.feeds.find(reader);
        let is_other = |r: &&Recipient| !matches!(r, Recipient::Feed(feed) if Some(*feed) == own);
        self.sessions.has_full_receiver(&self.peers, &self.config)
            && self.config.refuses_when_full(topic)
            && self
                .subscriptions()
                .find_recipients(topic)
                .iter()
                .filter(is_other)
                .any(|r| self.room().is_full(r))
    }

    /// Writes or deletes a row of a reader in `Space::Meta`, in the batch of this turn.
    pub fn write_reader_row(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.journal.put(Space::Meta, key, value.into()),
            None => self.journal.delete(Space::Meta, key),
        }
    }

    /// Deletes the synced rows of a reader that have this prefix. Unreadable rows stay.
    pub fn clear_reader_rows(&mut self, prefix: &[u8]) {
        let keys = self.journal.store().scan_keys(Space::Meta, prefix, &[], usize::MAX);
        keys.into_iter().flatten().for_each(|key| self.journal.delete(Space::Meta, key));
    }
}
