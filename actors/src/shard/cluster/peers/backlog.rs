//! Size and age of each peer's outbox, for operators.

use outpost_model::NodeId;
use outpost_store::Space;

use crate::record;
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{Clocks, ClusterState, Peers, Retained, ShardConfig, ShardJournal};

/// The messages that a peer has not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerBacklog {
    pub peer: NodeId,
    pub messages: u64,
    pub bytes: u64,
    /// When the oldest message was accepted, milliseconds since 1970. `None`: there is none, or it cannot be read.
    pub oldest_wall_ms: Option<u64>,
}

/// The sequence numbers of the last changes of retained messages and cluster state at some time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ChangeMarks {
    retained: u64,
    state: u64,
}

impl Peers {
    /// The outbox of each member, or of a leaf's hub, linked or not. Reads at most one row for each.
    pub(crate) fn backlogs(
        &self,
        clocks: &Clocks,
        journal: &ShardJournal,
        config: &ShardConfig,
    ) -> Vec<PeerBacklog> {
        let backlog = |(id, peer): (NodeId, &Peer)| PeerBacklog {
            peer: id,
            messages: peer.quota.messages(),
            bytes: peer.quota.bytes(),
            oldest_wall_ms: peer
                .outbox
                .front()
                .and_then(|owed| self.accepted_wall_ms(owed, clocks, journal, config)),
        };
        self.with_our_interest().map(backlog).collect()
    }

    /// Whether a peer has stored the cluster state up to this change, or gets none now.
    pub(crate) fn has_stored_state(
        &self,
        id: NodeId,
        mark: u64,
        cluster_state: &ClusterState,
    ) -> bool {
        let lacking = self.state_confirmed_by(id).and_then(|seq| cluster_state.seq_after(seq));
        lacking.is_none_or(|seq| seq > mark)
    }

    /// Whether a peer is reached without a relay.
    pub(crate) fn has_direct_link(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|peer| peer.is_up() && peer.relayed_until_ms == 0)
    }

    fn accepted_wall_ms(
        &self,
        owed: &Owed,
        clocks: &Clocks,
        journal: &ShardJournal,
        config: &ShardConfig,
    ) -> Option<u64> {
        if let Some(message) = &owed.message {
            return Some(clocks.to_wall(message.accepted_wall_ms));
        }
        let key = self.own_message(owed.seq, config).to_bytes();
        let body = journal.store().get(Space::Messages, &key).ok()??;
        let stamp_ms = record::decode_message(&body).ok()?.accepted_wall_ms;
        Some(clocks.to_wall(clocks.correct_age(stamp_ms)))
    }

    /// Whether a peer has stored the changes of this node up to the marks.
    pub(crate) fn has_stored(
        &self,
        id: NodeId,
        marks: ChangeMarks,
        retained: &Retained,
        cluster_state: &ClusterState,
    ) -> bool {
        let Some(peer) = self.get(id) else { return false };
        // The numbers have gaps, for example after a start.
        let retained = retained.seq_after(peer.retained.progress.confirmed());
        let state = cluster_state.seq_after(peer.state.progress.confirmed());
        retained.is_none_or(|seq| seq > marks.retained) && state.is_none_or(|seq| seq > marks.state)
    }
}

impl ClusterState {
    pub(crate) fn change_marks(&self, retained: &Retained) -> ChangeMarks {
        ChangeMarks { retained: retained.last_seq(), state: self.last_seq() }
    }
}
