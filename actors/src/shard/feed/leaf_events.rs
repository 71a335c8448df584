//! The events about the health of a leaf's devices go up like messages, so that the rules and sinks of the hub get them too.

use outpost_model::{Message, NodeId, Share};
use serde_json::Value;

use super::events::{HEALTH, is_alarm};
use crate::shard::feed::write::unrouted_message;
use crate::shard::{LocalPublish, Outboxes, Peers};

/// A real event has under 2 KB.
const EVENT_BYTES: usize = 32 << 10;

impl Outboxes<'_> {
    pub(crate) fn send_health_to_hub(&mut self, events: &[Value]) {
        let Some(hub) = self.peers.hub() else { return };
        let Some(share) = self.peers.share_of(hub).cloned() else { return };
        // A repeat asks for a remedy, which would come too late after a cut.
        let is_linked = self.peers.leaf(hub).is_some_and(|link| link.is_linked);
        for event in events.iter().filter(|event| is_linked || is_alarm(event)) {
            if has_thing(&share, &event["device"]) {
                let mut event = event.clone();
                event["timestamp"] = self.clocks.wall_ms(self.now).into();
                let message = unrouted_message(
                    LocalPublish::new(HEALTH, event.to_string()),
                    self.journal,
                    self.ledger,
                    self.now,
                    self.message_ids,
                );
                self.enqueue_peer(hub, true, None, false, message);
            }
        }
    }
}

fn has_thing(share: &Share, name: &Value) -> bool {
    name.as_str().is_some_and(|name| share.has_thing(name))
}

impl Peers {
    /// The event in a message of a leaf, if it is about a device of the share.
    pub(crate) fn event_of_leaf(&self, leaf: NodeId, sent: &Message) -> Option<Value> {
        if *sent.topic != *HEALTH || sent.id.node != leaf || sent.payload.len() > EVENT_BYTES {
            return None;
        }
        let mut event = serde_json::from_slice::<Value>(&sent.payload).unwrap_or_default();
        let share = self.share_of(leaf).filter(|it| has_thing(it, &event["device"]))?;
        // A rule may act on these names.
        for name in ["clientid", "parent"] {
            if !has_thing(share, &event[name]) {
                event[name] = Value::Null;
            }
        }
        let site = self.name(leaf);
        // Many sites may have a device with this title.
        if let Some(message) = event["message"].as_str().filter(|it| !it.starts_with(&site)) {
            event["message"] = format!("{site}: {message}").into();
        }
        event["leaf"] = site.into();
        Some(event)
    }
}
