//! The table of a pool worker's runs, and the tasks of their handlers: rules 2, 3 and 6 of pool.proto.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use quorate_types::limits::FAILURE_REASON_BYTES_MAX;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::item::{Item, report_until_ready};
use crate::worker::HandlerError;

pub(super) type Handler = Arc<dyn Fn(Item) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;
/// A run's key and token.
type RunId = (String, u64);

struct Run {
    report: v1::RunReport,
    /// `None` once the run was cancelled or has ended.
    task: Option<AbortHandle>,
}

pub(super) struct Runs {
    handler: Handler,
    table: BTreeMap<RunId, Run>,
    /// A task returns its handler's error, or `None` after the deadline.
    tasks: JoinSet<Option<String>>,
    task_runs: BTreeMap<Id, RunId>,
    state_sender: mpsc::UnboundedSender<(RunId, State)>,
    states: mpsc::UnboundedReceiver<(RunId, State)>,
    /// Only a strict worker has a deadline.
    deadline: watch::Sender<Option<Instant>>,
    is_deadline_handled: bool,
}

fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| deadline <= Instant::now())
}

impl Runs {
    pub(super) fn new(handler: Handler) -> Self {
        let (state_sender, states) = mpsc::unbounded_channel();
        Self {
            handler,
            table: BTreeMap::new(),
            tasks: JoinSet::new(),
            task_runs: BTreeMap::new(),
            state_sender,
            states,
            deadline: watch::Sender::new(None),
            is_deadline_handled: false,
        }
    }

    pub(super) fn set_deadline(&mut self, deadline: Instant) {
        self.deadline.send_replace(Some(deadline));
        self.is_deadline_handled = false;
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = v1::RunReport> {
        self.table.values().map(|run| run.report.clone())
    }

    pub(super) fn running(&self) -> usize {
        self.tasks.len()
    }

    /// Carries out an order, and returns the report that it needs at once.
    pub(super) fn on_order(&mut self, order: v1::RunOrder) -> Option<v1::RunReport> {
        let (id, action) = ((order.key.clone(), order.token), order.action());
        if let Some(run) = self.table.get_mut(&id) {
            if matches!(action, Action::Stop | Action::Forget)
                && let Some(task) = run.task.take()
            {
                task.abort();
            }
            if action == Action::Forget {
                self.table.remove(&id);
            }
            return None;
        }
        let (state, task) = match action {
            Action::Run => (State::Started, Some(self.spawn(id.clone(), order))),
            Action::Stop => (State::Stopped, None),
            Action::Forget | Action::Unspecified => return None,
        };
        let report = v1::RunReport {
            state: state.into(),
            key: id.0.clone(),
            token: id.1,
            error: String::new(),
        };
        let stopped = task.is_none().then(|| report.clone());
        self.table.insert(id, Run { report, task });
        stopped
    }

    fn spawn(&mut self, id: RunId, order: v1::RunOrder) -> AbortHandle {
        let (handler, deadline) = (Arc::clone(&self.handler), self.deadline.subscribe());
        let (states, own_id) = (self.state_sender.clone(), id.clone());
        let (is_ready, readiness) = watch::channel(false);
        let mut work = Box::pin(async move {
            if let Err(error) = handler(Item::new(order, is_ready.clone())).await {
                return Some(error.to_string());
            }
            is_ready.send_replace(true);
            pending().await
        });
        // After a pause of the whole process, the handler may be woken before the deadline's timer is.
        let guarded = poll_fn(move |context| {
            let is_late = has_passed(*deadline.borrow());
            if is_late {
                Poll::Ready(None)
            } else {
                work.as_mut().poll(context)
            }
        });
        let task = self.tasks.spawn(async move {
            let reporting = async {
                report_until_ready(readiness, |state| drop(states.send((own_id.clone(), state)))).await;
                pending().await
            };
            tokio::select! {
                biased;
                ended = guarded => ended,
                never = reporting => never,
            }
        });
        self.task_runs.insert(task.id(), id);
        task
    }

    /// Cancels all runs, waits until they have ended, and forgets them.
    pub(super) async fn clear(&mut self) {
        self.tasks.shutdown().await;
        self.task_runs.clear();
        self.table.clear();
    }

    /// Waits for the next report to send, and enforces the deadline meanwhile. Cancel-safe.
    pub(super) async fn next_report(&mut self) -> v1::RunReport {
        loop {
            let deadline = self.deadline.borrow().filter(|_| !self.is_deadline_handled);
            let report = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    tracing::warn!(items = self.tasks.len(), "the session was not renewed in time; stopping all items");
                    self.is_deadline_handled = true;
                    self.table.values_mut().filter_map(|run| run.task.take()).for_each(|task| task.abort());
                    None
                }
                Some(ended) = self.tasks.join_next_with_id() => self.on_exit(ended),
                Some((id, state)) = self.states.recv() => self.on_state(&id, state),
            };
            if let Some(report) = report {
                return report;
            }
        }
    }

    fn on_state(&mut self, id: &RunId, state: State) -> Option<v1::RunReport> {
        let run = self.table.get_mut(id).filter(|run| run.task.is_some())?;
        // Progress is not stored, so that a new stream does not repeat it.
        if state == State::Ready {
            run.report.set_state(state);
        }
        Some(v1::RunReport {
            state: state.into(),
            ..run.report.clone()
        })
    }

    fn on_exit(&mut self, ended: Result<(Id, Option<String>), JoinError>) -> Option<v1::RunReport> {
        let (task, error) = ended.unwrap_or_else(|error| (error.id(), panic_message(error)));
        let run = self.table.get_mut(&self.task_runs.remove(&task)?)?;
        match run.task.take().and(error) {
            Some(mut error) => {
                tracing::warn!(key = run.report.key, error, "an item failed");
                error.truncate(error.floor_char_boundary(FAILURE_REASON_BYTES_MAX));
                (run.report.state, run.report.error) = (State::Failed.into(), error);
            }
            None => run.report.set_state(State::Stopped),
        }
        Some(run.report.clone())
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
