//! After its start, a node takes back the sessions that it has handed over and whose clients have not connected since.
//!
//! A sleeping device then finds its session at its own node, also during a later cut. The node claims each session as an heir would.

use std::collections::{BTreeSet, VecDeque};

use outpost_model::NodeId;

use crate::shard::cluster::leave::INHERITED_AT_ONCE_MAX;
use crate::shard::cluster::takeover::directory::SESSION;
use crate::shard::{ClusterState, Departures, Offers, ShardConfig};

/// The client ids of sessions that this node has handed over.
#[derive(Debug, Default)]
pub(crate) struct HandedOver {
    due: BTreeSet<String>,
    /// The heir is out of reach, or is handing its own sessions over.
    waiting: BTreeSet<String>,
    /// The sessions that are on their way from these heirs, the oldest claim first.
    pub(super) claimed: VecDeque<(String, NodeId)>,
}

impl HandedOver {
    /// A peer has sent all its claims, or has withdrawn its offer.
    pub(crate) fn try_again(&mut self) {
        self.due.append(&mut self.waiting);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.due.is_empty() && self.claimed.is_empty()
    }
}

impl Departures {
    pub(super) fn recover_handed_over(
        &mut self,
        cluster_state: &ClusterState,
        config: &ShardConfig,
    ) {
        let client_ids =
            cluster_state.entries(SESSION).filter_map(|(key, _)| key.strip_prefix(SESSION));
        let ours =
            client_ids.filter(|client_id| cluster_state.heir_of(client_id, config).is_some());
        self.handed_over.waiting = ours.map(ToOwned::to_owned).collect();
    }

    /// An heir's claim may arrive after the start, and an heir may pass a session on.
    pub(super) fn handed_over_changed(
        &mut self,
        key: &str,
        cluster_state: &ClusterState,
        config: &ShardConfig,
    ) {
        if let Some(client_id) =
            key.strip_prefix(SESSION).filter(|id| cluster_state.heir_of(id, config).is_some())
        {
            self.handed_over.due.insert(client_id.to_owned());
        }
    }
}

impl Offers<'_> {
    /// The next client id to claim back, with its heir.
    pub(super) fn next_to_take_back(&mut self) -> Option<(String, NodeId)> {
        let room = self.room_to_inherit().min(INHERITED_AT_ONCE_MAX);
        let it = &mut self.departures.handed_over;
        let is_over = |(client_id, heir): &mut (String, NodeId)| {
            !self.presence.has_claims_of(*heir, self.peers)
                || !self.cluster_state.awaits_queue(client_id, *heir, self.config)
        };
        while it.claimed.pop_front_if(is_over).is_some() {}
        while self.departures.redirecting.is_none()
            && it.claimed.len() < room
            && let Some(client_id) = it.due.pop_first()
        {
            let Some(heir) = self.cluster_state.heir_of(&client_id, self.config) else { continue };
            if self.presence.has_claims_of(heir, self.peers)
                && !self.cluster_state.is_leaving_cluster(heir)
            {
                return Some((client_id, heir));
            }
            it.waiting.insert(client_id);
        }
        None
    }
}
