//! The role of this node in a job: the facts for the [choice](crate::choice), and the start and the end of a run.

use std::collections::BTreeMap;

use outpost_model::NodeId;

use super::{Job, Past};
use crate::choice::{self, Announcement, Choice, Part, Role, Traits};
use crate::frame::{Header, Stand};
use crate::runner::Runner;
use crate::standing::{Peer, Standing, View};

/// The time for which a runner that drains waits for its followers. It then yields, and the last outputs may repeat.
const HAND_OVER_MS: u64 = 3_000;

/// The copy that a follower announces. Its true one changes with each commit, so the others wait until it names that one.
const UNKNOWN_COPY: (u64, u64) = (u64::MAX, u64::MAX);

impl Job {
    pub(super) fn take_role(&mut self, view: &View) {
        let newer_copy = self.review_copies(view);
        let facts = self.facts(view);
        let lacks = facts.lacks(facts.header);
        let is_keeper = facts.is_keeper() && newer_copy.is_none();
        let pause = facts.pause(self.is_stale);
        let is_behind = facts.is_behind(lacks);
        let has_waited = view.now_ms >= self.started_ms + view.takeover_ms;
        let has_state = is_keeper || facts.may_found(lacks, has_waited);
        if pause.is_none() {
            self.had_quorum_ms = view.now_ms;
        }
        // The work pauses at once. The role stays, so that a new link or a restart moves no job.
        let has_grace = !self.is_stale && view.now_ms <= self.had_quorum_ms + view.takeover_ms / 2;
        let has_quorum = pause.is_none() || has_grace;
        let may_run = view.keeps && has_state && has_quorum && !is_behind && newer_copy.is_none();
        let is_draining = self.review_drain(view);
        let (part, is_stuck) = self.choose(may_run, is_draining, view);
        match (part.role, self.runner.is_some()) {
            (Role::Runs { .. }, false) => self.begin_run(view),
            (Role::Runs { .. }, true) => {}
            _ => {
                self.runner = None;
                self.pulls.remove(&self.me);
            }
        }
        self.follow_runner(view);
        self.review_past(part.role, view);
        self.review_header(lacks, view);
        self.standing = match (part.role, pause) {
            (Role::Follows(id), _) => Standing::Follows(NodeId(id)),
            (_, Some(pause)) if !has_quorum || self.runner.is_some() => pause,
            (Role::Runs { .. }, _) => Standing::Runs,
            (Role::Awaits(id), _) if id != self.me.0 => Standing::Awaits(NodeId(id)),
            _ if is_stuck && let Some(id) = newer_copy.filter(|_| view.keeps) => {
                Standing::Outdated(id)
            }
            _ if is_stuck && view.keeps && is_behind => Standing::Behind(lacks),
            _ if is_stuck => Standing::Stuck,
            _ => Standing::Choosing,
        };
        let is_following = view.keeps && matches!(part.role, Role::Follows(_));
        let copy = if is_following { Some(UNKNOWN_COPY) } else { self.copy_in_choice() };
        self.stand = Some(Stand {
            part: Part { copy, ..part },
            is_draining,
            keeps: view.keeps,
            is_keeper: is_keeper || self.runner.is_some(),
            term: if is_following { 0 } else { self.replica.position().term },
            lacks: if self.runner.is_some() { 0 } else { lacks },
            is_preferred: view.is_preferred,
            is_stopping: view.is_stopping,
        });
    }

    fn review_past(&mut self, role: Role, view: &View) {
        let is_follower =
            |it: &Peer| it.stand.keeps && it.stand.part.role == Role::Follows(self.me.0);
        let past = match role {
            Role::Runs { .. } => {
                self.is_stale = false;
                let is_followed = self.peers.values().any(is_follower);
                Past {
                    has_left: false,
                    has_worked_alone: self.past.has_worked_alone && !is_followed,
                }
            }
            Role::Follows(_) => Past { has_left: view.is_draining || self.is_stale, ..self.past },
            Role::Free | Role::Awaits(_) => self.past,
        };
        self.is_head_changed |= std::mem::replace(&mut self.past, past) != past;
    }

    /// Returns a node whose copy keeps this one from starting a run. A runner raises its epoch above such copies instead.
    fn review_copies(&mut self, view: &View) -> Option<NodeId> {
        let mut newer = std::mem::take(&mut self.newer_copies);
        let facts = self.facts(view);
        let lacks = facts.lacks(facts.header);
        for (id, peer) in facts.peers {
            match facts.is_outdated_by(*id, peer, lacks) {
                Some(true) => newer.insert(*id),
                Some(false) => newer.remove(id),
                None => continue,
            };
        }
        newer.retain(|id| view.members.contains(id));
        if self.runner.is_some() {
            let copies = newer.iter().filter_map(|id| self.peers.get(id)?.stand.part.copy);
            let epochs = copies.map(|(epoch, _)| epoch.saturating_add(1));
            self.raised_epoch = epochs.fold(self.raised_epoch, u64::max);
            return None;
        }
        let copy_at =
            |id: &NodeId| self.peers.get(id).map_or(Some(UNKNOWN_COPY), |it| it.stand.part.copy);
        let found = newer.iter().copied().max_by_key(copy_at).or_else(|| facts.absent_retired());
        self.newer_copies = newer;
        found
    }

    /// Returns this node's part, and whether no reachable node may run the job.
    fn choose(&mut self, may_run: bool, is_draining: bool, view: &View) -> (Part, bool) {
        let number = self.number();
        let announced = |(id, Peer { stand, .. }): (&NodeId, &Peer)| {
            let parts = [(number, stand.part)].into();
            let Stand { is_draining, is_preferred, keeps, .. } = *stand;
            (*id, Some(Announcement { traits: Traits { is_draining, is_preferred, keeps }, parts }))
        };
        let listed = self.header().into_iter().flat_map(Header::keepers);
        let expected = listed.chain(view.holders.iter().copied());
        let expected = expected.filter(|id| *id != self.me && view.expects(*id));
        let mut peers: BTreeMap<_, _> = expected.map(|id| (id, None)).collect();
        peers.extend(self.peers.iter().map(announced));
        let view = choice::View {
            me: self.me,
            traits: Traits { is_draining, is_preferred: view.is_preferred, keeps: view.keeps },
            peers: &peers,
            started_ms: self.started_ms,
            takeover_ms: view.takeover_ms,
            now_ms: view.now_ms,
        };
        let has_run = self.header().is_some_and(|header| header.runner == self.me.0);
        let copy = self.copy_in_choice();
        let choice = self.choice.get_or_insert_with(|| Choice::new(number, has_run, &view));
        choice.set_copy(copy);
        choice.update(may_run, &view);
        (choice.part(), choice.is_stuck())
    }

    /// A runner leaves out the number, which changes with each commit.
    fn copy_in_choice(&self) -> Option<(u64, u64)> {
        let position = self.header()?.position;
        Some((position.epoch, if self.runner.is_some() { 0 } else { position.number }))
    }

    /// Returns whether the choice should see this node as draining. A runner stops its work first, and waits for its followers.
    fn review_drain(&mut self, view: &View) -> bool {
        let Some(runner) = &mut self.runner else { return view.is_draining };
        let is_heir = |peer: &Peer| peer.stand.part.may_run && !peer.stand.is_draining;
        if !view.is_draining || !self.peers.values().any(is_heir) {
            runner.yields_since_ms = None;
            return false;
        }
        let since_ms = *runner.yields_since_ms.get_or_insert(view.now_ms);
        let last = self.replica.position().number;
        let copies: BTreeMap<_, _> = runner.followers.copies().collect();
        let mut heirs = self.peers.iter().filter(|(_, peer)| is_heir(peer));
        heirs.all(|(id, _)| copies.get(id) == Some(&last)) || view.now_ms >= since_ms + HAND_OVER_MS
    }

    fn begin_run(&mut self, view: &View) {
        let before = self.replica.position();
        let last_runner = self.header().map(|header| NodeId(header.runner));
        let has_ended_there = |peer: &Peer| {
            (peer.stand.term, peer.stand.part.copy)
                == (before.term, Some((before.epoch, before.number)))
        };
        let is_seamless = last_runner
            .is_some_and(|id| id == self.me || self.peers.get(&id).is_some_and(has_ended_there));
        let copies = self.peers.values().filter_map(|peer| peer.stand.part.copy);
        let epochs = copies.filter(|copy| *copy != UNKNOWN_COPY).map(|(epoch, _)| epoch);
        let epoch = epochs.fold(before.epoch, u64::max).saturating_add(1);
        let term = self.draw();
        let header = self.replica.found();
        header.position.epoch = epoch;
        header.position.term = term;
        header.runner = self.me.0;
        header.keepers.insert(self.me.0);
        self.is_header_changed = true;
        self.counts.takeovers += u64::from(last_runner.is_some_and(|id| id != self.me));
        let continues = is_seamless.then_some(before.term);
        self.runner = Some(Runner::new(before.term, continues, view.now_ms));
    }

    /// Brings the list of keepers and the epoch up to date, and gives up released entries that no keeper has.
    fn review_header(&mut self, lacks: u64, view: &View) {
        let (Some(runner), Some(header)) = (&self.runner, self.header()) else { return };
        let facts = self.facts(view);
        let candidates = header.keepers().chain(runner.followers.copies().map(|(id, _)| id));
        let keepers = candidates.filter(|id| *id == self.me || facts.still_keeps(*id));
        let keepers = keepers.map(|id| id.0).collect();
        if header.keepers == keepers && header.position.epoch >= self.raised_epoch && lacks == 0 {
            return;
        }
        let mut header = header.clone();
        header.keepers = keepers;
        header.position.epoch = header.position.epoch.max(self.raised_epoch);
        if lacks > 0 {
            for (source, released) in facts.all_released() {
                header.marks.entry(source.0).or_default().skip_to(released);
            }
            let earlier = header.loss.map_or(0, |(count, _)| count);
            header.loss = Some((earlier.saturating_add(lacks), self.time_ms));
            self.runner.iter_mut().for_each(Runner::forget_entries);
        }
        *self.replica.found() = header;
        self.is_header_changed = true;
    }
}
