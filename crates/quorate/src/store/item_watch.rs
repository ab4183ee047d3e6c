//! Follows the items under a prefix of a pool.

use std::collections::BTreeMap;

use quorate_client::v1::PoolItem;

use super::error::StoreError;
use super::handle::KeyStore;
use super::pool_watch::{ItemChange, PoolWatch};

/// Follows items of a pool. See [`KeyStore::watch_items`].
#[derive(Debug)]
pub struct ItemWatch(PoolWatch);

impl KeyStore {
    /// Watches the items of a pool whose keys start with `prefix`. The present items come first, as if they were new.
    ///
    /// A deleted item stays, as `deleted` and stopping, until its handler has ended or its worker's session is over.
    ///
    /// ```no_run
    /// # async fn pause(leader: quorate::LeaderGuard) -> Result<(), quorate::StoreError> {
    /// leader.sync_items("tables", "orders/", []).await?;
    /// let mut watch = leader.store().watch_items("tables", "orders/");
    /// watch.wait_for(|items| items.is_empty()).await
    /// # }
    /// ```
    #[must_use]
    pub fn watch_items(&self, pool: &str, prefix: &str) -> ItemWatch {
        ItemWatch(PoolWatch::new(self, pool, Some(prefix), false))
    }
}

impl ItemWatch {
    /// Waits until the items differ from those of the last call, and returns the differences in key order. A state
    /// that came and went in between is left out. Cancel-safe.
    pub async fn next(&mut self) -> Result<Vec<ItemChange>, StoreError> {
        Ok(self.0.next().await?.items)
    }

    /// Waits until `condition` holds for the items, which it gets by key. [`Self::next`] continues from that state.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&BTreeMap<String, PoolItem>) -> bool + Send,
    ) -> Result<(), StoreError> {
        self.0.refresh().await?;
        while !condition(self.0.items()) {
            self.0.next().await?;
        }
        Ok(())
    }
}
