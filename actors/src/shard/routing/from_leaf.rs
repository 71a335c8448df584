//! Custody: a hub accepts the message of a leaf like the PUBLISH of a client, under one number of its own.
//!
//! The rows of all deliveries join the batch that moves the leaf's cursor. So the message is either still the leaf's, or
//! completely the hub's.

use std::sync::Arc;

use outpost_membership::EventTarget;
use outpost_membership::wire::{BODY_BYTES_MAX, USER_PROPERTIES_MAX};
use outpost_model::{Message, NodeId, QoS};

use crate::channel::Source;
use crate::ledger::DropReason;
use crate::shard::diagnostics::refusals::cut;
use crate::shard::{Events, MessageIds, NAME_BYTES_MAX, Peers, Shard, ShardConfig, ShardJournal};

/// Room in a frame for what the hub adds to a message of a leaf.
const ADDED_BYTES: usize = 4_096;

impl Peers {
    /// What is wrong with a message of a leaf, for the audit log.
    pub(crate) fn outside_share(
        &self,
        leaf: NodeId,
        message: &Message,
        target: Option<&EventTarget>,
        config: &ShardConfig,
    ) -> Option<&'static str> {
        let topic = &*message.topic;
        let is_shared = outpost_model::topic::check_name(topic).is_ok()
            && self.share_of(leaf).is_some_and(|share| share.goes_up(topic));
        if !is_shared || config.owner_refusal(topic).is_some() {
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
    pub(crate) fn take_into_custody(
        &mut self,
        leaf: NodeId,
        sent: &Message,
        message_ids: &mut MessageIds,
        journal: &mut ShardJournal,
        events: &mut Events,
    ) -> Message {
        let mut message = Message { id: message_ids.next(journal), ..sent.clone() };
        let properties = message.properties.get_or_insert_default();
        properties.origin = Some(sent.id);
        let share = self.share_of(leaf);
        let is_shared = |to: &str| share.is_some_and(|it| it.is_up(to) || it.is_down(to));
        if let Some(to) = properties.response_topic.take_if(|to| !is_shared(to)) {
            self.note_outside(leaf, format!("the response topic {:?}", cut(&to)), events);
        }
        message
    }
}

impl MessageIds {
    /// A member's message for the leaves of this hub. A leaf accepts only the numbers of its hub.
    pub(super) fn copy_for_leaves(
        &mut self,
        message: &Message,
        journal: &mut ShardJournal,
    ) -> Arc<Message> {
        let mut copy = Message { id: self.next(journal), ..message.clone() };
        copy.properties.get_or_insert_default().origin = Some(message.origin());
        Arc::new(copy)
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
        if let Some(what) = self.peers.outside_share(leaf, sent, target, &self.config) {
            self.ledger.drop_unqueued(DropReason::Denied, 1);
            return self.peers.note_outside(
                leaf,
                format!("{what} on {:?}", cut(&sent.topic)),
                &mut self.events,
            );
        }
        let mut message = self.peers.take_into_custody(
            leaf,
            sent,
            &mut self.message_ids,
            &mut self.journal,
            &mut self.events,
        );
        message.accepted_wall_ms = message.accepted_wall_ms.min(self.now.wall_ms);
        message.retain = message.retain && self.may_retain_for(leaf, &message);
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
        let to = self.address_event(&message.topic, Source::Leaf(leaf));
        let has_receivers = !to.recipients.is_empty();
        self.span_accept_from_peer(&message);
        self.ledger.accept(has_receivers, message.retain, false);
        if message.retain {
            self.retain_for(leaf, &message, numbered);
        }
        if has_receivers {
            let waits = numbered && message.qos == QoS::ExactlyOnce;
            self.publish_on(&to, &message, None, waits);
        }
        self.span_routed(&message, has_receivers);
    }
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
