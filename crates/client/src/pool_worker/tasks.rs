//! The tasks of a pool worker's runs. A run has ended once its task and all its guards are gone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::io::{Write, stderr};
use std::time::Duration;
use std::{process, thread};

use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::monitor::{PoolWorkerMonitor, RunId};
use crate::error::Error;

/// Without a stop timeout, a cancelled run counts as stuck after this time.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// The time that a program has for its own exit after [`Error::StopTimeout`].
const EXIT_AFTER: Duration = Duration::from_secs(5);

struct LiveRun {
    task: AbortHandle,
    is_cancelled: watch::Sender<bool>,
    /// Set only if the handler failed before it was cancelled.
    error: Option<String>,
    /// Dropped when the run has ended.
    end_waiters: Vec<oneshot::Sender<()>>,
}

pub(super) struct Tasks {
    live: BTreeMap<RunId, LiveRun>,
    /// One for each live run: its handler, which returns its error, and then the wait for its guards.
    tasks: JoinSet<Option<String>>,
    task_runs: BTreeMap<Id, RunId>,
    /// The cancelled runs that are not stuck yet, in the order in which they will be.
    stopping: VecDeque<(Instant, RunId)>,
    stuck: BTreeSet<RunId>,
    stop_timeout: Option<Duration>,
    monitor: PoolWorkerMonitor,
}

impl Tasks {
    pub(super) fn new(stop_timeout: Option<Duration>, monitor: PoolWorkerMonitor) -> Self {
        Self {
            live: BTreeMap::new(),
            tasks: JoinSet::new(),
            task_runs: BTreeMap::new(),
            stopping: VecDeque::new(),
            stuck: BTreeSet::new(),
            stop_timeout,
            monitor,
        }
    }

    pub(super) fn running(&self) -> usize {
        self.live.len()
    }

    pub(super) fn has_stop_timeout(&self) -> bool {
        self.stop_timeout.is_some()
    }

    pub(super) fn stuck(&self) -> impl Iterator<Item = &RunId> {
        self.stuck.iter()
    }

    pub(super) fn stop_timeout_error(&self) -> Error {
        let keys = self.stuck.iter().map(|(key, _)| key.clone()).collect();
        Error::StopTimeout { keys }
    }

    /// Ends the process unless the runs end soon. That needs a thread, because a runtime that is dropped waits for them.
    pub(super) fn exit_unless_ended(&self) {
        let error = self.stop_timeout_error();
        let runs = self.live.values();
        let runs = Vec::from_iter(runs.map(|run| (run.task.clone(), run.is_cancelled.clone())));
        thread::spawn(move || {
            thread::sleep(EXIT_AFTER);
            if runs
                .iter()
                .any(|(task, guards)| !task.is_finished() || !guards.is_closed())
            {
                let _ = writeln!(stderr(), "ending the process: {error}");
                process::exit(1);
            }
        });
    }

    pub(super) fn is_live(&self, id: &RunId) -> bool {
        self.live.contains_key(id)
    }

    pub(super) fn is_working(&self, id: &RunId) -> bool {
        self.live.get(id).is_some_and(|run| !*run.is_cancelled.borrow())
    }

    pub(super) fn spawn(
        &mut self,
        id: RunId,
        is_cancelled: watch::Sender<bool>,
        work: impl Future<Output = Option<String>> + Send + 'static,
    ) {
        self.monitor.lock().running += 1;
        let task = self.tasks.spawn(work);
        self.task_runs.insert(task.id(), id.clone());
        self.live.insert(
            id,
            LiveRun {
                task,
                is_cancelled,
                error: None,
                end_waiters: Vec::new(),
            },
        );
    }

    pub(super) fn cancel(&mut self, id: &RunId) {
        if let Some(run) = self.live.get(id)
            && !run.is_cancelled.send_replace(true)
        {
            run.task.abort();
            let stuck_at = Instant::now() + self.stop_timeout.unwrap_or(STUCK_AFTER);
            self.monitor.lock().stuck_at.insert(id.clone(), stuck_at);
            self.stopping.push_back((stuck_at, id.clone()));
        }
    }

    /// Gives a working run another id.
    pub(super) fn rename(&mut self, from: &RunId, to: RunId) {
        if let Some(run) = self.live.remove(from) {
            self.task_runs.insert(run.task.id(), to.clone());
            self.live.insert(to, run);
        }
    }

    /// Cancels the runs of a key. Each of the returned channels closes when one has ended.
    pub(super) fn cancel_key(&mut self, key: &str) -> Vec<oneshot::Receiver<()>> {
        let runs = self
            .live
            .range_mut((key.to_owned(), 0)..=(key.to_owned(), u64::MAX));
        let (ids, ends): (Vec<_>, _) = runs
            .map(|(id, run)| {
                let (waiter, end) = oneshot::channel();
                run.end_waiters.push(waiter);
                (id.clone(), end)
            })
            .unzip();
        ids.iter().for_each(|id| self.cancel(id));
        ends
    }

    pub(super) fn cancel_if(&mut self, selects: impl Fn(&RunId) -> bool) {
        for id in self
            .live
            .keys()
            .filter(|id| selects(id))
            .cloned()
            .collect::<Vec<_>>()
        {
            self.cancel(&id);
        }
    }

    /// Cancels all runs, and succeeds only once they have ended. If it `gives_up`, it fails once only stuck runs remain.
    /// Cancel-safe.
    pub(super) async fn stop_all(&mut self, gives_up: bool) -> Result<(), Error> {
        self.cancel_if(|_| true);
        while !self.live.is_empty() {
            if gives_up && self.stopping.is_empty() {
                return Err(self.stop_timeout_error());
            }
            self.advance().await;
        }
        Ok(())
    }

    /// Waits for one event. If a run has ended, returns it with its handler's error. Cancel-safe.
    pub(super) async fn advance(&mut self) -> Option<(RunId, Option<String>)> {
        let next_stuck = async {
            let Some((at, (key, _))) = self.stopping.front() else {
                return pending().await;
            };
            sleep_until(*at).await;
            tracing::error!(key, "an item still runs long after it was cancelled");
        };
        let ended = tokio::select! {
            biased;
            Some(exit) = self.tasks.join_next_with_id() => self.on_exit(exit),
            () = next_stuck => {
                self.stuck.extend(self.stopping.pop_front().map(|(_, id)| id));
                None
            }
        };
        while self.stopping.front().is_some_and(|(_, id)| !self.is_live(id)) {
            self.stopping.pop_front();
        }
        ended
    }

    fn on_exit(&mut self, exit: Result<(Id, Option<String>), JoinError>) -> Option<(RunId, Option<String>)> {
        let (task, error) = exit.unwrap_or_else(|error| (error.id(), panic_message(error)));
        let id = self.task_runs.remove(&task)?;
        if self.is_working(&id) {
            self.live.get_mut(&id)?.error = error;
            self.cancel(&id);
        }
        let guards = self.live.get(&id)?.is_cancelled.clone();
        if !guards.is_closed() {
            let waiter = self.tasks.spawn(async move {
                guards.closed().await;
                None
            });
            self.task_runs.insert(waiter.id(), id);
            return None;
        }
        let mut observed = self.monitor.lock();
        observed.running -= 1;
        observed.stuck_at.remove(&id);
        self.stuck.remove(&id);
        self.live.remove(&id).map(|run| (id, run.error))
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        for run in self.live.values() {
            run.is_cancelled.send_replace(true);
        }
        // Nothing sees a run end from now on, so the monitor keeps only those that are already stuck.
        let (mut observed, now) = (self.monitor.lock(), Instant::now());
        observed.stuck_at.retain(|_, at| *at <= now);
        observed.running = observed.stuck_at.len();
    }
}

fn panic_message(error: JoinError) -> Option<String> {
    let panic = error.try_into_panic().ok()?;
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or(panic.downcast_ref::<&str>().copied());
    Some(format!("the handler panicked: {}", text.unwrap_or("no message")))
}
