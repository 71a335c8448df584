//! Gives each node of a cluster its own packet ids for the deliveries to a client.
//!
//! A client may connect to a node that cannot know what another node has sent: that one was killed, or is
//! unreachable. It then holds QoS 2 packet ids from both. So each node has a range of ids for itself, and the
//! sequence numbers of its deliveries skip the ranges of other nodes.

use std::collections::BTreeSet;

use outpost_model::NodeId;

use crate::window::IDS;

/// Number of ranges. Lower: more clusters have two nodes with the same range; higher: fewer deliveries of a session
/// can be in flight, and [`crate::window::HOT_MAX`] must fit.
const SHARES: u64 = 51;

const IDS_EACH: u64 = IDS / SHARES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PacketIdRange(u64);

impl PacketIdRange {
    /// The range of `node`. All nodes compute the same result. A single node has all ids: `None`.
    pub fn of(node: NodeId, others: impl IntoIterator<Item = NodeId>) -> Option<Self> {
        let mut all: BTreeSet<NodeId> = others.into_iter().collect();
        all.remove(&node);
        if all.is_empty() {
            return None;
        }
        all.insert(node);
        let mut taken = BTreeSet::new();
        for other in all {
            let first = other.0 % SHARES;
            let mut from_there = (first..SHARES).chain(0..first);
            let share = from_there.find(|share| !taken.contains(share)).unwrap_or(first);
            taken.insert(share);
            if other == node {
                return Some(Self(share));
            }
        }
        None
    }

    /// The first sequence number from `seq` on whose packet id is in the range.
    pub fn next(self, seq: u64) -> u64 {
        let (index, begin) = (seq.saturating_sub(1) % IDS, self.0 * IDS_EACH);
        if index < begin {
            seq + (begin - index)
        } else if index < begin + IDS_EACH {
            seq
        } else {
            seq + (IDS - index + begin)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window::{HOT_MAX, packet_id_of};

    #[test]
    fn nodes_agree_on_shares_of_their_own() {
        let all: Vec<NodeId> = [7, 7 + SHARES, 7 + 3 * SHARES, 8, u64::MAX].map(NodeId).into();
        let shares =
            all.iter().map(|node| PacketIdRange::of(*node, all.clone()).expect("not alone").0);
        assert_eq!(shares.collect::<BTreeSet<_>>().len(), all.len());
        assert_eq!(PacketIdRange::of(NodeId(7), [NodeId(7)]), None);
        let many = (0..200).map(NodeId);
        assert!(PacketIdRange::of(NodeId(199), many).is_some(), "some share one then");
    }

    #[test]
    fn places_of_a_node_have_its_packet_ids_and_grow() {
        assert!(IDS_EACH >= HOT_MAX as u64 && IDS.is_multiple_of(SHARES));
        let ids_of = |share: PacketIdRange| -> BTreeSet<u16> {
            let mut seq = 0;
            let next = |_| {
                let next = share.next(seq + 1);
                assert!(next > seq);
                seq = next;
                packet_id_of(seq).get()
            };
            (0..3 * IDS_EACH).map(next).collect()
        };
        let all: Vec<BTreeSet<u16>> =
            (0..SHARES).map(|share| ids_of(PacketIdRange(share))).collect();
        assert!(all.iter().all(|ids| ids.len() as u64 == IDS_EACH));
        assert_eq!(all.iter().flatten().collect::<BTreeSet<_>>().len() as u64, IDS);
    }
}
