//! The tables and limits of pools.

use bytes::Bytes;
use quorate_format::v1;
use quorate_state::{Rows, Scope, Table, TableTag, stored_row};

use crate::object_id::LeaseId;
use crate::txn::Txn;
use crate::work::item::WorkItemId;
use crate::work::{drains, faults, policy};

/// The limit on the number of pools.
pub const POOLS_MAX: usize = 256;
/// The limit on the number of items in one pool.
pub const ITEMS_MAX: usize = 100_000;
pub(crate) const PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The limit on the size of an item's value.
pub const ITEM_VALUE_BYTES_MAX: usize = 1 << 10;
/// The limit on the size of the items of all pools, each with its key, its payload, its value and an overhead.
pub const TOTAL_BYTES_MAX: usize = 256 << 20;
/// The highest weight of a pool's item, and the highest capacity of its worker.
pub const POOL_WEIGHT_MAX: u64 = 1_000_000;
/// About the size of an item's other rows.
const ITEM_OVERHEAD_BYTES: usize = 512;

pub(crate) const POOLS: Table<String, Pool> = Table::new(TableTag::Pool);
pub(crate) const ITEMS: Table<String, PoolItem> = Table::new(TableTag::PoolItem);
/// Apart from the items, so that a new value does not copy a large payload.
pub(crate) const VALUES: Table<WorkItemId, ItemValue> = Table::new(TableTag::PoolItemValue);
pub(crate) const POOL_SESSIONS: Table<LeaseId, PoolSession> = Table::new(TableTag::PoolSession);

#[derive(Debug, Clone)]
pub(crate) struct Pool {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    /// The number of items that have a target.
    pub(crate) targeted: u64,
}

/// An item of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct PoolItem {
    pub key: String,
    pub payload: Bytes,
}

impl PoolItem {
    pub(crate) fn bytes(&self) -> u64 {
        item_bytes(&self.key, &self.payload) as u64
    }
}

/// What an item counts towards the limit on the size of all pools, apart from its value.
pub fn item_bytes(key: &str, payload: &[u8]) -> usize {
    key.len() + payload.len() + ITEM_OVERHEAD_BYTES
}

pub(crate) struct ItemValue {
    pub(crate) value: Bytes,
}

/// Names the pool of a live session.
pub(crate) struct PoolSession {
    pub(crate) id: LeaseId,
    pub(crate) pool: String,
}

stored_row! {
    Pool <=> v1::PoolRow { id, items, bytes, targeted }
    key String = name => [name];

    PoolItem <=> v1::PoolItemRow { payload }
    key String = key => [key];

    ItemValue <=> v1::PoolItemValueRow { value }
    key WorkItemId = _ => [];

    PoolSession <=> v1::PoolNameRow { ; name: pool }
    key LeaseId = id => [id];
}

pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = Pool> + use<'_, R> {
    POOLS.scan(rows, POOLS.table_prefix(), None).map(|(_, pool)| pool)
}

/// The value of an item; empty if it has none.
pub(crate) fn value(rows: &impl Rows, work: WorkItemId) -> Bytes {
    VALUES.get(rows, work).map(|row| row.value).unwrap_or_default()
}

pub(crate) fn of_session(rows: &impl Rows, session: LeaseId) -> Option<Pool> {
    POOLS.get(rows, &POOL_SESSIONS.get(rows, session)?.pool)
}

/// Runs `handler` on a pool's tables. Then stores the pool, or deletes it if it has no items, workers or policy.
pub(crate) fn change<T>(
    txn: &mut Txn<'_>,
    mut pool: Pool,
    handler: impl FnOnce(&mut Txn<'_>, &mut Pool) -> T,
) -> T {
    txn.within(Scope(pool.id), |txn| {
        let result = handler(txn, &mut pool);
        if pool.items > 0
            || txn.scan(vec![TableTag::Worker as u8], None).next().is_some()
            || policy::is_set(txn)
        {
            POOLS.put(txn, &pool.name, &pool);
        } else {
            for left in faults::all(txn).collect::<Vec<_>>() {
                faults::clear(txn, left.kind, &left.name);
            }
            drains::keep_latest(txn, 0);
            POOLS.delete(txn, &pool.name);
        }
        result
    })
}

/// Runs `handler` on the tables that hold a session: those of its pool, if it has one.
pub(crate) fn with_session<T>(
    txn: &mut Txn<'_>,
    session: LeaseId,
    handler: impl FnOnce(&mut Txn<'_>) -> T,
) -> T {
    match of_session(txn, session) {
        Some(pool) => change(txn, pool, |txn, _| handler(txn)),
        None => handler(txn),
    }
}
