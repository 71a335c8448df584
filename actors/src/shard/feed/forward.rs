//! Entries that move from the feed of a rule or a sink to the same feed on the node that runs the rule or has the sink.
//!
//! ```text
//!  feed ─ forward_entry ─▶ outbox of the peer ─ link ─▶ receive_entry ─▶ feed of the peer
//! ```
//! An entry travels as the payload of a message below `$CONTROL`, where no client publishes or subscribes. The entry keeps its
//! publisher, its lineage and its time.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};
use outpost_flow::Level;
use outpost_membership::TopicId;
use outpost_membership::wire::BODY_BYTES_MAX;
use outpost_model::{Message, NodeId, Now, QoS, topic};

use super::{FeedEntry, FeedError, FeedSpec, RULE_FEEDS, SINK_FEEDS};
use crate::ledger::DropReason;
use crate::record;
use crate::reserved::is_job_notification;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::diagnostics::sys_topics::is_sys;
use crate::shard::{Clocks, Feeds, Peers, Sessions, Shard, ShardConfig};

/// The name of the feed follows.
const TOPICS: &str = "$CONTROL/";

/// Bytes of a frame beside the entry.
const FRAME_BYTES: usize = 1_024;

/// Entries, and their bytes, that a sink forwards in one turn.
const PAGE: (usize, usize) = (128, 512 << 10);

/// The result of [`Shard::forward_feed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forwarded {
    /// So many entries are in the outbox now.
    Entries(usize),
    /// The outbox or the disk has no room yet.
    Later,
    NoLink,
}

#[derive(Debug, Encode, Decode)]
struct Parcel<'a> {
    /// As [`record::encode_message`] writes it.
    #[b(0)]
    message: &'a ByteSlice,
    #[b(1)]
    client_id: Option<&'a str>,
    #[b(2)]
    user: Option<&'a str>,
    #[b(3)]
    lineage: &'a ByteSlice,
    #[n(4)]
    remote: Option<SocketAddr>,
}

/// Whether each node publishes this topic for itself. The node that runs a rule reads only its own messages there.
pub fn is_of_each_node(topic: &str) -> bool {
    is_sys(topic) || topic.starts_with(super::events::NODE_EVENTS) || is_job_notification(topic)
}

impl Feeds {
    /// Whether an event has an entry that `limits.queue_full` holds back now.
    pub(crate) fn refuses_entry(
        &self,
        parcel: &Message,
        sessions: &Sessions,
        clocks: &Clocks,
        config: &ShardConfig,
    ) -> bool {
        feed_of(parcel).is_some_and(|feed| {
            unpack(parcel, clocks).is_some_and(|entry| {
                self.feed_refuses(feed, &entry.message.topic, sessions, config)
            })
        })
    }
}

impl Shard {
    /// Adds the entry in an event to its feed. `false`: the event is an ordinary message.
    pub(crate) fn receive_entry(&mut self, parcel: &Message) -> bool {
        let Some(feed) = feed_of(parcel) else { return false };
        self.ledger.accept_wanted(1);
        // This node may have lost the sink meanwhile. The entry then waits, like those of any removed sink.
        if feed.starts_with(SINK_FEEDS) && self.feeds.find(feed).is_none() {
            self.open_feed(feed, &FeedSpec::default(), self.now);
        }
        match (self.feeds.find(feed), unpack(parcel, &self.clocks)) {
            (Some(session), Some(sent)) => {
                let message = Message {
                    id: self.message_ids.next(&mut self.journal),
                    ..Message::clone(&sent.message)
                };
                let seq = self.new_entry(session, &sent.message, None).seq;
                let arrived_ms = Some(self.clocks.wall_ms(self.now));
                let entry = FeedEntry { seq, arrived_ms, message: Arc::new(message), ..sent };
                self.add_entry(session, entry, true);
            }
            (None, _) => self.ledger.drop_unqueued(DropReason::SessionEnded, 1),
            (_, None) => self.ledger.drop_unqueued(DropReason::Damaged, 1),
        }
        true
    }
}

impl Peers {
    pub(crate) fn may_forward(&self, to: NodeId) -> bool {
        let peer = self.get(to).filter(|peer| peer.is_up() && !peer.has_tail());
        peer.is_some_and(|peer| peer.quota().level() == Level::Low)
    }
}

impl Shard {
    /// Moves the first entries of a feed to the first of these peers that has a link, in the batch of this turn.
    pub fn forward_feed(
        &mut self,
        feed: &str,
        peers: &[NodeId],
        now: Now,
    ) -> Result<Forwarded, FeedError> {
        let is_linked = |id: &&NodeId| self.peers.get(**id).is_some_and(Peer::is_up);
        let Some(&to) = peers.iter().find(is_linked) else { return Ok(Forwarded::NoLink) };
        if !self.may_forward(to) || self.is_disk_behind() {
            return Ok(Forwarded::Later);
        }
        let entries = self.read_feed(feed, 0, PAGE.0, PAGE.1)?;
        if let Some(last) = entries.last() {
            self.ack_feed(feed, last.seq, now)?;
            entries.iter().for_each(|entry| self.forward_entry(feed, to, entry));
        }
        Ok(Forwarded::Entries(entries.len()))
    }

    /// Queues an entry for the feed of this name on a peer, in the batch of this turn.
    pub fn forward_entry(&mut self, feed: &str, to: NodeId, entry: &FeedEntry) {
        let message = record::encode_message(&entry.message);
        let payload = record::encode(&Parcel {
            message: (&message[..]).into(),
            client_id: entry.client_id.as_deref(),
            user: entry.user.as_deref(),
            lineage: (&entry.lineage[..]).into(),
            remote: entry.remote,
        });
        if payload.len() > BODY_BYTES_MAX - FRAME_BYTES {
            self.events.log_limit(
                "BODY_BYTES_MAX",
                None,
                "a message does not reach the node of its rule or sink",
                self.now,
            );
            return self.ledger.drop_unqueued(DropReason::TooLarge, 1);
        }
        let parcel = Message {
            id: self.message_ids.next(&mut self.journal),
            topic: topic_of(feed).into(),
            payload,
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: None,
            accepted_wall_ms: entry.message.accepted_wall_ms,
            expiry_s: None,
        };
        if self.peers.contains(to) {
            self.outboxes().enqueue_peer(to, true, None, false, Arc::new(parcel));
        } else {
            self.receive_entry(&parcel); // the peer was forgotten after the entry was read
        }
    }

    /// Puts the entries that wait for a peer back into their feeds.
    pub(crate) fn take_back_entries(&mut self, peer: NodeId) {
        let feeds = self.feeds.names(RULE_FEEDS).chain(self.feeds.names(SINK_FEEDS));
        for feed in feeds.cloned().collect::<Vec<_>>() {
            let topic = TopicId::of(&topic_of(&feed));
            // Unreadable entries stay in the outbox, and are counted when it is dropped.
            for parcel in self.outboxes().owed_on(peer, topic).unwrap_or_default() {
                self.receive_entry(&parcel);
                self.outboxes().settle_owed_on(peer, topic, parcel.id.seq);
            }
        }
    }
}

fn topic_of(feed: &str) -> String {
    format!("{TOPICS}{feed}")
}

fn feed_of(parcel: &Message) -> Option<&str> {
    let is_forwarded = |feed: &&str| feed.starts_with(RULE_FEEDS) || feed.starts_with(SINK_FEEDS);
    parcel.topic.strip_prefix(TOPICS).filter(is_forwarded)
}

fn unpack(parcel: &Message, clocks: &Clocks) -> Option<FeedEntry> {
    let Parcel { message, client_id, user, lineage, remote } =
        record::decode("forwarded entry", &parcel.payload).ok()?;
    let mut message = record::decode_message(message).ok()?;
    topic::check_name(&message.topic).ok()?;
    // The link has converted this time to the clock of this node.
    message.id = parcel.id;
    message.accepted_wall_ms = parcel.accepted_wall_ms;
    Some(FeedEntry {
        seq: parcel.id.seq,
        wall_ms: clocks.accepted_ms(&message),
        is_time_uncertain: false,
        shift_ms: 0,
        arrived_ms: None,
        observed: None,
        stamp: None,
        source: Some(parcel.id.node),
        remote,
        message: Arc::new(message),
        client_id: client_id.map(Into::into),
        user: user.map(Into::into),
        lineage: Bytes::copy_from_slice(lineage),
    })
}
