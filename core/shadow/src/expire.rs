//! Timeouts: waiting requests, and the records of deleted shadows.

use std::ops::Bound::{Excluded, Unbounded};

use outpost_model::Now;

use crate::key::ShadowKey;
use crate::service::ShadowService;

impl ShadowService {
    /// Handles elapsed time, see [`ShadowService::next_tick_ms`].
    pub fn handle_tick(&mut self, now: Now) {
        self.mono_ms = now.mono_ms;
        self.keep_time(now);
        self.advance_pending(now);
        self.continue_fetches(None, now);
        self.release_foreign(now);
        self.expire_sketches(now);
        self.wake_leaves(now);
        self.end_overrides(now);
        self.review_some_marks(now);
        self.end_quarantines(now);
        self.end_skews(now);
        self.trim_history();
        self.give_up_some_homes(now);
        self.hand_over_some(now);
        if self.sweep_at_ms.is_none_or(|at| at <= now.mono_ms) {
            self.sweep_at_ms = Some(now.mono_ms + self.config.limits.sweep_every_ms);
            self.sweep(now);
            self.shadows.evict_unused(now.mono_ms);
            self.report_positions();
        }
        self.finish();
    }

    /// Monotonic time of the next [`ShadowService::handle_tick`]. Ask again after every call.
    pub fn next_tick_ms(&self, now: Now) -> Option<u64> {
        let sweep = self.sweep_at_ms.or((!self.shadows.is_empty()).then_some(0));
        let continues = self.too_much_history() > 0
            || self.restored_disk.is_searching
            || self.review_from.is_some()
            || self.is_handover_due();
        let part = continues.then_some(0);
        let override_ends = (!self.overrides.is_empty())
            .then(|| now.mono_ms + self.overrides_due_ms.saturating_sub(self.time_ms(now)));
        [
            self.pending.deadline_ms(),
            self.fetch_deadline_ms(),
            self.foreign.due_ms,
            sweep,
            part,
            override_ends,
            self.held_until_ms(),
            self.sketches_due_ms(),
            self.leaves_due_ms(),
            self.quarantine_ends_ms(),
            self.skews.due_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn sweep(&mut self, now: Now) {
        let after = self.sweep_after.take();
        let from = after.as_ref().map_or(Unbounded, Excluded);
        let range = self.shadows.range((from, Unbounded)).take(self.config.limits.sweep_shadows);
        let mut keys = Vec::new();
        let mut seen = 0;
        let mut last = None;
        for (key, facts) in range {
            seen += 1;
            last = Some(key);
            if facts.is_earlier || !facts.exists {
                keys.push(key.clone());
            }
        }
        if seen == self.config.limits.sweep_shadows {
            self.sweep_after = last.cloned();
        }
        for key in keys {
            self.sweep_one(&key, now);
        }
    }

    fn sweep_one(&mut self, key: &ShadowKey, now: Now) {
        self.forget_deleted(key, now);
        if self.shadows.facts(key).is_some_and(|facts| facts.is_earlier)
            && let Some(shadow) = self.shadows.copy(key)
        {
            self.install_in_place(key.clone(), shadow);
        }
    }

    /// Deletes the record of a deleted shadow after its time; the next shadow of that name starts again.
    ///
    /// Only the record keeps a peer with an older disk from bringing the shadow back. So a node with peers keeps the record until
    /// it needs the room.
    pub(crate) fn forget_deleted(&mut self, key: &ShadowKey, now: Now) {
        let has_room =
            self.shadows.len() - self.shadows.existing() < self.config.limits.shadows_max;
        if self.shadows.facts(key).is_none_or(|facts| facts.exists)
            || (has_room && !self.is_alone_with(key))
        {
            return;
        }
        let Some(shadow) = self.shadows.get(key) else { return };
        let age_ms = self.time_ms(now).saturating_sub(shadow.deleted.hlc.ms());
        let limits = &self.config.limits;
        let seen = shadow.seq <= self.seen_by_all(key) && age_ms >= limits.deleted_keep_ms;
        let may_expire = shadow.seq <= self.seen_within_share(key);
        if seen || (may_expire && age_ms >= limits.deleted_grace_ms) {
            self.forget(key);
        }
    }

    /// Every known peer that gets this shadow has stored this node's change log up to here.
    pub(crate) fn seen_by_all(&self, key: &ShadowKey) -> u64 {
        let peers = self.peers.values().filter(|_| !self.sites.is_local(key));
        peers.map(|peer| peer.seen).fold(self.seen_within_share(key), u64::min)
    }
}
