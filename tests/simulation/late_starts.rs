//! Workers are killed so often here that an item can be taken for the cause, and then starts late on purpose. If that
//! delay reaches the end of a run, its pool or collection cannot be ready. The planner's own tests bound the delays.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_coordinator::{CoordinatorState, Fault, WorkKind, WorkState};

use super::phases;

/// Work that may start this long before the load ends must be ready by then.
const MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct LateStarts {
    pub(crate) collections: BTreeSet<u64>,
    pub(crate) pools: BTreeSet<String>,
}

impl LateStarts {
    pub(crate) fn observe(&mut self, state: &CoordinatorState) {
        if phases::now() + MARGIN >= phases::load_end() {
            self.collections.extend(delayed(state));
            let pools = state.pools().filter(|pool| delayed(pool).next().is_some());
            self.pools.extend(pools.map(|pool| pool.name().to_owned()));
        }
    }
}

/// The collection of each item that may not start yet because of a crash.
fn delayed(state: &CoordinatorState) -> impl Iterator<Item = u64> {
    let unassigned = WorkKind::ALL.iter().flat_map(|kind| state.unassigned_work(*kind));
    unassigned.filter_map(|(_, work)| {
        let item = state.work_state(work)?;
        let is_delayed = due_ms(state, work.kind(), &item) > state.log_time().0;
        (is_delayed && item.last_fault() == Some(Fault::Crashed)).then_some(work.collection().0)
    })
}

/// The log time from which an unassigned item must be placed. Its wait after a crash begins once there is a worker.
pub(crate) fn due_ms(state: &CoordinatorState, kind: WorkKind, item: &WorkState) -> u64 {
    let Some(retry) = item.retry.filter(|retry| retry.wait_ms > 0) else {
        return item.free_at.0;
    };
    let workers = state.workers().filter(|worker| worker.kind == kind.worker_kind());
    let joined = workers.filter_map(|worker| Some(state.session(worker.session?)?.opened_at));
    item.free_at.max(joined.min().unwrap_or_default()).0 + retry.wait_ms
}
