//! Decides what to compact and when, from revisions that are sampled at a fixed interval. No I/O.
//!
//! As in etcd, retention by revisions is checked every five minutes. Retention by time takes ten samples per
//! period (the retention, or an hour if that is shorter), and compacts to the oldest sample once per period.
//! A failed compaction is decided again at the next sample.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_types::Revision;

use crate::base::config::AutoCompaction;

const REVISION_CHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Compaction runs at least this often, however long the retention is.
const PERIOD_MAX: Duration = Duration::from_secs(3_600);
const SAMPLES_PER_PERIOD: u32 = 10;
/// The minimum keeps the sampling interval above zero, and the maximum keeps the samples below a megabyte.
const RETENTION_MIN: Duration = Duration::from_secs(1);
const RETENTION_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

#[derive(Debug)]
pub(super) struct Compactor {
    interval: Duration,
    kept: Retention,
    /// The revision of the last compaction.
    last: Revision,
}

#[derive(Debug)]
enum Retention {
    Revisions(u64),
    Time {
        /// The sampled revisions, oldest first.
        samples: VecDeque<Revision>,
        samples_max: usize,
        /// The number of samples since the last compaction, or since the start.
        ticks: usize,
        /// The value of `ticks` at which the next compaction is due.
        due_at: usize,
    },
}

impl Compactor {
    /// Creates the compactor, with `revision` as its first sample.
    pub(super) fn new(setting: AutoCompaction, revision: Revision) -> Self {
        let (interval, kept) = match setting {
            AutoCompaction::Revisions { keep } => (REVISION_CHECK_INTERVAL, Retention::Revisions(keep)),
            AutoCompaction::Periodic { retention } => {
                let retention = retention.clamp(RETENTION_MIN, RETENTION_MAX);
                let interval = retention.min(PERIOD_MAX) / SAMPLES_PER_PERIOD;
                let ticks = retention.as_nanos() / interval.as_nanos();
                let ticks = usize::try_from(ticks).unwrap_or(usize::MAX);
                let kept = Retention::Time {
                    samples: [revision].into(),
                    samples_max: ticks.saturating_add(1),
                    ticks: 0,
                    due_at: ticks,
                };
                (interval, kept)
            }
        };
        let last = Revision(0);
        Self { interval, kept, last }
    }

    pub(super) fn interval(&self) -> Duration {
        self.interval
    }

    /// Records a sample, and returns the revision to compact to, if any. A follower only records, so that it
    /// has the samples when it becomes the leader.
    pub(super) fn sample(&mut self, revision: Revision, is_leader: bool) -> Option<Revision> {
        let target = match &mut self.kept {
            Retention::Revisions(keep) => Revision(revision.0.saturating_sub(*keep)),
            Retention::Time {
                samples,
                samples_max,
                ticks,
                due_at,
            } => {
                *ticks = ticks.saturating_add(1);
                let oldest = samples.front().copied().unwrap_or_default();
                let is_due = *ticks >= *due_at;
                samples.push_back(revision);
                if samples.len() > *samples_max {
                    samples.pop_front();
                }
                if !is_due {
                    return None;
                }
                oldest
            }
        };
        (is_leader && target > Revision(0) && target != self.last).then_some(target)
    }

    /// The newest revision to which the retention allows a compaction now, whether or not one is due.
    pub(super) fn allowed(&self, revision: Revision) -> Revision {
        match &self.kept {
            Retention::Revisions(keep) => Revision(revision.0.saturating_sub(*keep)),
            Retention::Time {
                samples, samples_max, ..
            } if samples.len() == *samples_max => samples[0],
            Retention::Time { .. } => Revision(0),
        }
    }

    pub(super) fn record_compaction(&mut self, revision: Revision) {
        self.last = revision;
        if let Retention::Time { ticks, due_at, .. } = &mut self.kept {
            *ticks = 0;
            *due_at = SAMPLES_PER_PERIOD as usize;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn periodic(retention: Duration) -> AutoCompaction {
        AutoCompaction::Periodic { retention }
    }

    /// Samples `revisions`, and returns each compaction with the number of its sample, counted from 1. The
    /// compactions at the samples in `fails` fail.
    fn compactions(
        setting: AutoCompaction,
        revisions: impl IntoIterator<Item = u64>,
        is_leader: impl Fn(usize) -> bool,
        fails: &[usize],
    ) -> Vec<(usize, u64)> {
        let mut revisions = revisions.into_iter();
        let mut compactor = Compactor::new(setting, Revision(revisions.next().unwrap_or_default()));
        let mut all = Vec::new();
        for (sample, revision) in (1..).zip(revisions) {
            if let Some(target) = compactor.sample(Revision(revision), is_leader(sample)) {
                all.push((sample, target.0));
                if !fails.contains(&sample) {
                    compactor.record_compaction(target);
                }
            }
        }
        all
    }

    #[test]
    fn the_sampling_interval_depends_on_the_retention() {
        let cases = [
            (AutoCompaction::Revisions { keep: 1_000 }, seconds(300)),
            (periodic(seconds(3_600)), seconds(360)),
            (periodic(seconds(59 * 60)), seconds(354)),
            (periodic(seconds(24 * 3_600)), seconds(360)),
            (periodic(seconds(5)), Duration::from_millis(500)),
            (periodic(Duration::ZERO), Duration::from_millis(100)),
            (periodic(Duration::MAX), seconds(360)),
        ];
        for (setting, want) in cases {
            assert_eq!(
                Compactor::new(setting, Revision(1)).interval(),
                want,
                "{setting:?}"
            );
        }
    }

    #[test]
    fn the_configured_number_of_revisions_is_kept() {
        let keep = |keep| AutoCompaction::Revisions { keep };
        // Columns: name, revisions to keep, sampled revisions, failing samples, expected compactions.
        let cases: [(&str, u64, &[u64], &[usize], &[(usize, u64)]); 5] = [
            ("too few revisions", 100, &[1, 50, 99, 100], &[], &[]),
            (
                "more revisions than are kept",
                100,
                &[1, 101, 150, 350],
                &[],
                &[(1, 1), (2, 50), (3, 250)],
            ),
            (
                "no new revision between samples",
                100,
                &[1, 150, 150, 150, 151],
                &[],
                &[(1, 50), (4, 51)],
            ),
            (
                "failure, retry",
                100,
                &[1, 150, 150, 150],
                &[1],
                &[(1, 50), (2, 50)],
            ),
            ("keep only the current revision", 0, &[1, 7, 7], &[], &[(1, 7)]),
        ];
        for (case, kept, revisions, fails, want) in cases {
            let got = compactions(keep(kept), revisions.iter().copied(), |_| true, fails);
            assert_eq!(got, want, "{case}");
        }
    }

    #[test]
    fn revisions_within_the_retention_time_are_kept() {
        let hour = periodic(seconds(3_600));
        let day = periodic(seconds(24 * 3_600));
        // A hundred revisions between two samples.
        let steady = |ticks: u64| (0..=ticks).map(|sample| 1 + 100 * sample);
        let always = |_| true;
        assert_eq!(compactions(hour, steady(9), always, &[]), []);
        // The first compaction is after an hour. Later ones are hourly, and keep an hour and one sample.
        assert_eq!(
            compactions(hour, steady(35), always, &[]),
            [(10, 1), (20, 901), (30, 1_901)]
        );
        // The first compaction is after a day, and later ones are hourly.
        assert_eq!(
            compactions(day, steady(265), always, &[]),
            [(240, 1), (250, 901), (260, 1_901)]
        );
        // A failed compaction is retried at the next sample, up to the oldest sample at that time.
        assert_eq!(
            compactions(hour, steady(24), always, &[10, 11]),
            [(10, 1), (11, 1), (12, 101), (22, 1_101)]
        );
        // Nothing is compacted again until there is a new write.
        let idle = (0..30).map(|sample| if sample < 15 { 5 } else { 6 });
        assert_eq!(compactions(hour, idle, always, &[]), [(10, 5), (26, 6)]);
        assert_eq!(
            compactions(hour, std::iter::repeat_n(0, 30), always, &[]),
            [],
            "no keys yet"
        );
    }

    #[test]
    fn a_new_leader_uses_the_samples_it_took_as_a_follower() {
        let hour = periodic(seconds(3_600));
        let steady = (0..=40).map(|sample| 1 + 100 * sample);
        let got = compactions(hour, steady, |sample| sample >= 25, &[]);
        assert_eq!(got, [(25, 1_401), (35, 2_401)]);
        let got = compactions(
            AutoCompaction::Revisions { keep: 10 },
            [1, 100, 200, 300],
            |sample| sample >= 2,
            &[],
        );
        assert_eq!(got, [(2, 190), (3, 290)]);
    }
}
