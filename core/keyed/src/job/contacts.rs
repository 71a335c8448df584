//! How far the runner has heard the other keepers. A work that closes windows needs that, because a keeper that is cut off may have
//! messages for them, and may close them itself.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::NodeId;

use super::Job;
use crate::frame::Header;

/// What this node knows about another keeper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// The runner has handled all messages that the keeper had accepted so long ago.
    Linked { unheard_ms: u64 },
    /// The keeper has been out of reach for so long.
    Away { for_ms: u64 },
    /// The keeper was draining or stopping when its link ended, so no device sends to it.
    Stopped,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Absences {
    /// The monotonic time at which each keeper was first missed.
    since_ms: BTreeMap<NodeId, u64>,
    draining: BTreeSet<NodeId>,
}

impl Absences {
    pub fn handle_stand(&mut self, peer: NodeId, is_draining: bool) {
        self.since_ms.remove(&peer);
        self.draining.remove(&peer);
        self.draining.extend(is_draining.then_some(peer));
    }
}

impl Job {
    /// The other keepers. Ask during the work, after the last entry that it takes.
    pub fn contacts(&self, now_ms: u64) -> BTreeMap<NodeId, Contact> {
        let contact = |keeper: NodeId| {
            if self.peers.contains_key(&keeper) {
                let heard_ms = self.runner.as_ref().map_or(0, |runner| runner.heard_ms(keeper));
                Contact::Linked { unheard_ms: self.time_ms.saturating_sub(heard_ms) }
            } else if self.absences.draining.contains(&keeper) {
                Contact::Stopped
            } else {
                let since_ms = self.absences.since_ms.get(&keeper).copied().unwrap_or(now_ms);
                Contact::Away { for_ms: now_ms.saturating_sub(since_ms) }
            }
        };
        self.other_keepers().map(|keeper| (keeper, contact(keeper))).collect()
    }

    /// Asks the other keepers to answer also if they have no message. A keeper is asked at most twice a second.
    pub fn ask_keepers(&mut self) {
        let keepers: Vec<_> = self.other_keepers().collect();
        let Some(runner) = &mut self.runner else { return };
        keepers.into_iter().for_each(|keeper| runner.ask_again(keeper, self.time_ms));
    }

    pub(super) fn review_absences(&mut self, now_ms: u64) {
        let absent: Vec<_> =
            self.other_keepers().filter(|it| !self.peers.contains_key(it)).collect();
        for keeper in absent {
            self.absences.since_ms.entry(keeper).or_insert(now_ms);
        }
    }

    fn other_keepers(&self) -> impl Iterator<Item = NodeId> {
        self.header().into_iter().flat_map(Header::keepers).filter(|it| *it != self.me)
    }
}
