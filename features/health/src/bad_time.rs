//! The timer of a node's alarm. Bad time adds up, and only a lasting recovery clears it.
//!
//! ```text
//!  bad   ████  ███ █████   ██
//!  sum   ▁▂▃▃▃▃▄▅▅▅▆▇█ limit ─▶ alarm ────────▶ ends after a calm
//! ```
//! All times are [observed](crate::pauses), so a restart or a freeze of this node pauses the timer too.

use minicbor::{Decode, Encode};

use crate::Ms;

/// The longest recovery that only pauses a timer. Higher: the gaps of a sound line add up to an alarm.
pub(crate) const CALM_MS: Ms = 300_000;

/// The longest wait for the end of an alarm after a single failure. A node that has just restarted has not found all of its
/// problems again.
pub(crate) const WORKS_MS: Ms = 60_000;

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "the names end in their unit")]
pub(crate) struct Rule {
    /// So much bad time raises the alarm.
    pub limit_ms: Ms,
    /// A recovery of this length clears the bad time.
    pub calm_ms: Ms,
    /// The bad time that each relapse adds to its own length.
    pub relapse_ms: Ms,
}

/// A period is the time between two changes of `is_bad`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct BadTime {
    /// The bad time before the present period.
    #[n(0)]
    sum_ms: Ms,
    #[n(1)]
    since: Ms,
    #[n(2)]
    is_bad: bool,
    /// The last bad period has begun before the calm after an earlier one was over.
    #[n(3)]
    is_relapse: bool,
    /// The present bad period does not count if it ends within this time.
    #[n(4)]
    grace_ms: Ms,
}

impl BadTime {
    pub fn new(now: Ms) -> Self {
        Self { sum_ms: 0, since: now, is_bad: false, is_relapse: false, grace_ms: 0 }
    }

    /// Returns whether a period has begun. `grace_ms` is for a bad period that may be the fault of the observer.
    pub fn set(&mut self, is_bad: bool, now: Ms, rule: Rule, grace_ms: Ms) -> bool {
        if is_bad == self.is_bad {
            return false;
        }
        let length_ms = (now - self.since).max(0);
        if is_bad {
            let is_recent = self.sum_ms > 0 && length_ms < rule.calm_ms;
            let has_ended = self.sum_ms >= rule.limit_ms && !self.is_over_limit(now, rule);
            if !is_recent || has_ended {
                self.sum_ms = 0;
            }
            if is_recent && grace_ms == 0 {
                self.sum_ms += rule.relapse_ms;
            }
            self.is_relapse = is_recent && (grace_ms == 0 || self.is_relapse);
        } else if length_ms >= self.grace_ms {
            self.sum_ms += length_ms.max(1);
        }
        *self = Self { since: now, is_bad, grace_ms, ..*self };
        true
    }

    /// Drops the bad time of a subject that is well.
    pub fn clear(&mut self) {
        if !self.is_bad {
            self.sum_ms = 0;
        }
    }

    /// The start of the present period, if it is bad.
    pub fn bad_since(&self) -> Option<Ms> {
        self.is_bad.then_some(self.since)
    }

    /// The start of the present period, if it is not bad.
    pub fn good_since(&self) -> Option<Ms> {
        (!self.is_bad).then_some(self.since)
    }

    /// The time at which the present bad period completes the limit.
    pub fn due_at(&self, rule: Rule) -> Option<Ms> {
        Some(self.bad_since()? + (rule.limit_ms - self.sum_ms).max(self.grace_ms))
    }

    /// The time at which the present bad period reaches the limit by itself.
    pub fn unbroken_at(&self, rule: Rule) -> Option<Ms> {
        Some(self.bad_since()? + rule.limit_ms.max(self.grace_ms))
    }

    /// The time at which the present recovery ends an alarm. After a relapse that takes the whole calm.
    pub fn well_at(&self, rule: Rule) -> Option<Ms> {
        let wait_ms = if self.is_relapse { CALM_MS } else { rule.limit_ms.min(WORKS_MS) };
        (!self.is_bad).then(|| self.since + wait_ms.min(rule.calm_ms))
    }

    /// Whether the bad time has reached the limit, and no recovery has ended the alarm since.
    pub fn is_over_limit(&self, now: Ms, rule: Rule) -> bool {
        let is_reached =
            self.sum_ms >= rule.limit_ms || self.due_at(rule).is_some_and(|at| at <= now);
        is_reached && self.well_at(rule).is_none_or(|at| now < at)
    }

    /// Whether the bad time is over the limit, and has come in several periods.
    pub fn is_flapping(&self, now: Ms, rule: Rule) -> bool {
        self.is_relapse && self.is_over_limit(now, rule)
    }

    /// Takes a timer from a row, which may be later than the stored count of observed time.
    pub fn restored(self, now: Ms) -> Self {
        let bounded = |ms: Ms| ms.clamp(0, 1 << 40);
        let since = self.since.clamp(0, now.max(0));
        Self { sum_ms: bounded(self.sum_ms), grace_ms: bounded(self.grace_ms), since, ..self }
    }
}
