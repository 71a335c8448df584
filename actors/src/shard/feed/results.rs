//! The results of a feed's reader: messages and rows that join its acknowledgement in one batch.
//!
//! Results are never refused for lack of room, since half a batch cannot be taken back. The reader asks for room before it
//! reads on, so a queue exceeds its limit by one batch at most.

use outpost_bridge::age;
use outpost_flow::Pressure;
use outpost_model::{Message, Now};
use outpost_mqtt::packet::Publish;

use super::FeedEntry;
use crate::channel::Recipient;
use crate::rules::ResultOrigin;
use crate::shard::feed::write::unrouted_message;
use crate::shard::{Clocks, Feeds, LocalPublish, Sessions, Shard, ShardConfig, Why};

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
        let age_ms =
            |result: &ResultOrigin| clocks.date(now).unix_ms().saturating_sub(result.wall_ms);
        now.wall_ms.saturating_sub(result.map_or(0, age_ms))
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

impl Why<'_> {
    pub(crate) fn holds_back(&self, topic: &str, spares_all: bool) -> Option<String> {
        if self.journal.stalled().is_some() {
            return Some("the store takes no new work".into());
        }
        let is_short = self.budget.pressure() >= Pressure::Refuse;
        if !(is_short || self.sessions.has_full_receiver(self.peers, self.config))
            || !(spares_all || self.config.refuses_when_full(topic))
        {
            return None;
        }
        let lacks_room = |r: &&Recipient| {
            self.room().is_full(r) || (is_short && self.router.would_pile_up(r, self.sessions))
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
                format!("the backlog of {:?} is full", self.router.group_name(*group))
            }
            Recipient::ClusterGroup(shared) => format!("the backlog of {:?} is full", shared.name),
            _ => "the queue for another node is full".into(),
        })
    }

    pub(crate) fn refuses_topic(&self, topic: &str, reader: &str) -> bool {
        let own = self.feeds.find(reader);
        let is_other = |r: &&Recipient| !matches!(r, Recipient::Feed(feed) if Some(*feed) == own);
        self.sessions.has_full_receiver(self.peers, self.config)
            && self.config.refuses_when_full(topic)
            && self
                .subscriptions()
                .find_recipients(topic)
                .iter()
                .filter(is_other)
                .any(|r| self.room().is_full(r))
    }
}

impl Shard {
    /// Adds a result to one feed. `publisher` may name the publisher in the entry. `false`: there is no such feed.
    pub fn append_result(
        &mut self,
        feed: &str,
        mut local: LocalPublish,
        origin: &ResultOrigin,
        publisher: impl FnOnce(&mut FeedEntry),
        now: Now,
    ) -> bool {
        self.set_now(now);
        let Some(session) = self.feeds.find(feed) else { return false };
        self.clocks.date_result(&mut local.properties, origin, self.now);
        let message = unrouted_message(
            local,
            &mut self.journal,
            &mut self.ledger,
            self.now,
            &mut self.message_ids,
        );
        let mut entry = self.new_entry(session, &message, None);
        entry.wall_ms = self.clocks.result_ms(&message, origin.wall_ms, self.now);
        entry.arrived_ms = Some(self.clocks.wall_ms(self.now));
        entry.source = Some(self.config.node);
        publisher(&mut entry);
        self.add_entry(session, entry, true);
        true
    }
}
