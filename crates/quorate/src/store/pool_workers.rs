//! The live workers of a pool, read in process.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_coordinator_api::worker_labels;
use quorate_replica::Unavailable;
use tokio::time::{Instant, sleep_until};

use super::error::StoreError;
use super::handle::KeyStore;
use super::snapshot::Snapshot;

/// A watch lists the whole pool, so it does that at most this often.
const LIST_INTERVAL: Duration = Duration::from_millis(50);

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
    /// Whether its items are being moved away.
    pub draining: bool,
}

/// A change of the worker of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerChange {
    /// `None` if the worker has joined.
    pub old: Option<WorkerInfo>,
    /// `None` if the worker has left, or its session has expired.
    pub new: Option<WorkerInfo>,
}

/// Follows the workers of a pool. See [`KeyStore::watch_workers`].
#[derive(Debug)]
pub struct WorkerWatch {
    store: KeyStore,
    pool: String,
    known: BTreeMap<String, WorkerInfo>,
    next_list: Instant,
}

impl Snapshot {
    /// The live workers of a pool, by name.
    #[must_use]
    pub fn workers(&self, pool: &str) -> BTreeMap<String, WorkerInfo> {
        let Some(pool) = self.0.pool(pool) else {
            return BTreeMap::new();
        };
        let workers = pool.workers().filter_map(|state| {
            let session = pool.session(state.session?)?;
            Some(WorkerInfo {
                labels: worker_labels(&session.worker),
                name: session.worker.name,
                session: session.id.0,
                address: session.worker.address,
                draining: state.draining,
            })
        });
        workers.map(|worker| (worker.name.clone(), worker)).collect()
    }
}

impl KeyStore {
    /// Watches the workers of a pool. The present workers come first, as if they had just joined.
    #[must_use]
    pub fn watch_workers(&self, pool: &str) -> WorkerWatch {
        WorkerWatch {
            store: self.clone(),
            pool: pool.to_owned(),
            known: BTreeMap::new(),
            next_list: Instant::now(),
        }
    }
}

impl WorkerWatch {
    /// Waits until the workers differ from those of the last call, and returns the differences. A worker that came
    /// and went in between is left out. Cancel-safe.
    pub async fn next(&mut self) -> Result<Vec<WorkerChange>, StoreError> {
        loop {
            sleep_until(self.next_list).await;
            self.next_list = Instant::now() + LIST_INTERVAL;
            let snapshot = self.store.read_after(0).await?;
            let changes = self.update(snapshot.workers(&self.pool));
            if !changes.is_empty() {
                return Ok(changes);
            }
            let watcher = self.store.replica.watch(snapshot.0.revision().next());
            drop(snapshot);
            let mut watcher = watcher.map_err(StoreError::unavailable)?;
            if self
                .store
                .stopped
                .run_until_cancelled(watcher.next())
                .await
                .is_none()
            {
                return Err(StoreError::unavailable(Unavailable::Stopped));
            }
        }
    }

    fn update(&mut self, workers: BTreeMap<String, WorkerInfo>) -> Vec<WorkerChange> {
        let mut before = std::mem::replace(&mut self.known, workers);
        let mut changes = Vec::new();
        for (name, worker) in &self.known {
            let old = before.remove(name);
            if old.as_ref() != Some(worker) {
                changes.push(WorkerChange {
                    old,
                    new: Some(worker.clone()),
                });
            }
        }
        changes.extend(before.into_values().map(|old| WorkerChange {
            old: Some(old),
            new: None,
        }));
        changes
    }
}
