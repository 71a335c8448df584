//! The time of a node, as rules, health, drivers and the history read it: two counts for durations, and a date.
//!
//! | type | a setting of the wall clock | a restart or a freeze | use |
//! |---|---|---|---|
//! | [`Stamp`] | does not move it | counts | ages |
//! | [`Observed`] | does not move it | does not count | hold times and silence |
//! | [`Date`] | moves it | counts | calendars, and times that people read |
//!
//! Only the two counts can be subtracted, so no duration comes from dates.

use std::ops::{Add, Sub};
use std::time::Duration;

use minicbor::{Decode, Encode};

/// A running node reads its clock at every beat. Of a longer gap only this much is observed, and the rest is a freeze. Lower: a
/// busy node prolongs hold times; higher: each freeze shortens them by as much.
pub const OBSERVED_GAP_MS: u64 = 4_000;

/// A date that moves by more than this against the stamps has stepped. Smaller moves are the jitter of two readings.
const STEP_MS: u64 = 2_000;

/// Milliseconds on the [clock for ages](crate::age_clock).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Stamp(#[n(0)] u64);

/// The milliseconds for which a node has run on its store, without freezes. The count goes on after a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Observed(#[n(0)] u64);

/// The best estimate of a date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Date {
    unix_ms: u64,
    is_uncertain: bool,
}

/// The reason to believe a time, from the weakest to the strongest. Only a stronger one moves a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// The time is uncertain.
    None,
    /// The wall clock was set, or an earlier process of this boot knew the time.
    Inferred,
    /// The plausible clock of a node that has no hub to ask.
    Own,
    Hub,
    /// The system's time service has reached its server.
    Synchronized,
}

/// One reading of all clocks of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Time {
    /// The monotonic clock of [`Now`](crate::Now), for the timers of this process.
    pub mono_ms: u64,
    pub stamp: Stamp,
    pub observed: Observed,
    pub date: Date,
}

/// The date minus the stamps. It changes when the wall clock is set, or when a trusted clock corrects the date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DateOffset(i64);

macro_rules! count_of_milliseconds {
    ($count:ty) => {
        impl $count {
            pub const fn from_ms(ms: u64) -> Self {
                Self(ms)
            }

            pub const fn ms(self) -> u64 {
                self.0
            }
        }

        /// Zero if the other count is the later one.
        impl Sub for $count {
            type Output = Duration;

            fn sub(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }
        }

        impl Add<Duration> for $count {
            type Output = Self;

            fn add(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(whole_ms(duration)))
            }
        }

        impl Sub<Duration> for $count {
            type Output = Self;

            fn sub(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(whole_ms(duration)))
            }
        }
    };
}

count_of_milliseconds!(Stamp);
count_of_milliseconds!(Observed);

impl Date {
    pub const fn new(unix_ms: u64, is_uncertain: bool) -> Self {
        Self { unix_ms, is_uncertain }
    }

    /// Milliseconds since 1970.
    pub const fn unix_ms(self) -> u64 {
        self.unix_ms
    }

    /// Whether no trusted clock has confirmed the date.
    pub const fn is_uncertain(self) -> bool {
        self.is_uncertain
    }
}

impl Time {
    /// The time of a node that has run since 1970 with a right clock, as a recording of messages assumes it.
    pub const fn undisturbed(unix_ms: u64) -> Self {
        Self {
            mono_ms: unix_ms,
            stamp: Stamp(unix_ms),
            observed: Observed(unix_ms),
            date: Date::new(unix_ms, false),
        }
    }

    /// The next reading, at this time of the monotonic clock.
    pub fn at(self, mono_ms: u64) -> Self {
        let gap_ms = mono_ms.saturating_sub(self.mono_ms);
        let gap = Duration::from_millis(gap_ms);
        Self {
            mono_ms: self.mono_ms + gap_ms,
            stamp: self.stamp + gap,
            observed: self.observed + Duration::from_millis(gap_ms.min(OBSERVED_GAP_MS)),
            date: Date { unix_ms: self.date.unix_ms.saturating_add(gap_ms), ..self.date },
        }
    }

    /// For a part that needs only timers and dates: the monotonic clock, with the date as the wall clock.
    pub fn dated_now(self) -> crate::Now {
        crate::Now { mono_ms: self.mono_ms, wall_ms: self.date.unix_ms }
    }

    pub fn offset(self) -> DateOffset {
        DateOffset(self.date.unix_ms.wrapping_sub(self.stamp.0).cast_signed())
    }
}

impl DateOffset {
    pub const fn from_ms(ms: i64) -> Self {
        Self(ms)
    }

    /// The milliseconds by which the date has stepped since an earlier offset, if it has.
    pub fn step_since_ms(self, earlier: Self) -> Option<i64> {
        Some(self.0.saturating_sub(earlier.0)).filter(|by_ms| by_ms.unsigned_abs() > STEP_MS)
    }

    /// The date of a stamp, in milliseconds since 1970.
    pub fn unix_ms_of(self, stamp: Stamp) -> u64 {
        stamp.0.saturating_add_signed(self.0)
    }
}

pub fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_counts_for_ages_and_dates_and_is_not_observed() {
        let before = Time::undisturbed(1_000_000);
        let beat = before.at(1_002_000);
        assert_eq!(beat, Time::undisturbed(1_002_000));
        let thawed = beat.at(1_602_000);
        assert_eq!(thawed.stamp - beat.stamp, Duration::from_mins(10));
        assert_eq!(thawed.observed - beat.observed, Duration::from_millis(OBSERVED_GAP_MS));
        assert_eq!(thawed.offset().step_since_ms(before.offset()), None);
    }

    #[test]
    fn a_step_shows_in_the_offset() {
        let before = Time::undisturbed(1_000_000);
        let step_ms = |unix_ms| {
            let after = Time { date: Date::new(unix_ms, false), ..before };
            after.offset().step_since_ms(before.offset())
        };
        assert_eq!([1_001_000, 1_060_000, 5].map(step_ms), [None, Some(60_000), Some(-999_995)]);
    }
}
