//! How far the runner has heard the other keepers. A work with windows needs that, because a keeper that is cut off may have
//! messages for them, and may run the job itself.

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
    /// The keeper has stopped in order. It has no messages, and starts no run without a majority.
    Stopped,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Absences {
    /// The monotonic time at which each keeper was first missed.
    since_ms: BTreeMap<NodeId, u64>,
    stopping: BTreeSet<NodeId>,
}

impl Absences {
    pub fn handle_stand(&mut self, peer: NodeId, is_stopping: bool) {
        self.since_ms.remove(&peer);
        self.stopping.remove(&peer);
        self.stopping.extend(is_stopping.then_some(peer));
    }
}

impl Job {
    /// Of each other keeper.
    pub fn contacts(&self, now_ms: u64) -> impl Iterator<Item = (NodeId, Contact)> {
        self.other_keepers().map(move |keeper| (keeper, self.contact(keeper, now_ms)))
    }

    /// The time by which a work must stay behind, so that it gets the messages of all keepers in their order. No keeper is awaited
    /// for longer than `wait_ms`.
    pub fn lag_ms(&self, wait_ms: u64, now_ms: u64) -> u64 {
        let lag_ms = |keeper| match self.contact(keeper, now_ms) {
            Contact::Linked { unheard_ms } => wait_ms.min(unheard_ms),
            Contact::Away { for_ms } if for_ms < wait_ms => u64::MAX,
            Contact::Away { .. } | Contact::Stopped => 0,
        };
        self.keepers().map(lag_ms).max().unwrap_or(0)
    }

    /// Asks the keepers to answer also if they have no message, unless their last question is younger than `every_ms`.
    pub fn ask_keepers(&mut self, every_ms: u64) {
        let keepers: Vec<_> = self.keepers().collect();
        let Some(runner) = &mut self.runner else { return };
        let asked_by_ms = self.time_ms.saturating_sub(every_ms);
        keepers.into_iter().for_each(|keeper| runner.ask_again(keeper, asked_by_ms));
    }

    /// A keeper that stops with messages that the work has not taken counts as away.
    pub(super) fn note_link_end(&mut self, peer: NodeId) {
        if self.runner.as_ref().is_some_and(|runner| runner.has_entries_of(peer)) {
            self.absences.stopping.remove(&peer);
        }
    }

    pub(super) fn review_absences(&mut self, now_ms: u64) {
        let absent: Vec<_> =
            self.other_keepers().filter(|it| !self.peers.contains_key(it)).collect();
        for keeper in absent {
            self.absences.since_ms.entry(keeper).or_insert(now_ms);
        }
    }

    /// The runner reads its own feed in pages too, so it is a keeper like the others here.
    fn contact(&self, keeper: NodeId, now_ms: u64) -> Contact {
        if keeper == self.me || self.peers.contains_key(&keeper) {
            let heard_ms = self.runner.as_ref().map_or(0, |runner| runner.heard_ms(keeper));
            Contact::Linked { unheard_ms: self.time_ms.saturating_sub(heard_ms) }
        } else if self.absences.stopping.contains(&keeper) {
            Contact::Stopped
        } else {
            let since_ms = self.absences.since_ms.get(&keeper).copied().unwrap_or(now_ms);
            Contact::Away { for_ms: now_ms.saturating_sub(since_ms) }
        }
    }

    fn keepers(&self) -> impl Iterator<Item = NodeId> {
        self.header().into_iter().flat_map(Header::keepers)
    }

    fn other_keepers(&self) -> impl Iterator<Item = NodeId> {
        self.keepers().filter(|it| *it != self.me)
    }
}
