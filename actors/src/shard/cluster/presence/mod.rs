//! Presence in a cluster: a client id is connected once, and a will never follows a later connection of its client.
//!
//! ```text
//!   CONNECT at B ─▶ B's entry replaces A's in the directory ─▶ A closes its connection and publishes the will
//!                                                             └▶ A confirms the entry ─▶ B sends the CONNACK
//! ```
//! When A learns of the later connection only after a crash, a cut or a stall, B has not waited, and A skips the will.
//! [`outpost_membership::presence`] has the decisions.

pub(crate) mod directory;
pub(crate) mod late_events;
pub(crate) mod late_wills;
pub(crate) mod predecessor;
pub(crate) mod waking;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use outpost_membership::presence::Rivals;
use outpost_model::{Hlc, NodeId, Now};

use crate::session::SessionId;
use crate::shard::cluster::presence::late_wills::HeldWills;
use crate::shard::cluster::presence::predecessor::WaitingConnack;
use crate::shard::{Peers, Sessions, ShardConfig, ShardJournal};

#[derive(Debug, Default)]
pub(crate) struct Presences {
    /// Sessions with a connection or a pending will. Empty on a node without peers.
    local: hashbrown::HashMap<SessionId, Local>,
    /// Connections that enter the directory if they last: when, the session, and the stamp of the CONNECT.
    unannounced: VecDeque<(u64, SessionId, Hlc)>,
    /// CONNACKs by the node that has to close an earlier connection, the oldest first.
    waiting: BTreeMap<NodeId, VecDeque<WaitingConnack>>,
    /// Peers that have sent all their cluster state on the present link.
    complete: BTreeSet<NodeId>,
    /// The store is from a backup, and no peer has sent all its cluster state since.
    pub(crate) is_backup_unchecked: bool,
    held: HeldWills,
    raised_ends: late_events::RaisedEnds,
    rivals: Rivals,
    wills_skipped: u64,
    waking: Option<waking::Waking>,
    wake_timeouts: u64,
}

/// The connection of a session here.
#[derive(Debug, Clone, Copy)]
struct Local {
    /// Stamp of the CONNECT.
    since: Hlc,
    is_announced: bool,
    /// The client may have moved. Holds the bytes received until then; a further packet ends the doubt.
    doubt: Option<u64>,
    /// A later connection has replaced this one in the directory.
    is_replaced: bool,
    /// The CONNACK waits for another node. The entry stays for that time, because a removal would close no connection there.
    keeps_entry: bool,
}

impl Presences {
    /// Wills that were not published because their client had connected again.
    pub(crate) fn wills_skipped(&self) -> u64 {
        self.wills_skipped
    }

    /// The stamp of a session's last CONNECT.
    pub(crate) fn since(&self, session: SessionId) -> Option<Hlc> {
        self.local.get(&session).map(|local| local.since)
    }

    /// The stamps that are kept outside the directory.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = Hlc> {
        self.local.values().map(|local| local.since).chain(self.held.stamps())
    }

    pub(crate) fn is_complete(&self, peer: NodeId) -> bool {
        self.complete.contains(&peer)
    }

    /// Whether the wills and the expiries of a backup must wait. Only a peer knows what their clients have done since.
    pub(crate) fn doubts_backup(&self, peers: &Peers) -> bool {
        self.is_backup_unchecked && !peers.is_empty()
    }

    /// A link to a peer begins, or the peer has sent all its cluster state on that link.
    pub(crate) fn set_complete(&mut self, peer: NodeId, is_complete: bool) {
        if is_complete {
            self.complete.insert(peer);
            self.is_backup_unchecked = false;
        } else {
            self.complete.remove(&peer);
        }
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        let announcement = self.unannounced.front().map(|(due_ms, ..)| *due_ms);
        if announcement.is_none() && self.waiting.is_empty() {
            return self.held.due_ms();
        }
        let connacks = self.waiting.values().filter_map(|all| Some(all.front()?.due_ms));
        connacks.chain(announcement).chain(self.held.due_ms()).min()
    }

    /// Corrects [`Presences::stamps`] after a clock that was ahead, also in the rows of wills.
    pub(crate) fn correct_presence(
        &mut self,
        right: impl Fn(Hlc) -> Hlc,
        sessions: &mut Sessions,
        journal: &mut ShardJournal,
        config: &ShardConfig,
        now: Now,
    ) {
        for (_, _, since) in &mut self.unannounced {
            *since = right(*since);
        }
        let mut corrected = BTreeSet::new();
        for (session, local) in &mut self.local {
            if right(local.since) != local.since {
                local.since = right(local.since);
                corrected.insert(*session);
            }
        }
        for session in corrected {
            sessions.rewrite_will(session, self.since(session), journal, config, now);
        }
        self.correct_held_wills(right, journal);
    }
}
