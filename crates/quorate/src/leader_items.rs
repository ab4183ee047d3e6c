//! Makes the items under a prefix of a pool equal to a set that can exceed one transaction.

use std::collections::BTreeMap;

use quorate_coordinator::{PoolView, check_item_value, check_pool_item};
use quorate_host::BoxFuture;
use quorate_state::truncated;

use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::transaction::Transaction;

/// These keep a batch short, so that other writes do not wait long behind it.
const BATCH_STEPS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// An item for [`LeaderGuard::sync_items`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct ItemSpec {
    key: String,
    payload: Vec<u8>,
    weight: u64,
    value: Option<Vec<u8>>,
}

impl ItemSpec {
    /// An item of weight 1. The key includes the prefix.
    pub fn new(key: impl Into<String>, payload: impl Into<Vec<u8>>) -> Self {
        Self {
            key: key.into(),
            payload: payload.into(),
            weight: 1,
            value: None,
        }
    }

    /// Sets the weight.
    pub fn weight(mut self, weight: u64) -> Self {
        self.weight = weight;
        self
    }

    /// Also sets the [value](Transaction::set_item_value). Without this, an existing item keeps its value.
    pub fn value(mut self, value: impl Into<Vec<u8>>) -> Self {
        self.value = Some(value.into());
        self
    }

    fn check(&self, prefix: &str) -> Result<(), String> {
        if !self.key.starts_with(prefix) {
            return Err(format!("its key does not start with {:?}", truncated(prefix)));
        }
        check_pool_item(&self.key, &self.payload, self.weight)
            .and_then(|()| check_item_value(&self.key, self.value.as_deref().unwrap_or_default()))
            .map_err(|why| why.to_string())
    }

    /// What the stored item lacks, if anything.
    fn into_step(mut self, pool: Option<&PoolView>) -> Option<Step> {
        let stored = pool.and_then(|pool| {
            let (item, work) = (pool.item(&self.key)?, pool.work_of(&self.key)?);
            Some((item.payload, pool.work_state(work)?.weight, pool.item_value(work)))
        });
        let Some((payload, weight, value)) = stored else {
            return Some(Step::Put(self));
        };
        self.value.take_if(|wanted| wanted[..] == value[..]);
        if payload[..] != self.payload[..] || weight != self.weight.max(1) {
            return Some(Step::Put(self));
        }
        Some(Step::SetValue(self.key, self.value?))
    }
}

enum Step {
    Delete(String),
    /// The value goes into the same transaction, so that no owner starts without it.
    Put(ItemSpec),
    SetValue(String, Vec<u8>),
}

impl Step {
    fn key(&self) -> &str {
        match self {
            Self::Delete(key) | Self::Put(ItemSpec { key, .. }) | Self::SetValue(key, _) => key,
        }
    }

    fn bytes(&self) -> usize {
        let content = match self {
            Self::Delete(_) => 0,
            Self::Put(item) => item.payload.len() + item.value.as_ref().map_or(0, Vec::len),
            Self::SetValue(_, value) => value.len(),
        };
        self.key().len() + content
    }

    fn add_to(&self, tx: &mut Transaction<'_>, pool: &str) {
        match self {
            Self::Delete(key) => tx.delete_item(pool, key),
            Self::Put(item) => {
                tx.put_item(pool, &item.key, &item.payload, item.weight);
                if let Some(value) = &item.value {
                    tx.set_item_value(pool, &item.key, value);
                }
            }
            Self::SetValue(key, value) => tx.set_item_value(pool, key, value),
        }
    }
}

impl LeaderGuard {
    /// Makes the items of a pool whose keys start with `prefix` equal to `items`: it deletes the others, and puts those
    /// that are missing or differ. An item that is already right keeps running.
    ///
    /// It checks every item first, and then commits in batches, so it is not atomic. After an error, or in a new term,
    /// call it again. Calls whose prefixes overlap must not run at the same time, or they can leave a mix of their sets.
    /// So call it from one leader task, which follows the rows that define the set.
    ///
    /// It does not wait for handlers to start or stop; see [`KeyStore::watch_items`](crate::KeyStore::watch_items).
    /// Because it is safe to repeat, it does not mark a call as [`Self::transact`] does.
    ///
    /// ```no_run
    /// # async fn example(leader: quorate::LeaderGuard, tables: &[String]) -> Result<(), quorate::StoreError> {
    /// let items = tables.iter().map(|table| quorate::ItemSpec::new(format!("orders/{table}"), "kafka://sink"));
    /// leader.sync_items("tables", "orders/", items).await
    /// # }
    /// ```
    pub fn sync_items<'a>(
        &'a self,
        pool: &'a str,
        prefix: &'a str,
        items: impl IntoIterator<Item = ItemSpec>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        // An iterator's closure that is held across an `await` often keeps the caller's future from being `Send`.
        self.sync_collected(pool, prefix, items.into_iter().collect())
    }

    fn sync_collected<'a>(
        &'a self,
        pool: &'a str,
        prefix: &'a str,
        items: Vec<ItemSpec>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let wanted = by_key(pool, prefix, items)?;
            // An earlier call that was dropped can have a batch in flight. This empty one commits after it.
            self.commit_steps(pool, &[]).await?;
            let stored = self.store().read_local()?.0.pool(pool);
            let steps = plan(stored, prefix, wanted);
            let mut rest = &steps[..];
            while !rest.is_empty() {
                let (batch, later) = rest.split_at(batch_length(rest));
                self.commit_batch(pool, batch).await?;
                rest = later;
            }
            Ok(())
        })
    }

    /// Halves a batch that exceeds a limit of the pools, so that the error names the item that does not fit.
    async fn commit_batch(&self, pool: &str, mut batch: &[Step]) -> Result<(), StoreError> {
        let mut length = batch.len();
        while !batch.is_empty() {
            let (part, rest) = batch.split_at(length.min(batch.len()));
            match (self.commit_steps(pool, part).await, part) {
                (Ok(()), _) => batch = rest,
                (Err(StoreError::Invalid(why)), [step]) => {
                    return Err(StoreError::invalid_item(pool, step.key(), why));
                }
                (Err(StoreError::Invalid(_)), _) => length = part.len() / 2,
                (Err(error), _) => return Err(error),
            }
        }
        Ok(())
    }

    async fn commit_steps(&self, pool: &str, steps: &[Step]) -> Result<(), StoreError> {
        let body = |tx: &mut Transaction<'_>| -> Result<(), StoreError> {
            for step in steps {
                step.add_to(tx, pool);
            }
            Ok(())
        };
        self.transact_with(body, None).await
    }
}

fn by_key(pool: &str, prefix: &str, items: Vec<ItemSpec>) -> Result<BTreeMap<String, ItemSpec>, StoreError> {
    let mut wanted = BTreeMap::new();
    for item in items {
        item.check(prefix)
            .map_err(|why| StoreError::invalid_item(pool, &item.key, why))?;
        if let Some(earlier) = wanted.insert(item.key.clone(), item) {
            return Err(StoreError::invalid_item(
                pool,
                &earlier.key,
                "the set has its key twice",
            ));
        }
    }
    Ok(wanted)
}

/// The deletions come first, because they make room for the puts.
fn plan(pool: Option<PoolView>, prefix: &str, wanted: BTreeMap<String, ItemSpec>) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(pool) = &pool {
        let keys = pool.items(prefix, None).map(|item| item.key);
        let unwanted = keys.filter(|key| !wanted.contains_key(key) && pool.has_item(key));
        steps.extend(unwanted.map(Step::Delete));
    }
    steps.extend(
        wanted
            .into_values()
            .filter_map(move |item| item.into_step(pool.as_ref())),
    );
    steps
}

/// At least 1, because every valid item fits into a batch.
fn batch_length(steps: &[Step]) -> usize {
    let mut bytes = 0;
    let fitting = steps.iter().take(BATCH_STEPS_MAX).take_while(|step| {
        bytes += step.bytes();
        bytes <= BATCH_BYTES_MAX
    });
    fitting.count()
}
