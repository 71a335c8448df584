//! A hub tells its standbys which events of its leaves it has released.
//!
//! The release itself may wait at the hub, to save bytes on the leaf's line. If the hub dies meanwhile, the leaf offers those
//! events to a standby. That standby begins behind the release, so no rule or sink gets them twice.

use outpost_membership::PeerFrame;
use outpost_membership::leaf::{CopyNote, LeafCursors, NOTE_LEAVES, Passed};
use outpost_model::{NodeId, Now};

use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Peers, Shard, ShardJournal};

impl Peers {
    /// At a hub: sends the last releases of these leaves.
    pub(super) fn tell_standbys(&self, leaves: &[NodeId], journal: &mut ShardJournal) {
        let passed = |leaf: &NodeId| {
            let store = self.all.outer.get(leaf)?.record.store_id;
            let seq = self.last_release(*leaf);
            (seq > 0).then_some(Passed { leaf: *leaf, store, seq })
        };
        let all: Vec<Passed> = leaves.iter().filter_map(passed).collect();
        for standby in self.leaves.other_hubs.iter().filter(|id| self.is_linked(**id)) {
            for part in all.chunks(NOTE_LEAVES) {
                let note = PeerFrame::CopyNote(CopyNote::Passed(part.into()));
                journal.hold(AfterSync::Peer(*standby, note));
            }
        }
    }

    /// At a hub: a standby keeps the releases in memory, so each new link to it gets them again.
    pub(in crate::shard::cluster::peers) fn repeat_passed(&mut self, member: NodeId, now: Now) {
        if self.leaves.other_hubs.contains(&member) {
            let linked = self.all.outer.iter().filter(|(_, leaf)| leaf.is_up());
            linked.for_each(|(id, _)| self.leaves.look_at(*id, now));
        }
    }

    /// At a standby: remembers the releases until a leaf links here.
    pub(super) fn take_passed(&mut self, hub: NodeId, all: Vec<Passed>) {
        for passed in all {
            let link = self.leaf_link_mut(passed.leaf);
            if let Some(link) = link.filter(|link| link.standby_for == Some(hub)) {
                link.passed = Some(passed);
            }
        }
    }
}

impl Shard {
    /// Names the other members that can take over the leaves of this node.
    pub fn set_standbys(&mut self, members: Vec<NodeId>) {
        self.peers.leaves.other_hubs = members;
    }

    /// Before a leaf's link begins: continues behind the last release of a hub that has not sent its cursors.
    pub(super) fn continue_behind_passed(&mut self, leaf: NodeId) {
        let Some(link) = self.peers.leaf_link_mut(leaf) else { return };
        let is_of_gateway = |passed: &Passed| [0, passed.store].contains(&link.gateway);
        if let Some(Passed { store, seq, .. }) = link.passed.take().filter(is_of_gateway) {
            let cursors =
                LeafCursors { store, released: seq, events: seq, ..LeafCursors::default() };
            self.continue_behind(leaf, cursors);
        }
    }
}
