//! Virtual time: the clock jumps to the next event due.

use std::collections::BTreeMap;

use outpost_model::Now;

/// Microseconds since the beginning of the simulated world.
pub type Micros = u64;

pub const MS: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;
/// Wall time at the start, since 1970.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// Scheduled events. Simultaneous ones run in the order of scheduling.
#[derive(Debug)]
pub struct Clock<T> {
    now: Micros,
    planned: BTreeMap<(Micros, u64), T>,
    count: u64,
}

impl<T> Default for Clock<T> {
    fn default() -> Self {
        Self { now: 0, planned: BTreeMap::new(), count: 0 }
    }
}

impl<T> Clock<T> {
    pub fn now(&self) -> Micros {
        self.now
    }

    /// `due` is not in the past.
    pub fn at(&mut self, due: Micros, what: T) {
        self.count += 1;
        self.planned.insert((due.max(self.now), self.count), what);
    }

    pub fn after(&mut self, delay: Micros, what: T) {
        self.at(self.now + delay, what);
    }

    /// Advances to the next event, at most to `until`.
    pub fn next(&mut self, until: Micros) -> Option<T> {
        let Some(entry) = self.planned.first_entry().filter(|entry| entry.key().0 <= until) else {
            self.now = self.now.max(until);
            return None;
        };
        self.now = entry.key().0;
        Some(entry.remove())
    }

    pub fn seen_with(&self, wall_offset_ms: i64) -> Now {
        let mono_ms = self.now / MS;
        Now { mono_ms, wall_ms: (EPOCH_MS + mono_ms).saturating_add_signed(wall_offset_ms) }
    }
}
