//! A histogram of durations, for metrics.

use std::time::Duration;

const FIRST_BOUND_MICROS: u32 = 125;
/// The bounds double up to 8.192 s, which includes those of etcd's disk histograms. The last bucket has none.
const BUCKETS: usize = 18;

/// Counts durations in exponential buckets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKETS],
    sum: Duration,
}

impl Histogram {
    /// Adds one duration.
    pub fn record(&mut self, duration: Duration) {
        let bucket = (0..BUCKETS - 1).find(|bucket| duration <= bound(*bucket));
        self.counts[bucket.unwrap_or(BUCKETS - 1)] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// The number of recorded durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of the recorded durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// Each bucket's inclusive upper bound, which is `None` for the last, and its own count.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = (0..BUCKETS).map(|bucket| (bucket < BUCKETS - 1).then(|| bound(bucket)));
        bounds.zip(self.counts)
    }
}

fn bound(bucket: usize) -> Duration {
    Duration::from_micros(u64::from(FIRST_BOUND_MICROS) << bucket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_falls_into_the_first_bucket_that_holds_it() {
        let micros = Duration::from_micros;
        let mut histogram = Histogram::default();
        for duration in [0, 125, 126, 8_192_000, 8_192_001] {
            histogram.record(micros(duration));
        }
        let used: Vec<_> = histogram.buckets().filter(|(_, count)| *count > 0).collect();
        let want = [
            (Some(micros(125)), 2),
            (Some(micros(250)), 1),
            (Some(micros(8_192_000)), 1),
            (None, 1),
        ];
        assert_eq!(used, want);
        assert_eq!((histogram.count(), histogram.sum()), (5, micros(16_384_252)));
    }
}
