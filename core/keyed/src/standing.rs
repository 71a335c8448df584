//! Whether this node may run the job, by its copy and by the stands of the nodes that it reaches.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::NodeId;

use crate::choice::Role;
use crate::frame::{Header, Stand};
use crate::marks::Marks;

/// The share of the keepers that a runner must reach, itself included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Needs {
    /// Each side of a cut runs.
    Any,
    /// A lone keeper of three pauses. Either of two goes on, so an even split runs on both sides.
    /// A keeper that has left the job to another one at its stop needs a majority after its start.
    #[default]
    Half,
    /// At most one side runs, once the cut is noticed. With two keepers, the absence of either one pauses the job.
    Majority,
}

/// The cluster as this node sees it now. The sets do not have this node.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// This node has the job's code.
    pub keeps: bool,
    pub needs: Needs,
    /// The job's outputs do not depend on its earlier work, so an old copy may run it.
    pub is_stateless: bool,
    /// This node decides alone, whichever keepers its copy lists.
    pub is_alone: bool,
    pub is_draining: bool,
    /// The drain is that of an orderly stop.
    pub is_stopping: bool,
    /// This node has a state of its own, with which the job can begin.
    pub is_preferred: bool,
    /// The nodes that may have the code, also the absent ones.
    pub members: BTreeSet<NodeId>,
    /// The nodes that are known to have the code.
    pub holders: BTreeSet<NodeId>,
    /// The nodes that have given the code up, and may still have a copy.
    pub retired: BTreeSet<NodeId>,
    /// The nodes that are forgotten, or known to be without the code now.
    pub gone: BTreeSet<NodeId>,
    /// This node has seeds, and has never met a member.
    pub is_joining: bool,
    /// The feed has used half of its room.
    pub is_feed_short: bool,
    /// The time for which an absent runner is awaited.
    pub takeover_ms: u64,
    pub now_ms: u64,
    /// The node's clock for ages, which also counts while the node is down.
    pub stamp_ms: u64,
}

/// The state of a job at one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    Runs,
    Follows(NodeId),
    /// The runner is away, and may return.
    Awaits(NodeId),
    #[default]
    Choosing,
    /// This keeper reaches too few of the others.
    Paused {
        reached: usize,
        keepers: usize,
    },
    /// The copy lacks so many released entries, and an absent keeper may have them.
    Behind(u64),
    /// This node has a newer copy, or may have one, and does not run the job.
    Outdated(NodeId),
    /// No reachable node may run the job.
    Stuck,
}

/// A linked node that has the job.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub stand: Stand,
    pub released: Marks,
    /// Its copy has this node among the keepers.
    pub lists_me: bool,
}

pub(crate) struct Facts<'a> {
    pub me: NodeId,
    pub view: &'a View,
    pub header: Option<&'a Header>,
    pub peers: &'a BTreeMap<NodeId, Peer>,
    pub released: &'a Marks,
}

impl View {
    pub(crate) fn expects(&self, keeper: NodeId) -> bool {
        !self.is_alone && !self.gone.contains(&keeper)
    }
}

impl Facts<'_> {
    pub fn is_keeper(&self) -> bool {
        self.view.keeps && self.header.is_some_and(|it| it.keepers.contains(&self.me.0))
    }

    /// The marks of all entries that a reachable source has deleted.
    pub fn all_released(&self) -> impl Iterator<Item = (NodeId, &Marks)> {
        let of_peers = self.peers.iter().map(|(id, peer)| (*id, &peer.released));
        of_peers.chain([(self.me, self.released)])
    }

    pub fn lacks(&self, header: Option<&Header>) -> u64 {
        let lacks = |(source, released): (NodeId, &Marks)| {
            header.map_or(Marks::NONE, |header| header.marks_of(source)).lacks(released)
        };
        self.all_released().map(lacks).fold(0, u64::saturating_add)
    }

    /// A keeper leaves the list only on evidence. Absence is none.
    pub fn still_keeps(&self, keeper: NodeId) -> bool {
        self.peers.get(&keeper).map_or(self.view.expects(keeper), |it| it.stand.keeps)
    }

    /// `None`: this node reaches enough keepers. `is_stale`: it knows that the job has gone on without its copy.
    pub fn pause(&self, is_stale: bool) -> Option<Standing> {
        let listed = self.header.filter(|_| self.is_keeper())?.keepers();
        let others: Vec<_> = listed.filter(|it| *it != self.me && self.still_keeps(*it)).collect();
        let reached = 1 + others.iter().filter(|it| self.peers.contains_key(it)).count();
        let keepers = 1 + others.len();
        let is_enough = match self.view.needs {
            Needs::Any => true,
            Needs::Half if !is_stale || self.view.is_stateless => 2 * reached >= keepers,
            Needs::Half | Needs::Majority => 2 * reached > keepers,
        };
        (!is_enough).then_some(Standing::Paused { reached, keepers })
    }

    /// A copy that lacks released entries runs only when no node can have a better one.
    pub fn is_behind(&self, lacks: u64) -> bool {
        let is_better =
            |(id, peer): (&NodeId, &Peer)| self.counts(*id, peer) && peer.stand.lacks < lacks;
        let is_known = self.reaches(&self.view.holders) && self.reaches(&self.view.retired);
        lacks > 0 && (!is_known || self.peers.iter().any(is_better))
    }

    /// Whether a peer's copy has gone on without this node. Marks cannot tell, because work may need no entry.
    /// `None`: the peer's copy is changing.
    pub fn is_outdated_by(&self, id: NodeId, peer: &Peer, lacks: u64) -> Option<bool> {
        let Stand { part, keeps, .. } = peer.stand;
        let is_changing = keeps && matches!(part.role, Role::Runs { .. } | Role::Follows(_));
        let own = self.header.map(|it| (it.position.epoch, it.position.number));
        let is_dropped = self.counts(id, peer) && (own.is_none() || !peer.lists_me);
        (!is_changing).then_some(is_dropped && part.copy > own && peer.stand.lacks <= lacks)
    }

    /// An absent node that has given the code up, and may have been the last keeper.
    pub fn absent_retired(&self) -> Option<NodeId> {
        let may_be_last = |id: &NodeId| self.header.is_none_or(|it| it.keepers.contains(&id.0));
        self.view.retired.iter().copied().find(|id| may_be_last(id) && !self.peers.contains_key(id))
    }

    /// Whether a node that is no keeper may begin the state, or go on with a copy whose keepers have lost theirs. `has_waited`: members
    /// that have not spoken yet have had their time.
    pub fn may_found(&self, lacks: u64, has_waited: bool) -> bool {
        let is_known = has_waited || (!self.view.is_joining && self.reaches(&self.view.members));
        let is_rival = |peer: &Peer| peer.stand.is_keeper && peer.stand.lacks <= lacks;
        is_known && self.reaches(&self.view.holders) && !self.peers.values().any(is_rival)
    }

    /// Whether a peer has a copy of the shared state. A node that only forwards may have one from a time at which it was alone.
    fn counts(&self, id: NodeId, peer: &Peer) -> bool {
        let is_keeper = self.view.holders.contains(&id) || self.view.retired.contains(&id);
        peer.stand.part.copy.is_some() && (peer.stand.keeps || is_keeper)
    }

    pub fn reaches(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.iter().all(|node| self.peers.contains_key(node))
    }
}
