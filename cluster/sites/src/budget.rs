//! The bytes of a site's link in the present month, and their forecast. Months are those of UTC.

use outpost_model::calendar::month_ms;

const DAY_MS: u64 = 86_400_000;

/// The rate comes from one to two times this much running time.
const RATE_MS: u64 = 3 * DAY_MS;

/// The row is written again after so many bytes. A restart forgets at most as many.
const STEP_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub struct MonthlyBytes {
    /// The date at which the month ends.
    end_ms: u64,
    used: u64,
    /// The end and the bytes of the month before. A clock that was wrong may return to it.
    former: (u64, u64),
    /// The bytes of the latest running time, and that time.
    recent: (u64, u64),
    /// The link's count and the monotonic clock at the last call.
    seen: (u64, u64),
    unwritten: u64,
}

impl MonthlyBytes {
    /// Continues from the [`MonthlyBytes::poll_row`] of the last run. `total` is the link's count.
    pub fn new(row: Option<&[u8]>, total: u64, now_ms: u64) -> Self {
        let stored = row.and_then(|row| serde_json::from_slice(row).ok());
        let (end_ms, used, former, recent) = stored.unwrap_or_default();
        Self { end_ms, used, former, recent, seen: (total, now_ms), unwritten: 0 }
    }

    /// Takes the link's count, which begins again with the cluster part. Without a certain date, the month goes on.
    pub fn count(&mut self, total: u64, now_ms: u64, certain_date_ms: Option<u64>) {
        let (before, before_ms) = std::mem::replace(&mut self.seen, (total, now_ms));
        let bytes = total.checked_sub(before).unwrap_or(total);
        let end_ms = certain_date_ms.and_then(month_ms).map_or(self.end_ms, |month| month.end);
        let last_end_ms = std::mem::replace(&mut self.end_ms, end_ms);
        if ![0, end_ms].contains(&last_end_ms) {
            let (former_end_ms, former) = self.former;
            self.former = (last_end_ms, self.used);
            self.used = if end_ms == former_end_ms { former.saturating_add(self.used) } else { 0 };
        }
        self.used = self.used.saturating_add(bytes);
        self.unwritten += bytes;
        let (recent, recent_ms) = &mut self.recent;
        *recent = recent.saturating_add(bytes);
        *recent_ms = recent_ms.saturating_add(now_ms.saturating_sub(before_ms));
        if *recent_ms > 2 * RATE_MS {
            self.recent = (*recent / 2, *recent_ms / 2);
        }
    }

    pub fn used(&self) -> u64 {
        self.used
    }

    /// The bytes at the end of the month. The first hours count as a whole day, so that one download raises no problem.
    pub fn forecast(&self, date_ms: u64) -> u64 {
        let left_ms = self.end_ms.saturating_sub(date_ms).min(31 * DAY_MS);
        let (recent, recent_ms) = self.recent;
        let more = u128::from(recent) * u128::from(left_ms) / u128::from(recent_ms.max(DAY_MS));
        self.used.saturating_add(more.try_into().unwrap_or(u64::MAX))
    }

    /// What the next start needs, if it has changed enough.
    pub fn poll_row(&mut self) -> Option<Vec<u8>> {
        (self.unwritten >= STEP_BYTES).then(|| {
            self.unwritten = 0;
            serde_json::to_vec(&(self.end_ms, self.used, self.former, self.recent))
                .expect("numbers")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 1 April 2027.
    const APRIL_MS: u64 = 1_806_537_600_000;
    const MB: u64 = 1_000_000;

    fn after_ten_days_of_a_megabyte() -> MonthlyBytes {
        let mut month = MonthlyBytes::new(None, 0, 0);
        (1..=10).for_each(|day| month.count(day * MB, day * DAY_MS, Some(APRIL_MS + day * DAY_MS)));
        month
    }

    #[test]
    fn the_forecast_continues_the_rate_to_the_end_of_the_month_and_survives_a_restart() {
        let row = after_ten_days_of_a_megabyte().poll_row();
        let month = MonthlyBytes::new(row.as_deref(), 0, 0);
        assert_eq!((month.used(), month.forecast(APRIL_MS + 10 * DAY_MS)), (10 * MB, 30 * MB));
    }

    #[test]
    fn only_a_certain_date_begins_a_month_and_the_rate_goes_on() {
        let mut month = after_ten_days_of_a_megabyte();
        month.count(11 * MB, 11 * DAY_MS, None);
        assert_eq!(month.used(), 11 * MB);
        let may_ms = APRIL_MS + 30 * DAY_MS;
        month.count(11 * MB, 11 * DAY_MS, Some(may_ms));
        assert_eq!((month.used(), month.forecast(may_ms)), (0, 31 * MB));
    }

    #[test]
    fn a_clock_that_was_wrong_for_a_while_loses_no_bytes() {
        let mut month = after_ten_days_of_a_megabyte();
        month.count(11 * MB, 11 * DAY_MS, Some(APRIL_MS + 400 * DAY_MS));
        month.count(12 * MB, 12 * DAY_MS, Some(APRIL_MS + 12 * DAY_MS));
        assert_eq!(month.used(), 12 * MB);
    }

    #[test]
    fn the_first_minute_counts_as_a_day() {
        let mut month = MonthlyBytes::new(None, 0, 0);
        month.count(MB, 60_000, Some(APRIL_MS));
        assert_eq!(month.forecast(APRIL_MS), 31 * MB);
    }
}
