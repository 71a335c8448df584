//! When a backlog will reach its limit, or be gone, at the rate of the last minutes.

use std::collections::VecDeque;

/// Time over which a rate is measured. Shorter: devices that report rarely make it jump; longer: it follows a change later.
const WINDOW_MS: u64 = 600_000;

/// Samples of one quantity.
#[derive(Debug, Clone, Default)]
pub struct Trend {
    samples: VecDeque<(u64, u64)>,
}

impl Trend {
    /// The caller samples some seconds apart.
    pub fn push(&mut self, now_ms: u64, value: u64) {
        while self.samples.pop_front_if(|(at_ms, _)| *at_ms + WINDOW_MS < now_ms).is_some() {}
        self.samples.push_back((now_ms, value));
    }

    /// Seconds until the value reaches `target`. `None`: the value does not move that way.
    ///
    /// The rate is measured from the last sample that was farthest from the target, for example from the start of a cut.
    pub fn seconds_until(&self, target: u64) -> Option<u64> {
        let mut newest_first =
            self.samples.iter().rev().map(|(ms, value)| (*ms, value.abs_diff(target)));
        let (now_ms, left) = newest_first.next()?;
        let farther =
            |one: (u64, u64), older: (u64, u64)| if older.1 > one.1 { older } else { one };
        // A value that has turned back has no arrival.
        let (then_ms, before) = newest_first.take_while(|(_, it)| *it >= left).reduce(farther)?;
        let moved = u128::from(before - left) * 1_000;
        let seconds = (u128::from(left) * u128::from(now_ms - then_ms)).checked_div(moved)?;
        seconds.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are ten seconds apart.
    fn check(values: &[u64], target: u64, seconds: Option<u64>) {
        let mut trend = Trend::default();
        (0..).zip(values).for_each(|(step, value)| trend.push(step * 10_000, *value));
        assert_eq!(trend.seconds_until(target), seconds, "{values:?} to {target}");
    }

    #[test]
    fn the_rate_counts_from_the_start_of_the_rise_or_fall() {
        check(&[0, 0, 0, 100, 200], 1_000, Some(80));
        check(&[0, 100, 100, 200, 200], 1_000, Some(160));
        check(&[0, 500, 900, 600, 300], 0, Some(10));
    }

    #[test]
    fn a_value_that_stands_or_moves_away_never_arrives() {
        check(&[], 1_000, None);
        check(&[200, 200, 200], 1_000, None);
        check(&[0, 500, 900, 600], 1_000, None);
        check(&[0, 100, 200], 0, None);
    }

    #[test]
    fn a_rise_is_forgotten_after_ten_minutes() {
        check(&[&[0][..], &[100; 60]].concat(), 1_000, Some(5_400));
        check(&[&[0][..], &[100; 61]].concat(), 1_000, None);
    }
}
