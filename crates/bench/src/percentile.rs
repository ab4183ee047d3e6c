//! Percentiles of durations.
//!
//! They use the nearest-rank method, so every figure is a measured value. With few values, p99 equals the
//! maximum.

use serde_json::{Value, json};

/// The usual percentiles, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Percentiles {
    /// Median.
    pub p50: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile.
    pub p99: f64,
    /// Maximum.
    pub max: f64,
}

impl Percentiles {
    /// The percentiles as a JSON object.
    #[must_use]
    pub fn json(self) -> Value {
        json!({ "p50": self.p50, "p90": self.p90, "p99": self.p99, "max": self.max })
    }

    /// Computes the percentiles of durations in nanoseconds. Returns `None` if there are no values.
    #[must_use]
    pub fn of_ns(values: &[u64]) -> Option<Self> {
        let mut values = values.to_vec();
        values.sort_unstable();
        let last = *values.last()?;
        let at = |percent: usize| milliseconds(nearest_rank(&values, percent * 10).unwrap_or(last));
        Some(Self {
            p50: at(50),
            p90: at(90),
            p99: at(99),
            max: milliseconds(last),
        })
    }
}

/// The nearest-rank percentile of `sorted`, with the rank given in thousandths. Returns `None` if there are
/// no values.
#[must_use]
pub fn nearest_rank(sorted: &[u64], permille: usize) -> Option<u64> {
    let rank = (sorted.len() * permille).div_ceil(1_000).max(1) - 1;
    sorted.get(rank).or(sorted.last()).copied()
}

/// Converts nanoseconds to milliseconds, truncated to whole microseconds.
#[must_use]
pub fn milliseconds(ns: u64) -> f64 {
    #[allow(clippy::cast_precision_loss)] // a benchmark's microseconds fit in an f64
    let us = (ns / 1_000) as f64;
    us / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_rank() {
        let ms = |values: &[u64]| values.iter().map(|ms| ms * 1_000_000).collect::<Vec<u64>>();
        let hundred: Vec<u64> = (1..=100).rev().collect();
        type Case<'a> = (&'a str, &'a [u64], Option<[f64; 4]>);
        let cases: &[Case] = &[
            ("no values", &[], None),
            ("one value", &[7], Some([7.0, 7.0, 7.0, 7.0])),
            (
                "two values: the median is the lower",
                &[9, 3],
                Some([3.0, 9.0, 9.0, 9.0]),
            ),
            ("three values", &[1, 2, 9], Some([2.0, 9.0, 9.0, 9.0])),
            ("a hundred values", &hundred, Some([50.0, 90.0, 99.0, 100.0])),
        ];
        for (name, values, want) in cases {
            let got = Percentiles::of_ns(&ms(values)).map(|ms| [ms.p50, ms.p90, ms.p99, ms.max]);
            assert_eq!(&got, want, "{name}");
        }
    }
}
