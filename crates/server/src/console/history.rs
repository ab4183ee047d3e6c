//! The web console's in-memory history: samples for its graphs, and leader changes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_api::v1;
use quorate_replica::LeaderChange;
use quorate_types::{Histogram, NodeId};
use tokio::time::Instant;

use crate::status_message::{leader_change, millis};

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Enough samples for ten minutes.
const SAMPLES_MAX: usize = 300;
const LEADER_CHANGES_MAX: usize = 32;

/// The buckets of a sum or difference of histograms, as (upper bound, count). The last bucket has no bound.
pub(super) struct DurationBuckets(Vec<(Option<Duration>, u64)>);

impl DurationBuckets {
    pub(super) fn sum(histograms: impl IntoIterator<Item = Histogram>) -> Self {
        let mut buckets: Vec<_> = Histogram::default().buckets().collect();
        for histogram in histograms {
            for ((_, sum), (_, count)) in buckets.iter_mut().zip(histogram.buckets()) {
                *sum += count;
            }
        }
        Self(buckets)
    }

    fn minus(&self, earlier: &Self) -> Self {
        let pairs = self.0.iter().zip(&earlier.0);
        Self(
            pairs
                .map(|((bound, now), (_, then))| (*bound, now.saturating_sub(*then)))
                .collect(),
        )
    }

    fn count(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }
}

/// A replica's totals since it started.
pub(super) struct Counters {
    pub(super) taken_at: Instant,
    pub(super) requests: DurationBuckets,
    pub(super) flushes: DurationBuckets,
    pub(super) applied: Option<u64>,
    pub(super) is_leader: bool,
}

/// One replica's measurements for one interval. A latency is absent if the interval had no measurements.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Sample {
    /// The time from the end of the interval to the report. Unlike a timestamp, it is immune to clock skew.
    #[prost(uint64, tag = "1")]
    pub(super) age_ms: u64,
    #[prost(float, tag = "2")]
    pub(super) requests_per_s: f32,
    /// Applied entries per second. Only the leader reports it, so that catching up does not look like load.
    #[prost(float, optional, tag = "3")]
    pub(super) writes_per_s: Option<f32>,
    #[prost(uint64, optional, tag = "4")]
    pub(super) latency_p50_us: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub(super) latency_p99_us: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub(super) fsync_p50_us: Option<u64>,
    #[prost(uint64, optional, tag = "7")]
    pub(super) fsync_p99_us: Option<u64>,
}

#[derive(Default)]
pub(super) struct History {
    last: Option<Counters>,
    samples: VecDeque<(Instant, Sample)>,
    changes_by_term: BTreeMap<u64, v1::LeaderChange>,
}

impl History {
    /// Adds a sample for the interval since the last call.
    pub(super) fn sample(&mut self, now: Counters) {
        if let Some(last) = self.last.take().filter(|last| last.taken_at < now.taken_at) {
            let per_s = |count: u64| count as f32 / (now.taken_at - last.taken_at).as_secs_f32();
            let requests = now.requests.minus(&last.requests);
            let flushes = now.flushes.minus(&last.flushes);
            let applied = now.applied.zip(last.applied).filter(|_| now.is_leader);
            let sample = Sample {
                age_ms: 0,
                requests_per_s: per_s(requests.count()),
                writes_per_s: applied.map(|(now, last)| per_s(now.saturating_sub(last))),
                latency_p50_us: quantile_us(&requests, 0.5),
                latency_p99_us: quantile_us(&requests, 0.99),
                fsync_p50_us: quantile_us(&flushes, 0.5),
                fsync_p99_us: quantile_us(&flushes, 0.99),
            };
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now.taken_at, sample));
        }
        self.last = Some(now);
    }

    /// Oldest first.
    pub(super) fn samples(&self, now: Instant) -> Vec<Sample> {
        let aged = |(at, sample): &(Instant, Sample)| Sample {
            age_ms: millis(now - *at),
            ..sample.clone()
        };
        self.samples.iter().map(aged).collect()
    }

    /// Records a leader change that this replica observed.
    pub(super) fn record_change(&mut self, mut change: LeaderChange, local_node: Option<NodeId>) {
        // Keep the election's steps only on the new leader, which took part in all of them. Discard steps
        // that are out of order, because they are left over from an earlier term.
        if Some(change.node) != local_node || !change.steps.is_sorted_by_key(|(step, _)| *step) {
            change.steps.clear();
        }
        self.merge(leader_change(&change));
    }

    /// Adds a leader change. Of two records for the same term, keeps the one with more phases.
    pub(super) fn merge(&mut self, change: v1::LeaderChange) {
        let known = self.changes_by_term.get(&change.term);
        if known.is_none_or(|known| known.phases.len() < change.phases.len()) {
            self.changes_by_term.insert(change.term, change);
        }
        if self.changes_by_term.len() > LEADER_CHANGES_MAX {
            self.changes_by_term.pop_first();
        }
    }

    /// Oldest first.
    pub(super) fn leader_changes(&self) -> Vec<v1::LeaderChange> {
        self.changes_by_term.values().cloned().collect()
    }
}

/// Estimates a quantile by interpolating within its bucket, as Prometheus' `histogram_quantile` does.
fn quantile_us(durations: &DurationBuckets, quantile: f64) -> Option<u64> {
    let mut rank = quantile * durations.count() as f64;
    let mut lower = 0.0;
    for &(bound, count) in &durations.0 {
        let (upper, count) = (
            bound.map_or(lower, |bound| bound.as_micros() as f64),
            count as f64,
        );
        if count > 0.0 && rank <= count {
            return Some((lower + (upper - lower) * rank / count).round() as u64);
        }
        rank -= count;
        lower = upper;
    }
    None
}

#[cfg(test)]
mod tests {
    use quorate_replica::{ChangeReason, FailoverStep};
    use quorate_types::Term;

    use super::*;

    fn histogram(durations_us: &[(u64, usize)]) -> DurationBuckets {
        DurationBuckets::sum(durations_us.iter().map(|(us, times)| {
            let mut histogram = Histogram::default();
            (0..*times).for_each(|_| histogram.record(Duration::from_micros(*us)));
            histogram
        }))
    }

    fn counters(taken_at: Instant, requests: &[(u64, usize)], applied: u64, is_leader: bool) -> Counters {
        Counters {
            taken_at,
            requests: histogram(requests),
            flushes: histogram(&[]),
            applied: Some(applied),
            is_leader,
        }
    }

    #[test]
    fn quantiles_are_interpolated() {
        let mixed = histogram(&[(900, 98), (3_000, 2)]);
        assert_eq!(
            (quantile_us(&mixed, 0.49), quantile_us(&mixed, 0.99)),
            (Some(750), Some(3_000))
        );
        assert_eq!(quantile_us(&histogram(&[(60_000_000, 1)]), 0.5), Some(8_192_000));
        assert_eq!(quantile_us(&histogram(&[]), 0.5), None);
    }

    #[test]
    fn a_sample_covers_only_its_own_interval() {
        let (start, mut history) = (Instant::now(), History::default());
        let at = |ticks: u32| start + SAMPLE_INTERVAL * ticks;
        history.sample(counters(at(0), &[(100_000, 50)], 10, true));
        history.sample(counters(at(1), &[(100_000, 50), (900, 8)], 16, true));
        history.sample(counters(at(2), &[(100_000, 50), (900, 8)], 99, false));
        let busy = Sample {
            age_ms: 4_000,
            requests_per_s: 4.0,
            writes_per_s: Some(3.0),
            latency_p50_us: Some(750),
            latency_p99_us: Some(995),
            ..Sample::default()
        };
        let idle = Sample {
            age_ms: 2_000,
            ..Sample::default()
        };
        assert_eq!(history.samples(at(3)), [busy, idle]);

        (3..1_000).for_each(|tick| history.sample(counters(at(tick), &[], 99, false)));
        let samples = history.samples(at(1_000));
        assert_eq!((samples.len(), samples[0].age_ms), (SAMPLES_MAX, 600_000));
    }

    #[test]
    fn history_keeps_the_record_with_most_phases_per_term_and_evicts_the_oldest_terms() {
        let change = |term, steps: &[FailoverStep]| LeaderChange {
            term: Term(term),
            node: NodeId(2),
            reason: ChangeReason::Crash,
            at_unix_ms: 1,
            took: Duration::ZERO,
            steps: steps.iter().map(|step| (*step, 1)).collect(),
        };
        let phases = |history: &History| -> Vec<usize> {
            history
                .leader_changes()
                .iter()
                .map(|change| change.phases.len())
                .collect()
        };
        let mut history = History::default();
        history.record_change(change(1, &[FailoverStep::Detected]), Some(NodeId(1)));
        history.record_change(
            change(2, &[FailoverStep::Elected, FailoverStep::Candidate]),
            Some(NodeId(2)),
        );
        history.record_change(
            change(3, &[FailoverStep::Candidate, FailoverStep::Elected]),
            Some(NodeId(2)),
        );
        assert_eq!(phases(&history), [0, 0, 2]);
        history.merge(leader_change(&change(1, &[FailoverStep::Elected])));
        history.merge(leader_change(&change(3, &[])));
        assert_eq!(phases(&history), [1, 0, 2]);

        (4..100).for_each(|term| history.record_change(change(term, &[]), None));
        history.record_change(change(1, &[]), None);
        let terms: Vec<u64> = history
            .leader_changes()
            .iter()
            .map(|change| change.term)
            .collect();
        assert_eq!(terms, (68..100).collect::<Vec<_>>());
    }
}
