//! Tracks the closure of a transaction while it runs.
//!
//! Closures are timed by the system's clock, because a test's paused Tokio clock stands still while one runs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, SetOnce};

pub(crate) const BUDGET_DEFAULT: Duration = Duration::from_secs(10);
/// As good as no budget, and safe to add to an instant.
pub(crate) const BUDGET_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// A shorter run is not named as the cause of another call's wait.
const SLOW_FROM: Duration = Duration::from_millis(1);
const SLOW_RUNS_MAX: usize = 256;

/// The call or leader task that runs a transaction.
pub(crate) struct Origin {
    /// The path of the gRPC method, or the name of the task.
    pub(crate) method: String,
    /// Is set to the budget when one of its closures is stuck.
    pub(crate) stuck: SetOnce<Duration>,
}

impl Origin {
    pub(crate) fn new(method: &str) -> Arc<Self> {
        Arc::new(Self {
            method: method.to_owned(),
            stuck: SetOnce::new(),
        })
    }
}

/// One run of a closure.
pub(crate) struct ClosureRun {
    pub(crate) origin: Arc<Origin>,
    pub(crate) budget: Option<Duration>,
    pub(crate) started: Instant,
}

impl ClosureRun {
    /// Returns the budget if it is used up.
    pub(crate) fn exceeded_budget(&self) -> Option<Duration> {
        self.budget.filter(|budget| self.started.elapsed() > *budget)
    }
}

/// After this long, a closure counts as stuck. Without a budget, that causes only a warning.
pub(crate) fn stuck_after(budget: Option<Duration>) -> Duration {
    2 * budget.unwrap_or(BUDGET_DEFAULT)
}

#[derive(Default)]
pub(crate) struct Closures {
    state: Mutex<State>,
    pub(crate) started: Notify,
}

#[derive(Default)]
struct State {
    running: Option<Arc<ClosureRun>>,
    /// The total time of the closures that have returned.
    finished: Duration,
    /// The latest slow runs with their durations, the oldest first.
    slow: VecDeque<(Arc<ClosureRun>, Duration)>,
}

impl Closures {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// `closure` must not unwind. Only one runs at a time.
    pub(crate) fn track<T>(&self, run: &Arc<ClosureRun>, closure: impl FnOnce() -> T) -> T {
        self.state().running = Some(Arc::clone(run));
        self.started.notify_one();
        let result = closure();
        let mut state = self.state();
        state.running = None;
        let took = run.started.elapsed();
        state.finished += took;
        if took >= SLOW_FROM {
            if state.slow.len() == SLOW_RUNS_MAX {
                state.slow.pop_front();
            }
            state.slow.push_back((Arc::clone(run), took));
        }
        result
    }

    /// The origin of the longest slow run that has ended after `time`, or still runs.
    pub(crate) fn slowest_since(&self, time: Instant) -> Option<Arc<Origin>> {
        let state = self.state();
        let ended = state.slow.iter().rev().map(|(run, took)| (run, *took));
        let ended = ended.take_while(|(run, took)| run.started + *took > time);
        let running = state.running.iter().map(|run| (run, run.started.elapsed()));
        let slow = ended.chain(running).filter(|(_, took)| *took >= SLOW_FROM);
        slow.max_by_key(|(_, took)| *took)
            .map(|(run, _)| Arc::clone(&run.origin))
    }

    pub(crate) fn running(&self) -> Option<Arc<ClosureRun>> {
        self.state().running.clone()
    }

    /// The time in all closures so far, including the one that runs now.
    pub(crate) fn total_time(&self) -> Duration {
        let state = self.state();
        state.finished
            + state
                .running
                .as_ref()
                .map_or(Duration::ZERO, |run| run.started.elapsed())
    }
}
