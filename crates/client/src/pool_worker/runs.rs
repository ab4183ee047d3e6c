//! The table of a pool worker's runs: rules 2, 3 and 6 of pool.proto.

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
use tokio::time::{Instant, sleep_until};

use super::item::{Item, report_until_ready};
use super::monitor::RunId;
use super::tasks::Tasks;
use crate::error::Error;
use crate::worker::HandlerError;

pub(super) type Handler = Arc<dyn Fn(Item) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

pub(super) struct Runs {
    handler: Handler,
    table: BTreeMap<RunId, v1::RunReport>,
    tasks: Tasks,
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
    pub(super) fn new(handler: Handler, tasks: Tasks) -> Self {
        let (state_sender, states) = mpsc::unbounded_channel();
        Self {
            handler,
            table: BTreeMap::new(),
            tasks,
            state_sender,
            states,
            deadline: watch::Sender::new(None),
            is_deadline_handled: false,
        }
    }

    pub(super) fn set_deadline(&mut self, deadline: Instant) {
        self.deadline.send_replace(Some(deadline));
        // A renewal that comes too late must not cancel the runs that wait for a timely one.
        self.is_deadline_handled &= has_passed(Some(deadline));
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = v1::RunReport> {
        self.table.values().cloned()
    }

    pub(super) fn running(&self) -> usize {
        self.tasks.running()
    }

    /// Carries out an order, and returns the report that it needs at once.
    pub(super) fn on_order(&mut self, order: v1::RunOrder) -> Option<v1::RunReport> {
        let (id, action) = ((order.key.clone(), order.token), order.action());
        if matches!(action, Action::Stop | Action::Forget) {
            self.tasks.cancel(&id);
        }
        if action == Action::Forget {
            self.table.remove(&id);
        }
        let state = match action {
            Action::Forget | Action::Unspecified => return None,
            _ if self.table.contains_key(&id) => return None,
            // A forgotten run that is still stopping.
            _ if self.tasks.is_live(&id) => State::Started,
            Action::Stop => State::Stopped,
            Action::Run => {
                self.spawn(id.clone(), order);
                State::Started
            }
        };
        let report = v1::RunReport {
            state: state.into(),
            key: id.0.clone(),
            token: id.1,
            error: String::new(),
        };
        let stopped = (state == State::Stopped).then(|| report.clone());
        self.table.insert(id, report);
        stopped
    }

    fn spawn(&mut self, id: RunId, order: v1::RunOrder) {
        let (handler, deadline) = (Arc::clone(&self.handler), self.deadline.subscribe());
        let (states, own_id) = (self.state_sender.clone(), id.clone());
        let (is_ready, readiness) = watch::channel(false);
        let (is_cancelled, mut renewals) = (watch::Sender::new(false), deadline.clone());
        let item = Item::new(order, is_ready.clone(), is_cancelled.clone());
        let mut work = Box::pin(async move {
            if let Err(error) = handler(item).await {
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
        self.tasks.spawn(id, is_cancelled, async move {
            // Giving a late order back would put more orders ahead of the renewal.
            let _ = renewals.wait_for(|deadline| !has_passed(*deadline)).await;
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
    }

    /// Cancels all runs, waits until they have ended, and forgets them.
    pub(super) async fn clear(&mut self) -> Result<(), Error> {
        self.table.clear();
        self.tasks.stop_all().await
    }

    /// Waits for the next report to send, and enforces the deadline meanwhile. Cancel-safe.
    pub(super) async fn next_report(&mut self) -> v1::RunReport {
        loop {
            let deadline = self.deadline.borrow().filter(|_| !self.is_deadline_handled);
            let report = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    tracing::warn!(items = self.tasks.running(), "the session was not renewed in time; stopping all items");
                    self.is_deadline_handled = true;
                    self.tasks.cancel_all();
                    None
                }
                ended = self.tasks.advance() => ended.and_then(|(id, error)| self.on_ended(&id, error)),
                Some((id, state)) = self.states.recv() => self.on_state(&id, state),
            };
            if let Some(report) = report {
                return report;
            }
        }
    }

    fn on_state(&mut self, id: &RunId, state: State) -> Option<v1::RunReport> {
        let report = self.table.get_mut(id).filter(|_| self.tasks.is_working(id))?;
        // Progress is not stored, so that a new stream does not repeat it.
        if state == State::Ready {
            report.set_state(state);
        }
        Some(v1::RunReport {
            state: state.into(),
            ..report.clone()
        })
    }

    fn on_ended(&mut self, id: &RunId, error: Option<String>) -> Option<v1::RunReport> {
        let report = self.table.get_mut(id)?;
        match error {
            Some(mut error) => {
                tracing::warn!(key = report.key, error, "an item failed");
                error.truncate(error.floor_char_boundary(FAILURE_REASON_BYTES_MAX));
                (report.state, report.error) = (State::Failed.into(), error);
            }
            None => report.set_state(State::Stopped),
        }
        Some(report.clone())
    }
}
