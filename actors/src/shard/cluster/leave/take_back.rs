//! After its start, a node takes back the sessions that it has handed over and whose clients have not connected since.
//!
//! A sleeping device then finds its session at its own node, also during a later cut. The node claims each session as an heir would.

use std::collections::{BTreeSet, VecDeque};

use outpost_model::NodeId;

use crate::shard::Shard;
use crate::shard::cluster::leave::INHERITED_AT_ONCE_MAX;
use crate::shard::cluster::takeover::directory::SESSION;

/// The client ids of sessions that this node has handed over.
#[derive(Debug, Default)]
pub(crate) struct HandedOver {
    due: BTreeSet<String>,
    /// The heir is out of reach, or is handing its own sessions over.
    waiting: BTreeSet<String>,
    /// The sessions that are on their way from these heirs, the oldest claim first.
    claimed: VecDeque<(String, NodeId)>,
}

impl HandedOver {
    /// A peer has sent all its claims, or has withdrawn its offer.
    pub(crate) fn try_again(&mut self) {
        self.due.append(&mut self.waiting);
    }
}

impl Shard {
    pub(super) fn recover_handed_over(&mut self) {
        let client_ids =
            self.cluster_state.entries(SESSION).filter_map(|(key, _)| key.strip_prefix(SESSION));
        let ours = client_ids.filter(|client_id| self.heir_of(client_id).is_some());
        self.departures.handed_over.waiting = ours.map(ToOwned::to_owned).collect();
    }

    /// An heir's claim may arrive after the start, and an heir may pass a session on.
    pub(super) fn handed_over_changed(&mut self, key: &str) {
        if let Some(client_id) = key.strip_prefix(SESSION).filter(|id| self.heir_of(id).is_some()) {
            self.departures.handed_over.due.insert(client_id.to_owned());
        }
    }

    pub(super) fn take_sessions_back(&mut self) {
        let HandedOver { due, claimed, .. } = &self.departures.handed_over;
        if due.is_empty() && claimed.is_empty() {
            return;
        }
        let mut it = std::mem::take(&mut self.departures.handed_over);
        let is_over = |(client_id, heir): &mut (String, NodeId)| {
            !self.has_claims_of(*heir) || !self.awaits_handover(client_id, *heir)
        };
        while it.claimed.pop_front_if(is_over).is_some() {}
        while self.departures.redirecting.is_none()
            && it.claimed.len() < self.room_to_inherit().min(INHERITED_AT_ONCE_MAX)
            && let Some(client_id) = it.due.pop_first()
        {
            let Some(heir) = self.heir_of(&client_id) else { continue };
            if !self.has_claims_of(heir) || self.is_leaving_cluster(heir) {
                it.waiting.insert(client_id);
            } else if self.claim_for_handover(&client_id, heir, false) {
                it.claimed.push_back((client_id, heir));
            }
        }
        self.departures.handed_over = it;
    }
}
