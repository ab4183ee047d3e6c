//! Converts the targets of a pool's items, and says why an item is not where its target says.

use quorate_api::{Target, v1};
use quorate_coordinator::{ItemTarget, POOL_KIND, POOL_WORKER_KIND, PoolView, WorkState};

/// The stored form of a target, in which `Any` is none.
#[must_use]
pub fn stored_target(target: Target<'_>) -> Option<ItemTarget> {
    let (worker, wait_reason) = match target {
        Target::Any => return None,
        Target::Worker(name) => (name.to_owned(), String::new()),
        Target::Wait(reason) => (String::new(), reason.to_owned()),
    };
    Some(ItemTarget { worker, wait_reason })
}

pub(super) fn to_proto(target: &ItemTarget) -> v1::ItemTarget {
    match target.worker.is_empty() {
        true => Target::Wait(&target.wait_reason).into(),
        false => Target::Worker(&target.worker).into(),
    }
}

/// What the item waits for, unless that is only the planner, a backoff or a handler.
pub(super) fn waits_for(pool: &PoolView, item: &WorkState) -> Option<String> {
    let ItemTarget {
        worker: name,
        wait_reason,
    } = item.target.as_ref()?;
    if name.is_empty() {
        return Some(wait_reason.clone());
    }
    let session = pool.session_of(POOL_WORKER_KIND, name);
    let Some(worker) = session.and_then(|session| pool.worker(session.work_as?)) else {
        return Some(format!("its target {name} is absent"));
    };
    let is_there = item.holder == Some(worker.id);
    if worker.draining {
        return Some(format!("its target {name} is draining, so it needs a new target"));
    }
    let items_max = pool.policy(POOL_KIND).max_items_per_worker;
    let is_full = items_max.is_some_and(|max| worker.load(POOL_KIND).count >= max);
    (is_full && !is_there && !item.is_moving())
        .then(|| format!("its target {name} has max_items_per_worker items"))
}
