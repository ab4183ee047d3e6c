//! Validates the requests of the `Pools` service, and builds its listings.

use quorate_api::v1;
use quorate_api::v1::pool_item::State;
use quorate_coordinator::{
    Assignment, POOL_KIND, POOL_WEIGHT_MAX, POOL_WORKER_KIND, PoolChange, PoolItem, PoolView,
    STRICT_CAPACITY, Session, WorkItemId, WorkState, check_pool_item,
};
use quorate_machine::{CheckedTxn, Command};
use quorate_state::truncated;
use quorate_types::limits::{ITEM_REPORT_BYTES_MAX, ITEM_REPORTS_PER_BATCH_MAX, NAME_BYTES_MAX};

use super::labels::worker_labels;
use super::proto::IntoProto;
use super::read::{impl_reads, name_lengths};
use super::session::{self, OpenRequest};
use super::write::{Proposal, request_id};
use super::{Malformed, check_size, page, target, valid_name};
use crate::limits::BATCH_ITEMS_MAX;

/// The capacity by which the planner divides a data node's load.
const CAPACITY: &str = "memory_mb";
/// Capacities are stored times this, so that the planner's fixed-point load cannot overflow for a full pool.
const CAPACITY_SCALE: u64 = 32;

impl_reads! {
    self, image;

    ListPoolsRequest -> ListPoolsResponse {
        respond { pools: image.pools().map(|pool| info(&pool)).collect() }
    }
    ListPoolItemsRequest -> ListPoolItemsResponse {
        check name_lengths!(self.pool, self.prefix);
        check page::check(self.page.as_ref());
        let listed = image.pool(&self.pool).map(|pool| {
            let list = if self.include_deleted { PoolView::list_items_with_deleted } else { PoolView::list_items };
            page::read_with(self.page.as_ref(), |page| list(&pool, &self.prefix, page), |row| item(&pool, row))
        });
        let (items, next_token) = listed.transpose()?.unwrap_or_default();
        respond { items, next_token }
    }
    ListPoolWorkersRequest -> ListPoolWorkersResponse {
        check name_lengths!(self.pool);
        check page::check(self.page.as_ref());
        let listed = image.pool(&self.pool).map(|pool| {
            let convert = |session| worker(&pool, session);
            page::read_with(self.page.as_ref(), |page| pool.list_sessions(None, page), convert)
        });
        let (workers, next_token) = listed.transpose()?.unwrap_or_default();
        respond { workers, next_token }
    }
}

pub(crate) fn proposal(pool: String, change: PoolChange) -> Result<Proposal, Malformed> {
    let command = change.in_pool(valid_name("pool", pool)?).into();
    Ok(Proposal {
        command,
        request_id: None,
    })
}

pub(crate) fn batch_proposal(request: v1::PutPoolItemsRequest) -> Result<Proposal, Malformed> {
    let pool = valid_name("pool", request.pool)?;
    if request.items.len() > BATCH_ITEMS_MAX {
        return Err(Malformed::new(
            "items",
            format!("has more than {BATCH_ITEMS_MAX} entries"),
        ));
    }
    let mut txn = CheckedTxn::default();
    for v1::PoolItemSpec { key, payload, weight } in request.items {
        // The state machine's rejection would not name the item.
        check_pool_item(&key, &payload, weight).map_err(|why| {
            Malformed::new(
                "items",
                format!("has the invalid item {:?}: {why}", truncated(&key)),
            )
        })?;
        let payload = payload.into();
        txn.items
            .push(PoolChange::Put { key, payload, weight }.in_pool(&pool));
    }
    Ok(Proposal {
        command: Command::CheckedTxn(txn),
        request_id: request_id(request.request)?,
    })
}

pub(crate) fn patch_proposal(request: v1::PatchPoolItemRequest) -> Result<Proposal, Malformed> {
    let (pool, key) = (valid_name("pool", request.pool)?, request.key);
    let set_target = request
        .target
        .map(|target| target_change(key.clone(), &target).in_pool(&pool));
    let (payload, weight) = (request.payload.map(Into::into), request.weight);
    let patch = PoolChange::Patch { key, payload, weight }.in_pool(&pool);
    let command = match set_target {
        None => patch.into(),
        Some(set_target) => Command::CheckedTxn(CheckedTxn {
            items: vec![patch, set_target],
            ..CheckedTxn::default()
        }),
    };
    Ok(Proposal {
        command,
        request_id: request_id(request.request)?,
    })
}

pub(crate) fn target_change(key: String, target: &v1::ItemTarget) -> PoolChange {
    let target = target::stored_target(target.into());
    PoolChange::SetTarget { key, target }
}

pub(crate) fn open_request(open: &v1::OpenPoolSession) -> Result<OpenRequest, Malformed> {
    name_lengths!(open.pool, open.name)?;
    if open.capacity > POOL_WEIGHT_MAX {
        return Err(Malformed::new(
            "capacity",
            format!("must be at most {POOL_WEIGHT_MAX}"),
        ));
    }
    let capacity = [
        (CAPACITY, open.capacity.max(1) * CAPACITY_SCALE),
        (STRICT_CAPACITY, open.strict.into()),
    ];
    let worker = v1::Worker {
        kind: POOL_WORKER_KIND.into_proto(),
        name: open.name.clone(),
        address: open.address.clone(),
        capacity: capacity.map(|(unit, amount)| (unit.to_owned(), amount)).into(),
        ..Default::default()
    };
    session::open_request(v1::OpenSession {
        worker: Some(worker),
        ttl_ms: open.ttl_ms,
        session_id: open.session_id,
        epoch: open.epoch,
        takes_work: None,
    })
}

pub(crate) fn check_report(report: &v1::RunReport) -> Result<(), Malformed> {
    if report.state() == v1::run_report::State::Unspecified {
        return Err(Malformed::unknown_value("report.state", report.state));
    }
    let last = report.item_report.as_ref().map_or(0, Vec::len);
    check_size("report.item_report", last, ITEM_REPORT_BYTES_MAX)?;
    check_size("report.key", report.key.len(), NAME_BYTES_MAX)
}

pub(crate) fn check_item_reports(batch: &v1::ItemReports) -> Result<(), Malformed> {
    if batch.reports.len() > ITEM_REPORTS_PER_BATCH_MAX {
        return Err(Malformed::new(
            "item_reports.reports",
            format!("has more than {ITEM_REPORTS_PER_BATCH_MAX} entries"),
        ));
    }
    for report in &batch.reports {
        check_size("item_reports.reports.key", report.key.len(), NAME_BYTES_MAX)?;
        check_size(
            "item_reports.reports.data",
            report.data.len(),
            ITEM_REPORT_BYTES_MAX,
        )?;
    }
    Ok(())
}

fn info(pool: &PoolView) -> v1::PoolInfo {
    let summary = pool.summary();
    v1::PoolInfo {
        name: pool.name().to_owned(),
        items: summary.items,
        waiting: summary.waiting,
        set_aside: summary.set_aside,
        workers: summary.workers,
        sick_workers: summary.sick_workers,
    }
}

/// The live worker that holds an item.
pub(super) struct Owner {
    pub(super) session: Session,
    pub(super) run: Assignment,
}

pub(super) fn owner_of(pool: &PoolView, work: WorkItemId, item: &WorkState) -> Option<Owner> {
    let id = item.holder?;
    Some(Owner {
        session: pool.session(pool.worker(id)?.session?)?,
        run: pool.assignment(id, work)?,
    })
}

pub(super) fn state_of(item: &WorkState, owner: Option<&Owner>) -> State {
    match owner {
        _ if item.is_set_aside() => State::SetAside,
        None if item.holder.is_none() => State::Waiting,
        Some(owner) if !owner.run.is_pending(owner.session.epoch) => State::Ready,
        Some(owner) if !owner.run.release => State::Loading,
        _ => State::Stopping,
    }
}

pub(super) fn last_error(item: &WorkState) -> String {
    match &item.copy_failures {
        Some(copies) if item.failures == 0 && !copies.why.is_empty() => {
            format!("a copy failed: {}", copies.why)
        }
        _ => item.failure.clone(),
    }
}

pub(crate) fn item(pool: &PoolView, item: PoolItem) -> v1::PoolItem {
    let work = pool.work_of(&item.key);
    let stored = work.and_then(|work| pool.work_state(work)).unwrap_or_default();
    let owner = work.and_then(|work| owner_of(pool, work, &stored));
    let state = state_of(&stored, owner.as_ref());
    let owner = owner.and_then(|Owner { session, run }| {
        Some((
            pool.token(&session, run.work)?,
            session.worker.name,
            session.worker.address,
        ))
    });
    let (token, owner, address) = owner.unwrap_or_default();
    v1::PoolItem {
        key: item.key,
        payload: item.payload.into(),
        weight: stored.weight,
        state: state.into(),
        owner,
        address,
        token,
        failures: stored.failures,
        error: last_error(&stored),
        deleted: stored.retired,
        value: work.map(|work| pool.item_value(work)).unwrap_or_default().into(),
        report_age_ms: None,
        target: stored.target.as_ref().map(target::to_proto),
        waits_for: target::waits_for(pool, &stored).unwrap_or_default(),
        crashes: stored.crash_count(),
        outdated: stored.outdated,
    }
}

pub(crate) fn worker(pool: &PoolView, session: Session) -> v1::PoolWorkerInfo {
    let state = pool.worker(session.worker_or_session_id());
    let load = state.as_ref().map(|state| state.load(POOL_KIND));
    let faults = pool.faults_of(&session.worker.name);
    let to_drain = pool.items_to_drain(session.worker_or_session_id());
    v1::PoolWorkerInfo {
        capacity: session
            .worker
            .capacity
            .get(CAPACITY)
            .map_or(1, |scaled| scaled / CAPACITY_SCALE),
        strict: !session.worker.allows_overlap(),
        labels: worker_labels(&session.worker),
        zone: session.worker.zone,
        name: session.worker.name,
        address: session.worker.address,
        draining: state.is_some_and(|state| state.draining),
        items: to_drain.or(load.map(|load| load.count)).unwrap_or(0),
        weight: load.map_or(0, |load| load.weight),
        sick: faults.as_ref().is_some_and(|faults| faults.sick),
        error: faults.map(|faults| faults.why).unwrap_or_default(),
        disconnected: false,
    }
}
