//! Support for tests that expect a stable leader, on a machine that may stall.
//!
//! When the processes or the disk stall for as long as a follower's election timeout, the replicas are right
//! to elect another leader. [`with_stable_leader`] repeats a test in that one case. It never catches a panic:
//! every other failed assertion, a lost write for example, fails the test at once.

use std::fmt::Debug;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A machine that stalls in this many runs in a row is too busy for the test.
const RUNS_MAX: usize = 4;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Records the first leader change that a test did not expect.
#[derive(Debug, Default)]
pub struct LeaderCheck(OnceLock<String>);

impl LeaderCheck {
    /// Expects the leader (and term) `after` to equal the one `before`. A difference fails the test when it
    /// returns, not here, so that the safety checks after this call still run.
    pub fn unchanged<T: PartialEq + Debug>(&self, before: T, after: T, when: &str) {
        if before != after {
            self.0
                .get_or_init(|| format!("the leader changed from {before:?} to {after:?} {when}"));
        }
    }
}

/// Runs `test`, and repeats it if its only failure was a leader change while the machine stalled for
/// `stall_min` or longer. Each repetition is reported on standard error.
///
/// `stall_min` is a little less than the shortest election timeout of the tested replicas.
///
/// # Panics
/// If `test` panics, or if the leader changed without such a stall or in four runs in a row.
pub fn with_stable_leader(stall_min: Duration, test: impl Fn(&LeaderCheck)) {
    for run in 1.. {
        let (meter, check) = (StallMeter::start(), LeaderCheck::default());
        test(&check);
        let longest = meter.stop();
        let Some(change) = check.0.get() else {
            return;
        };
        let outcome = format!("run {run}: {change}; the machine's longest stall was {longest:?}");
        assert!(longest >= stall_min && run < RUNS_MAX, "{outcome}");
        // Unlike `eprintln!`, this bypasses the test harness, which hides the output of a test that passes.
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("a test");
        let _ = writeln!(std::io::stderr(), "repeating {name} after {outcome}");
    }
}

/// Measures the longest stall of the machine, or of the disk below the temporary directory.
struct StallMeter {
    stop: StopOnDrop,
    thread: JoinHandle<Duration>,
}

/// Ends the measuring thread, also when the test panics.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl StallMeter {
    fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let mut file = tempfile::tempfile().expect("a temporary file");
        let measure = move || {
            let mut longest = Duration::ZERO;
            while !stopped.load(Ordering::Relaxed) {
                let began = Instant::now();
                file.write_all(&[0])
                    .and_then(|()| file.sync_data())
                    .expect("a temporary file that can be written");
                std::thread::sleep(PROBE_INTERVAL);
                longest = longest.max(began.elapsed().saturating_sub(PROBE_INTERVAL));
            }
            longest
        };
        Self {
            stop: StopOnDrop(stop),
            thread: std::thread::spawn(measure),
        }
    }

    fn stop(self) -> Duration {
        drop(self.stop);
        self.thread.join().expect("the measuring thread does not panic")
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    const ALWAYS_STALLED: Duration = Duration::ZERO;
    const NEVER_STALLED: Duration = Duration::from_secs(31_536_000);

    /// Returns how many times `test` ran, and whether it finally failed. `test` receives the run number.
    fn runs(stall_min: Duration, test: impl Fn(usize, &LeaderCheck)) -> (usize, bool) {
        let runs = Cell::new(0);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            with_stable_leader(stall_min, |leader| {
                runs.set(runs.get() + 1);
                test(runs.get(), leader);
            });
        }));
        (runs.get(), outcome.is_err())
    }

    #[test]
    fn a_leader_change_is_retried_only_after_a_stall() {
        let changes_in = |first_runs: usize| {
            move |run: usize, leader: &LeaderCheck| leader.unchanged(false, run <= first_runs, "on purpose")
        };
        assert_eq!(runs(NEVER_STALLED, changes_in(0)), (1, false));
        assert_eq!(runs(NEVER_STALLED, changes_in(1)), (1, true));
        assert_eq!(runs(ALWAYS_STALLED, changes_in(2)), (3, false));
        assert_eq!(runs(ALWAYS_STALLED, changes_in(RUNS_MAX)), (RUNS_MAX, true));
    }

    #[test]
    fn a_safety_failure_is_never_retried_even_after_a_leader_change() {
        for leader_after in [1, 2] {
            let loses_a_write_once = |run: usize, leader: &LeaderCheck| {
                leader.unchanged(1, leader_after, "on purpose");
                assert!(run > 1, "a write was lost");
            };
            assert_eq!(runs(ALWAYS_STALLED, loses_a_write_once), (1, true));
        }
    }
}
