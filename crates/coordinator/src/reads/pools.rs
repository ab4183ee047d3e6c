//! Reads of pools.

use std::ops::Deref;

use bytes::Bytes;
use quorate_state::{Change, Page, PageRequest, Scope};
use quorate_types::Revision;

use crate::object_id::{LeaseId, WorkerId};
use crate::pool::owner;
use crate::pool::row::{self, ITEMS, POOL_SESSIONS, POOLS, Pool, PoolItem};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::Session;
use crate::state::CoordinatorState;
use crate::work::faults::{FAULTS, WorkerFaults};
use crate::work::item::WorkItemId;
use crate::work::policy::{POOL_KIND, POOL_WORKER_KIND};
use crate::work::row::{ASSIGNMENTS_WITH_TOKENS, COPIES, keys};
use crate::work::{self, name};

/// One pool. It dereferences to a state in which the pool's workers are the only data nodes, and its items the only
/// data channels.
#[derive(Debug, Clone)]
pub struct PoolView {
    pool: Pool,
    state: CoordinatorState,
}

/// The numbers of a pool's items and live workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct PoolSummary {
    pub items: u64,
    pub waiting: u64,
    pub set_aside: u64,
    pub workers: u64,
    pub sick_workers: u64,
    /// The copies that are ready on live workers.
    pub standbys: u64,
    /// The standbys that the policy asks for, less those copies. An item that is set aside or has a target needs none.
    pub missing_standbys: u64,
    /// The highest count of crashes among the items that are not set aside.
    pub most_crashes: u32,
    /// The items whose owners run an earlier payload.
    pub outdated: u64,
}

impl CoordinatorState {
    /// A pool by its name.
    pub fn pool(&self, name: &str) -> Option<PoolView> {
        Some(self.view(POOLS.get(&self.metadata.rows, name)?))
    }

    /// All pools, ordered by name.
    pub fn pools(&self) -> impl Iterator<Item = PoolView> + use<'_> {
        row::all(&self.metadata.rows).map(|pool| self.view(pool))
    }

    /// What each pool counts towards the limit on the bytes of all pools.
    pub fn pool_sizes(&self) -> impl Iterator<Item = u64> + use<'_> {
        row::all(&self.metadata.rows).map(|pool| pool.bytes)
    }

    /// The pool in which a session is live.
    pub fn pool_of_session(&self, session: LeaseId) -> Option<PoolView> {
        Some(self.view(row::of_session(&self.metadata.rows, session)?))
    }

    /// The grace for a restart, if the session is in a pool that sets one.
    pub fn restart_grace_ms(&self, session: LeaseId) -> Option<u64> {
        self.pool_of_session(session)?.policy(POOL_KIND).restart_grace_ms
    }

    fn view(&self, pool: Pool) -> PoolView {
        let mut state = self.clone();
        state.metadata.rows.read_in(Scope(pool.id));
        PoolView { pool, state }
    }
}

impl Deref for PoolView {
    type Target = CoordinatorState;

    fn deref(&self) -> &CoordinatorState {
        &self.state
    }
}

impl PoolView {
    /// The session of a pool's worker that a change ends.
    pub fn ended_session(change: &Change) -> Option<LeaseId> {
        let before = change.before.as_ref().filter(|_| change.after.is_none())?;
        Some(POOL_SESSIONS.decode(&change.key, &before.value)?.id)
    }

    /// The pool's name.
    pub fn name(&self) -> &str {
        &self.pool.name
    }

    /// The pool's id. A pool that is deleted and created again has another.
    pub fn id(&self) -> u64 {
        self.pool.id
    }

    /// The number of items, without the deleted ones.
    pub fn item_count(&self) -> u64 {
        self.pool.items
    }

    /// Counts the items and workers, without reading the items that are in order.
    pub fn summary(&self) -> PoolSummary {
        let set_aside = work::row::set_aside(&self.metadata.rows).count() as u64;
        let live = self.workers().filter(|worker| worker.session.is_some());
        let standbys = live.map(|worker| worker.copies - worker.preparing).sum();
        let wanted = (self.pool.items - self.pool.targeted)
            .saturating_sub(self.count_set_aside_without_target())
            * self.policy(POOL_KIND).standbys;
        PoolSummary {
            items: self.pool.items,
            waiting: (self.unassigned_work(POOL_KIND).count() + self.count_waiting_for_targets()) as u64,
            set_aside,
            workers: self.workers().filter(|worker| worker.session.is_some()).count() as u64,
            sick_workers: self.sick_workers().count() as u64,
            standbys,
            missing_standbys: wanted.saturating_sub(standbys),
            most_crashes: self.most_crashed_work().map_or(0, |(count, _)| count),
            outdated: self.outdated_work(None).count() as u64,
        }
    }

    fn count_set_aside_without_target(&self) -> u64 {
        let set_aside = work::row::set_aside(&self.metadata.rows).filter_map(|work| self.work_state(work));
        set_aside.filter(|item| item.target.is_none()).count() as u64
    }

    /// Whether the program has chosen the place of every item.
    pub fn has_only_targets(&self) -> bool {
        self.pool.targeted == self.pool.items
    }

    /// The names of the live workers, in order.
    pub fn worker_names(&self) -> impl Iterator<Item = String> + use<'_> {
        crate::session::of_kind(&self.metadata.rows, POOL_WORKER_KIND).map(|session| session.worker.name)
    }

    /// The failures of the worker with this name since its last lasting run.
    pub fn faults_of(&self, name: &str) -> Option<WorkerFaults> {
        let faults = FAULTS.get(&self.metadata.rows, (POOL_KIND, name));
        faults.filter(|faults| !faults.has_expired(self.log_time()))
    }

    /// An item by its key.
    pub fn item(&self, key: &str) -> Option<PoolItem> {
        ITEMS.get(&self.metadata.rows, key)
    }

    /// The revision at which an item was created or got its payload.
    pub fn item_revision(&self, key: &str) -> Option<Revision> {
        self.metadata.rows.mod_revision(&ITEMS.key(key))
    }

    /// The value of an item; empty if it has none.
    pub fn item_value(&self, work: WorkItemId) -> Bytes {
        row::value(&self.metadata.rows, work)
    }

    /// Whether an item has a value, or had one that was cleared.
    pub fn has_had_value(&self, work: WorkItemId) -> bool {
        row::VALUES.has(&self.metadata.rows, work)
    }

    /// The token of an item's owner. Unlike [`CoordinatorState::token`], it is `None` for a holder that must stop
    /// because its item was deleted, has a new payload or was taken away.
    pub fn owner_token(&self, work: WorkItemId) -> Option<u64> {
        owner::of(&self.metadata.rows, work).map(|(_, token)| token)
    }

    /// The items whose keys start with `prefix` and are greater than `after`, in key order. A deleted item is among
    /// them, without its payload, until its holder has stopped.
    pub fn items(&self, prefix: &str, after: Option<&str>) -> impl Iterator<Item = PoolItem> + use<'_> {
        name::scan(&self.metadata.rows, prefix, after).map(|key| {
            self.item(&key).unwrap_or(PoolItem {
                key,
                payload: Bytes::new(),
            })
        })
    }

    /// Lists the items whose keys start with `prefix`, without the deleted ones.
    pub fn list_items(&self, prefix: &str, page: &PageRequest) -> Result<Page<PoolItem>, Rejection> {
        page.read(ITEMS, &self.metadata.rows, ITEMS.key(prefix), |item| item)
    }

    /// Lists a page of [`Self::items`].
    pub fn list_items_with_deleted(
        &self,
        prefix: &str,
        page: &PageRequest,
    ) -> Result<Page<PoolItem>, Rejection> {
        let after = page.after(&ITEMS.key(prefix))?;
        let after = after.as_ref().map(|key| String::from_utf8_lossy(&key[1..]));
        let items = self.items(prefix, after.as_deref());
        page.collect(items.map(|item| (ITEMS.key(&item.key), item)))
    }

    /// Lists what `select` returns for the keys of [`Self::items`]. A page reads only a bounded number of them.
    pub fn select_items<T>(
        &self,
        page: &PageRequest,
        select: impl Fn(String) -> Option<T>,
    ) -> Result<Page<T>, Rejection> {
        let after = page.after(&ITEMS.table_prefix())?;
        let after = after.as_ref().map(|key| String::from_utf8_lossy(&key[1..]));
        let keys = name::scan(&self.metadata.rows, "", after.as_deref());
        page.collect_filtered(keys.map(|key| (ITEMS.key(&key), select(key))))
    }

    /// The items that a session has reported as ready, each with its token.
    pub fn ready_runs<'a>(
        &'a self,
        session: &'a Session,
    ) -> impl Iterator<Item = (WorkItemId, u64)> + use<'a> {
        let prefix = ASSIGNMENTS_WITH_TOKENS.prefix(session.worker_or_session_id());
        // A pool's items are exclusive, so only the owner has an assignment, and the item's row need not be read.
        let runs = ASSIGNMENTS_WITH_TOKENS.scan(&self.metadata.rows, prefix, None);
        runs.filter(move |(_, run)| run.0.is_held(session.epoch))
            .map(move |(_, run)| (run.0.work, run.token_in(session)))
    }

    /// The items of which a worker has a ready copy, each with that copy's id.
    pub fn ready_copies(&self, worker: WorkerId) -> impl Iterator<Item = (WorkItemId, u64)> + use<'_> {
        let are_all_ready = self.worker(worker).is_some_and(|worker| worker.preparing == 0);
        let is_ready = move |work| Some(self.work_state(work)?.copy_on(worker)?.ready);
        keys(&self.metadata.rows, COPIES.prefix(worker))
            .map(|((_, work), copy): ((WorkerId, WorkItemId), u64)| (work, copy))
            .filter(move |(work, _)| are_all_ready || is_ready(*work) == Some(true))
    }

    /// The work item of a key. It outlasts a deleted item until the owner has stopped.
    pub fn work_of(&self, key: &str) -> Option<WorkItemId> {
        name::find(&self.metadata.rows, key)
    }

    /// The key of a work item.
    pub fn key_of(&self, work: WorkItemId) -> Option<String> {
        name::of(&self.metadata.rows, work)
    }
}
