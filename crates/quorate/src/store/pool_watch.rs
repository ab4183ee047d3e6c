//! One view of a pool's workers and items. The watches of only items and of only workers are parts of it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::v1::PoolItem;
use quorate_coordinator::PoolView;

use super::error::StoreError;
use super::handle::KeyStore;
use super::pool_feed::{Interest, Subscription};
use super::pool_workers::WorkerInfo;
use crate::yielding::yield_before_error;

/// A change of the item with one key: of its content, its state, its target or its owner.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ItemChange {
    /// `None` if the item is new.
    pub old: Option<PoolItem>,
    /// `None` if the item was deleted, and has stopped.
    pub new: Option<PoolItem>,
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

/// The differences between two states of a pool.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct PoolChanges {
    /// By name.
    pub workers: Vec<WorkerChange>,
    /// By key.
    pub items: Vec<ItemChange>,
}

/// Follows the workers and items of a pool. See [`KeyStore::watch_pool`].
#[derive(Debug)]
pub struct PoolWatch {
    store: KeyStore,
    subscription: Subscription,
    prefix: Option<String>,
    has_workers: bool,
    /// Whether a read has shown that the replica does not lag.
    is_current: bool,
    workers: BTreeMap<String, WorkerInfo>,
    items: BTreeMap<String, PoolItem>,
}

impl KeyStore {
    /// Watches the workers and the items of a pool. Both always show the same instant. A change costs only its own size.
    ///
    /// ```no_run
    /// # async fn example(leader: quorate::LeaderGuard) -> Result<(), quorate::StoreError> {
    /// let mut pool = leader.store().watch_pool("models");
    /// loop {
    ///     let changes = pool.next().await?;
    ///     println!("{} items have changed; {} workers are live", changes.items.len(), pool.workers().len());
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch_pool(&self, pool: &str) -> PoolWatch {
        PoolWatch::new(self, pool, Some(""), true)
    }
}

impl PoolWatch {
    pub(super) fn new(store: &KeyStore, pool: &str, prefix: Option<&str>, has_workers: bool) -> Self {
        let prefix = prefix.map(str::to_owned);
        let interest = Interest {
            prefix: prefix.clone(),
            workers: has_workers,
        };
        Self {
            store: store.clone(),
            subscription: store.pool_feeds.subscribe(pool, interest),
            prefix,
            has_workers,
            is_current: false,
            workers: BTreeMap::new(),
            items: BTreeMap::new(),
        }
    }

    /// Waits until the pool differs from this view, updates the view, and returns the differences. The present workers
    /// and items come first, as if they were new. A state that came and went in between is left out. Cancel-safe.
    pub async fn next(&mut self) -> Result<PoolChanges, StoreError> {
        loop {
            let changes = self.refresh().await?;
            if !(changes.items.is_empty() && changes.workers.is_empty()) {
                return Ok(changes);
            }
            yield_before_error(Box::pin(self.subscription.changed())).await?;
        }
    }

    /// Like [`Self::next`], but does not wait for a change. On the leader, the view then has every transaction that
    /// has returned. Cancel-safe.
    pub async fn refresh(&mut self) -> Result<PoolChanges, StoreError> {
        yield_before_error(Box::pin(self.update())).await
    }

    async fn update(&mut self) -> Result<PoolChanges, StoreError> {
        if !self.is_current {
            // A replica that lags could take items that it has yet to hear of for stopped.
            match self.prefix {
                Some(_) => self.store.read().await?,
                None => self.store.read_after(0).await?,
            };
            self.is_current = true;
        }
        let (snapshot, relisted) = self.subscription.take()?;
        let pool = snapshot.0.pool(self.subscription.pool());
        let (names, keys) = match relisted {
            Some(relisted) => (relisted.workers, relisted.keys),
            None => (self.all_names(pool.as_ref()), self.all_keys(pool.as_ref())),
        };
        let workers = names.into_iter().filter_map(|name| {
            let new = pool.as_ref().and_then(|pool| WorkerInfo::read(pool, &name));
            let old = replace(&mut self.workers, name, new.clone());
            (old != new).then_some(WorkerChange { old, new })
        });
        let items = keys.into_iter().filter_map(|key| {
            let new = pool
                .as_ref()
                .and_then(|pool| quorate_coordinator_api::in_process::pool_item(pool, &key));
            let old = replace(&mut self.items, key, new.clone());
            (old != new).then_some(ItemChange { old, new })
        });
        Ok(PoolChanges {
            workers: workers.collect(),
            items: items.collect(),
        })
    }

    /// The live workers, by name.
    #[must_use]
    pub fn workers(&self) -> &BTreeMap<String, WorkerInfo> {
        &self.workers
    }

    /// The items, by key. A deleted item stays, as `deleted` and stopping, until its handler has ended or its worker's
    /// session is over.
    #[must_use]
    pub fn items(&self) -> &BTreeMap<String, PoolItem> {
        &self.items
    }

    fn all_names(&self, pool: Option<&PoolView>) -> BTreeSet<String> {
        let listed = pool
            .filter(|_| self.has_workers)
            .into_iter()
            .flat_map(PoolView::worker_names);
        listed.chain(self.workers.keys().cloned()).collect()
    }

    fn all_keys(&self, pool: Option<&PoolView>) -> BTreeSet<String> {
        let listed = pool.zip(self.prefix.as_ref()).into_iter();
        let listed = listed.flat_map(|(pool, prefix)| pool.items(prefix, None));
        listed
            .map(|item| item.key)
            .chain(self.items.keys().cloned())
            .collect()
    }
}

fn replace<T>(known: &mut BTreeMap<String, T>, key: String, new: Option<T>) -> Option<T> {
    match new {
        Some(new) => known.insert(key, new),
        None => known.remove(&key),
    }
}
