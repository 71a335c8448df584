//! The receivers of a shadow's `delta` and `documents`, which every node publishes when its copy of the shadow changes.
//!
//! | receiver | gets the message of |
//! |---|---|
//! | a session, and a feed with the messages of all nodes | its own node |
//! | a share group | the node that made the change |
//! | a feed with the messages that its node has accepted | the node that made the change, or one that stands in |

use std::sync::Arc;

use outpost_membership::EventTarget;
use outpost_shadow::ChangeOrigin;

use crate::shard::Shard;
use crate::shard::routing::channel::Recipient;

impl Shard {
    /// The recipients of this node's copy of a notification, among all recipients of its topic.
    pub(super) fn shadow_recipients(
        &self,
        all: &Arc<[Recipient]>,
        origin: ChangeOrigin,
    ) -> Arc<[Recipient]> {
        let candidates =
            if origin == ChangeOrigin::Here { Arc::clone(all) } else { Self::here(all) };
        let is_served = |recipient: &&Recipient| match recipient {
            Recipient::Session { .. } | Recipient::Local(_) => true,
            Recipient::Peer { .. } | Recipient::LeafLink { .. } => false,
            Recipient::Feed(feed) => match origin {
                ChangeOrigin::Here => true,
                ChangeOrigin::Peer(node) | ChangeOrigin::Apart(node) => {
                    !self.feeds.is_local(*feed) || self.stands_in_for(node, *feed)
                }
            },
            Recipient::Group(_) | Recipient::ClusterGroup(_) => {
                !matches!(origin, ChangeOrigin::Peer(_))
            }
        };
        candidates.iter().filter(is_served).cloned().collect()
    }
}

/// Restricts the events for peers to the share groups that they name. A peer treats an event that has made a hop that way.
pub(super) fn only_for_groups(chosen: &[Recipient]) -> Arc<[Recipient]> {
    let restrict = |recipient: &Recipient| match recipient {
        Recipient::Peer { peer, durable, target: Some(target) } => {
            let target = Some(Arc::new(EventTarget { hops: 1, ..EventTarget::clone(target) }));
            Recipient::Peer { peer: *peer, durable: *durable, target }
        }
        other => other.clone(),
    };
    chosen.iter().map(restrict).collect()
}
