//! Follows which workers a pool has.

use super::error::StoreError;
use super::handle::KeyStore;
use super::pool_watch::{PoolWatch, WorkerChange};
use super::pool_workers::WorkerInfo;

/// Follows the workers of a pool. See [`KeyStore::watch_workers`].
#[derive(Debug)]
pub struct WorkerWatch(PoolWatch);

impl KeyStore {
    /// Watches the workers of a pool join, restart, drain and leave. The present workers come first, as if they had just
    /// joined. [`Self::watch_pool`] also follows their load and their health.
    #[must_use]
    pub fn watch_workers(&self, pool: &str) -> WorkerWatch {
        WorkerWatch(PoolWatch::new(self, pool, None, true))
    }
}

impl WorkerWatch {
    /// Waits until the workers differ from those of the last call, and returns the differences. A worker that came
    /// and went in between is left out. Cancel-safe.
    pub async fn next(&mut self) -> Result<Vec<WorkerChange>, StoreError> {
        let membership = |worker: &WorkerInfo| (worker.session, worker.draining);
        loop {
            let mut changes = self.0.next().await?.workers;
            changes
                .retain(|change| change.old.as_ref().map(membership) != change.new.as_ref().map(membership));
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }
}
