//! The orders that one pool worker has yet to get, and its reports that have yet to be committed. No I/O.
//!
//! An order is built from the current state just before it is sent. So no `RUN` follows the `FORGET` of its token.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_api::v1::copy_order::Action as CopyAction;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::run_report::State;
use quorate_api::{digest_of_runs, v1};
use quorate_coordinator::{
    PoolView, RunReport, Session, WorkCopy, WorkItemId, WorkReport, WorkStatus, WorkerId, WorkerUpdate,
};
use quorate_types::limits::{FAILURE_REASON_BYTES_MAX, REPORTS_PER_MESSAGE_MAX};

use super::order_window::OrderWindow;
use super::pending_updates::Update;

/// A run's key and token.
type RunId = (String, u64);

/// More ended runs than this are forgotten even while the window is closed, which bounds their memory.
const ENDED_MAX: usize = 16_384;
/// A `kept_alive` waits behind a batch, and so do the other streams of this thread.
const BATCH_ORDERS_MAX: usize = 128;
const BATCH_BYTES: usize = 64 << 10;

pub(super) struct PoolOrders {
    pub(super) window: OrderWindow,
    pub(super) session: Session,
    changed: BTreeSet<WorkItemId>,
    takes_values: bool,
    /// The items whose values the worker may lack.
    changed_values: BTreeSet<WorkItemId>,
    /// The items that are ready by the state, but that the worker has not reported on this stream.
    unconfirmed: BTreeSet<WorkItemId>,
    /// Whether a report has arrived since the last keepalive.
    is_reporting: bool,
    ended: Vec<RunId>,
    reports: BTreeMap<RunId, WorkReport>,
    sent_since_commit: usize,
    pub(super) may_be_drained: bool,
    /// Whether the state has the worker as disconnected.
    pub(super) must_reconnect: bool,
    /// The entry that a worker which prepares has for each item. The state drops its copies, and the runs that their
    /// standbys take over, without a `STOP`.
    entries: BTreeMap<WorkItemId, RunId>,
    /// The copies that the worker has not reported on this stream.
    unconfirmed_copies: BTreeSet<WorkItemId>,
    /// Kept until the first report.
    offer: Option<Offer>,
}

/// The ready runs and copies that the worker may confirm with one report.
struct Offer {
    digest: u64,
    runs: Vec<(WorkItemId, RunId)>,
}

impl PoolOrders {
    pub(super) fn new(pool: &PoolView, session: Session) -> Self {
        let unconfirmed = pool.ready_runs(&session).map(|(work, _)| work).collect();
        Self {
            window: OrderWindow::default(),
            must_reconnect: false,
            entries: BTreeMap::new(),
            unconfirmed_copies: pool.copies(session.worker_or_session_id()).collect(),
            session,
            changed: BTreeSet::new(),
            takes_values: false,
            changed_values: BTreeSet::new(),
            unconfirmed,
            is_reporting: true,
            ended: Vec::new(),
            reports: BTreeMap::new(),
            sent_since_commit: 0,
            may_be_drained: false,
            offer: None,
        }
    }

    pub(super) fn with_window(self, window: OrderWindow) -> Self {
        Self { window, ..self }
    }

    pub(super) fn with_values(self, takes_values: bool) -> Self {
        Self { takes_values, ..self }
    }

    /// The runs and copies that are ready by the state, each with its token.
    fn ready_entries(&self, pool: &PoolView) -> BTreeSet<(WorkItemId, u64)> {
        let copies = pool.ready_copies(self.session.worker_or_session_id());
        pool.ready_runs(&self.session).chain(copies).collect()
    }

    /// The order with the digest of what the worker has ready, unless that is nothing.
    pub(super) fn offer_digest(&mut self, pool: &PoolView) -> Option<v1::RunOrder> {
        let ready = self.ready_entries(pool).into_iter();
        let runs =
            Vec::from_iter(ready.filter_map(|(work, token)| Some((work, (pool.key_of(work)?, token)))));
        if runs.is_empty() {
            return None;
        }
        let digest = digest_of_runs(runs.iter().map(|(_, run)| run));
        self.offer = Some(Offer { digest, runs });
        Some(order(Action::Forget, String::new(), digest))
    }

    /// Handles a report that confirms the offered digest. Returns false for any other.
    pub(super) fn take_confirmation(&mut self, pool: &PoolView, report: &v1::RunReport) -> bool {
        let is_confirmation = report.key.is_empty() && report.state() == State::Ready;
        let Some(offer) = self
            .offer
            .take()
            .filter(|offer| is_confirmation && offer.digest == report.token)
        else {
            return false;
        };
        self.is_reporting = true;
        // The state may have dropped an entry of a worker that prepares since the offer, without a `STOP`.
        let ready = self.session.worker.prepares().then(|| self.ready_entries(pool));
        for (work, (key, token)) in offer.runs {
            if ready
                .as_ref()
                .is_some_and(|ready| !ready.contains(&(work, token)))
            {
                self.on_report(
                    pool,
                    v1::RunReport {
                        key,
                        token,
                        ..report.clone()
                    },
                );
            } else {
                self.confirm(work, &(key, token));
            }
        }
        true
    }

    /// Records that the worker has a current run or copy.
    fn confirm(&mut self, work: WorkItemId, run: &RunId) {
        self.unconfirmed.remove(&work);
        self.unconfirmed_copies.remove(&work);
        self.set_entry(work, Some(run));
    }

    pub(super) fn on_update(&mut self, pool: &PoolView, update: Update) {
        self.may_be_drained = true;
        let id = self.session.worker_or_session_id();
        self.must_reconnect = pool.worker(id).is_some_and(|worker| worker.disconnected);
        if update.full_state {
            let is_preparing = |work: &WorkItemId| copy_of(pool, id, *work).is_some_and(|copy| !copy.ready);
            self.changed.extend(pool.copies(id).filter(is_preparing));
            self.changed.extend(self.entries.keys());
            let all = pool.assignments(self.session.worker_or_session_id());
            let pending = all.filter(|assignment| assignment.is_pending(self.session.epoch));
            self.changed.extend(pending.map(|assignment| assignment.work));
            if self.takes_values {
                let all = pool.assignments(id).map(|assignment| assignment.work);
                self.changed_values
                    .extend(all.filter(|work| pool.has_had_value(*work)));
            }
        }
        for change in update.changes {
            match change {
                WorkerUpdate::Assignment(work) => _ = self.changed.insert(work),
                WorkerUpdate::Value(work) if self.takes_values => _ = self.changed_values.insert(work),
                _ => {}
            }
        }
    }

    /// Stops the runs that the worker evidently does not have, so that they restart with a new token. A restore or a
    /// recovery can bring back a run that has long ended.
    pub(super) fn on_keepalive(&mut self) {
        if !std::mem::take(&mut self.is_reporting) {
            self.changed.extend(&self.unconfirmed);
            self.changed.append(&mut self.unconfirmed_copies);
        }
    }

    /// Queues a report. Returns the work item if the report is one of progress, which needs no commit.
    pub(super) fn on_report(&mut self, pool: &PoolView, report: v1::RunReport) -> Option<WorkItemId> {
        self.is_reporting = true;
        let (state, run) = (report.state(), (report.key, report.token));
        let error = report.error;
        let Some((work, is_ready, generation)) = self.find(pool, &run) else {
            self.forget(pool, run);
            return None;
        };
        self.confirm(work, &run);
        let status = match state {
            State::Unspecified | State::Started => return None,
            State::Loading => return Some(work),
            State::Ready if is_ready || self.reports.contains_key(&run) => return None,
            State::Ready => WorkStatus::Held { generation },
            State::Stopped => WorkStatus::Released,
            State::Failed => {
                let why = &error[..error.floor_char_boundary(FAILURE_REASON_BYTES_MAX)];
                WorkStatus::Failed { why: why.to_owned() }
            }
        };
        self.reports.insert(run, WorkReport { work, status });
        None
    }

    /// Whether the report tells of a stop that this leader has not ordered.
    pub(super) fn is_unordered_stop(&self, pool: &PoolView, report: &v1::RunReport) -> bool {
        let run = || pool.assignment(self.session.worker_or_session_id(), pool.work_of(&report.key)?);
        report.state() == State::Stopped && run().is_some_and(|run| !run.release)
    }

    /// The item of a current run or copy, whether that is ready by the state, and its generation.
    fn find(&self, pool: &PoolView, (key, token): &RunId) -> Option<(WorkItemId, bool, u32)> {
        let (work, id) = (pool.work_of(key)?, self.session.worker_or_session_id());
        if pool.token(&self.session, work) == Some(*token) {
            let run = pool.assignment(id, work)?;
            return Some((work, run.is_held(self.session.epoch), run.generation));
        }
        let copy = copy_of(pool, id, work).filter(|copy| copy.id == *token)?;
        Some((work, copy.ready, 0))
    }

    fn forget(&mut self, pool: &PoolView, run: RunId) {
        let is_promoted = |work: &WorkItemId| {
            pool.work_state(*work)
                .is_some_and(|item| item.promoted == Some(run.1))
        };
        match pool.work_of(&run.0).filter(is_promoted) {
            // A `FORGET` ahead of the promotion would throw the copy away. It follows when the entry is replaced.
            Some(work) if self.entries.get(&work).is_none_or(|entry| entry.1 <= run.1) => {
                self.set_entry(work, Some(&run));
                self.changed.insert(work);
            }
            _ => self.ended.push(run),
        }
    }

    /// Has the worker forget its previous entry for the item.
    fn set_entry(&mut self, work: WorkItemId, new: Option<&RunId>) {
        if self.session.worker.prepares() && self.entries.get(&work) != new {
            self.ended.extend(self.entries.remove(&work));
            self.entries.extend(new.map(|new| (work, new.clone())));
        }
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
        self.may_send() && (self.has_queued() || self.may_be_drained)
    }

    fn has_queued(&self) -> bool {
        !self.changed.is_empty() || !self.changed_values.is_empty() || !self.ended.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.has_orders() && self.reports.is_empty() && !self.must_reconnect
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
            let order = self.order_for(pool, work);
            self.set_entry(
                work,
                order
                    .as_ref()
                    .map(|order| (order.key.clone(), order.token))
                    .as_ref(),
            );
            return order.map(ResponseKind::Order);
        }
        if let Some(work) = self.changed_values.pop_first() {
            return self.value_order(pool, work).map(ResponseKind::Order);
        }
        self.may_be_drained = false;
        (pool.items_to_drain(self.session.worker_or_session_id()) == Some(0))
            .then_some(ResponseKind::Drained(v1::PoolSessionDrained {}))
    }

    /// Like [`Self::next`], with as many orders as are queued.
    pub(super) fn next_batch(&mut self, pool: &PoolView) -> Option<ResponseKind> {
        if !self.has_queued() {
            return self.next(pool);
        }
        let (mut orders, mut bytes) = (Vec::new(), 0);
        for _ in 0..BATCH_ORDERS_MAX {
            if let Some(ResponseKind::Order(order)) = self.next(pool) {
                bytes += order.encoded_len();
                orders.push(order);
            }
            if !self.has_queued() || bytes >= BATCH_BYTES {
                break;
            }
        }
        (!orders.is_empty()).then_some(ResponseKind::Orders(v1::RunOrders { orders }))
    }

    fn order_for(&mut self, pool: &PoolView, work: WorkItemId) -> Option<v1::RunOrder> {
        let id = self.session.worker_or_session_id();
        let run = pool.assignment(id, work);
        if !run.is_some_and(|run| run.is_held(self.session.epoch)) {
            self.unconfirmed.remove(&work);
        }
        let (key, item) = (pool.key_of(work)?, pool.work_state(work)?);
        let (token, about_copy) = match run {
            Some(_) => (
                pool.token(&self.session, work)?,
                item.promoted.map(|copy| (CopyAction::Promote, copy)),
            ),
            None => (item.copy_on(id)?.id, Some((CopyAction::Prepare, 0))),
        };
        if run.is_some_and(|run| run.release) || self.unconfirmed.contains(&work) {
            return Some(order(Action::Stop, key, token));
        }
        let (payload, weight) = (pool.item(&key)?.payload.into(), item.weight);
        // A worker that does not prepare can inherit a promoted run from an earlier session.
        let (action, payload) = match about_copy.filter(|_| self.session.worker.prepares()) {
            Some((action, copy)) => {
                let inner = v1::CopyOrder {
                    action: action.into(),
                    payload,
                    copy,
                };
                (Action::Unspecified, inner.encode_to_vec())
            }
            None => (Action::Run, payload),
        };
        let has_value = self.takes_values && run.is_some();
        Some(v1::RunOrder {
            payload,
            weight,
            value: if has_value {
                pool.item_value(work).into()
            } else {
                Vec::new()
            },
            ..order(action, key, token)
        })
    }

    /// A former owner gets no value: it may be that of a new item with the same key.
    fn value_order(&self, pool: &PoolView, work: WorkItemId) -> Option<v1::RunOrder> {
        let token = pool.token(&self.session, work)?;
        if pool.owner_token(work) != Some(token) {
            return None;
        }
        Some(v1::RunOrder {
            value: pool.item_value(work).into(),
            ..order(Action::SetValue, pool.key_of(work)?, token)
        })
    }
}

fn copy_of(pool: &PoolView, worker: WorkerId, work: WorkItemId) -> Option<WorkCopy> {
    pool.work_state(work)?.copy_on(worker)
}

fn order(action: Action, key: String, token: u64) -> v1::RunOrder {
    v1::RunOrder {
        action: action.into(),
        key,
        token,
        ..Default::default()
    }
}
