//! When the certificate of a listener is renewed, and for which dates.

const DAY_S: i64 = 24 * 3_600;

/// The longest life of a new certificate. Apple's systems reject server certificates of more than 825 days.
pub const SERVER_LIFE_S: i64 = 820 * DAY_S;

/// A certificate is renewed so long before its end, which is earlier than the first warning about that end.
const BEFORE_END_S: i64 = 45 * DAY_S;

/// The first and the last second of the successor, since 1970. `None`: the certificate is not due.
///
/// The clock of a gateway may be years ahead. So the successor keeps the old begin, and is valid whenever the old certificate is.
/// Only a synchronized clock moves the begin.
pub fn successor(
    (begin_s, end_s): (i64, i64),
    now_s: i64,
    is_synchronized: bool,
) -> Option<(i64, i64)> {
    let life_s = end_s.saturating_sub(begin_s).clamp(DAY_S, SERVER_LIFE_S);
    let is_due = end_s.saturating_sub(now_s) < BEFORE_END_S.min(life_s / 3);
    is_due.then(|| (if is_synchronized { now_s - DAY_S } else { begin_s }, now_s + life_s))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All times are days.
    fn renewed(life: i64, now: i64, is_synchronized: bool) -> Option<(i64, i64)> {
        let new = successor((0, life * DAY_S), now * DAY_S, is_synchronized);
        new.map(|(begin_s, end_s)| (begin_s / DAY_S, end_s / DAY_S))
    }

    #[test]
    fn a_certificate_is_due_45_days_before_its_end_or_in_its_last_third() {
        assert_eq!(renewed(821, 776, true), None);
        assert_eq!(renewed(821, 777, true), Some((776, 1_597)));
        assert_eq!(renewed(30, 20, true), None);
        assert_eq!(renewed(30, 21, true), Some((20, 51)));
    }

    #[test]
    fn a_wrong_clock_takes_no_day_from_the_certificate() {
        assert_eq!(renewed(821, 3_650, false), Some((0, 4_470)));
        assert_eq!(renewed(821, -20_000, false), None);
    }
}
