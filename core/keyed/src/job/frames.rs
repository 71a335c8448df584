//! The frames and the links of a job.

use outpost_model::NodeId;

use super::{Following, Job};
use crate::frame::{Body, Frame, Position, Update};
use crate::marks::Marks;
use crate::replica::Gap;
use crate::standing::{Peer, View};

impl Job {
    /// Call it also for a link that replaces another one, because frames may be lost.
    pub fn handle_link(&mut self, peer: NodeId, is_up: bool) {
        self.note_link_end(peer);
        self.forget(peer);
        self.peers.remove(&peer);
        self.links.remove(&peer);
        if is_up {
            self.links.insert(peer, None);
            self.greeted.push(peer);
        }
    }

    /// `stamp_ms` is the time of the frame's arrival, as in [`View::stamp_ms`].
    pub fn handle_frame(&mut self, peer: NodeId, frame: Frame, stamp_ms: u64) {
        if self.links.contains_key(&peer) {
            self.set_time(stamp_ms);
            self.handle_body(peer, frame.0);
        }
    }

    pub(super) fn handle_body(&mut self, peer: NodeId, body: Body) {
        match body {
            Body::Stand { stand, released, is_new, lists_you } => {
                self.handle_stand(peer, Peer { stand, released, lists_me: lists_you }, is_new);
            }
            Body::Pull(pull) => _ = self.pulls.insert(peer, (pull, false)),
            Body::Done { handled, open_from } => {
                self.source.handle_done(&handled, open_from);
                // Otherwise a release follows soon, and writes the row.
                self.is_head_changed |= self.pulls.get(&peer).is_some_and(|(it, _)| it.is_held);
            }
            Body::Release(marks) => self.handle_release(&marks),
            Body::Entries { term, number, entries, is_all } => {
                let header = self.replica.header().filter(|it| it.position.term == term);
                if let (Some(runner), Some(header)) = (&mut self.runner, header) {
                    let source = (peer, header.marks_of(peer));
                    runner.handle_entries(source, number, entries, is_all, self.time_ms);
                }
            }
            Body::Follow { session, copy } => self.handle_follow(peer, session, copy),
            Body::Update(update) => self.handle_update(peer, *update),
            Body::Confirm { session } => {
                self.runner.iter_mut().for_each(|it| it.followers.handle_confirm(peer, session));
            }
        }
    }

    /// Begins a session with the runner, or ends one that no longer fits.
    pub(super) fn follow_runner(&mut self, view: &View) {
        let runner = self.runner_id().filter(|_| view.keeps);
        let wanted = runner.and_then(|id| Some((id, self.peers.get(&id)?.stand.term)));
        if self.following.map(|it| (it.runner, it.term)) == wanted {
            return;
        }
        self.end_session();
        if let Some((runner, term)) = wanted {
            let session = self.draw();
            self.following = Some(Following { runner, term, session: Some(session) });
            self.send(runner, Body::Follow { session, copy: self.header().map(|it| it.position) });
        }
    }

    /// A new stand goes ahead of the other frames, because a greeting voids all that came before it.
    pub(super) fn announce(&mut self) {
        let Some(stand) = self.stand else { return };
        for (peer, sent) in self.links.iter_mut().filter(|(_, sent)| **sent != Some(stand)) {
            *sent = Some(stand);
            let released = self.source.released().clone();
            let is_new = self.greeted.contains(peer);
            let lists_you = self.replica.header().is_some_and(|it| it.keepers.contains(&peer.0));
            self.frames.insert(0, (*peer, Body::Stand { stand, released, is_new, lists_you }));
        }
        self.greeted.clear();
    }

    fn handle_stand(&mut self, id: NodeId, peer: Peer, is_new: bool) {
        if is_new {
            self.forget(id);
            self.links.insert(id, None);
        }
        self.following.take_if(|it| it.runner == id && it.session.is_none());
        self.absences.handle_stand(id, peer.stand.is_stopping);
        self.peers.insert(id, peer);
    }

    fn handle_release(&mut self, marks: &Marks) {
        if let Some(upto) = self.source.release(marks) {
            self.released = Some(upto);
            self.is_head_changed = true;
        }
    }

    fn handle_follow(&mut self, peer: NodeId, session: u64, copy: Option<Position>) {
        let Some(runner) = &mut self.runner else { return };
        runner.followers.handle_follow(peer, session, copy);
        let own = self.replica.position();
        if let Some(lost) = copy.filter(|it| it.term != own.term && it.epoch >= own.epoch) {
            self.raised_epoch = self.raised_epoch.max(lost.epoch.saturating_add(1));
        }
    }

    fn handle_update(&mut self, peer: NodeId, update: Update) {
        let session = update.session;
        if self.following.is_none_or(|it| (it.runner, it.session) != (peer, Some(session))) {
            return;
        }
        let view = View::default();
        let facts = self.facts(&view);
        if update.base.as_ref().is_some_and(|it| facts.lacks(Some(it)) > facts.lacks(facts.header))
        {
            self.replica.abandon_fill();
            self.following.iter_mut().for_each(|it| it.session = None);
            return;
        }
        if let Some(base) = update.base.as_ref().filter(|_| self.keeps_dropped) {
            let has_new_loss = facts.header.is_some_and(|own| own.loss != base.loss);
            self.replica.spares_copy = has_new_loss || facts.lacks(Some(base)) > 0;
        }
        let time_ms = update.time_ms;
        match self.replica.apply(update) {
            Ok(is_new_copy) => {
                self.counts.copies += u64::from(is_new_copy);
                self.is_head_changed |= is_new_copy;
                if !self.replica.is_filling() && std::mem::take(&mut self.past.has_worked_alone) {
                    self.counts.lost_branches += u64::from(is_new_copy);
                    self.is_head_changed = true;
                }
                self.send(peer, Body::Confirm { session });
            }
            Err(Gap) => return self.end_session(),
        }
        if !self.replica.is_filling() {
            self.newer_copies.clear();
            self.is_stale = false;
            let step_ms = time_ms.wrapping_sub(self.time_ms).cast_signed();
            self.offset_ms = self.offset_ms.wrapping_add(step_ms);
            self.time_ms = time_ms;
        }
    }

    /// Forgets all that a peer has asked for or was asked for.
    fn forget(&mut self, peer: NodeId) {
        self.pulls.remove(&peer);
        self.frames.retain(|(to, _)| *to != peer);
        self.runner.iter_mut().for_each(|runner| runner.forget(peer));
        if self.following.is_some_and(|it| it.runner == peer) {
            self.end_session();
        }
    }

    fn end_session(&mut self) {
        self.following = None;
        self.replica.abandon_fill();
    }
}
