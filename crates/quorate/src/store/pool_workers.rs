//! The live workers of a pool, read in process.

use std::collections::BTreeMap;

use quorate_coordinator::{POOL_WORKER_KIND, PoolView};
use quorate_coordinator_api::in_process;

use super::snapshot::Snapshot;

/// A worker with a live session in a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerInfo {
    /// Its name, which is unique in the pool.
    pub name: String,
    /// The id of its session. A restarted worker has another.
    pub session: u64,
    /// The `host:port` of its own service, or empty.
    pub address: String,
    /// The labels with which it joined.
    pub labels: BTreeMap<String, String>,
    /// Its failure domain, or empty.
    pub zone: String,
    /// The capacity with which it joined. Quorate's own placement takes it as a share, and not as a limit.
    pub capacity: u64,
    /// Whether its items may move soon after a crash, and so can run twice.
    pub allows_overlap: bool,
    /// Whether it takes no new items, and waits for its own to be moved away.
    pub draining: bool,
    /// The number of items that it owns, including those that load or stop.
    pub items: u64,
    /// The total weight of those items.
    pub weight: u64,
    /// Whether it fails items that other workers can run.
    pub sick: bool,
    /// Its last error, unless a run has lasted since.
    pub error: String,
}

impl WorkerInfo {
    pub(super) fn read(pool: &PoolView, name: &str) -> Option<Self> {
        let session = pool.session_of(POOL_WORKER_KIND, name)?;
        let id = session.id.0;
        let listed = in_process::pool_worker(pool, session);
        Some(Self {
            name: listed.name,
            session: id,
            address: listed.address,
            labels: listed.labels.into_iter().collect(),
            zone: listed.zone,
            capacity: listed.capacity,
            allows_overlap: !listed.strict,
            draining: listed.draining,
            items: listed.items,
            weight: listed.weight,
            sick: listed.sick,
            error: listed.error,
        })
    }
}

impl Snapshot {
    /// The live workers of a pool, by name.
    #[must_use]
    pub fn workers(&self, pool: &str) -> BTreeMap<String, WorkerInfo> {
        let Some(pool) = self.0.pool(pool) else {
            return BTreeMap::new();
        };
        let workers = pool
            .worker_names()
            .filter_map(|name| WorkerInfo::read(&pool, &name));
        workers.map(|worker| (worker.name.clone(), worker)).collect()
    }
}
