//! What a node keeps beside each value of a device: its time, its quality, and whether it comes regularly.
//!
//! A value is *missing* when it came regularly, and its device has since been heard for [`MISSES`] periods without it. The
//! silence of the whole device therefore makes no value missing, and neither does the downtime of the node.

use minicbor::{Decode, Encode};
use outpost_model::{Quality, Reading};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Class, Ms, Second};

/// Readings in a row that must be absent or failed, as for the silence of a device.
const MISSES: u8 = 6;

/// What an even gap adds to the score of a value.
const EVEN_GAP: u8 = 4;

/// What other gaps take from the score. Events between two reports make short gaps. After two outages without a recovery in
/// between, the value has a new pace.
const SHORT_GAP: u8 = 1;
const LONG_GAP: u8 = 2 * EVEN_GAP;
const OUTAGE: u8 = BEST_SCORE / 2;

/// From this score on, a value that stays away is stale.
const LIKELY_SCORE: u8 = 3 * EVEN_GAP;

/// From this score on, a value is regular until its score is 0.
const REGULAR_SCORE: u8 = 8 * EVEN_GAP;

const BEST_SCORE: u8 = 16 * EVEN_GAP;

/// Stands in for the period of a value from before the start of the node that has none.
const UNKNOWN_PERIOD_S: u32 = 60;

/// Stands in for a described measurement that no longer comes, in conditions and in the API.
pub const UNAVAILABLE: &str = "unavailable";

/// Failed readings in a row after which a measurement is [`UNAVAILABLE`]. Until then it is null.
const UNAVAILABLE_AFTER: u8 = 3;

const REGULAR: u8 = 1;
const NUMBER: u8 = 1 << 1;
const HAS_UNIT: u8 = 1 << 2;
/// The value is a flag, and [`ON`] has its state.
const FLAG: u8 = 1 << 3;
const ON: u8 = 1 << 4;
/// The value came in a retained message, so the broker's retained message is never older.
pub(crate) const RETAINED: u8 = 1 << 5;
/// The value is from before the start of the node, the end of a watch, or the connection that has brought it. The node may have missed a later one.
pub(crate) const RESTORED: u8 = 1 << 6;

/// A reading that a description, a preset or a driver has produced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sample {
    /// Below `reported`.
    pub path: Vec<String>,
    /// A good null says that the device no longer has this key.
    pub reading: Reading,
    pub expect: Expect,
    /// For a flag with a good reading.
    pub is_on: Option<bool>,
    pub trouble: Option<Trouble>,
    /// For a number whose unit does not show its class.
    pub class: Option<Class>,
}

/// When the lack of a value degrades its device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Expect {
    /// Never. The value is an event, or comes only with a change.
    #[n(0)]
    Nothing,
    /// When it is missing. Of flags and texts, only those count that a check reads.
    #[default]
    #[n(1)]
    Habit,
    /// Also when its readings keep failing, however irregular they are.
    #[n(2)]
    Measurement,
    /// When its last reading has failed. The sender would report a recovery at once.
    #[n(3)]
    Standing,
}

/// The classes of flags that bring a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Trouble {
    #[n(0)]
    Smoke,
    #[n(1)]
    Gas,
    #[n(2)]
    CarbonMonoxide,
    #[n(3)]
    Leak,
    #[n(4)]
    Problem,
    #[n(5)]
    Safety,
    /// This flag shows trouble while it is off.
    #[n(6)]
    Connectivity,
}

#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct Mark {
    /// See [`value_key`].
    #[n(0)]
    pub key: u32,
    /// The time of the last good value. A row has it on the wall clock.
    #[cbor(skip)]
    pub at: Second,
    #[cbor(skip)]
    pub missed_at: Second,
    #[n(1)]
    period_s: u32,
    /// The time for which the value has kept its period.
    #[n(2)]
    even_s: u16,
    #[n(3)]
    score: u8,
    #[n(4)]
    misses: u8,
    #[n(5)]
    flags: u8,
    #[n(6)]
    state: Last,
    #[n(7)]
    pub expect: Expect,
    #[n(8)]
    pub trouble: Option<Trouble>,
    /// The topic of the newest reading, or 0.
    #[cbor(skip)]
    pub topic: u16,
}

/// The newest reading of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum Last {
    #[n(0)]
    Good,
    #[n(1)]
    Stale,
    #[n(2)]
    Failed,
}

/// The digest of a path below `reported`. It stays the same over restarts.
pub fn value_key(path: &[String]) -> u32 {
    path.iter().fold(0, |above, name| key_below(above, name))
}

/// Never 0, which no check has as its key.
pub(crate) fn key_below(above: u32, name: &str) -> u32 {
    (xxh3_64_with_seed(name.as_bytes(), above.into()) as u32).max(1)
}

/// Some devices send their numbers as texts.
pub(crate) fn is_number(value: &Value) -> bool {
    value.is_number()
        || value.as_str().is_some_and(|it| it.trim().parse().is_ok_and(f64::is_finite))
}

impl Sample {
    pub(crate) fn ends_key(&self) -> bool {
        self.reading.current().is_some_and(Value::is_null)
    }
}

impl Trouble {
    pub const WORDS: [&str; 7] =
        ["smoke", "gas", "carbon_monoxide", "leak", "problem", "safety", "connectivity"];

    /// The name of the check.
    pub fn word(self) -> &'static str {
        Self::WORDS[self as usize]
    }
}

impl Mark {
    pub fn new(key: u32) -> Self {
        Self {
            key,
            at: Second::NEVER,
            missed_at: Second::NEVER,
            period_s: 0,
            even_s: 0,
            score: 0,
            misses: 0,
            flags: 0,
            state: Last::Good,
            expect: Expect::Habit,
            trouble: None,
            topic: 0,
        }
    }

    /// For a value that was stored without a mark, as an earlier release does.
    pub fn of_stored(key: u32, value: &Value) -> Self {
        let state = if value == UNAVAILABLE { Last::Failed } else { Last::Good };
        let flags = RESTORED | if value.is_number() { NUMBER } else { 0 };
        Self { flags, state, ..Self::new(key) }
    }

    /// The node may no longer listen for this value. Its next reading shows that it does.
    pub fn lose_track(&mut self) {
        // One absence is usual, when the device sends another topic first.
        if self.expect == Expect::Habit && self.state == Last::Good && self.misses <= 1 {
            self.expect = Expect::Nothing;
            self.set(RESTORED, true);
        }
    }

    /// `at` is `None` for a copy of an earlier message. Returns whether the value has become regular.
    pub fn take_good(&mut self, value: &Value, at: Option<Second>, steady_after_ms: Ms) -> bool {
        let was_regular = self.is(REGULAR);
        if let Some(at) = at {
            let follows = self.at != Second::NEVER && at > self.at && !self.is(RESTORED);
            // Failed readings have come on time.
            let has_gap = self.state != Last::Failed;
            if follows && has_gap && matches!(self.expect, Expect::Habit | Expect::Measurement) {
                self.learn(at.0.abs_diff(self.at.0), steady_after_ms);
            }
            self.at = self.at.max(at);
            self.misses = 0;
        } else if self.state != Last::Good {
            self.misses = 0;
        }
        self.state = Last::Good;
        self.set(NUMBER, is_number(value));
        self.set(RESTORED, false);
        !was_regular && self.is(REGULAR)
    }

    /// A failed reading of a regular value counts as an absence, so at most once in a period.
    pub fn take_failed(&mut self, at: Option<Second>) {
        if let Some(at) = at.filter(|_| !self.is(REGULAR)) {
            self.missed_at = at;
            self.misses = self.misses.saturating_add(1);
        }
        self.state = Last::Failed;
        self.set(RESTORED, false);
    }

    /// Goes on with the reading that another mark has, from a message at `heard`. Returns whether that reading replaces the value.
    pub fn follow_with(
        &mut self,
        later: &Self,
        value: &Value,
        heard: Option<Second>,
        steady_after_ms: Ms,
    ) -> bool {
        // Only this mark knows that a word is no reading.
        let is_flawed = self.is_regular_number() && !later.has_number();
        self.expect = later.expect;
        self.trouble = later.trouble;
        self.topic = later.topic;
        match later.state {
            Last::Good if !is_flawed => {
                self.take_good(
                    value,
                    (later.at != Second::NEVER).then_some(later.at),
                    steady_after_ms,
                );
                self.flags = later.flags | (self.flags & REGULAR);
                return true;
            }
            Last::Stale => self.take_stale(),
            Last::Good | Last::Failed => {
                self.take_failed(heard);
                heard.into_iter().for_each(|at| _ = self.take_absence(at));
            }
        }
        false
    }

    pub fn take_stale(&mut self) {
        self.state = Last::Stale;
    }

    pub fn take_traits(&mut self, sample: &Sample) {
        self.expect = sample.expect;
        self.trouble = sample.trouble;
        self.set(HAS_UNIT, sample.reading.unit.is_some());
        if sample.reading.quality == Quality::Good {
            self.set(FLAG, sample.is_on.is_some());
            self.set(ON, sample.is_on == Some(true));
        }
    }

    /// The device was heard without this value. Returns whether the value is missing by that.
    pub fn take_absence(&mut self, at: Second) -> bool {
        let last = self.at.max(self.missed_at);
        let waited_s = at.max(last).0.abs_diff(last.0);
        let period_s = match self.period_s {
            period_s if self.is_likely() => period_s - period_s / 8,
            _ if self.is(RESTORED) => UNKNOWN_PERIOD_S,
            _ => return false,
        };
        let is_due = waited_s >= period_s;
        if is_due {
            self.missed_at = at;
            self.misses = self.misses.saturating_add(1);
        }
        is_due && self.misses >= MISSES
    }

    pub fn has_number(&self) -> bool {
        self.is(NUMBER)
    }

    pub fn is_regular(&self) -> bool {
        self.is(REGULAR)
    }

    /// Whether the value has come twice.
    pub fn has_period(&self) -> bool {
        self.period_s > 0
    }

    /// A word in place of such a value is a failed reading.
    pub fn is_regular_number(&self) -> bool {
        self.is(REGULAR) && self.is(NUMBER) && self.expect != Expect::Nothing
    }

    /// Whether a failed reading says something about the device. `is_checked`: a check reads the value.
    pub fn matters(&self, is_checked: bool) -> bool {
        match self.expect {
            Expect::Nothing => false,
            Expect::Habit if self.is(NUMBER) => self.is(REGULAR) || is_checked,
            Expect::Habit => self.is(REGULAR) && (is_checked || self.trouble.is_some()),
            Expect::Measurement | Expect::Standing => true,
        }
    }

    /// Whether enough readings are absent or have failed for an alarm.
    pub fn is_lacking(&self) -> bool {
        match self.state {
            _ if self.expect == Expect::Standing => self.state == Last::Failed,
            Last::Failed => self.misses >= MISSES,
            Last::Good | Last::Stale => self.misses >= MISSES && self.is(REGULAR),
        }
    }

    /// Whether the value has stayed away, although it may be too irregular for an alarm.
    pub fn stays_away(&self, is_checked: bool) -> bool {
        let is_expected = is_checked || (self.expect == Expect::Measurement && self.is_likely());
        self.misses >= MISSES && self.expect != Expect::Nothing && is_expected
    }

    /// The quality by the readings alone, at this time.
    pub fn quality(&self, now: Ms) -> Quality {
        // One message may be lost, and the next one late.
        let is_late = self.is(REGULAR) && self.at != Second::NEVER && self.matters(false) && {
            now - self.at.ms() > Ms::from(self.period_s) * 2_500 + 2_000
        };
        let is_missed = self.misses >= MISSES && (self.is(NUMBER) || self.is(REGULAR));
        match self.state {
            Last::Failed => Quality::Failed,
            Last::Good if !is_late && !is_missed && !self.is(RESTORED) => Quality::Good,
            Last::Good | Last::Stale => Quality::Stale,
        }
    }

    /// What conditions read in place of the last good value.
    pub fn stand_in(&self) -> Option<Value> {
        let is_unavailable = match self.state {
            Last::Good if !self.is_lacking() || !self.matters(false) => return None,
            Last::Stale => true,
            Last::Good | Last::Failed => self.is(HAS_UNIT) && self.misses >= UNAVAILABLE_AFTER,
        };
        let is_described = matches!(self.expect, Expect::Habit | Expect::Measurement);
        Some(if is_unavailable && is_described { UNAVAILABLE.into() } else { Value::Null })
    }

    /// Whether a flag of a class shows trouble.
    pub fn shows_trouble(&self) -> bool {
        self.trouble.is_some_and(|class| self.is_on() == Some(class != Trouble::Connectivity))
    }

    /// The last good state of a flag.
    pub fn is_on(&self) -> Option<bool> {
        self.is(FLAG).then(|| self.is(ON))
    }

    pub fn is(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub fn set(&mut self, flag: u8, is_on: bool) {
        self.flags = if is_on { self.flags | flag } else { self.flags & !flag };
    }

    fn is_likely(&self) -> bool {
        self.is(REGULAR) || self.score >= LIKELY_SCORE
    }

    fn learn(&mut self, gap_s: u32, steady_after_ms: Ms) {
        if self.score > 0 && gap_s.abs_diff(self.period_s) <= (self.period_s / 4).max(1) {
            self.score = BEST_SCORE.min(self.score + EVEN_GAP);
            self.period_s = self.period_s - self.period_s / 4 + gap_s / 4;
        } else if self.misses >= MISSES {
            self.score = self.score.saturating_sub(OUTAGE);
        } else {
            let cost = if gap_s < self.period_s { SHORT_GAP } else { LONG_GAP };
            self.score = self.score.saturating_sub(cost);
        }
        let counted_s = gap_s.min(self.period_s).try_into().unwrap_or(u16::MAX);
        self.even_s = self.even_s.saturating_add(counted_s);
        if self.score == 0 {
            self.period_s = gap_s;
            self.even_s = 0;
            self.score = EVEN_GAP;
            self.set(REGULAR, false);
        }
        // A knob that someone turns sends evenly too, but not for long.
        let is_steady = self.even_s == u16::MAX || Ms::from(self.even_s) * 1_000 >= steady_after_ms;
        if self.score >= REGULAR_SCORE && is_steady {
            self.set(REGULAR, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_regular(gaps_s: &[i32], count: usize) -> bool {
        let mut mark = Mark::new(1);
        let mut at = 0;
        for gap_s in gaps_s.iter().cycle().take(count) {
            at += gap_s;
            mark.take_good(&1.into(), Some(Second(at)), 600_000);
        }
        mark.is_regular_number()
    }

    #[test]
    fn a_timer_makes_a_value_regular_also_with_losses_and_events() {
        assert!(is_regular(&[300], 9) && !is_regular(&[300], 8));
        assert!(is_regular(&[10, 11, 9, 10, 10, 10, 10, 10, 10, 20], 100));
        assert!(is_regular(&[60, 60, 60, 60, 20, 40], 60));
        assert!(is_regular(&[60, 30, 30], 80));
        assert!(!is_regular(&[3, 170, 41, 800, 29], 1_000));
        assert!(!is_regular(&[1], 300), "five minutes at a knob");
    }

    #[test]
    fn a_mark_has_the_size_that_the_manual_states() {
        assert_eq!(size_of::<Mark>(), 28);
    }
}
