//! Circuit breakers by device. A device without recent failures has no entry.
//!
//! ```text
//!  closed ──failures in a row──▶ open ──pause──▶ half open ──success, or a pause without failure──▶ closed
//!                                  ▲────────failure──┘
//! ```

use std::collections::BTreeMap;

/// Devices with recent failures; a further one replaces the entry that ends first. Lower: breakers open late when a whole
/// fleet fails; higher: 50 bytes each, and a longer search.
pub const BREAKERS_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerPolicy {
    /// Failures within `pause_ms` that open a breaker. 0: it never opens.
    pub failures: u32,
    pub pause_ms: u64,
}

impl Default for BreakerPolicy {
    fn default() -> Self {
        Self { failures: 5, pause_ms: 60_000 }
    }
}

#[derive(Debug, Default)]
pub struct Breakers(BTreeMap<u64, Breaker>);

#[derive(Debug, Default)]
struct Breaker {
    failures: u32,
    open_until_ms: u64,
    forget_ms: u64,
}

impl Breakers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_open(&self, device: u64, now_ms: u64) -> bool {
        self.0.get(&device).is_some_and(|breaker| now_ms < breaker.open_until_ms)
    }

    /// `true`: the failure has opened the breaker.
    pub fn handle_failure(&mut self, policy: BreakerPolicy, device: u64, now_ms: u64) -> bool {
        if policy.failures == 0 || self.is_open(device, now_ms) {
            return false;
        }
        if self.0.len() >= BREAKERS_MAX
            && !self.0.contains_key(&device)
            && let Some((&first, _)) = self.0.iter().min_by_key(|(_, breaker)| breaker.forget_ms)
        {
            self.0.remove(&first);
        }
        let breaker = self.0.entry(device).or_default();
        if now_ms >= breaker.forget_ms {
            *breaker = Breaker { forget_ms: now_ms + policy.pause_ms, ..Breaker::default() };
        }
        breaker.failures = breaker.failures.saturating_add(1);
        let opens = breaker.failures >= policy.failures;
        if opens {
            breaker.open_until_ms = now_ms + policy.pause_ms;
            breaker.forget_ms = now_ms + 2 * policy.pause_ms;
        }
        opens
    }

    pub fn handle_success(&mut self, device: u64) {
        self.0.remove(&device);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_failures_open_one_breaker_for_a_minute() {
        let mut all = Breakers::default();
        assert_eq!(opened(&mut all, 0..10), [4]);
        assert!(all.is_open(1, 63_999) && !all.is_open(1, 64_000) && !all.is_open(2, 5_000));
        assert_eq!(opened(&mut all, [70]), [70], "half open");
        assert_eq!(opened(&mut all, 190..200), [194], "closed again");
    }

    #[test]
    fn rare_or_interrupted_failures_open_nothing() {
        let mut all = Breakers::default();
        assert_eq!(opened(&mut all, 0..4), []);
        all.handle_success(1);
        assert_eq!(opened(&mut all, (4..1_000).step_by(15)), []);
        assert!(!all.handle_failure(BreakerPolicy { failures: 0, pause_ms: 1 }, 2, 0));
    }

    #[test]
    fn a_full_table_keeps_open_breakers() {
        let mut all = Breakers::default();
        opened(&mut all, 0..5);
        for device in 2..2_000 {
            all.handle_failure(BreakerPolicy::default(), device, 6_000);
        }
        assert_eq!(all.0.len(), BREAKERS_MAX);
        assert!(all.is_open(1, 7_000));
    }

    /// The seconds at which a failure of device 1 opens its breaker.
    fn opened(all: &mut Breakers, seconds: impl IntoIterator<Item = u64>) -> Vec<u64> {
        seconds
            .into_iter()
            .filter(|s| all.handle_failure(BreakerPolicy::default(), 1, s * 1_000))
            .collect()
    }
}
