//! The orders that one pool worker has yet to get, and its reports that have yet to be committed. No I/O.
//!
//! An order is built from the current state just before it is sent. So no `RUN` follows the `FORGET` of its token.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::v1;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use quorate_coordinator::{PoolView, RunReport, Session, WorkItemId, WorkReport, WorkStatus, WorkerUpdate};
use quorate_types::limits::{FAILURE_REASON_BYTES_MAX, REPORTS_PER_MESSAGE_MAX};

use super::order_window::OrderWindow;
use super::pending_updates::Update;

/// A run's key and token.
type RunId = (String, u64);

/// More ended runs than this are forgotten even while the window is closed, which bounds their memory.
const ENDED_MAX: usize = 16_384;

pub(super) struct PoolOrders {
    pub(super) window: OrderWindow,
    pub(super) session: Session,
    changed: BTreeSet<WorkItemId>,
    /// The items that are ready by the state, but that the worker has not reported on this stream.
    unconfirmed: BTreeSet<WorkItemId>,
    /// Whether a report has arrived since the last keepalive.
    is_reporting: bool,
    ended: Vec<RunId>,
    reports: BTreeMap<RunId, WorkReport>,
    sent_since_commit: usize,
    pub(super) may_be_drained: bool,
}

impl PoolOrders {
    pub(super) fn new(pool: &PoolView, session: Session) -> Self {
        let all = pool.assignments(session.worker_or_session_id());
        let unconfirmed = all
            .filter(|assignment| assignment.is_held(session.epoch))
            .map(|held| held.work)
            .collect();
        Self {
            window: OrderWindow::default(),
            session,
            changed: BTreeSet::new(),
            unconfirmed,
            is_reporting: true,
            ended: Vec::new(),
            reports: BTreeMap::new(),
            sent_since_commit: 0,
            may_be_drained: false,
        }
    }

    pub(super) fn with_window(self, window: OrderWindow) -> Self {
        Self { window, ..self }
    }

    pub(super) fn on_update(&mut self, pool: &PoolView, update: Update) {
        self.may_be_drained = true;
        if update.full_state {
            let all = pool.assignments(self.session.worker_or_session_id());
            let pending = all.filter(|assignment| assignment.is_pending(self.session.epoch));
            self.changed.extend(pending.map(|assignment| assignment.work));
        }
        for change in update.changes {
            if let WorkerUpdate::Assignment(work) = change {
                self.changed.insert(work);
            }
        }
    }

    /// Stops the runs that the worker evidently does not have, so that they restart with a new token. A restore or a
    /// recovery can bring back a run that has long ended.
    pub(super) fn on_keepalive(&mut self) {
        if !std::mem::take(&mut self.is_reporting) {
            self.changed.extend(&self.unconfirmed);
        }
    }

    /// Queues a report. Returns the work item if the report is one of progress, which needs no commit.
    pub(super) fn on_report(&mut self, pool: &PoolView, report: v1::RunReport) -> Option<WorkItemId> {
        self.is_reporting = true;
        let (state, run) = (report.state(), (report.key, report.token));
        let error = report.error;
        let Some(work) = pool
            .work_of(&run.0)
            .filter(|work| pool.token(&self.session, *work) == Some(run.1))
        else {
            self.ended.push(run);
            return None;
        };
        self.unconfirmed.remove(&work);
        let assignment = pool.assignment(self.session.worker_or_session_id(), work)?;
        let status = match state {
            State::Unspecified | State::Started => return None,
            State::Loading => return Some(work),
            State::Ready if assignment.is_held(self.session.epoch) || self.reports.contains_key(&run) => {
                return None;
            }
            State::Ready => WorkStatus::Held {
                generation: assignment.generation,
            },
            State::Stopped => WorkStatus::Released,
            State::Failed => {
                let why = &error[..error.floor_char_boundary(FAILURE_REASON_BYTES_MAX)];
                WorkStatus::Failed { why: why.to_owned() }
            }
        };
        self.reports.insert(run, WorkReport { work, status });
        None
    }

    /// Whether to read no more reports for now. The other queues are bounded by the worker's items.
    pub(super) fn is_full(&self) -> bool {
        // Only reading can open the window.
        self.ended.len() > REPORTS_PER_MESSAGE_MAX && self.may_send()
    }

    fn may_send(&self) -> bool {
        self.window.is_open() || self.ended.len() > ENDED_MAX
    }

    fn has_orders(&self) -> bool {
        self.may_send() && (!self.changed.is_empty() || !self.ended.is_empty() || self.may_be_drained)
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.has_orders() && self.reports.is_empty()
    }

    /// The next batch, if a commit is due. The caller must commit it before it asks for another order.
    pub(super) fn take_reports(&mut self) -> Option<Vec<RunReport>> {
        if self.reports.is_empty() || (self.has_orders() && self.sent_since_commit < REPORTS_PER_MESSAGE_MAX)
        {
            return None;
        }
        self.sent_since_commit = 0;
        let mut batch = Vec::new();
        while batch.len() < REPORTS_PER_MESSAGE_MAX
            && let Some(((key, token), report)) = self.reports.pop_first()
        {
            if !matches!(report.status, WorkStatus::Held { .. }) {
                self.ended.push((key, token));
            }
            batch.push(RunReport { token, report });
        }
        Some(batch)
    }

    /// Takes one entry from the queues. Returns `None` if that entry needs no message.
    pub(super) fn next(&mut self, pool: &PoolView) -> Option<ResponseKind> {
        if !self.may_send() {
            return None;
        }
        self.sent_since_commit += 1;
        if let Some((key, token)) = self.ended.pop() {
            return Some(ResponseKind::Order(order(Action::Forget, key, token)));
        }
        if let Some(work) = self.changed.pop_first() {
            return self.order_for(pool, work).map(ResponseKind::Order);
        }
        self.may_be_drained = false;
        let worker = pool.worker(self.session.worker_or_session_id())?;
        (worker.draining && worker.loads.is_empty())
            .then_some(ResponseKind::Drained(v1::PoolSessionDrained {}))
    }

    fn order_for(&self, pool: &PoolView, work: WorkItemId) -> Option<v1::RunOrder> {
        let (key, token) = (pool.key_of(work)?, pool.token(&self.session, work)?);
        if pool
            .assignment(self.session.worker_or_session_id(), work)?
            .release
            || self.unconfirmed.contains(&work)
        {
            return Some(order(Action::Stop, key, token));
        }
        let (payload, weight) = (pool.item(&key)?.payload.into(), pool.work_state(work)?.weight);
        Some(v1::RunOrder {
            payload,
            weight,
            ..order(Action::Run, key, token)
        })
    }
}

fn order(action: Action, key: String, token: u64) -> v1::RunOrder {
    v1::RunOrder {
        action: action.into(),
        key,
        token,
        ..Default::default()
    }
}
