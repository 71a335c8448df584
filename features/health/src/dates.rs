//! The table keeps its times on the monotonic clock, and shows and stores them as dates.
//!
//! A time of this process keeps its age at a step of the date. A time from a row keeps its date, because only the date shows how
//! long the node was down.

use outpost_model::{Date, Time};

use crate::entry::{HAS_ROW, UNSAVED};
use crate::{Change, Health, Id, Ms, NEVER, Second};

/// A smaller difference between the two clocks is jitter, and a larger one is a step of the date.
const CLOCK_STEP_MS: Ms = 2_000;

#[derive(Debug)]
pub(crate) struct Dates {
    /// The date less the monotonic clock.
    offset_ms: Ms,
    /// The offset by which the times from rows have their places on the monotonic clock.
    restored_offset_ms: Ms,
    pub is_uncertain: bool,
}

impl Dates {
    pub fn begin(now: Time) -> Self {
        let offset_ms = now.date.unix_ms() as Ms - now.mono_ms as Ms;
        Self { offset_ms, restored_offset_ms: offset_ms, is_uncertain: now.date.is_uncertain() }
    }

    pub fn handle_restore(&mut self) {
        self.restored_offset_ms = self.offset_ms;
    }
}

impl Health {
    /// The present date, against which the times of this table have their ages.
    pub fn date(&self) -> Date {
        Date::new(self.wall(self.now), self.dates.is_uncertain)
    }

    /// The best estimate of the date of a stored change. Only this process knows how its own changes were corrected.
    pub fn date_of(&self, change: &Change) -> Date {
        let is_uncertain = change.is_uncertain == Some(true);
        match change.moment {
            Some((process, at)) if process == self.process() && !self.dates.is_uncertain => {
                Date::new(self.wall(at.clamp(NEVER, self.now)), false)
            }
            _ => {
                let is_ahead = change.at_ms > self.wall(self.now + CLOCK_STEP_MS);
                Date::new(change.at_ms, is_uncertain || is_ahead)
            }
        }
    }

    pub(crate) fn follow_date(&mut self, now: Time) {
        let new = Dates::begin(now);
        let has_stepped = (new.offset_ms - self.dates.offset_ms).abs() > CLOCK_STEP_MS;
        if !has_stepped && new.is_uncertain == self.dates.is_uncertain {
            return;
        }
        if has_stepped {
            self.dates.offset_ms = new.offset_ms;
        }
        self.dates.is_uncertain = new.is_uncertain;
        self.touch_all();
        if !new.is_uncertain && self.dates.offset_ms != self.dates.restored_offset_ms {
            let by_ms = self.dates.restored_offset_ms - self.dates.offset_ms;
            self.dates.restored_offset_ms = self.dates.offset_ms;
            (0..self.slots()).for_each(|id| self.move_restored_times(id, by_ms));
            self.move_restored_pause_ends(by_ms);
            self.save_times();
        }
    }

    /// Milliseconds since 1970.
    pub(crate) fn wall(&self, at: Ms) -> u64 {
        (at + self.dates.offset_ms).max(0) as u64
    }

    pub(crate) fn wall_if_ever(&self, at: Ms) -> Option<u64> {
        (at > NEVER).then(|| self.wall(at))
    }

    pub(crate) fn monotonic(&self, wall_ms: u64) -> Ms {
        wall_ms.min(1 << 60) as Ms - self.dates.offset_ms
    }

    /// The place of a date from a row. It lies before the start of this process, whatever the clock has shown.
    pub(crate) fn restored(&self, wall_ms: u64) -> Ms {
        self.monotonic(wall_ms).min(self.last_restored())
    }

    /// A whole second earlier than the start, because some times have no milliseconds.
    fn last_restored(&self) -> Ms {
        self.started - 1_000
    }

    /// The row of the entry is due again, because its other dates have changed.
    fn move_restored_times(&mut self, id: Id, by_ms: Ms) {
        if !self.at(id).is_own() {
            return;
        }
        let last = self.last_restored();
        let moved = |at: Ms| match at {
            _ if at <= NEVER / 2 || at > last => at,
            _ => (at + by_ms).min(last),
        };
        let moved_second = |at: Second| match at {
            Second::NEVER => at,
            _ => Second::of(moved(at.ms())),
        };
        let entry = self.at_mut(id);
        if entry.heard <= last {
            entry.heard = moved(entry.heard).min(entry.silence_from);
        }
        entry.seen = moved(entry.seen);
        entry.since = moved(entry.since);
        entry.known_since = moved_second(entry.known_since);
        // The wait for a repeat has its place from the observed time.
        if !entry.announced.is_failure() {
            entry.announced_at = moved_second(entry.announced_at);
        }
        entry.set(UNSAVED, entry.is(UNSAVED | HAS_ROW));
        for mark in self.sensors.get_mut(&id).into_iter().flat_map(|sensor| &mut sensor.marks) {
            mark.at = moved_second(mark.at);
        }
    }
}
