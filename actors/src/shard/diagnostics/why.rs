//! `outpost why` for a topic: the recipients of a message published now, and recent refusals.

use outpost_model::Now;
use outpost_model::topic::pattern_matches;
use serde::Serialize;

use crate::shard::diagnostics::refusals::{Refusal, RefusalKind};
use crate::shard::routing::channel::Recipient;
use crate::shard::{REFUSALS_SHOWN_MAX, RetainedInfo, Shard};

/// Recipients shown of a topic; their number is always shown.
pub const RECEIVERS_SHOWN_MAX: usize = 200;

/// A recipient of a message published now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Receiver {
    /// `client`, `group`, `peer` or `node` (hardware, a program in the node).
    pub kind: &'static str,
    /// Client id, shared filter, or node id of the peer.
    pub name: String,
    /// Highest QoS of a delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub qos: Option<u8>,
    /// Outcome for a message published now.
    pub fate: &'static str,
}

/// Recipients, retained message and refusals of a topic.
#[derive(Debug, Clone, Serialize)]
pub struct TopicWhy {
    /// The first `RECEIVERS_SHOWN_MAX` recipients.
    pub receivers: Vec<Receiver>,
    pub receivers_count: usize,
    pub retained: Option<RetainedInfo>,
    /// Recent refusals on the topic, the newest first.
    pub recent: Vec<Refusal>,
}

impl Shard {
    pub fn why_topic(&self, topic: &str, now: Now) -> TopicWhy {
        let found = self.find_recipients(topic);
        let shown = found.iter().take(RECEIVERS_SHOWN_MAX);
        TopicWhy {
            receivers: shown.map(|recipient| self.receiver(recipient)).collect(),
            receivers_count: found.len(),
            retained: self.retained_info(topic, now),
            recent: self.diagnostics.refusals.find(REFUSALS_SHOWN_MAX, |refusal| {
                let filter = matches!(
                    refusal.kind,
                    RefusalKind::SubscribeRefused | RefusalKind::SubscriptionRevoked
                );
                refusal.topic == topic || (filter && pattern_matches(&refusal.topic, topic))
            }),
        }
    }

    fn receiver(&self, recipient: &Recipient) -> Receiver {
        match recipient {
            Recipient::Session { session, qos, .. } => {
                let slot = self.sessions.get(*session);
                let fate = match slot {
                    Some(slot) if slot.full && *qos as u8 > 0 => {
                        "its queue is full: it loses its oldest message, or what limits.queue_full says"
                    }
                    Some(slot) if self.lacks_room(slot) && *qos as u8 > 0 => {
                        "queued; the longest queue of this node gives up messages (limits.node_queue_…)"
                    }
                    Some(slot) if slot.conn.is_some() => "delivered",
                    Some(_) if *qos as u8 > 0 => "away: QoS 1 and 2 are queued, QoS 0 is dropped",
                    _ => "away: dropped",
                };
                Receiver {
                    kind: "client",
                    name: slot.map(|slot| slot.client_id.to_string()).unwrap_or_default(),
                    qos: Some(*qos as u8),
                    fate,
                }
            }
            Recipient::Group(group) => Receiver {
                kind: "group",
                name: self.group_name(*group),
                qos: None,
                fate: if self.is_group_full(*group) {
                    "no member has room: one loses its oldest message"
                } else {
                    "one member gets it"
                },
            },
            Recipient::ClusterGroup(shared) => Receiver {
                kind: "group",
                name: shared.name.to_string(),
                qos: None,
                fate: if self.is_full(recipient) {
                    "no member has room, here or on another node: one loses its oldest message"
                } else {
                    "one member gets it, here or on another node"
                },
            },
            Recipient::Peer { peer, durable, .. } => Receiver {
                kind: "peer",
                name: peer.to_string(),
                qos: None,
                fate: match self.is_full(recipient) {
                    true => {
                        "its outbox is full: it loses its oldest message, or what limits.queue_full says"
                    }
                    false if *durable => "sent, or kept until its link is up",
                    false => "sent if its link is up",
                },
            },
            Recipient::Local(number) => {
                Receiver { kind: "node", name: number.to_string(), qos: Some(0), fate: "delivered" }
            }
        }
    }
}
