//! A histogram of durations with fixed buckets.

/// Upper bounds of the buckets. They reach from a fast disk to a client that is away for an hour.
const BOUNDS_MS: [u64; 16] =
    [1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 60_000, 600_000, 3_600_000];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The last bucket has no bound.
    buckets: [u64; BOUNDS_MS.len() + 1],
    sum_us: u128,
}

impl Histogram {
    /// Records `count` equal durations.
    #[inline]
    pub fn record(&mut self, duration_us: u64, count: u64) {
        let bucket = BOUNDS_MS.iter().position(|bound_ms| duration_us <= bound_ms * 1_000);
        self.buckets[bucket.unwrap_or(BOUNDS_MS.len())] += count;
        self.sum_us += u128::from(duration_us) * u128::from(count);
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_us as f64 / 1e6
    }

    /// Each finite bound in seconds, with the number of durations that do not exceed it.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        BOUNDS_MS.into_iter().zip(self.buckets).scan(0, |total, (bound_ms, count)| {
            *total += count;
            Some((bound_ms as f64 / 1e3, *total))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let mut histogram = Histogram::default();
        histogram.record(1_000, 2);
        histogram.record(1_001, 1);
        histogram.record(7_200_000_000, 1);
        let buckets: Vec<_> = histogram.cumulative().collect();
        assert_eq!(buckets[..2], [(0.001, 2), (0.002, 3)]);
        assert_eq!(buckets.last(), Some(&(3_600.0, 3)));
        assert_eq!((histogram.count(), histogram.sum_seconds()), (4, 7_200.003_001));
    }
}
