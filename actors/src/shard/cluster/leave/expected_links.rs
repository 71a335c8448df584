//! The links that a member expects just after an orderly restart or its first start. Its clients are there before these links, and
//! would miss their sessions and earlier connections. A site expects none, because its devices reach no other node.

use std::collections::BTreeSet;

use outpost_model::{NodeId, Now};
use outpost_store::{ReadError, Space};

use crate::shard::{DEFERRED_MS_MAX, Offers, Shard};

/// Key in `Space::Meta` of the peers that were linked at an orderly stop.
const LINKED_KEY: &[u8] = b"linked_at_stop";

#[derive(Debug, Default)]
pub(crate) struct ExpectedLinks {
    /// `None`: a new member expects all nodes.
    nodes: Option<Vec<NodeId>>,
    heard: BTreeSet<NodeId>,
    until_ms: u64,
}

impl ExpectedLinks {
    /// A peer has sent all its claims.
    pub(crate) fn handle_heard(&mut self, node: NodeId, now: Now) {
        self.heard.extend((now.mono_ms < self.until_ms).then_some(node));
    }

    pub(crate) fn is_starting(&self, now: Now) -> bool {
        now.mono_ms < self.until_ms
    }
}

impl Shard {
    /// Whether a link is still missing. A new member may know the `owner` of a session, and other members, only from their entries.
    pub(crate) fn lacks_expected_link(&self, owner: Option<NodeId>) -> bool {
        let Self { peers, cluster_state, departures, config, now, .. } = self;
        let is_unheard = |node| !departures.expected.heard.contains(&node);
        if !departures.expected.is_starting(*now) {
            return false;
        }
        if let Some(nodes) = &departures.expected.nodes {
            return nodes.iter().copied().any(is_unheard);
        }
        let writers = cluster_state.rules_epochs().into_iter().map(|(node, _)| node);
        let members =
            writers.filter(|it| *it != config.node && departures.forgotten_at(*it).is_none());
        peers.hub().is_none()
            && (peers.is_empty() || peers.ids().chain(owner).chain(members).any(is_unheard))
    }
}

impl Offers<'_> {
    pub(super) fn write_links(&mut self) {
        let linked = self.peers.ids().filter(|node| self.peers.has_direct_link(*node));
        self.journal.put(
            Space::Meta,
            LINKED_KEY,
            linked.flat_map(|node| node.0.to_be_bytes()).collect(),
        );
    }

    pub(super) fn recover_links(&mut self) -> Result<(), ReadError> {
        let expected = &mut self.departures.expected;
        if let Some(row) = self.journal.store().get(Space::Meta, LINKED_KEY)? {
            self.journal.delete(Space::Meta, LINKED_KEY);
            expected.nodes =
                Some(row.as_chunks().0.iter().map(|id| NodeId(u64::from_be_bytes(*id))).collect());
        }
        let joins = self.peers.is_new_member(self.config)
            && !self.config.is_founder
            && !self.config.is_site;
        if joins || expected.nodes.is_some() {
            expected.until_ms = self.now.mono_ms + DEFERRED_MS_MAX;
        }
        Ok(())
    }
}
