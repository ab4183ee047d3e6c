//! Lets the leader change the items of a pool, in process and only in its own term.

use bytes::Bytes;
use quorate_coordinator::PoolChange;
use quorate_machine::Command;

use crate::cancellation::uninterrupted;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;

impl LeaderGuard {
    /// Creates or changes an item of a pool, as `quorate_client::Pool::put` does, but only in this term. The same
    /// content changes nothing, so every new leader may put its items again.
    pub async fn put_item(
        &self,
        pool: &str,
        key: &str,
        payload: &[u8],
        weight: u64,
    ) -> Result<(), StoreError> {
        let stored = self
            .store()
            .read_local()?
            .0
            .pool(pool)
            .and_then(|pool| pool.item(key));
        let takes_no_space = stored.is_some_and(|item| item.payload.len() >= payload.len());
        let (key, payload) = (key.to_owned(), Bytes::copy_from_slice(payload));
        self.change_pool(pool, PoolChange::Put { key, payload, weight }, takes_no_space)
            .await
    }

    /// Deletes an item of a pool, if it exists, and only in this term.
    pub async fn delete_item(&self, pool: &str, key: &str) -> Result<(), StoreError> {
        self.change_pool(pool, PoolChange::Delete(key.to_owned()), true)
            .await
    }

    async fn change_pool(
        &self,
        pool: &str,
        change: PoolChange,
        takes_no_space: bool,
    ) -> Result<(), StoreError> {
        let command = Command::from(change.in_pool(pool));
        uninterrupted(self.propose(&command, takes_no_space))
            .await?
            .map(drop)
            .map_err(StoreError::rejected)
    }
}
