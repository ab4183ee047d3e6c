//! Finds a pool worker whose runs become ready and then fail, as they do after a timeout. No I/O.
//!
//! A committed `READY` clears the failures of the worker and the item, so such a worker would never be sick. Its
//! `READY` reports are therefore withheld until a run has outlasted those that failed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A failure is *early* if the run was ready for less than this. It exceeds the common timeout of a minute.
const EARLY_FAILURE_WITHIN: Duration = Duration::from_secs(90);
/// A worker is *unstable* after this many early failures with no lasting run between them.
const EARLY_FAILURES_MAX: u32 = 3;
/// Early failures expire like a verdict, because a worker that gets no new item cannot prove itself.
const EXPIRY: Duration = Duration::from_secs(900);
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// A run's key and token.
pub(super) type RunId = (String, u64);

struct Run {
    ready_at: Instant,
    is_withheld: bool,
    has_lasted: bool,
}

#[derive(Default)]
pub(super) struct Probation {
    /// The runs that have recently become ready.
    runs: BTreeMap<RunId, Run>,
    early_failures: u32,
    failed_at: Option<Instant>,
    /// How long a run must stay ready to outlast the early failures.
    period: Duration,
    has_stable_peer: bool,
    /// When [`Self::review`] is due.
    pub(super) review_at: Option<Instant>,
}

impl Probation {
    pub(super) fn is_unstable(&self) -> bool {
        self.early_failures >= EARLY_FAILURES_MAX
    }

    /// Without a stable peer the items are the likely cause, and withholding would only slow their restarts.
    fn withholds(&self) -> bool {
        self.is_unstable() && self.has_stable_peer
    }

    /// Returns whether to commit the report now.
    pub(super) fn on_ready(&mut self, run: &RunId, now: Instant) -> bool {
        self.review_at.get_or_insert(now + REVIEW_INTERVAL);
        let new = Run {
            ready_at: now,
            is_withheld: self.withholds(),
            has_lasted: false,
        };
        !self.runs.entry(run.clone()).or_insert(new).is_withheld
    }

    pub(super) fn on_stopped(&mut self, run: &RunId) {
        self.runs.remove(run);
    }

    pub(super) fn on_failed(&mut self, run: &RunId, now: Instant) {
        if let Some(run) = self.runs.remove(run) {
            let period = (now - run.ready_at) * 3 / 2 + REVIEW_INTERVAL;
            self.period = self.period.max(period).min(EARLY_FAILURE_WITHIN);
            self.early_failures = self.early_failures.saturating_add(1);
            self.failed_at = Some(now);
        }
    }

    /// Returns the runs that were withheld until now, each with whether it is still withheld.
    pub(super) fn review(&mut self, now: Instant, has_stable_peer: bool) -> Vec<(RunId, bool)> {
        self.has_stable_peer = has_stable_peer;
        if self.failed_at.take_if(|at| now - *at >= EXPIRY).is_some() {
            (self.early_failures, self.period) = (0, Duration::ZERO);
        }
        for run in self.runs.values_mut() {
            if !run.has_lasted && now - run.ready_at >= self.period {
                (run.has_lasted, self.early_failures) = (true, 0);
            }
        }
        let (withholds, mut withheld) = (self.withholds(), Vec::new());
        self.runs.retain(|id, run| {
            if run.is_withheld {
                run.is_withheld = withholds;
                withheld.push((id.clone(), withholds));
            }
            now - run.ready_at < EARLY_FAILURE_WITHIN
        });
        self.review_at = (self.failed_at.is_some() || !self.runs.is_empty()).then(|| now + REVIEW_INTERVAL);
        withheld
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Worker {
        probation: Probation,
        now: Instant,
        has_stable_peer: bool,
    }

    fn run() -> RunId {
        ("a".to_owned(), 1)
    }

    impl Worker {
        /// A worker whose runs have failed after these numbers of seconds.
        fn after_failures(seconds: &[u32]) -> Self {
            let mut worker = Self {
                probation: Probation::default(),
                now: Instant::now(),
                has_stable_peer: true,
            };
            for seconds in seconds {
                worker.ready();
                worker.wait(*seconds);
                worker.probation.on_failed(&run(), worker.now);
                worker.wait(1);
            }
            worker
        }

        fn ready(&mut self) -> bool {
            self.probation.on_ready(&run(), self.now)
        }

        /// Returns the second in which a withheld report was released.
        fn wait(&mut self, seconds: u32) -> Option<u32> {
            let mut released = None;
            for second in 1..=seconds {
                self.now += REVIEW_INTERVAL;
                if self.probation.review_at.is_some()
                    && self.probation.review(self.now, self.has_stable_peer) == [(run(), false)]
                {
                    released = Some(second);
                }
            }
            released
        }
    }

    #[test]
    fn a_report_is_withheld_until_its_run_outlasts_the_early_failures() {
        let cases: [(&[u32], Option<u32>); 8] = [
            (&[], None),
            (&[4, 4], None),
            (&[4, 4, 4], Some(7)),
            (&[0, 0, 0], Some(1)),
            (&[1, 20, 2, 8], Some(31)),
            (&[80, 80, 80], Some(90)),
            (&[100, 100, 100], None),
            (&[4, 4, 100, 4], None),
        ];
        for (failures, released) in cases {
            let mut worker = Worker::after_failures(failures);
            assert_eq!(worker.ready(), released.is_none(), "{failures:?}");
            assert_eq!(worker.ready(), released.is_none(), "repeated: {failures:?}");
            assert_eq!(worker.wait(900), released, "{failures:?}");
            assert!(worker.probation.review_at.is_none(), "{failures:?}");
        }
    }

    #[test]
    fn nothing_is_withheld_once_all_workers_fail() {
        let mut worker = Worker::after_failures(&[30; 3]);
        assert!(!worker.ready());
        worker.has_stable_peer = false;
        assert_eq!(worker.wait(5), Some(1));
        worker.probation.on_failed(&run(), worker.now);
        assert!(worker.ready() && worker.probation.is_unstable());
    }

    #[test]
    fn a_stopped_run_proves_nothing_but_failures_expire() {
        let mut worker = Worker::after_failures(&[4; 3]);
        assert!(!worker.ready());
        worker.probation.on_stopped(&run());
        assert_eq!(worker.wait(100), None);
        assert!(worker.probation.is_unstable());
        worker.wait(800);
        assert!(worker.ready());
    }
}
