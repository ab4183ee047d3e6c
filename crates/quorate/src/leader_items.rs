//! Makes the items under a prefix of a pool equal to a set that can exceed one transaction.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_client::Target;
use quorate_client::v1::ItemTarget;
use quorate_coordinator::{
    POOL_ITEMS_MAX, POOLS_BYTES_MAX, PoolView, check_item_target, check_item_value, check_pool_item,
    pool_item_bytes,
};
use quorate_coordinator_api::in_process::stored_target;
use quorate_host::BoxFuture;
use quorate_state::truncated;

use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::snapshot::Snapshot;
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
    first_target: ItemTarget,
}

impl ItemSpec {
    /// An item of weight 1. The key includes the prefix.
    pub fn new(key: impl Into<String>, payload: impl Into<Vec<u8>>) -> Self {
        Self {
            key: key.into(),
            payload: payload.into(),
            weight: 1,
            value: None,
            first_target: ItemTarget::default(),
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

    /// Gives the item this [target](Transaction::set_item_target) if it is new. An existing item keeps its own.
    pub fn first_target(mut self, target: Target<'_>) -> Self {
        self.first_target = target.into();
        self
    }

    fn check(&self, prefix: &str) -> Result<(), String> {
        if !self.key.starts_with(prefix) {
            return Err(format!("its key does not start with {:?}", truncated(prefix)));
        }
        check_pool_item(&self.key, &self.payload, self.weight)
            .and_then(|()| check_item_value(&self.key, self.value.as_deref().unwrap_or_default()))
            .and_then(|()| check_item_target(&self.key, stored_target((&self.first_target).into()).as_ref()))
            .map_err(|why| why.to_string())
    }

    /// What the stored item lacks, if anything.
    fn into_step(mut self, stored: Option<StoredItem>) -> Option<(Step, Growth)> {
        let Some(stored) = stored else {
            let bytes = pool_item_bytes(&self.key, &self.payload) + self.value.as_ref().map_or(0, Vec::len);
            return Some((Step::Put(self), Growth::new(1, 0, bytes)));
        };
        self.first_target = ItemTarget::default();
        self.value.take_if(|wanted| wanted[..] == stored.value[..]);
        let value_bytes = self.value.as_ref().map_or(stored.value.len(), Vec::len);
        let growth = Growth::new(
            0,
            stored.bytes(&self.key),
            pool_item_bytes(&self.key, &self.payload) + value_bytes,
        );
        let step = if stored.payload[..] == self.payload[..] && stored.weight == self.weight.max(1) {
            Step::SetValue(self.key, self.value?)
        } else if value_bytes < stored.value.len() {
            Step::SetValueAndPut(self)
        } else {
            Step::Put(self)
        };
        Some((step, growth))
    }
}

struct StoredItem {
    payload: Bytes,
    weight: u64,
    value: Bytes,
}

impl StoredItem {
    /// `None` also for a deleted item that is still stopping.
    fn read(pool: &PoolView, key: &str) -> Option<Self> {
        let (item, work) = (pool.item(key)?, pool.work_of(key)?);
        Some(Self {
            payload: item.payload,
            weight: pool.work_state(work)?.weight,
            value: pool.item_value(work),
        })
    }

    fn bytes(&self, key: &str) -> usize {
        pool_item_bytes(key, &self.payload) + self.value.len()
    }
}

/// What a step adds to the numbers that the limits of pools bound.
struct Growth {
    items: i64,
    bytes: i64,
}

impl Growth {
    fn new(items: i64, bytes_before: usize, bytes_after: usize) -> Self {
        let bytes = bytes_after as i64 - bytes_before as i64;
        Self { items, bytes }
    }
}

enum Step {
    Delete(String),
    /// The value goes into the same transaction, so that no owner starts without it.
    Put(ItemSpec),
    /// The value shrinks, and the payload may need that room.
    SetValueAndPut(ItemSpec),
    SetValue(String, Vec<u8>),
}

impl Step {
    fn bytes(&self) -> usize {
        match self {
            Self::Delete(key) => key.len(),
            Self::Put(item) | Self::SetValueAndPut(item) => {
                let target_bytes = item.first_target.encoded_len();
                item.key.len() + item.payload.len() + item.value.as_ref().map_or(0, Vec::len) + target_bytes
            }
            Self::SetValue(key, value) => key.len() + value.len(),
        }
    }

    fn add_to(&self, tx: &mut Transaction<'_>, pool: &str) {
        let set_value = |tx: &mut Transaction<'_>, item: &ItemSpec| {
            if let Some(value) = &item.value {
                tx.set_item_value(pool, &item.key, value);
            }
        };
        match self {
            Self::Delete(key) => tx.delete_item(pool, key),
            Self::Put(item) => {
                tx.put_item(pool, &item.key, &item.payload, item.weight);
                set_value(tx, item);
                if item.first_target.kind.is_some() {
                    tx.set_item_target(pool, &item.key, (&item.first_target).into());
                }
            }
            Self::SetValueAndPut(item) => {
                set_value(tx, item);
                tx.put_item(pool, &item.key, &item.payload, item.weight);
            }
            Self::SetValue(key, value) => tx.set_item_value(pool, key, value),
        }
    }
}

impl LeaderGuard {
    /// Makes the items of a pool whose keys start with `prefix` equal to `items`: it deletes the others, and puts those
    /// that are missing or differ. An item that is already right keeps running.
    ///
    /// If an item is invalid, or the set does not fit into the limits of pools, it fails and changes nothing.
    /// Otherwise it commits in batches, so it is not atomic. After an error, or in a new term,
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
            let steps = plan(&self.store().read_local()?, pool, prefix, wanted)?;
            let mut rest = &steps[..];
            while !rest.is_empty() {
                let (batch, later) = rest.split_at(batch_length(rest));
                self.commit_steps(pool, batch).await?;
                rest = later;
            }
            Ok(())
        })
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

/// The steps that free room come first, so no step exceeds a limit that the result keeps.
fn plan(
    snapshot: &Snapshot,
    name: &str,
    prefix: &str,
    wanted: BTreeMap<String, ItemSpec>,
) -> Result<Vec<Step>, StoreError> {
    let pool = snapshot.0.pool(name);
    let stored = |key: &str| StoredItem::read(pool.as_ref()?, key);
    let mut steps = Vec::new();
    for item in pool.iter().flat_map(|pool| pool.items(prefix, None)) {
        if !wanted.contains_key(&item.key)
            && let Some(unwanted) = stored(&item.key)
        {
            let growth = Growth::new(-1, unwanted.bytes(&item.key), 0);
            steps.push((Step::Delete(item.key), growth));
        }
    }
    steps.extend(
        wanted
            .into_iter()
            .filter_map(|(key, item)| item.into_step(stored(&key))),
    );
    steps.sort_by_key(|(_, growth)| growth.bytes > 0);

    let mut items = pool.as_ref().map_or(0, PoolView::item_count) as i64;
    let mut bytes = snapshot.0.pool_sizes().sum::<u64>() as i64;
    for (_, growth) in &steps {
        items += growth.items;
        bytes += growth.bytes;
    }
    let excess = if items > POOL_ITEMS_MAX as i64 {
        format!("the pool would have {items} items, and at most {POOL_ITEMS_MAX} are allowed")
    } else if bytes > POOLS_BYTES_MAX as i64 {
        format!("all pools would have {bytes} bytes, and at most {POOLS_BYTES_MAX} are allowed")
    } else {
        return Ok(steps.into_iter().map(|(step, _)| step).collect());
    };
    Err(StoreError::Invalid(format!(
        "the set does not fit into the pool {:?}, so nothing was changed: {excess}",
        truncated(name)
    )))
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
