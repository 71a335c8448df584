//! Functions over a series of values. An Undefined value leaves their memory as it is.
//!
//! In `ewma` and `zscore`, a held value counts once for each interval of its source, as if each reading had been published.

use std::time::Duration;

use super::debounce::{Moment, Wait};
use super::hold::Held;
use super::row::{Kept, digest};
use super::step::Step;
use crate::Value;
use crate::expr::Expr;
use crate::limits::LAG_MAX;

pub(super) const NAMES: [&str; 5] = ["lag", "changed", "debounce", "ewma", "zscore"];

/// The values that `zscore` looks back on unless the rule gives a number.
const ZSCORE_SPAN: usize = 100;

/// The values that `zscore` needs for its first result. Fewer would raise false alarms.
const ZSCORE_WARM_UP: f64 = 10.0;

/// The score of a value after a constant series, whose deviation is 0.
const ZSCORE_CEILING: f64 = 1e6;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Series {
    Lag { steps: usize },
    Changed,
    Debounce { hold: Duration },
    Ewma { weight: f64 },
    Zscore { span: f64 },
}

impl Series {
    /// The function of a call. The error is the form that the call must have.
    pub fn new(name: &str, args: &[Expr]) -> Result<Self, String> {
        let literal = args.get(1).and_then(Expr::constant).filter(|value| value.is_number());
        let whole = |default: usize| match literal {
            Some(Value::Int(int)) => usize::try_from(*int).ok(),
            _ => (args.len() == 1).then_some(default),
        };
        let number = literal.and_then(Value::to_f64).filter(|_| args.len() == 2);
        match name {
            "lag" => whole(1)
                .filter(|steps| (1..=LAG_MAX).contains(steps) && args.len() <= 3)
                .map(|steps| Self::Lag { steps })
                .ok_or(format!(
                    "lag(value[, steps[, default]]) with 1 to {LAG_MAX} steps (LAG_MAX)"
                )),
            "changed" => (args.len() == 1).then_some(Self::Changed).ok_or("changed(value)".into()),
            "debounce" => number
                .filter(|seconds| *seconds > 0.0)
                .map(|seconds| Duration::from_millis((seconds * 1000.0).round() as u64))
                .map(|hold| Self::Debounce { hold })
                .ok_or("debounce(condition, seconds) with a number above 0".into()),
            "ewma" => number
                .filter(|weight| *weight > 0.0 && *weight <= 1.0)
                .map(|weight| Self::Ewma { weight })
                .ok_or("ewma(value, weight) with a weight above 0 and at most 1".into()),
            _ => whole(ZSCORE_SPAN)
                .filter(|span| *span >= 2 && args.len() <= 2)
                .map(|span| Self::Zscore { span: span as f64 })
                .ok_or("zscore(value[, span]) with a whole span of at least 2".into()),
        }
    }

    /// `now_ms` is the date of the value.
    pub fn advance(
        self,
        memory: &mut Vec<Kept>,
        value: Value<'_>,
        at: Moment,
        now_ms: u64,
    ) -> Value<'static> {
        self.take_pending(memory);
        match self {
            Self::Lag { steps } => lag(memory, value, steps),
            Self::Changed => changed(memory, value).into(),
            Self::Debounce { hold } => {
                Wait::advance(memory, value.to_bool(), at, now_ms);
                Wait::is_over(memory, hold).into()
            }
            Self::Ewma { weight } => ewma(memory, &value, weight).into(),
            Self::Zscore { span } => zscore(memory, &value, span).into(),
        }
    }

    /// Like [`Self::advance`], for a held value. The value before it was known until `known_ms`.
    ///
    /// The weight of a value is known only at its end. Until then, the memory has the value and its time behind its own numbers.
    pub fn advance_held(
        self,
        memory: &mut Vec<Kept>,
        value: Value<'_>,
        held: Held,
        at: Moment,
        (known_ms, now_ms): (u64, u64),
    ) -> Value<'static> {
        match self {
            Self::Ewma { .. } | Self::Zscore { .. } => {}
            Self::Debounce { .. } if known_ms < now_ms && held != Held::Shadow => {
                Wait::end_with_value(memory, at, (known_ms, now_ms));
                return self.advance(memory, value, at, now_ms);
            }
            _ => return self.advance(memory, value, at, now_ms),
        }
        let pending = self.take_pending(memory);
        if let Some([earlier, since_ms]) = pending {
            self.repeat(memory, earlier, (known_ms as f64 - since_ms) / held.step_ms());
        }
        let stays = held == Held::Shadow && value.is_undefined();
        let next = if stays { pending.map(|[earlier, _]| earlier) } else { value.to_f64() };
        let result = self.advance(&mut memory.clone(), value, at, now_ms);
        if let Some(next) = next {
            memory.extend([next, now_ms as f64].map(|number| Kept(number.into())));
        }
        result
    }

    /// The time after the last value in which `debounce` becomes true.
    pub fn rest(self, memory: &[Kept]) -> Option<Duration> {
        let Self::Debounce { hold } = self else { return None };
        Wait::rest(memory, hold).filter(|rest| !rest.is_zero())
    }

    /// Moves the time of a held value to the date after a step.
    pub fn move_pending(self, memory: &mut Vec<Kept>, step: Step) {
        if let Some([value, since_ms]) = self.take_pending(memory) {
            let since_ms = step.moved_ms(since_ms as u64) as f64;
            memory.extend([value, since_ms].map(|number| Kept(number.into())));
        }
    }

    /// Removes a held value and its time from the memory.
    fn take_pending(self, memory: &mut Vec<Kept>) -> Option<[f64; 2]> {
        let own = match (self, memory.len()) {
            (Self::Ewma { .. }, length @ (2 | 3)) | (Self::Zscore { .. }, length @ (2 | 5)) => {
                length - 2
            }
            _ => return None,
        };
        numbers(&memory.split_off(own))
    }

    /// Adds a value so many times, which need not be a whole number.
    fn repeat(self, memory: &mut Vec<Kept>, value: f64, times: f64) {
        match self {
            _ if times <= 0.0 => {}
            Self::Ewma { weight } => {
                _ = ewma(memory, &value.into(), 1.0 - (1.0 - weight).powf(times))
            }
            Self::Zscore { span } => {
                let [count, mean, variance] = numbers(memory).unwrap_or([0.0, value, 0.0]);
                let next = (count + times).min(span);
                let rest = count / next * (1.0 - 1.0 / span).powf(count + times - next);
                let distance = value - mean;
                let share = 1.0 - rest;
                let next_variance = rest * (variance + share * distance * distance);
                keep(memory, [next, mean + share * distance, next_variance]);
            }
            Self::Lag { .. } | Self::Changed | Self::Debounce { .. } => {}
        }
    }
}

fn lag(memory: &mut Vec<Kept>, value: Value<'_>, steps: usize) -> Value<'static> {
    let is_full = memory.len() >= steps;
    if value.is_undefined() {
        return memory.first().filter(|_| is_full).map(|kept| kept.0.clone()).into();
    }
    memory.push(Kept(value.into_owned()));
    is_full.then(|| memory.remove(0).0).into()
}

/// Keeps a digest, so a value may have any size. The first value is a change.
fn changed(memory: &mut Vec<Kept>, value: Value<'_>) -> bool {
    if value.is_undefined() {
        return false;
    }
    let digest = Value::bytes(&digest(&[value])).into_owned();
    let before = std::mem::replace(memory, vec![Kept(digest.clone())]);
    before.first().is_none_or(|kept| kept.0 != digest)
}

fn ewma(memory: &mut Vec<Kept>, value: &Value<'_>, weight: f64) -> Option<f64> {
    if let Some(value) = value.to_f64() {
        keep(memory, [numbers(memory).map_or(value, |[mean]| mean + weight * (value - mean))]);
    }
    numbers(memory).map(|[mean]| mean)
}

/// Mean and variance are exact for the first `span` values. Then each new value has the weight `1 / span`.
fn zscore(memory: &mut Vec<Kept>, value: &Value<'_>, span: f64) -> Option<f64> {
    let value = value.to_f64()?;
    let [count, mean, variance] = numbers(memory).unwrap_or([0.0, value, 0.0]);
    let distance = value - mean;
    let next = (count + 1.0).min(span);
    let next_variance = (1.0 - 1.0 / next) * (variance + distance * distance / next);
    keep(memory, [next, mean + distance / next, next_variance]);
    let score = if distance == 0.0 { 0.0 } else { distance / variance.sqrt() };
    (count >= ZSCORE_WARM_UP.min(span)).then(|| score.clamp(-ZSCORE_CEILING, ZSCORE_CEILING))
}

fn numbers<const N: usize>(memory: &[Kept]) -> Option<[f64; N]> {
    let kept: &[Kept; N] = memory.try_into().ok()?;
    Some(kept.each_ref().map(|kept| kept.0.to_f64().unwrap_or_default()))
}

/// A value that overflows is left out, so that one message cannot end a series.
fn keep<const N: usize>(memory: &mut Vec<Kept>, numbers: [f64; N]) {
    if numbers.iter().all(|number| number.is_finite()) {
        *memory = numbers.map(|number| Kept(number.into())).into();
    }
}
