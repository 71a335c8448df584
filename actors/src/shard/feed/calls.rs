//! The calls of rules, sinks and other readers of feeds.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_bridge::age;
use outpost_model::{NodeId, Now, QoS};
use outpost_store::Space;
use serde_json::{Value, json};

use crate::ledger::DropReason;
use crate::ports::{FEED_CLIENTS, Identity};
use crate::record::FeedRecord;
use crate::rules::ResultOrigin;
use crate::session::SessionId;
use crate::shard::base::clocks::CLOCK_AHEAD_MS_MAX;
use crate::shard::feed::events::{AWS_EVENTS, NODE_EVENTS, QUARANTINED, quarantine};
use crate::shard::feed::{Feed, FeedEntry, FeedError, FeedSpec, FeedView};
use crate::shard::routing::publish::Audience;
use crate::shard::signs::{Signs, SignsWanted};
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
        self.journal.is_busy() || self.journal.must_pause_queues()
    }

    /// The room for the dead letters of all sinks, and again for those of all rules: what one backlog may always take of the disk.
    pub fn dead_letter_room_bytes(&self) -> u64 {
        self.config.disk_share.map_or(self.config.node_queue_bytes_max, |share| share.limit(0, 0))
    }

    /// Whether all entries of a feed can be read.
    pub fn is_feed_synced(&self, name: &str) -> bool {
        self.feeds.find(name).is_some_and(|session| {
            self.feeds.by_session[&session].readable_below >= self.sessions[session].next_seq
        })
    }

    /// Like [`Shard::read_feed`], and tells whether the feed has no further synced entry.
    pub fn read_page(
        &mut self,
        name: &str,
        after: u64,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<(Vec<FeedEntry>, bool), FeedError> {
        let entries = self.read_feed(name, after, count_max, bytes_max)?;
        let bytes: usize = entries.iter().map(|entry| entry.message.cost_bytes()).sum();
        let is_all = entries.len() < count_max && bytes < bytes_max;
        Ok((entries, is_all))
    }

    /// Whether a feed has used half of its room.
    pub fn is_feed_short(&self, name: &str) -> bool {
        self.queue(&format!("{FEED_CLIENTS}{name}")).is_some_and(|it| {
            it.queued > it.messages_limit / 2 || it.queued_bytes > it.bytes_limit / 2
        })
    }

    /// The feeds whose name begins with `prefix`.
    pub fn feeds(&self, prefix: &str) -> Vec<FeedView> {
        let view = |(session, feed): (&SessionId, &Feed)| {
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
            self.set_feed_filters(session, &[]); // withdraws the interest as it was announced
            self.feeds.of(session).record = record;
            self.sessions.overtaking.forget(session, &mut self.journal);
            self.session_rows().write_session(session, None);
        }
        self.set_feed_filters(session, &spec.filters);
        self.feeds.review_watched(&self.sessions);
        self.expect_held_for_feed(session);
        self.shadow_readers().announce_shadow_reader(name);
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
        self.shadow_readers().announce_shadow_reader(name);
    }

    fn new_feed(&mut self, name: &str, record: FeedRecord) -> SessionId {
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

    /// At a leaf: queues the events about the devices of the share, in the batch of this turn.
    pub fn send_health_to_hub(&mut self, events: &[Value], now: Now) {
        self.set_now(now);
        self.outboxes().send_health_to_hub(events);
    }

    /// Whether `limits.queue_full` holds back messages on this topic for a feed now.
    pub fn feed_refuses(&self, feed: &str, topic: &str) -> bool {
        self.feeds.feed_refuses(feed, topic, &self.sessions, &self.config)
    }

    /// Publishes a message of a wired device. `false`: a limit has refused the message. In a stall, rules and live
    /// subscribers still get it, at QoS 0.
    pub fn publish_wired(&mut self, local: LocalPublish, now: Now) -> bool {
        self.set_now(now);
        let audience = if local.here_only { Audience::ThisNode } else { Audience::All };
        let live =
            self.is_stalled().then(|| LocalPublish { qos: QoS::AtMostOnce, ..local.clone() });
        let routed = self.route_local(local, audience, 0);
        if let Some(live) = live.filter(|_| routed.is_err()) {
            // The first refusal has counted the loss.
            _ = self.route_local(live, audience, 0);
        }
        self.settle();
        routed.is_ok()
    }

    /// A hardware device is paused or quarantined.
    pub fn hardware_quarantined(&mut self, device: &str, cause: &str, now: Now) {
        self.set_now(now);
        self.raise(QUARANTINED, None, |_| quarantine(device, "hardware", cause));
    }

    /// An event of AWS IoT Jobs. `name` is its topic without `$aws/events/`.
    pub fn raise_job(&mut self, name: &str, fields: Value, now: Now) {
        self.set_now(now);
        self.raise(&format!("{AWS_EVENTS}{name}"), None, |_| fields);
    }

    /// Writes rows in `Space::Meta` and raises events about the health of devices, all in the batch of this turn.
    pub fn write_health(
        &mut self,
        rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        events: Vec<Value>,
        now: Now,
    ) {
        self.set_now(now);
        rows.into_iter().for_each(|(key, value)| self.write_reader_row(key, value));
        for event in events {
            self.raise_health(event, None);
            self.run_cells(); // a mailbox is not made for all alarms at once
        }
    }

    /// Another node is now `up`, `down` or `forgotten`. Subscribers get the state below `$SYS`.
    pub(crate) fn raise_node(&mut self, name: &str, state: &'static str) {
        let event = |_: &Shard| json!({ "event": format!("node.{state}"), "name": name });
        self.raise(&format!("{NODE_EVENTS}{state}"), None, event);
        if let Some(message) = self.sys_tree().set_node_state(name, state) {
            self.publish_sys(&message);
            self.run_cells(); // a mailbox is not made for the states of all nodes at once
        }
    }

    /// Whether a peer is reachable, and its outbox is short and far from its limit.
    pub fn may_forward(&self, to: NodeId) -> bool {
        self.peers.may_forward(to)
    }

    /// The reason why a reader that can wait should not publish a QoS 1 message on this topic now. With `spares_all`, a
    /// full receiver counts even where `limits.queue_full` would drop messages.
    pub fn holds_back(&self, topic: &str, spares_all: bool) -> Option<String> {
        self.why().holds_back(topic, spares_all)
    }

    /// Whether a publisher on this topic would be refused now. The queue of the feed `reader` does not count.
    pub fn refuses_topic(&self, topic: &str, reader: &str) -> bool {
        self.why().refuses_topic(topic, reader)
    }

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
        if let Some(why) = self.reservation(&local.topic) {
            return Err(why);
        }
        if local.retain || local.expiry_s.is_some() {
            // Such a result is accepted as new, and a command must still be as old as its cause.
            let age_ms = self.clocks.date(self.now).unix_ms().saturating_sub(origin.wall_ms);
            age::add(&local.topic, &mut local.properties, age_ms);
        }
        self.clocks.date_result(&mut local.properties, &origin, self.now);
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
        let wall_ms = self.clocks.date(self.now).unix_ms();
        let written_ms = written_ms.filter(|ms| *ms <= wall_ms.saturating_add(CLOCK_AHEAD_MS_MAX));
        let age_ms = written_ms.map_or(age::UNKNOWN, |ms| wall_ms.saturating_sub(ms));
        age::set(local.properties.get_or_insert_default(), age_ms, "");
        self.publish_result(
            local,
            ResultOrigin { lineage, wall_ms, ..ResultOrigin::default() },
            now,
        )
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

    /// Collects signs from now on, beginning with the connected clients. Earlier signs stay, and a connection may be reported
    /// twice.
    pub fn collect_signs(&mut self, wanted: SignsWanted, now: Now) {
        self.set_now(now);
        self.device_activity().collect_signs(wanted);
    }

    /// Changes the wanted topics. For clients that are connected already, [`Shard::collect_signs`] is needed.
    pub fn want_signs(&mut self, wanted: SignsWanted) {
        self.device_activity().want_signs(wanted);
    }

    /// Reports the connections of these client ids again, because they have become devices.
    pub fn repeat_signs(&mut self, client_ids: &[ByteString]) {
        self.device_activity().repeat_signs(client_ids);
    }

    /// The signs since the last call. `None`: signs are lost, so call [`Shard::collect_signs`] again.
    pub fn take_signs(&mut self) -> Option<Signs> {
        self.device_activity().take_signs()
    }
}
