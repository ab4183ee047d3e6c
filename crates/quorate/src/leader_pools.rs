//! Lets the leader change the items and the policy of a pool, in process and only in its own term.

use std::pin::pin;

use bytes::Bytes;
use quorate_client::v1::PoolPolicy;
use quorate_coordinator::PoolChange;
use quorate_coordinator_api::in_process;
use quorate_machine::Command;

use crate::cancellation::uninterrupted;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::snapshot::Snapshot;
use crate::yielding::yield_before_error;

impl LeaderGuard {
    /// Creates or changes an item of a pool, as `quorate_client::Pool::put` does, but only in this term. The same
    /// content changes nothing, so every new leader may put its items again.
    #[doc(hidden)]
    pub async fn put_item(
        &self,
        pool: &str,
        key: &str,
        payload: &[u8],
        weight: u64,
    ) -> Result<(), StoreError> {
        let takes_no_space = self.store().read_local().is_ok_and(|snapshot| {
            let stored = snapshot.0.pool(pool).and_then(|pool| pool.item(key));
            stored.is_some_and(|item| item.payload.len() >= payload.len())
        });
        let (key, payload) = (key.to_owned(), Bytes::copy_from_slice(payload));
        let change = PoolChange::Put { key, payload, weight };
        self.change_pool(change.in_pool(pool).into(), takes_no_space)
            .await
    }

    /// Deletes an item of a pool, if it exists, and only in this term.
    #[doc(hidden)]
    pub async fn delete_item(&self, pool: &str, key: &str) -> Result<(), StoreError> {
        let change = PoolChange::Delete(key.to_owned());
        self.change_pool(change.in_pool(pool).into(), true).await
    }

    /// Changes the fields of a pool's policy that are set in `change`, as `quorate_client::Pool::set_policy` does, but
    /// only in this term. 0 selects a field's default. Every new leader may set the policy again.
    pub async fn set_pool_policy(&self, pool: &str, change: PoolPolicy) -> Result<(), StoreError> {
        let command = in_process::policy_command(pool, change).map_err(StoreError::Invalid)?;
        let has_pool = |snapshot: Snapshot| snapshot.0.pool(pool).is_some();
        let takes_no_space = self.store().read_local().is_ok_and(has_pool);
        self.change_pool(command, takes_no_space).await
    }

    async fn change_pool(&self, command: Command, takes_no_space: bool) -> Result<(), StoreError> {
        yield_before_error(pin!(uninterrupted(self.propose(&command, takes_no_space))))
            .await?
            .map(drop)
            .map_err(StoreError::rejected)
    }
}
