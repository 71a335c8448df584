//! A hub accepts the message of a leaf like the PUBLISH of a client, under one number of its own.
//!
//! The rows of all deliveries join the batch that moves the leaf's cursor. So the message is either still the leaf's, or
//! completely the hub's.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use outpost_membership::EventTarget;
use outpost_membership::wire::{BODY_BYTES_MAX, USER_PROPERTIES_MAX};
use outpost_model::{Message, MessageId, NodeId, QoS};

use crate::channel::{Recipient, Source};
use crate::ledger::DropReason;
use crate::session::SessionId;
use crate::shard::diagnostics::refusals::cut;
use crate::shard::feed::events::{ALARM, HEALTH};
use crate::shard::routing::service::owner_refusal;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{
    Events, MessageIds, NAME_BYTES_MAX, Peers, Sessions, Shard, ShardConfig, ShardJournal,
};

/// Room in a frame for what the hub adds to a message of a leaf.
const ADDED_BYTES: usize = 4_096;
/// The longest name of a thing. A longer client id does not go up with each message.
const PUBLISHER_BYTES: usize = 128;

impl Peers {
    /// At a leaf: adds the client id to a message that goes up, for the rules and sinks of the hub. An id that this node has
    /// assigned would tell them nothing. It stays empty, which still tells the link that a client has published the message.
    pub(crate) fn name_publisher(
        &self,
        hub: NodeId,
        message: &mut Message,
        from: Option<SessionId>,
        sessions: &Sessions,
    ) {
        let client_id = from.and_then(|from| sessions.get(from)).map(SessionSlot::client_id);
        if let Some(client_id) = client_id
            && self.share_of(hub).is_some_and(|share| share.is_up(&message.topic))
        {
            let named = if is_publisher(&client_id) { client_id } else { ByteString::new() };
            message.properties.get_or_insert_default().publisher = Some(named);
        }
    }

    /// At a hub: the client id of a leaf's message. An id outside the share gets `LEAF:` before it, so that a stolen leaf cannot
    /// speak for the device of another site.
    fn publisher_of(&self, leaf: NodeId, sent: &Message) -> Option<ByteString> {
        let id = sent.properties.as_ref()?.publisher.as_ref().filter(|id| is_publisher(id))?;
        let is_own = self.share_of(leaf)?.has_thing(id);
        Some(if is_own {
            ByteString::from(&**id)
        } else {
            format!("{}:{id}", self.leaf_name(leaf)).into()
        })
    }

    /// What is wrong with a message of a leaf, for the audit log. Only a `numbered` event can be a backlog.
    pub(crate) fn outside_share(
        &self,
        leaf: NodeId,
        message: &Message,
        target: Option<&EventTarget>,
        numbered: bool,
        config: &ShardConfig,
    ) -> Option<&'static str> {
        let topic = &*message.topic;
        let is_shared = outpost_model::topic::check_name(topic).is_ok()
            && (self.share_of(leaf).is_some_and(|share| share.goes_up(topic))
                || (numbered && self.is_of_former_share(leaf, message)));
        if !is_shared || owner_refusal(topic, config).is_some() {
            Some("a message")
        } else if message.id.node != leaf {
            Some("a message in the name of another node")
        } else if !is_like_a_publish(message) {
            Some("a message that no client could publish")
        } else {
            target.map(|_| "a message for a session or share group")
        }
    }

    /// The message of a leaf as the hub's own. A response topic outside the share is removed, because a service in the cloud
    /// would publish there on the leaf's behalf.
    pub(crate) fn accept_from_leaf(
        &mut self,
        leaf: NodeId,
        sent: &Message,
        message_ids: &mut MessageIds,
        journal: &mut ShardJournal,
        events: &mut Events,
    ) -> Message {
        let mut message = Message { id: message_ids.next(journal), ..sent.clone() };
        let properties = message.properties.get_or_insert_default();
        properties.origin = Some(first_id(leaf, sent));
        properties.publisher = None;
        let share = self.share_of(leaf);
        let is_shared = |to: &str| share.is_some_and(|it| it.is_up(to) || it.is_down(to));
        if let Some(to) = properties.response_topic.take_if(|to| !is_shared(to)) {
            self.note_outside(leaf, format!("the response topic {:?}", cut(&to)), events);
        }
        message
    }
}

impl Shard {
    /// Routes an event of a leaf, or drops it. `numbered`: the event's sequence number is written to disk.
    pub(crate) fn route_from_leaf(
        &mut self,
        leaf: NodeId,
        sent: &Message,
        target: Option<&EventTarget>,
        numbered: bool,
    ) {
        if self.raise_for_leaf(leaf, sent, numbered) {
            return;
        }
        if let Some(what) = self.peers.outside_share(leaf, sent, target, numbered, &self.config) {
            self.ledger.drop_unqueued(DropReason::Denied, 1);
            self.notes().count_refused_event(leaf, numbered);
            return self.peers.note_outside(
                leaf,
                format!("{what} on {:?}", cut(&sent.topic)),
                &mut self.events,
            );
        }
        if !numbered {
            self.releases().note_qos0(leaf, sent.id.seq);
        }
        let is_repeat = self.peers.is_repeat(first_id(leaf, sent));
        let owed = self.peers.routed_before(leaf, sent).filter(|_| numbered).cloned();
        if is_repeat || owed.is_some() {
            let evidence = if is_repeat { "origin" } else { "earlier_hub" };
            self.protocol_log().repeat(evidence, leaf, first_id(leaf, sent), &sent.topic);
        }
        if (is_repeat && sent.qos == QoS::AtMostOnce)
            || owed.as_ref().is_some_and(BTreeSet::is_empty)
        {
            return;
        }
        let is_new = owed.is_none();
        let is_here = is_repeat || owed.as_ref().is_some_and(|it| !it.contains(&self.config.node));
        let mut message = self.peers.accept_from_leaf(
            leaf,
            sent,
            &mut self.message_ids,
            &mut self.journal,
            &mut self.events,
        );
        message.accepted_wall_ms = message.accepted_wall_ms.min(self.now.wall_ms);
        self.clocks.count_time_of_leaf(&message);
        message.retain = message.retain && self.may_retain_for(leaf, &message);
        let retains = message.retain && is_new;
        let message = Arc::new(message);
        if self.diagnostics.is_tracing() {
            self.diagnostics.trace_accepted(
                None,
                &message,
                &self.sessions,
                &self.clocks,
                &mut self.events,
                self.now,
            );
        }
        let publisher = self.peers.publisher_of(leaf, sent);
        self.feeds.leaf_publisher = publisher.map(|client_id| (message.id, client_id));
        let mut to = self.address_event(&message.topic, Source::Leaf(leaf));
        if is_here || !is_new {
            // Without the cursors of the former hub, it is unknown how far the message has got beyond this node.
            let is_left = |recipient: &&Recipient| match recipient {
                Recipient::Feed(feed) if self.feeds.is_local(*feed) => is_new,
                Recipient::Group(_) | Recipient::ClusterGroup(_) => is_new,
                Recipient::Peer { peer, .. } => owed.as_ref().is_none_or(|it| it.contains(peer)),
                Recipient::Feed(_)
                | Recipient::Session { .. }
                | Recipient::LeafLink { .. }
                | Recipient::Local(_) => !is_here,
            };
            to.recipients = to.recipients.iter().filter(is_left).cloned().collect();
        } else if self.scheduler.is_recording(to.channel, &self.config, || true) {
            self.history().record(&message, None);
        }
        let has_receivers = !to.recipients.is_empty();
        self.spans().span_accept_from_peer(&message);
        self.ledger.accept(has_receivers, retains, false);
        if retains {
            self.retain_for(leaf, &message, numbered);
        }
        if has_receivers {
            let waits = numbered && message.qos == QoS::ExactlyOnce;
            self.publish_on(&to, &message, None, waits);
        }
        if message.qos > QoS::AtMostOnce {
            self.releases().note_receivers(leaf, message.id.seq, &to.recipients);
        }
        if !is_here {
            self.peers.note_origin(message.origin(), numbered);
        }
        self.span_routed(&message, has_receivers);
    }

    /// Routes an event of a member or of the hub, unless the message has come through another hub before.
    pub(crate) fn route_once(
        &mut self,
        from: NodeId,
        message: &Arc<Message>,
        target: Option<&EventTarget>,
        numbered: bool,
    ) {
        let origin = message.origin();
        let has_crossed_hub = origin != message.id || self.peers.hub().is_some();
        if !has_crossed_hub || target.is_some_and(|target| target.hops > 0) {
            return self.route_from_peer(from, message, target, numbered);
        }
        if !self.peers.is_repeat(origin) {
            self.route_from_peer(from, message, target, numbered);
            return self.peers.note_origin(origin, numbered);
        }
        self.protocol_log().repeat("origin", from, origin, &message.topic);
        if let Some(target) = target {
            // The former hub may have chosen another node for the share groups.
            let only_groups = EventTarget { hops: 1, ..target.clone() };
            self.route_from_peer(from, message, Some(&only_groups), numbered);
        }
    }

    /// At a hub: raises the event in a message of a leaf. `false`: the message is no event about a device of the share.
    fn raise_for_leaf(&mut self, leaf: NodeId, sent: &Message, numbered: bool) -> bool {
        let Some(event) = self.peers.event_of_leaf(leaf, sent) else { return false };
        if self.peers.is_repeat(sent.id) {
            self.protocol_log().repeat("origin", leaf, sent.id, &sent.topic);
        } else if self.peers.routed_before(leaf, sent).is_some() {
            self.protocol_log().repeat("earlier_hub", leaf, sent.id, &sent.topic);
        } else {
            let feeds = [HEALTH, ALARM].map(|topic| self.readers_of(topic)).concat();
            let feeds: Vec<_> = feeds.into_iter().map(Recipient::Feed).collect();
            self.raise_health_of_leaf(event, sent);
            self.releases().note_receivers(leaf, 0, &feeds);
            self.peers.note_origin(sent.id, numbered);
        }
        true
    }
}

fn is_publisher(client_id: &str) -> bool {
    (1..=PUBLISHER_BYTES).contains(&client_id.len())
        && !client_id.starts_with(outpost_model::ASSIGNED_ID_PREFIX)
        && !client_id.contains(char::is_control)
}

/// A leaf gives a QoS 0 message a second number when the link ends before the confirmation.
fn first_id(leaf: NodeId, sent: &Message) -> MessageId {
    Some(sent.origin()).filter(|origin| origin.node == leaf).unwrap_or(sent.id)
}

/// Whether members and clients can read a message. One that they reject would be sent to them again and again.
fn is_like_a_publish(message: &Message) -> bool {
    let is_name = |name: &str| !name.contains(char::is_control);
    let is_text = |text: &str| !text.contains('\0');
    let has_valid_properties = message.properties.as_deref().is_none_or(|it| {
        it.user.len() < USER_PROPERTIES_MAX - 1
            && it.user.iter().all(|(key, value)| is_text(key) && is_text(value))
            && it.content_type.as_deref().is_none_or(is_text)
            && it.response_topic.as_deref().is_none_or(is_name)
    });
    has_valid_properties
        && is_name(&message.topic)
        && message.cost_bytes() <= BODY_BYTES_MAX - ADDED_BYTES
        && (!message.retain || message.topic.len() <= NAME_BYTES_MAX)
}

/// A message under a new number of this node, with its first id as the origin. The other end of a leaf link accepts only the
/// numbers of this node, and only in order.
pub(crate) fn renumbered(
    message: &Message,
    journal: &mut ShardJournal,
    message_ids: &mut MessageIds,
) -> Arc<Message> {
    let mut copy = Message { id: message_ids.next(journal), ..message.clone() };
    copy.properties.get_or_insert_default().origin = Some(message.origin());
    Arc::new(copy)
}
