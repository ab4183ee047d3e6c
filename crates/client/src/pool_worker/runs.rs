//! The table of a pool worker's runs: rules 2, 3, 6 and 9 of pool.proto.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use prost::Message;
use quorate_api::v1::copy_order::Action as CopyAction;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use quorate_api::{digest_of_runs, v1};
use quorate_types::limits::FAILURE_REASON_BYTES_MAX;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::copy::{CopyHandler, ItemCopy, run_copy};
use super::deadline::{RunDeadline, has_passed, run_until};
use super::item::{Item, report_until_ready};
use super::mailbox::{Mailbox, Mailboxes};
use super::monitor::RunId;
use super::ramp::Ramp;
use super::tasks::Tasks;
use crate::error::Error;
use crate::worker::HandlerError;

type ItemHandler = Arc<dyn Fn(Item) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

#[derive(Clone)]
pub(super) enum Handler {
    Items(ItemHandler),
    Copies(CopyHandler),
}

impl Handler {
    pub(super) fn of_items<F, R>(handler: F) -> Self
    where
        F: Fn(Item) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Self::Items(Arc::new(move |item| handler(item).boxed()))
    }

    pub(super) fn of_copies<F, R>(handler: F) -> Self
    where
        F: Fn(ItemCopy) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Self::Copies(Arc::new(move |copy| handler(copy).boxed()))
    }
}

pub(super) struct Runs {
    handler: Handler,
    table: BTreeMap<RunId, v1::RunReport>,
    /// The live copies. Each gets its token through its channel.
    copies: BTreeMap<RunId, oneshot::Sender<Mailbox>>,
    mailboxes: Mailboxes,
    tasks: Tasks,
    state_sender: mpsc::UnboundedSender<(RunId, State)>,
    states: mpsc::UnboundedReceiver<(RunId, State)>,
    /// `None` if the worker allows an overlap.
    deadline: watch::Sender<Option<Instant>>,
    is_deadline_handled: bool,
    pub(super) ramp: Ramp,
}

impl Runs {
    pub(super) fn new(handler: Handler, tasks: Tasks) -> Self {
        let (state_sender, states) = mpsc::unbounded_channel();
        Self {
            handler,
            table: BTreeMap::new(),
            copies: BTreeMap::new(),
            mailboxes: Mailboxes::default(),
            tasks,
            state_sender,
            states,
            deadline: watch::Sender::new(None),
            is_deadline_handled: false,
            ramp: Ramp::default(),
        }
    }

    pub(super) fn set_deadline(&mut self, deadline: Instant) {
        // A thread may have stopped at the former deadline, so its run must not go on.
        if has_passed(self.deadline.send_replace(Some(deadline))) && !self.is_deadline_handled {
            self.expire();
        }
        // A renewal that comes too late must not cancel the runs that wait for a timely one.
        self.is_deadline_handled &= has_passed(Some(deadline));
    }

    fn expire(&mut self) {
        let items = self.tasks.running();
        tracing::warn!(items, "the session was not renewed in time; stopping all items");
        self.is_deadline_handled = true;
        self.ramp.on_missed_deadline(items);
        self.tasks.cancel_if(|id| !self.copies.contains_key(id));
    }

    /// The reports for a new stream. One stands for all ready runs if they have the leader's `digest`.
    pub(super) fn reports(&self, digest: Option<u64>) -> impl Iterator<Item = v1::RunReport> {
        let ready = self.table.iter().filter(|(_, run)| run.state() == State::Ready);
        let confirmed = digest.filter(|digest| *digest == digest_of_runs(ready.map(|(id, _)| id)));
        let confirmation = confirmed.map(|token| v1::RunReport {
            state: State::Ready.into(),
            token,
            ..Default::default()
        });
        let others = self
            .table
            .values()
            .filter(move |run| confirmed.is_none() || run.state() != State::Ready);
        confirmation.into_iter().chain(others.cloned())
    }

    pub(super) fn mailboxes(&self) -> &Mailboxes {
        &self.mailboxes
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Carries out an order, and returns the report that it needs at once.
    pub(super) fn on_order(&mut self, order: v1::RunOrder) -> Option<v1::RunReport> {
        let (id, action) = (
            (order.key.clone(), order.token),
            Action::try_from(order.action).ok()?,
        );
        if matches!(action, Action::Stop | Action::Forget) {
            self.tasks.cancel(&id);
        }
        if action == Action::Forget {
            self.table.remove(&id);
            self.mailboxes.close(&id);
        }
        let state = match action {
            Action::Forget => return None,
            Action::SetValue => {
                self.mailboxes.set_value(&id, order.value);
                return None;
            }
            _ if self.table.contains_key(&id) => return None,
            // A forgotten run that is still stopping.
            _ if self.tasks.is_live(&id) => State::Started,
            Action::Stop => State::Stopped,
            Action::Run | Action::Unspecified => {
                self.start(&id, order)?;
                State::Started
            }
        };
        let report = v1::RunReport {
            state: state.into(),
            key: id.0.clone(),
            token: id.1,
            ..Default::default()
        };
        let stopped = (state == State::Stopped).then(|| report.clone());
        self.table.insert(id, report);
        stopped
    }

    /// Returns `None` for an order that this worker does not know.
    fn start(&mut self, id: &RunId, mut order: v1::RunOrder) -> Option<()> {
        let is_plain = order.action() == Action::Run;
        let handler = match self.handler.clone() {
            Handler::Items(handler) => return is_plain.then(|| self.spawn(handler, id.clone(), order)),
            Handler::Copies(handler) => handler,
        };
        let (mut action, mut copy) = (CopyAction::Promote, id.clone());
        if !is_plain {
            let inner = v1::CopyOrder::decode(&order.payload[..]).ok()?;
            (action, copy.1, order.payload) = (inner.action(), inner.copy, inner.payload);
        }
        match action {
            CopyAction::Unspecified => return None,
            CopyAction::Prepare => {
                let (promoter, promotion) = oneshot::channel();
                self.copies.insert(id.clone(), promoter);
                self.spawn_copy(handler, order, promotion);
            }
            CopyAction::Promote if self.promote(&copy, id, &order.value) => {}
            CopyAction::Promote => {
                // The token is sent first, or the task could report the run as ready when it is only prepared.
                let (promoter, promotion) = oneshot::channel();
                let _ = promoter.send(self.mailboxes.open(id.clone(), order.value.clone()));
                self.spawn_copy(handler, order, promotion);
            }
        }
        Some(())
    }

    /// Returns whether the copy still worked, and has become the run.
    fn promote(&mut self, copy: &RunId, run: &RunId, value: &[u8]) -> bool {
        let mailbox = self.mailboxes.open(run.clone(), value.to_vec());
        let is_promoted = self.tasks.is_working(copy)
            && self
                .copies
                .remove(copy)
                .is_some_and(|promoter| promoter.send(mailbox).is_ok());
        if is_promoted {
            self.table.remove(copy);
            self.tasks.rename(copy, run.clone());
        }
        is_promoted
    }

    fn spawn_copy(
        &mut self,
        handler: CopyHandler,
        order: v1::RunOrder,
        promotion: oneshot::Receiver<Mailbox>,
    ) {
        let (id, older) = (
            (order.key.clone(), order.token),
            self.tasks.cancel_key(&order.key),
        );
        let (key, states) = (order.key.clone(), self.state_sender.clone());
        let report = move |token, state| drop(states.send(((key.clone(), token), state)));
        let (is_cancelled, deadline) = (watch::Sender::new(false), self.deadline.subscribe());
        self.tasks.spawn(id, is_cancelled.clone(), async move {
            join_all(older).await;
            if *is_cancelled.borrow() {
                return None;
            }
            run_copy(handler, order, promotion, is_cancelled, deadline, report).await
        });
    }

    fn spawn(&mut self, handler: ItemHandler, id: RunId, mut order: v1::RunOrder) {
        let deadline = RunDeadline::default();
        deadline.apply(self.deadline.subscribe());
        let (states, own_id) = (self.state_sender.clone(), id.clone());
        let (is_ready, readiness) = watch::channel(false);
        let (is_cancelled, mut renewals) = (watch::Sender::new(false), self.deadline.subscribe());
        let mailbox = self.mailboxes.open(id.clone(), std::mem::take(&mut order.value));
        let item = Item::new(
            order,
            mailbox,
            is_ready.clone(),
            is_cancelled.clone(),
            deadline.clone(),
        );
        let guarded = run_until(deadline, async move {
            if let Err(error) = handler(item).await {
                return error.to_string();
            }
            is_ready.send_replace(true);
            pending().await
        });
        let admission = self.ramp.admit();
        self.tasks.spawn(id, is_cancelled, async move {
            let _place = admission.await;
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

    /// Cancels all runs, and waits until they have ended. Only a stop timeout limits the wait. Returns the reports
    /// that carry a handler's last report.
    pub(super) async fn stop_all(&mut self) -> Result<Vec<v1::RunReport>, Error> {
        self.tasks.stop_all(self.tasks.has_stop_timeout()).await?;
        let stopped = self.table.iter_mut().filter_map(|(id, report)| {
            let last = self.mailboxes.close(id)?;
            report.set_state(State::Stopped);
            report.item_report = Some(last);
            Some(report.clone())
        });
        let stopped = stopped.collect();
        // A new stream repeats only these, because `close` releases the others.
        self.table.retain(|_, report| report.item_report.is_some());
        Ok(stopped)
    }

    /// Cancels and forgets all runs, whose items may have new owners. It fails once only stuck runs remain.
    pub(super) async fn clear_lost(&mut self) -> Result<(), Error> {
        self.table.clear();
        self.copies.clear();
        self.mailboxes.close_all();
        self.tasks.stop_all(true).await
    }

    /// Waits for the next report to send, and enforces the deadline meanwhile. Fails if a run that the cluster has
    /// forgotten is stuck, because its item may have a new owner. Cancel-safe.
    pub(super) async fn next_report(&mut self) -> Result<v1::RunReport, Error> {
        loop {
            let is_lost = |id: &RunId| !self.table.contains_key(id) && !self.copies.contains_key(id);
            if self.tasks.stuck().any(is_lost) {
                return Err(self.tasks.stop_timeout_error());
            }
            let deadline = self.deadline.borrow().filter(|_| !self.is_deadline_handled);
            let report = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.expire();
                    None
                }
                ended = self.tasks.advance() => ended.and_then(|(id, error)| self.on_ended(&id, error)),
                Some((id, state)) = self.states.recv() => self.on_state(&id, state),
            };
            if let Some(report) = report {
                return Ok(report);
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
        self.copies.remove(id);
        let last = self.mailboxes.close(id);
        let report = self.table.get_mut(id)?;
        report.item_report = last;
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
