//! Channels and subscribers: the cells between publishers and the sessions that receive.
//!
//! A channel is the runtime of one topic, with a list of the topic's recipients. The first message on a topic starts its channel;
//! a channel that is long unused is stopped. A subscriber is one topic filter of one session.

use std::hash::{Hash, Hasher};
use std::num::NonZeroU32;
use std::sync::Arc;

use bytestring::ByteString;
use hashbrown::{Equivalent, HashMap};
use outpost_membership::EventTarget;
use outpost_model::{NodeId, QoS};
use outpost_mqtt::packet::SubscribeOptions;

use crate::cell::CellId;
use crate::reserved::is_control;
use crate::shard::Shard;
use crate::shard::routing::Route;
use crate::shard::routing::share_groups::ClusterGroup;
use crate::shard::signs::SIGN_EVERY_MS;

/// Idle milliseconds after which a channel is stopped when memory is reclaimed. Lower: each infrequent message restarts
/// its channel; higher: unused topics cost memory.
const CHANNEL_IDLE_MS_MAX: u64 = 10 * 60_000;

/// A receiver of the messages on a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// A session of this shard, with its matching subscriptions merged.
    Session {
        subscriber: CellId,
        session: u32,
        qos: QoS,
        no_local: bool,
        retain_as_published: bool,
        ids: Vec<u32>,
    },
    /// A feed, by its session.
    Feed(u32),
    /// One member of a share group.
    Group(u32),
    /// A share group that has members on other nodes: one node is chosen for each message.
    ClusterGroup(ClusterGroup),
    /// A peer, for its ordinary subscribers and for the share groups of `target`.
    Peer { peer: NodeId, durable: bool, target: Option<Arc<EventTarget>> },
    /// A leaf of this node, or this node's hub.
    LeafLink { peer: NodeId, durable: bool },
    /// A subscription of the node itself.
    Local(u32),
}

/// The cell of a topic.
#[derive(Debug, Default)]
pub(crate) struct Channel {
    pub(super) published: u64,
}

impl Channel {
    pub(crate) fn published(&self) -> u64 {
        self.published
    }
}

/// The cell of a subscription.
#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    pub(super) forwarded: u64,
}

impl Subscriber {
    pub(crate) fn forwarded(&self) -> u64 {
        self.forwarded
    }
}

/// The shard's entry of a channel. The entry outlives a crash of the cell.
#[derive(Debug)]
pub(super) struct ChannelEntry {
    pub(super) cell: CellId,
    epoch: u64,
    pub(super) recipients: Arc<[Recipient]>,
    /// There are recipients, and all of them are sessions. `false` on a recorded topic, and on that of a hardware device.
    pub(super) only_sessions: bool,
    pub(super) used_ms: u64,
    /// The next message from this time on is a sign of a sensor. `u64::MAX` on other topics.
    pub(super) sign_due_ms: u64,
}

impl ChannelEntry {
    /// Whether receivers are unchanged since the recipients were found.
    pub(super) fn is_current(&self, table_epoch: u64) -> bool {
        self.epoch == table_epoch
    }
}

/// The bytes of a topic name, for finding its channel without a check for UTF-8.
pub(super) struct NameBytes<'a>(pub(super) &'a [u8]);

impl Hash for NameBytes<'_> {
    /// Must equal the hash of a `str`, as the tests check.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0);
        state.write_u8(0xff);
    }
}

impl Equivalent<ByteString> for NameBytes<'_> {
    fn equivalent(&self, name: &ByteString) -> bool {
        **name.as_bytes() == *self.0
    }
}

/// The owner of a cell: enough to restart the cell and to name it in logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Owner {
    Session(u32),
    /// Boxed: most cells are not channels.
    Channel(Box<ByteString>),
    /// A subscription with its options. The session's slot has the topic filter.
    Subscriber {
        session: u32,
        options: SubscribeOptions,
        id: Option<NonZeroU32>,
    },
}

impl Shard {
    /// The channel of a topic and its recipients on all nodes. Starts the channel when there is none.
    pub(crate) fn channel(&mut self, topic: &ByteString) -> (CellId, Arc<[Recipient]>) {
        let now_ms = self.now.mono_ms;
        if let Some(entry) = self.router.channels.get_mut(&**topic) {
            entry.used_ms = now_ms;
            if entry.is_current(self.router.epoch) {
                return (entry.cell, Arc::clone(&entry.recipients));
            }
        }
        let recipients: Arc<[Recipient]> = self.find_recipients(topic).into();
        let is_session = |recipient| matches!(recipient, &Recipient::Session { .. });
        let only_sessions = !recipients.is_empty()
            && recipients.iter().all(is_session)
            && !self.config.records(topic)
            && !self.config.device_topics.contains(topic);
        let sign_due_ms = if self.signs.is_of_sensor(topic) { 0 } else { u64::MAX };
        if let Some(entry) = self.router.channels.get_mut(&**topic) {
            (entry.epoch, entry.recipients) = (self.router.epoch, Arc::clone(&recipients));
            entry.only_sessions = only_sessions;
            entry.sign_due_ms = sign_due_ms;
            return (entry.cell, recipients);
        }
        if self.router.channels.len() >= self.config.channels_max {
            self.retire_channels();
        }
        // Copied: the channel must not keep the buffer of its first packet in memory.
        let topic = ByteString::from(topic.to_string());
        let cell = self.scheduler.spawn(Owner::Channel(topic.clone().into()));
        let entry = ChannelEntry {
            cell,
            epoch: self.router.epoch,
            recipients: Arc::clone(&recipients),
            only_sessions,
            used_ms: now_ms,
            sign_due_ms,
        };
        self.router.channels.insert(topic, entry);
        (cell, recipients)
    }

    /// Whether a message on this topic is a sensor's first one for a while.
    pub(crate) fn take_sensor_turn(&mut self, topic: &str) -> bool {
        let now_ms = self.now.mono_ms;
        let entry = self
            .router
            .channels
            .get_mut(&NameBytes(topic.as_bytes()))
            .filter(|entry| entry.sign_due_ms <= now_ms);
        entry.map(|entry| entry.sign_due_ms = now_ms + SIGN_EVERY_MS).is_some()
    }

    pub(crate) fn find_recipients(&self, topic: &str) -> Vec<Recipient> {
        if is_control(topic) {
            return Vec::new(); // a peer of an older version may allow clients to publish there
        }
        let mut found: Vec<Recipient> = Vec::new();
        let mut of_session: HashMap<u32, usize> = HashMap::new();
        self.router.table.matches(topic, |route| match *route {
            Route::Group(group) if self.has_reader(group, topic) => {
                found.push(Recipient::Group(group))
            }
            Route::Group(_) => {}
            Route::Local(subscription) => found.push(Recipient::Local(subscription)),
            Route::Subscriber(cell) if self.access.is_revoked(cell) => {}
            Route::Subscriber(cell) => self.merge_recipient(cell, &mut found, &mut of_session),
        });
        found.retain(|recipient| match recipient {
            Recipient::Session { session, .. } => self.may_receive(*session, topic),
            _ => true,
        });
        for (id, peer) in self.peers.iter() {
            if let Some(durable) = peer.interest().wants(topic) {
                found.push(Recipient::Peer { peer: id, durable, target: None });
            }
        }
        self.join_shares(topic, &mut found);
        if self.peers.has_leaf_links() {
            self.peers.find_leaf_links(topic, &mut found);
        }
        found
    }

    /// A session with several matching subscriptions gets one copy, with the highest QoS granted (MQTT-3.3.5-1) and
    /// all subscription identifiers (MQTT-3.3.4-4).
    fn merge_recipient(
        &self,
        cell: CellId,
        found: &mut Vec<Recipient>,
        of_session: &mut HashMap<u32, usize>,
    ) {
        let Some(Owner::Subscriber { session: owner, options, id }) = self.scheduler.owner(cell)
        else {
            return;
        };
        let id = id.map(NonZeroU32::get);
        if let Some(index) = of_session.get(owner) {
            let Recipient::Session { qos, no_local, retain_as_published, ids, .. } =
                &mut found[*index]
            else {
                return;
            };
            *qos = (*qos).max(options.qos);
            *no_local &= options.no_local;
            *retain_as_published |= options.retain_as_published;
            ids.extend(id);
            return;
        }
        of_session.insert(*owner, found.len());
        if self.feeds.contains(*owner) {
            return found.push(Recipient::Feed(*owner));
        }
        found.push(Recipient::Session {
            subscriber: cell,
            session: *owner,
            qos: options.qos,
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            ids: id.into_iter().collect(),
        });
    }

    /// Stops channels without a message for [`CHANNEL_IDLE_MS_MAX`].
    pub(crate) fn retire_unused_channels(&mut self) {
        let before_ms = self.now.mono_ms.saturating_sub(CHANNEL_IDLE_MS_MAX);
        let unused = self.router.channels.extract_if(|_, entry| entry.used_ms < before_ms);
        let mut cells: Vec<CellId> = unused.map(|(_, entry)| entry.cell).collect();
        cells.sort_unstable();
        for cell in cells {
            self.scheduler.stop(cell);
        }
    }

    /// Makes room for new channels: stops the eighth that was unused for longest.
    fn retire_channels(&mut self) {
        let mut ages: Vec<(u64, ByteString)> =
            self.router.channels.iter().map(|(t, e)| (e.used_ms, t.clone())).collect();
        let count = (ages.len() / 8).max(1);
        ages.select_nth_unstable(count - 1);
        for (_, topic) in ages.into_iter().take(count) {
            if let Some(entry) = self.router.channels.remove(&topic) {
                self.scheduler.stop(entry.cell);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_is_found_by_the_bytes_of_its_name() {
        let names =
            ["a", "plant/hall/7", "größe/°C", "$SYS/broker", "a/very/long/name/of/some/thing"];
        let map: HashMap<ByteString, usize> =
            names.iter().enumerate().map(|(n, name)| (ByteString::from_static(name), n)).collect();
        for (number, name) in names.iter().enumerate() {
            assert_eq!(map.get(&NameBytes(name.as_bytes())), Some(&number));
            assert_eq!(map.get(&NameBytes(&name.as_bytes()[1..])), None);
        }
    }
}
