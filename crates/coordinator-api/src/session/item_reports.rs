//! Paces the reports of one pool worker's handlers, and keeps those of owners: rule 13 of pool.proto.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::run_report::State;
use quorate_coordinator::{POOL_KIND, PoolView, Session, WorkItemId, WorkerUpdate};
use quorate_types::Term;
use quorate_types::limits::ITEM_REPORTS_PER_BATCH_MAX;
use tokio::time::{Instant, sleep_until};

use super::pending_updates::Update;
use crate::convert::Malformed;
use crate::convert::pool::check_item_reports;
use crate::reports::{Reports, Source};

/// The pause between two reports of an item. It also precedes a stream's first batch, so that a new leader serves
/// its first writes before it gets all reports.
const PAUSE: Duration = Duration::from_millis(200);

/// Dropping it removes the stream's reports.
pub(super) struct ItemReports {
    reports: Arc<Reports>,
    pool: String,
    /// Its term is that of the first permit, because every batch is built after that.
    source: Source,
    permit: Permit,
    has_given_permit: bool,
    /// The key and the token of each report that this stream has added.
    added: BTreeMap<WorkItemId, (String, u64)>,
}

#[derive(Clone, Copy)]
enum Permit {
    Never,
    At(Instant),
    Given,
}

impl ItemReports {
    pub(super) fn new(reports: Arc<Reports>, pool: &PoolView, stream: u64, may_report: bool) -> Self {
        Self {
            reports,
            pool: pool.name().to_owned(),
            source: Source {
                term: Term(0),
                stream,
            },
            permit: if may_report {
                Permit::At(Instant::now() + PAUSE)
            } else {
                Permit::Never
            },
            has_given_permit: false,
            added: BTreeMap::new(),
        }
    }

    /// The term in which this stream's reports count, if it has any.
    pub(super) fn term(&self) -> Option<Term> {
        (!self.added.is_empty()).then_some(self.source.term)
    }

    /// Waits until the worker may send a batch. Cancel-safe.
    pub(super) async fn next_permit(&mut self, term: impl FnOnce() -> Term) -> v1::ItemReportsWanted {
        let Permit::At(time) = self.permit else {
            return pending().await;
        };
        // Without the box, each idle worker would have room for a timer.
        Box::pin(sleep_until(time)).await;
        if !std::mem::replace(&mut self.has_given_permit, true) {
            self.source.term = term();
        }
        self.permit = Permit::Given;
        v1::ItemReportsWanted {}
    }

    /// Uses up the permit for a batch.
    pub(super) fn admit(
        &mut self,
        pool: &PoolView,
        session: &Session,
        batch: &v1::ItemReports,
    ) -> Result<(), Malformed> {
        if !matches!(self.permit, Permit::Given) {
            return Err(Malformed::new(
                "item_reports",
                "must wait for `item_reports_wanted`",
            ));
        }
        check_item_reports(batch)?;
        let worker = pool.worker(session.worker_or_session_id());
        let items = worker.map_or(0, |worker| worker.load(POOL_KIND).count);
        self.permit = Permit::At(Instant::now() + pause_for(items));
        Ok(())
    }

    /// Only the first report of a run is looked up in the state.
    pub(super) fn keep(&mut self, pool: &PoolView, session: &Session, batch: v1::ItemReports) {
        for report in self.reports.update(self.source, &self.pool, batch.reports) {
            if let Some(work) = owned_work(pool, session, &report) {
                self.added.insert(work, (report.key.clone(), report.token));
                self.reports.add(self.source, &self.pool, report);
            }
        }
    }

    /// Takes the handler's last report out of the report that its run has ended.
    pub(super) fn keep_last(&self, pool: &PoolView, session: &Session, run: &mut v1::RunReport) {
        let has_ended = matches!(run.state(), State::Stopped | State::Failed);
        if let Some(data) = run.item_report.take().filter(|_| has_ended) {
            let (key, token) = (run.key.clone(), run.token);
            let last = v1::ItemReport { key, token, data };
            if owned_work(pool, session, &last).is_some() {
                self.reports.add_last(&self.pool, pool.revision(), last);
            }
        }
    }

    /// Removes the reports of the runs that have lost their items.
    pub(super) fn on_update(&mut self, pool: &PoolView, update: &Update) {
        if update.full_state {
            for work in Vec::from_iter(self.added.keys().copied()) {
                self.remove_if_lost(pool, work);
            }
        }
        for change in &update.changes {
            if let WorkerUpdate::Assignment(work) = change {
                self.remove_if_lost(pool, *work);
            }
        }
    }

    fn remove_if_lost(&mut self, pool: &PoolView, work: WorkItemId) {
        if let Some((key, token)) = self.added.get(&work)
            && pool.owner_token(work) != Some(*token)
        {
            self.reports.remove(self.source, &self.pool, key, *token);
            self.added.remove(&work);
        }
    }
}

impl Drop for ItemReports {
    fn drop(&mut self) {
        for (key, token) in self.added.values() {
            self.reports.remove(self.source, &self.pool, key, *token);
        }
    }
}

/// The report's item, if the session owns it with the report's token.
fn owned_work(pool: &PoolView, session: &Session, report: &v1::ItemReport) -> Option<WorkItemId> {
    let (work, token) = (pool.work_of(&report.key)?, Some(report.token));
    (pool.owner_token(work) == token && pool.token(session, work) == token).then_some(work)
}

/// A worker whose reports need several batches may send them all within [`PAUSE`].
fn pause_for(items: u64) -> Duration {
    let batches = items.div_ceil(ITEM_REPORTS_PER_BATCH_MAX as u64).max(1);
    PAUSE / u32::try_from(batches).unwrap_or(u32::MAX)
}
