//! Compares a value that lasts, such as the state of a relay. The value is 0 before its first change.

use super::actions::{Due, Series};
use super::allowed::DELAY;
use super::{Case, Excuse, Flaw, shown};
use crate::time::Ms;

/// The time and the new value of each change.
type Changes = [(Ms, i64)];

impl Case<'_> {
    pub(super) fn compare_levels(
        &mut self,
        series: &Series<'_>,
        truth: &Changes,
        seen: &Changes,
        safe: Option<i64>,
    ) {
        self.check_sequence(series, truth, seen, safe);
        for at in self.world.span().every(DELAY) {
            let value = value_at(seen, at);
            let right = value_at(truth, at);
            if value == right || value == value_at(truth, at - DELAY) {
                self.agree();
                continue;
            }
            let since = truth.iter().rfind(|change| change.0 <= at).map_or(0, |change| change.0);
            let deadline = self.deadline(series, &Due::new(0, since, None), since);
            let excuse = self.safe_value(at, Some(value) == safe);
            let excuse = excuse.or((at <= deadline).then_some(Excuse::Delay));
            let excuse = excuse.or_else(|| self.problem(series.subjects, at));
            self.differ(excuse, Flaw::Missing, || {
                format!("{}: is {value} at {}, and should be {right}", series.name, shown(at))
            });
        }
    }

    /// Each change must be a later one of the world's. Changes may be left out, and none may return.
    fn check_sequence(
        &mut self,
        series: &Series<'_>,
        truth: &Changes,
        seen: &Changes,
        safe: Option<i64>,
    ) {
        let mut next = 0;
        let mut before = 0;
        for &(at, value) in seen {
            if std::mem::replace(&mut before, value) == value {
                continue;
            }
            let is_it = |place: &usize| truth[*place].0 <= at && truth[*place].1 == value;
            if let Some(place) = (next..truth.len()).rfind(is_it) {
                next = place + 1;
                self.agree();
                continue;
            }
            let excuse = self.safe_value(at, Some(value) == safe);
            // The present value may be set again after the safe one.
            next = next.saturating_sub(excuse.is_some().into());
            self.differ(excuse, Flaw::Extra, || {
                format!("{}: changed to {value} at {} without a cause", series.name, shown(at))
            });
        }
    }
}

fn value_at(changes: &Changes, at: Ms) -> i64 {
    changes.iter().rfind(|change| change.0 <= at).map_or(0, |change| change.1)
}
