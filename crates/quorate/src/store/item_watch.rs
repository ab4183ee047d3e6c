//! Follows the items under a prefix of a pool.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::v1::PoolItem;
use quorate_coordinator::PoolView;
use quorate_replica::{Unavailable, WatchCancelled};
use quorate_types::Revision;

use super::error::StoreError;
use super::handle::KeyStore;
use super::snapshot::Snapshot;

/// A change of the item with one key: of its content, its state or its owner.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ItemChange {
    /// `None` if the item is new.
    pub old: Option<PoolItem>,
    /// `None` if the item was deleted, and has stopped.
    pub new: Option<PoolItem>,
}

/// Follows items of a pool. See [`KeyStore::watch_items`].
#[derive(Debug)]
pub struct ItemWatch {
    store: KeyStore,
    pool: String,
    prefix: String,
    known: BTreeMap<String, PoolItem>,
    /// The revision of `known`, and the pool's id then. `None` before the first read.
    position: Option<(Revision, Option<u64>)>,
}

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
        ItemWatch {
            store: self.clone(),
            pool: pool.to_owned(),
            prefix: prefix.to_owned(),
            known: BTreeMap::new(),
            position: None,
        }
    }
}

impl ItemWatch {
    /// Waits until the items differ from those of the last call, and returns the differences in key order. A state
    /// that came and went in between is left out. Cancel-safe.
    pub async fn next(&mut self) -> Result<Vec<ItemChange>, StoreError> {
        loop {
            let changes = self.catch_up().await?;
            if !changes.is_empty() {
                return Ok(changes);
            }
            self.wait_for_revision().await?;
        }
    }

    /// Waits until `condition` holds for the items, which it gets by key. [`Self::next`] continues from that state.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&BTreeMap<String, PoolItem>) -> bool + Send,
    ) -> Result<(), StoreError> {
        self.catch_up().await?;
        while !condition(&self.known) {
            self.next().await?;
        }
        Ok(())
    }

    async fn catch_up(&mut self) -> Result<Vec<ItemChange>, StoreError> {
        let snapshot = match self.position {
            // A replica that lags could take items that it has yet to hear of for stopped.
            None => self.store.read().await?,
            Some(_) => self.store.read_local()?,
        };
        let pool = snapshot.0.pool(&self.pool);
        let changed = pool.as_ref().and_then(|pool| self.changed_keys(pool));
        let keys = changed.unwrap_or_else(|| {
            let listed = pool.iter().flat_map(|pool| pool.items(&self.prefix, None));
            listed
                .map(|item| item.key)
                .chain(self.known.keys().cloned())
                .collect()
        });
        self.position = Some((snapshot.0.revision(), pool.as_ref().map(PoolView::id)));
        Ok(keys
            .into_iter()
            .filter_map(|key| self.update(&snapshot, key))
            .collect())
    }

    /// The keys that may have changed since the last read. `None` if the history does not tell.
    fn changed_keys(&self, pool: &PoolView) -> Option<BTreeSet<String>> {
        let (revision, _) = self.position.filter(|(_, id)| *id == Some(pool.id()))?;
        let sets = pool.history(revision.next()).ok()?;
        let keys = sets.flat_map(|set| pool.relisted_keys(&set));
        Some(keys.filter(|key| key.starts_with(&self.prefix)).collect())
    }

    fn update(&mut self, snapshot: &Snapshot, key: String) -> Option<ItemChange> {
        let new = snapshot.listed_item(&self.pool, &key);
        let old = match &new {
            Some(item) => self.known.insert(key, item.clone()),
            None => self.known.remove(&key),
        };
        (old != new).then_some(ItemChange { old, new })
    }

    async fn wait_for_revision(&self) -> Result<(), StoreError> {
        let Some((revision, _)) = self.position else {
            return Ok(());
        };
        let watcher = self.store.replica.watch(revision.next());
        let mut watcher = watcher.map_err(StoreError::unavailable)?;
        match self.store.stopped.run_until_cancelled(watcher.next()).await {
            None | Some(Err(WatchCancelled::Stopped)) => Err(StoreError::unavailable(Unavailable::Stopped)),
            // After a compaction, the next read lists the items again.
            Some(_) => Ok(()),
        }
    }
}
