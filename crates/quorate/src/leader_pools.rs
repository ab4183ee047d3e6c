//! Lets the leader watch a pool, and change its policy only in its own term.

use std::pin::pin;

use quorate_client::v1::PoolPolicy;
use quorate_coordinator_api::in_process;

use crate::cancellation::uninterrupted;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::pool_watch::PoolWatch;
use crate::store::snapshot::Snapshot;
use crate::yielding::yield_before_error;

impl LeaderGuard {
    /// Watches the workers and the items of a pool, as [`KeyStore::watch_pool`](crate::KeyStore::watch_pool) does.
    #[must_use]
    pub fn watch_pool(&self, pool: &str) -> PoolWatch {
        self.store().watch_pool(pool)
    }

    /// Changes the fields of a pool's policy that are set in `change`, as `quorate_client::Pool::set_policy` does, but
    /// only in this term. 0 selects a field's default. Every new leader may set the policy again.
    pub async fn set_pool_policy(&self, pool: &str, change: PoolPolicy) -> Result<(), StoreError> {
        let command = in_process::policy_command(pool, change).map_err(StoreError::Invalid)?;
        let has_pool = |snapshot: Snapshot| snapshot.0.pool(pool).is_some();
        let takes_no_space = self.store().read_local().is_ok_and(has_pool);
        yield_before_error(pin!(uninterrupted(self.propose(&command, takes_no_space))))
            .await?
            .map(drop)
            .map_err(StoreError::rejected)
    }
}
