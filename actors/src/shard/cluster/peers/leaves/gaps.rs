//! A hub fetches the messages that a member has sent to a standby, but not to the hub.
//!
//! That member has crashed or is cut off. It will send the messages to this node later, but this node may be no hub by then. So
//! the standby must not delete its copies before the leaf has them.

use std::collections::BTreeMap;

use outpost_model::{MessageId, NodeId};

use super::Peer;
use super::fill::Lack;
use crate::shard::{Outboxes, Peers};

/// The last message for a leaf that a node has got from each member.
pub(super) type Senders = BTreeMap<NodeId, u64>;

/// What a hub has fetched for one leaf from one standby.
#[derive(Debug, Default)]
pub(super) struct Gap {
    covered: Senders,
    /// The last fetched copy, by the standby's numbers.
    pub(super) after: u64,
}

/// Whether a hub has the messages for a leaf that a standby has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Complete,
    Open,
    /// The hub still fetches from another member, which may be away for long, or this node is not the hub.
    Blocked,
}

impl Peer {
    fn has_sent(&self, seq: u64) -> bool {
        (self.record.first_event.unwrap_or(0)..=self.record.events_seen).contains(&seq)
    }
}

impl Peers {
    /// A number that changes when one of these senders gets nearer to its named message.
    pub(super) fn progress_of(&self, senders: &Senders) -> u64 {
        let cursor = |(id, seq): (&NodeId, &u64)| Some(self.get(*id)?.record.events_seen.min(*seq));
        senders.iter().filter_map(cursor).fold(0, u64::wrapping_add)
    }

    /// The senders from which this node has not got the named message.
    pub(super) fn lacking(&self, senders: &Senders) -> Senders {
        let lacks =
            |(id, seq): &(&NodeId, &u64)| self.get(**id).is_none_or(|peer| !peer.has_sent(**seq));
        senders.iter().filter(lacks).map(|(id, seq)| (*id, *seq)).collect()
    }

    /// Whether a fetched message has come before, directly or with a fill.
    pub(super) fn has_got(&self, leaf: NodeId, origin: MessageId, me: NodeId) -> bool {
        let fetched = self.leaf_link(leaf).and_then(|link| link.fetched.get(&origin.node));
        origin.node == me
            || fetched >= Some(&origin.seq)
            || self.leaves.origins.contains(origin)
            || self.get(origin.node).is_some_and(|peer| peer.has_sent(origin.seq))
    }
}

impl Outboxes<'_> {
    /// This store meets a member for the first time. Since the fill of this store, that member may have sent messages to the hub
    /// alone, or kept them for the lost store that this one replaces.
    pub(in crate::shard::cluster::peers) fn fetch_again(&mut self, member: NodeId) {
        let members: Vec<NodeId> = self.peers.ids().collect();
        for leaf in self.peers.all.outer.keys().copied().collect::<Vec<_>>() {
            let link = self.peers.leaf_link_mut(leaf).filter(|link| link.can_move);
            if let Some(link) = link {
                link.unfetched.retain(|id| members.contains(id));
                link.unfetched.insert(member);
                self.peers.write_leaf_link(leaf, self.journal);
            }
        }
        let filled = self.peers.all.outer.iter().filter_map(|(leaf, peer)| {
            let link = peer.leaf.as_deref().filter(|link| link.lack.is_none())?;
            Some((*leaf, Lack { is_gap: true, ..link.filled? }))
        });
        for (leaf, lack) in filled.collect::<Vec<_>>() {
            if lack.source.is_some_and(|source| self.peers.is_linked(source)) {
                self.set_lack(leaf, Some(lack));
                self.peers.want_fill(leaf, self.now);
            }
        }
    }

    /// `may_fetch`: the hub has waited long enough for the senders themselves.
    pub(super) fn cover(
        &mut self,
        (standby, leaf): (NodeId, NodeId),
        lacking: &Senders,
        may_fetch: bool,
    ) -> Coverage {
        let link = self.peers.leaf_link_mut(leaf).filter(|link| link.standby_for.is_none());
        // The standby takes this node for the hub, which it may become. It has checked nothing yet.
        let Some(link) = link else {
            return if may_fetch { Coverage::Blocked } else { Coverage::Open };
        };
        let is_unfetched = link.unfetched.contains(&standby);
        if lacking.is_empty() && !is_unfetched {
            return Coverage::Complete;
        }
        let source = link.lack.and_then(|lack| lack.source);
        let gap = link.gaps.entry(standby).or_default();
        if source == Some(standby) {
            return Coverage::Open;
        } else if !is_unfetched && lacking.iter().all(|(id, seq)| gap.covered.get(id) >= Some(seq))
        {
            return Coverage::Complete;
        } else if !may_fetch && !is_unfetched {
            return Coverage::Open;
        } else if let Some(other) = source {
            return if self.peers.is_linked(other) { Coverage::Open } else { Coverage::Blocked };
        }
        gap.covered.extend(lacking);
        link.unfetched.remove(&standby);
        // A rebuilt hub lacks all messages, and not only those of these senders.
        let lack = Lack { source: Some(standby), after: gap.after, is_gap: link.lack.is_none() };
        self.set_lack(leaf, Some(lack));
        self.peers.want_fill(leaf, self.now);
        for (id, seq) in lacking {
            if self.peers.contains(*id) {
                self.peers.note_last_copy(*id, *seq);
                self.peers.write_peer(*id, self.journal);
            }
        }
        Coverage::Open
    }
}
