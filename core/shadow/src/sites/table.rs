//! The table of leaves at a member, and the start of a leaf's link at its hub.

use std::collections::BTreeSet;

use outpost_model::{NodeId, Now, Share};

use super::{Scope, Site, things_of};
use crate::key::ShadowKey;
use crate::lost_home::Takeover;
use crate::service::ShadowService;

/// A leaf with its hub and its share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafShare {
    pub leaf: NodeId,
    pub hub: NodeId,
    pub share: Share,
}

impl ShadowService {
    /// Sets the leaves of all hubs, at a member. A leaf whose hub or `things` have changed counts as down, and its next link
    /// compares the share again. A leaf that is gone counts as forgotten.
    pub fn set_leaves(&mut self, leaves: &[LeafShare], now: Now) {
        let listed: BTreeSet<NodeId> = leaves.iter().map(|one| one.leaf).collect();
        let known = self.sites.leaves.keys().copied();
        let gone: Vec<_> = known.filter(|leaf| !listed.contains(leaf)).collect();
        self.change_leaves(leaves, &gone, now);
    }

    /// Like [`ShadowService::set_leaves`], but the leaves that neither list has stay as they are.
    pub fn change_leaves(&mut self, leaves: &[LeafShare], gone: &[NodeId], now: Now) {
        self.mono_ms = now.mono_ms;
        let me = self.config.node;
        for &leaf in gone.iter().filter(|leaf| **leaf != me) {
            let last_contact_ms = self.remove_leaf(leaf, now);
            self.note_forgotten(leaf, last_contact_ms);
        }
        for one in leaves {
            let is_same =
                |site: &Site| site.hub == one.hub && site.scope.share == things_of(&one.share);
            if one.leaf != self.config.node
                && !self.sites.leaves.get(&one.leaf).is_some_and(is_same)
            {
                self.add_leaf(one, now);
            }
        }
        self.choose_slot();
        self.finish();
    }

    /// Like [`ShadowService::peer_up`], for a peer whose certificate is that of a leaf. A leaf that is not this node's gets nothing.
    pub fn leaf_reached(&mut self, leaf: NodeId, now: Now) {
        if self.is_own_leaf(leaf) {
            self.peer_up(leaf, now);
        }
    }

    /// Whether the home of a shadow is a leaf of this node whose share no longer has the shadow.
    pub(crate) fn has_home_outside_share(&self, key: &ShadowKey) -> bool {
        self.home(key)
            .is_some_and(|home| self.is_own_leaf(home.node) && !self.shares(home.node, key))
    }

    /// Whether the leaves of a shadow cannot hold its version numbers any more. Only the hub of a leaf can see that.
    pub(crate) fn have_leaves_yielded(&self, key: &ShadowKey, takeover: &Takeover) -> bool {
        let home = self.home(key).map(|home| home.node);
        self.sites.owners(key).filter(|leaf| Some(*leaf) != home).all(|leaf| {
            let peer = self.peer(leaf).filter(|peer| peer.is_linked());
            !takeover.may_be_from(leaf)
                || peer.is_some_and(|peer| peer.seen >= takeover.seq && peer.has_sent_backlog(key))
        })
    }

    fn add_leaf(&mut self, one: &LeafShare, now: Now) {
        // Requests may still wait for the leaf. With the same numbers, the answer to a new request would complete an old one.
        let counters = self.sites.leaves.get(&one.leaf).map(|site| (site.links, site.requests));
        let last_contact_ms = self.remove_leaf(one.leaf, now);
        self.note_return(one.leaf);
        let share = things_of(&one.share);
        self.sites.owners.insert(one.leaf, &share);
        let scope = if one.hub == self.config.node {
            self.new_scope(share)
        } else {
            Scope { share, ..Scope::default() }
        };
        let mut site = Site::new(one.hub, scope, self.new_salt(one.leaf));
        site.peer.last_contact_ms = last_contact_ms;
        (site.links, site.requests) = counters.unwrap_or_default();
        self.sites.leaves.insert(one.leaf, site);
        self.save_leaf(one.leaf);
    }

    /// Removes a node as a leaf and as a member. Returns the time of the last contact.
    fn remove_leaf(&mut self, node: NodeId, now: Now) -> u64 {
        let last_contact_ms = self.peer(node).map_or(0, |peer| peer.last_contact_ms);
        if self.peer(node).is_some() {
            self.peer_down(node, now);
        }
        self.drop_member(node);
        if self.sites.leaves.remove(&node).is_some() {
            self.sites.owners.remove(node);
            self.save_leaf(node);
        }
        last_contact_ms
    }

    pub(super) fn drop_member(&mut self, node: NodeId) {
        self.slots.remove(&node);
        if self.peers.remove(&node).is_some() {
            self.erase_peer(node);
        }
    }
}
