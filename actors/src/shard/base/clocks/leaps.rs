//! The last stamp before each leap of the clock, kept on disk.
//!
//! Stamps of a clock that was ahead are set back later, possibly after several restarts. They must stay above every stamp from
//! before the leap, even when the entry with that stamp is gone. Otherwise peers take the corrected entries for old entries that
//! were removed, and remove them everywhere.

use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Hlc, Now, SetBack};
use outpost_store::Space;

use crate::record;
use crate::shard::base::clocks::Clocks;
use crate::shard::base::journal::Journal;

/// Key of the stamps in `Space::Meta`.
pub(super) const LEAPS_KEY: &[u8] = b"stamp_leaps";

/// Leaps of the clock that a store remembers. A start after more than a minute counts as a leap. Fewer: a node that restarts
/// more often while its clock is ahead may lose the retained messages of the first minute; more: a longer row.
const LEAPS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Leaps {
    /// The last stamp before each leap, the oldest first.
    pub(super) before: Vec<u64>,
    /// Monotonic time at which the stamps last advanced.
    advanced_ms: u64,
}

impl Leaps {
    pub(super) fn new(now: Now) -> Self {
        Self { before: Vec::new(), advanced_ms: now.mono_ms }
    }
}

impl Clocks {
    /// Records a leap if the stamps have advanced from `before` by much more than the time that has passed.
    pub(super) fn note_leap<H>(&mut self, before: Hlc, journal: &mut Journal<H>, now: Now) {
        let advance_ms = self.last_stamp().ms().saturating_sub(before.ms());
        if advance_ms == 0 {
            return;
        }
        let leaps = &mut self.leaps;
        let passed_ms = now.mono_ms.saturating_sub(leaps.advanced_ms);
        leaps.advanced_ms = now.mono_ms;
        let is_new_store = before.ms() <= SKEW_LIMIT_MS;
        if is_new_store || advance_ms <= passed_ms.saturating_add(SKEW_LIMIT_MS) {
            return;
        }
        if leaps.before.len() >= LEAPS_MAX {
            leaps.before.remove(0);
        }
        leaps.before.push(before.0);
        self.write_leaps(journal);
    }

    /// The last stamp from before the clock was ahead. Leaps after that stamp are forgotten.
    pub(crate) fn last_right_stamp<H>(
        &mut self,
        set_back: &SetBack,
        journal: &mut Journal<H>,
    ) -> Option<Hlc> {
        self.leaps.before.retain(|stamp| !set_back.is_wrong(Hlc(*stamp)));
        self.write_leaps(journal);
        self.leaps.before.iter().copied().max().map(Hlc)
    }

    fn write_leaps<H>(&self, journal: &mut Journal<H>) {
        journal.put(Space::Meta, LEAPS_KEY, record::encode(&self.leaps.before));
    }
}
