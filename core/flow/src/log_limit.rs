//! Rate limits for log lines that clients can cause. One noisy source does not hide the lines about another.

use std::collections::BTreeMap;
use std::net::IpAddr;

const WINDOW_MS: u64 = 60_000;

/// Pause between two lines about one limit.
const REPEAT_MS: u64 = 3_600_000;

/// Lines in a minute.
#[derive(Debug, Clone, Copy)]
pub struct LineRates {
    pub subject: u32,
    pub address: u32,
    pub all: u32,
}

/// Only written lines take an entry, so [`LineRates::all`] bounds the memory.
#[derive(Debug, Default)]
pub struct LogLimiter {
    window_end_ms: u64,
    subjects: BTreeMap<(Option<IpAddr>, u64), u32>,
    addresses: BTreeMap<Option<IpAddr>, u32>,
    all: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// `Some`: write the line. The value is the number of lines suppressed since the last one.
    pub fn admit(
        &mut self,
        rates: LineRates,
        address: Option<IpAddr>,
        subject: u64,
        now_ms: u64,
    ) -> Option<u64> {
        if now_ms >= self.window_end_ms {
            *self = Self {
                window_end_ms: now_ms + WINDOW_MS,
                suppressed: self.suppressed,
                ..Self::default()
            };
        }
        if self.all >= rates.all
            || self.addresses.get(&address) >= Some(&rates.address)
            || self.subjects.get(&(address, subject)) >= Some(&rates.subject)
        {
            self.suppressed += 1;
            return None;
        }
        self.all += 1;
        *self.addresses.entry(address).or_default() += 1;
        *self.subjects.entry((address, subject)).or_default() += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// One line for each limit that is reached, repeated at most once an hour.
#[derive(Debug, Default)]
pub struct LimitNotices(BTreeMap<&'static str, Reached>);

#[derive(Debug, Default)]
struct Reached {
    times: u64,
    due_ms: u64,
}

impl LimitNotices {
    pub fn admit(&mut self, key: &'static str, now_ms: u64) -> bool {
        let Reached { times, due_ms } = self.0.entry(key).or_default();
        *times += 1;
        let is_due = now_ms >= *due_ms;
        if is_due {
            *due_ms = now_ms + REPEAT_MS;
        }
        is_due
    }

    /// How often each limit was reached, with or without a line.
    pub fn counts(&self) -> Vec<(&'static str, u64)> {
        self.0.iter().map(|(key, reached)| (*key, reached.times)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_address_and_total_have_their_own_rates() {
        let mut log = LogLimiter::default();
        let rates = LineRates { subject: 2, address: 5, all: 9 };
        let mut lines = |source: fn(u8) -> (u8, u64)| {
            (0..100)
                .map(source)
                .filter_map(|(host, subject)| {
                    log.admit(rates, Some([10, 0, 0, host].into()), subject, 0)
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(lines(|_| (0, 0)), [0, 0]);
        assert_eq!(lines(|n| (0, n.into())), [99, 0, 0]);
        assert_eq!(lines(|n| (n, 0)), [97, 0, 0, 0]);
        assert_eq!(log.subjects.len(), 8);
        assert_eq!(log.admit(rates, None, 0, 59_999), None);
        assert_eq!(log.admit(rates, None, 0, 60_000), Some(96));
    }

    #[test]
    fn each_limit_has_one_line_an_hour() {
        let mut notices = LimitNotices::default();
        let reached = [("a", 0), ("b", 1), ("a", 3_599_999), ("a", 3_600_000)];
        assert_eq!(reached.map(|(key, ms)| notices.admit(key, ms)), [true, true, false, true]);
    }
}
