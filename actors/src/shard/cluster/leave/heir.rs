//! The side of the nodes that stay: each answers the offer of a leaving node, and the heir claims the sessions.

use std::collections::VecDeque;

use outpost_flow::Pressure;
use outpost_model::NodeId;

use crate::shard::cluster::leave::offers::{Answer, Offer, digest_of};
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{Departures, Sessions, Shard, ShardConfig};

/// Sessions of a leaving node that are on their way to its heir at once. Fewer: a leave takes more round trips; more:
/// turns of both nodes take longer.
pub const INHERITED_AT_ONCE_MAX: usize = 256;

/// The leave of another node.
#[derive(Debug, Default)]
pub(super) struct Inheritance {
    offer: Offer,
    answer: Option<Answer>,
    /// The client ids that are still to be claimed. `None`: the directory was not searched in this round.
    unclaimed: Option<Vec<String>>,
    /// The client ids whose sessions are on their way, the oldest claim first.
    claimed: VecDeque<String>,
}

impl Inheritance {
    pub(super) fn follow(&mut self, offer: Offer) {
        (self.offer, self.answer, self.unclaimed) = (offer, None, None);
    }
}

impl Departures {
    /// A site is out of the reach of other nodes' clients. A handover must not make this node drop messages.
    fn serves_for_others(&self, sessions: &Sessions, config: &ShardConfig) -> bool {
        let (queued, limits) = (&sessions.watermarks().all, config.node_queue_limits());
        let has_room = queued.messages() < limits.messages / 2 && queued.bytes() < limits.bytes / 2;
        has_room && !config.is_site && self.redirecting.is_none()
    }
}

impl Shard {
    /// Answers the offers of other nodes, and claims the next sessions where this node is the heir.
    pub(super) fn inherit(&mut self) {
        if self.departures.inheritances.is_empty() {
            return;
        }
        let mut all = std::mem::take(&mut self.departures.inheritances);
        for (node, inheritance) in &mut all {
            if !self.peers.get(*node).is_some_and(Peer::shares_state) {
                continue;
            }
            let answer = Answer {
                has_room: self.room_to_inherit() > 0,
                serves: Some(self.departures.serves_for_others(&self.sessions, &self.config)),
            };
            if inheritance.answer != Some(answer) && self.offers().write_answer(*node, answer) {
                inheritance.answer = Some(answer);
            }
            if inheritance.offer.heir == Some(self.config.node.0) {
                self.claim_next(*node, inheritance);
            }
        }
        self.departures.inheritances = all;
    }

    fn claim_next(&mut self, node: NodeId, inheritance: &mut Inheritance) {
        let Inheritance { offer, unclaimed, claimed, .. } = inheritance;
        let is_offered =
            |id: &String| !offer.kept.iter().flatten().any(|kept| *kept == digest_of(id));
        while claimed
            .pop_front_if(|client_id| {
                !self.cluster_state.awaits_queue(client_id, node, &self.config)
            })
            .is_some()
        {}
        let unclaimed = unclaimed.get_or_insert_with(|| {
            self.cluster_state.client_ids_of(node).filter(is_offered).collect()
        });
        while claimed.len() < self.room_to_inherit().min(INHERITED_AT_ONCE_MAX)
            && let Some(client_id) = unclaimed.pop()
        {
            if self.claim_for_handover(&client_id, node, offer.kept.is_some()) {
                claimed.push_back(client_id);
            }
        }
    }

    /// The number of sessions that this node would take. A tenth of `sessions_max` stays free for its own devices.
    pub(super) fn room_to_inherit(&self) -> usize {
        let is_full = self.budget.pressure() >= Pressure::Refuse
            || self.sessions.is_node_queue_full()
            || self.journal.stalled().is_some();
        if is_full || self.departures.leaves_cluster() || self.stopping.is_some() {
            return 0;
        }
        let sessions_max = self.config.sessions_max;
        (sessions_max - sessions_max / 10).saturating_sub(self.sessions.len())
    }
}
