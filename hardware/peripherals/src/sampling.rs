//! The times of readings, and the readings that are worth a message.

/// The first time after `now_ms` in the rhythm of `due_ms`. Missed periods are skipped, and delays do not add up.
pub fn next_period_ms(due_ms: u64, period_ms: u64, now_ms: u64) -> u64 {
    (now_ms - now_ms.saturating_sub(due_ms) % period_ms.max(1)).saturating_add(period_ms)
}

/// Whether a reading differs from the published one by more than the dead-band, apart from rounding errors.
pub fn exceeds_deadband(published: f64, reading: f64, deadband: f64) -> bool {
    let rounding = published.abs().max(reading.abs()) * f64::EPSILON;
    (reading - published).abs() > deadband + rounding
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_turn_keeps_the_rhythm() {
        let next = [1_000, 1_007, 1_999, 5_500].map(|now_ms| next_period_ms(1_000, 1_000, now_ms));
        assert_eq!(next, [2_000, 2_000, 2_000, 6_000]);
    }

    #[test]
    fn a_change_of_exactly_the_deadband_is_not_reported() {
        let reported = [20.1, 19.9, 20.11, 19.89].map(|now| exceeds_deadband(20.0, now, 0.1));
        assert_eq!(reported, [false, false, true, true]);
    }
}
