//! Timeouts: waiting requests, and tombstones that no peer can need any more.

use std::ops::Bound::{Excluded, Unbounded};

use outpost_model::Now;

use crate::document::Shadow;
use crate::hub::Hub;
use crate::key::ShadowKey;
use crate::leaves::Leaf;
use crate::mutations::{Mutation, is_active};

impl Hub {
    /// Handles elapsed time, see [`Hub::next_tick_ms`].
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
        self.trim_history();
        self.give_up_some_homes(now);
        self.hand_over_some(now);
        if self.sweep_at_ms.is_none_or(|at| at <= now.mono_ms) {
            self.sweep_at_ms = Some(now.mono_ms + self.config.limits.sweep_every_ms);
            self.sweep(now);
            self.report_positions();
        }
        self.finish();
    }

    /// Monotonic time of the next [`Hub::handle_tick`]. Ask again after every call.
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
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn sweep(&mut self, now: Now) {
        let after = self.sweep_after.take();
        let from = after.as_ref().map_or(Unbounded, Excluded);
        let range = self.shadows.range((from, Unbounded)).take(self.config.limits.sweep_shadows);
        let (mut keys, mut seen, mut last) = (Vec::new(), 0, None);
        for (key, facts) in range {
            (seen, last) = (seen + 1, Some(key));
            if facts.tombstones || !facts.exists {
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
        let Some(mut shadow) = self.shadows.copy(key) else { return };
        if self.collect_tombstones(key, &mut shadow, now) > 0 {
            self.install_in_place(key.clone(), shadow);
        }
    }

    /// Deletes the record of a deleted shadow after its time; the next shadow of that name starts again.
    pub(crate) fn forget_deleted(&mut self, key: &ShadowKey, now: Now) {
        if self.shadows.facts(key).is_none_or(|facts| facts.exists) {
            return;
        }
        let Some(shadow) = self.shadows.get(key) else { return };
        let age_ms = self.time_ms(now).saturating_sub(shadow.deleted.hlc.ms());
        let limits = &self.config.limits;
        let seen = shadow.seq <= self.seen_by_all(key) && age_ms >= limits.deleted_keep_ms;
        let may_expire = shadow.seq <= self.seen_within_share(key);
        if seen || (may_expire && age_ms >= limits.tombstone_grace_ms) {
            self.forget(key);
        }
    }

    /// Removes tombstones that every known peer has stored, those past the grace period, and the oldest when there
    /// are too many. A peer with the tombstone has no older write at or below its path, so none returns.
    ///
    /// Between a leaf and its hub the grace period does not apply, because an absent leaf holds back only its own share.
    pub(crate) fn collect_tombstones(
        &mut self,
        key: &ShadowKey,
        shadow: &mut Shadow,
        now: Now,
    ) -> usize {
        let (seen, limits) = (self.seen_by_all(key), &self.config.limits);
        let seen_within_share = self.seen_within_share(key);
        let time_ms = self.time_ms(now);
        let mut collected = 0;
        for leaves in [shadow.desired.leaves_mut(), &mut shadow.reported] {
            let tombstones = leaves.tombstones();
            if tombstones == 0 {
                continue;
            }
            let mut moments: Vec<u64> =
                leaves.iter().filter(|l| l.value.is_none()).map(|l| l.stamp.hlc.0).collect();
            moments.sort_unstable();
            let too_many = tombstones.saturating_sub(limits.tombstones_max);
            let oldest = too_many.checked_sub(1).map_or(0, |last| moments[last]);
            collected += leaves.forget_tombstones(|leaf: &Leaf| {
                let age_ms = time_ms.saturating_sub(leaf.stamp.hlc.ms());
                is_active(Mutation::TombstonesGoAtOnce)
                    || leaf.seq <= seen
                    || leaf.stamp.hlc.0 <= oldest
                    || (leaf.seq <= seen_within_share && age_ms >= limits.tombstone_grace_ms)
            });
        }
        self.stats.tombstones_collected += collected as u64;
        collected
    }

    /// Every known peer that gets this shadow has stored this node's feed up to here.
    pub(crate) fn seen_by_all(&self, key: &ShadowKey) -> u64 {
        let peers = self.peers.values().filter(|_| !self.sites.is_local(key));
        peers.map(|peer| peer.seen).fold(self.seen_within_share(key), u64::min)
    }
}
