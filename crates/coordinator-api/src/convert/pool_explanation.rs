//! Explains the items of a pool: since when each is in its state, and what it waits for.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_api::v1::pool_item::State;
use quorate_coordinator::{CoordinatorRejection, POOL_KIND, PoolView, WorkState};
use quorate_machine::StateImage;
use quorate_state::PageRequest;
use quorate_types::LogTime;

use super::pool::{Owner, last_error, owner_of, state_of};
use super::read::name_lengths;
use super::{Malformed, page, target};
use crate::run_history::RunHistory;

pub(crate) fn check(request: &v1::ExplainPoolItemsRequest) -> Result<(), Malformed> {
    name_lengths!(request.pool, request.key, request.search)?;
    if let Some(unknown) = request
        .states
        .iter()
        .find(|state| State::try_from(**state).is_err())
    {
        return Err(Malformed::unknown_value("states", *unknown));
    }
    page::check(request.page.as_ref())
}

pub(crate) fn response(
    request: &v1::ExplainPoolItemsRequest,
    image: &StateImage,
    history: &RunHistory,
    now: LogTime,
) -> Result<v1::ExplainPoolItemsResponse, CoordinatorRejection> {
    let mut response = v1::ExplainPoolItemsResponse::default();
    let Some(pool) = image.pool(&request.pool) else {
        return Ok(response);
    };
    let states = BTreeSet::from_iter(request.states());
    let lack_of_workers = LazyCell::new(|| lack_of_workers(&pool));
    let explain = |key: String| {
        let work = key.contains(&request.search).then(|| pool.work_of(&key))??;
        let item = pool.work_state(work)?;
        let owner = owner_of(&pool, work, &item);
        let state = state_of(&item, owner.as_ref());
        if !(states.is_empty() || states.contains(&state)) {
            return None;
        }
        let reason = match &owner {
            Some(owner) => reason_with_owner(&pool, &item, owner),
            None if item.holder.is_some() => vec!["its worker has lost its session".to_owned()],
            None => reason_without_owner(&pool, &item, now, || *lack_of_workers),
        };
        Some(v1::ExplainedPoolItem {
            key,
            state: state.into(),
            state_age_ms: since(state, &item, owner.as_ref()).map(|since| now.0.saturating_sub(since.0)),
            owner: owner.map(|owner| owner.session.worker.name).unwrap_or_default(),
            target: item
                .target
                .as_ref()
                .map(|target| target.worker.clone())
                .unwrap_or_default(),
            reason: reason.join("; "),
            failures: item.failures,
            crashes: item.crash_count(),
            error: last_error(&item),
            history: (!request.key.is_empty()).then(|| history.of(&pool, work, now)),
        })
    };
    if request.key.is_empty() {
        let v1::Page { rows, token } = request.page.clone().unwrap_or_default();
        let page = pool.select_items(&PageRequest { rows, token }, explain)?;
        (response.items, response.next_token) = (page.items, page.next_token);
    } else {
        response.items.extend(explain(request.key.clone()));
    }
    Ok(response)
}

/// Below feature level 13, the state has zeros for these times.
fn since(state: State, item: &WorkState, owner: Option<&Owner>) -> Option<LogTime> {
    let since = match state {
        State::SetAside => item.failing_since?,
        State::Waiting => item.waiting_since(),
        State::Ready => owner?.run.ready_at,
        // A restarted worker inherits the order.
        _ => owner?.run.ordered_at.max(owner?.session.opened_at),
    };
    Some(since).filter(|since| since.0 > 0)
}

fn reason_with_owner(pool: &PoolView, item: &WorkState, owner: &Owner) -> Vec<String> {
    let (name, run) = (&owner.session.worker.name, &owner.run);
    if run.release {
        let worker = pool.worker(owner.session.worker_or_session_id());
        let cause = worker.map(|worker| item.stop_cause(&worker, run));
        return Vec::from_iter(cause.map(|cause| format!("{name} must stop it, because {cause}")));
    }
    let loads = run.is_pending(owner.session.epoch);
    let clauses = [
        loads.then(|| format!("{name} has not reported it ready")),
        item.awaits_copy()
            .then(|| "it moves once its next worker has prepared it".to_owned()),
        target::waits_for(pool, item),
    ];
    clauses.into_iter().flatten().collect()
}

fn reason_without_owner(
    pool: &PoolView,
    item: &WorkState,
    now: LogTime,
    lack_of_workers: impl Fn() -> Option<&'static str>,
) -> Vec<String> {
    let obstacle = match item.target {
        Some(_) => target::waits_for(pool, item),
        None => lack_of_workers().map(str::to_owned),
    };
    let backoff_s = item.free_at.0.saturating_sub(now.0).div_ceil(1_000);
    let delay = match item.is_set_aside() {
        true if backoff_s > 0 => format!("it keeps failing, and is tried again in {backoff_s} s"),
        false if backoff_s > 0 => format!("it has failed, and is tried again in {backoff_s} s"),
        _ if obstacle.is_some() => return Vec::from_iter(obstacle),
        _ if item.crash_count() > 1 => "its workers keep crashing, so its next start is delayed".to_owned(),
        _ if item.failures > 0 => "it has failed, and waits for a worker on which to try again".to_owned(),
        _ => "it waits for its turn to be placed".to_owned(),
    };
    obstacle.into_iter().chain([delay]).collect()
}

/// Why no worker can take an item that has no target.
fn lack_of_workers(pool: &PoolView) -> Option<&'static str> {
    let mut workers = Vec::from_iter(pool.workers().filter(|worker| worker.session.is_some()));
    if workers.is_empty() {
        return Some("the pool has no worker");
    }
    workers.retain(|worker| worker.accepts(POOL_KIND));
    if workers.is_empty() {
        return Some("every worker is draining or disconnected");
    }
    let items_max = pool.policy(POOL_KIND).max_items_per_worker.unwrap_or(u64::MAX);
    workers.retain(|worker| worker.load(POOL_KIND).count < items_max);
    if workers.is_empty() {
        return Some("every worker that takes items has max_items_per_worker of them");
    }
    let sick = BTreeSet::from_iter(pool.sick_workers().map(|sick| sick.worker));
    let are_all_sick = workers.iter().all(|worker| sick.contains(&worker.id));
    are_all_sick.then_some("every worker that has room is sick")
}
