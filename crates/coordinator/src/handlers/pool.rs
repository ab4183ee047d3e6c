//! Changes the items of pools, opens their workers' sessions, and applies those workers' reports.

use bytes::Bytes;
use quorate_state::{ValueRule, check_count, check_length, check_range};
use quorate_types::Epoch;
use quorate_types::limits::NAME_BYTES_MAX;

use super::session::{check_text, open};
use crate::command::OpenSession;
use crate::object_id::LeaseId;
use crate::pool::command::RunReport;
use crate::pool::row::{
    self, ITEMS, ItemValue, POOL_SESSIONS, POOL_WEIGHT_MAX, POOLS, Pool, PoolItem, PoolSession, VALUES,
};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::session::{self, RESTORED_CAPACITY, SESSIONS, Worker};
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::policy::POOL_WORKER_KIND;
use crate::work::{self, name};

const DONE: Reply = Reply::Work(WorkReply::Stepped { done: true });

/// Runs `handler` on the tables of a pool, which is created if the handler adds an item or a worker.
pub(super) fn with_pool(
    txn: &mut Txn<'_>,
    name: &str,
    handler: impl FnOnce(&mut Txn<'_>, &mut Pool) -> Result<Reply, Rejection>,
) -> Result<Reply, Rejection> {
    if let Some(pool) = POOLS.get(txn, name) {
        return row::change(txn, pool, handler);
    }
    check_name("pool", name)?;
    check_text("pool", name)?;
    let pool = Pool {
        name: name.to_owned(),
        id: txn.next_id(),
        items: 0,
        bytes: 0,
        targeted: 0,
    };
    let reply = row::change(txn, pool, handler)?;
    check_count(
        "pool exceeds a limit: with it, the list of pools",
        row::all(txn).count(),
        row::POOLS_MAX,
    )?;
    Ok(reply)
}

pub(super) fn check_name(parameter: &str, name: &str) -> Result<(), Rejection> {
    if name.is_empty() {
        return Err(Rejection::invalid(parameter, ValueRule::Empty));
    }
    Ok(check_length(parameter, name.len(), NAME_BYTES_MAX)?)
}

/// Checks the limits of one item, which do not depend on the state.
pub fn check_pool_item(key: &str, payload: &[u8], weight: u64) -> Result<(), Rejection> {
    check_name("key", key)?;
    check_length("payload", payload.len(), row::PAYLOAD_BYTES_MAX)?;
    Ok(check_range("weight", weight, 0, POOL_WEIGHT_MAX)?)
}

/// Checks the limits of one item's value, which do not depend on the state.
pub fn check_item_value(key: &str, value: &[u8]) -> Result<(), Rejection> {
    check_name("key", key)?;
    Ok(check_length("value", value.len(), row::ITEM_VALUE_BYTES_MAX)?)
}

fn check_total_bytes(txn: &Txn<'_>, pool: &Pool, parameter: &str) -> Result<(), Rejection> {
    let others = row::all(txn).filter(|other| other.id != pool.id);
    let total = pool.bytes + others.map(|other| other.bytes).sum::<u64>();
    Ok(check_length(parameter, total as usize, row::TOTAL_BYTES_MAX)?)
}

pub(super) fn put(
    txn: &mut Txn<'_>,
    pool: &mut Pool,
    key: &str,
    payload: &Bytes,
    weight: u64,
) -> Result<Reply, Rejection> {
    check_pool_item(key, payload, weight)?;
    let item = PoolItem {
        key: key.to_owned(),
        payload: payload.clone(),
    };
    let before = ITEMS.get(txn, key);
    pool.items += u64::from(before.is_none());
    pool.bytes = pool.bytes + item.bytes() - before.as_ref().map_or(0, PoolItem::bytes);
    check_count(
        "key exceeds a limit: with it, the pool",
        pool.items as usize,
        row::ITEMS_MAX,
    )?;
    check_total_bytes(
        txn,
        pool,
        "payload exceeds a limit: with it, the content of all pools",
    )?;

    let work = name::find(txn, key).unwrap_or_else(|| name::add(txn, key));
    if before.as_ref() != Some(&item) {
        ITEMS.put(txn, key, &item);
        super::payload::replace(txn, work);
    }
    work::create_or_update(txn, work, weight.max(1), 0);
    Ok(DONE)
}

pub(super) fn patch(
    txn: &mut Txn<'_>,
    pool: &mut Pool,
    key: &str,
    payload: Option<&Bytes>,
    weight: Option<u64>,
) -> Result<Reply, Rejection> {
    check_name("key", key)?;
    // A deleted item keeps its work item until the owner has stopped, but a new item must not inherit that weight.
    let stored = ITEMS.get(txn, key).and_then(|item| {
        let state = work::work_state(txn, name::find(txn, key)?)?;
        Some((item.payload, state.weight))
    });
    let (old_payload, old_weight) = stored.unwrap_or((Bytes::new(), 1));
    put(
        txn,
        pool,
        key,
        payload.unwrap_or(&old_payload),
        weight.unwrap_or(old_weight),
    )
}

pub(super) fn set_weight(txn: &mut Txn<'_>, key: &str, weight: u64) -> Result<Reply, Rejection> {
    check_pool_item(key, &[], weight)?;
    // A deleted item keeps its work item until the owner has stopped, and an update would revive that.
    let Some(work) = ITEMS.get(txn, key).and(name::find(txn, key)) else {
        return Ok(Reply::Work(WorkReply::Stepped { done: false }));
    };
    work::create_or_update(txn, work, weight.max(1), 0);
    Ok(DONE)
}

pub(super) fn set_value(
    txn: &mut Txn<'_>,
    pool: &mut Pool,
    key: &str,
    value: &Bytes,
) -> Result<Reply, Rejection> {
    check_item_value(key, value)?;
    let Some(work) = name::find(txn, key).filter(|_| ITEMS.has(txn, key)) else {
        return Ok(Reply::Work(WorkReply::Stepped { done: false }));
    };
    pool.bytes = pool.bytes + value.len() as u64 - row::value(txn, work).len() as u64;
    // A cleared value keeps its row, so that an owner which was away meanwhile can be told.
    if !value.is_empty() || VALUES.has(txn, work) {
        VALUES.put(txn, work, &ItemValue { value: value.clone() });
    }
    check_total_bytes(
        txn,
        pool,
        "value exceeds a limit: with it, the content of all pools",
    )?;
    Ok(DONE)
}

pub(super) fn delete(txn: &mut Txn<'_>, pool: &mut Pool, key: &str) -> Result<Reply, Rejection> {
    check_name("key", key)?;
    if let Some((item, work)) = ITEMS.get(txn, key).zip(name::find(txn, key)) {
        pool.items -= 1;
        pool.targeted -= u64::from(work::work_state(txn, work).is_some_and(|state| state.target.is_some()));
        pool.bytes -= item.bytes();
        ITEMS.delete(txn, key);
        if let Some(row) = VALUES.get(txn, work) {
            pool.bytes -= row.value.len() as u64;
            VALUES.delete(txn, work);
        }
        work::retire(txn, work);
    }
    Ok(DONE)
}

pub(super) fn join(
    txn: &mut Txn<'_>,
    pool: &Pool,
    worker: &Worker,
    ttl_ms: u64,
    stopped: Option<LeaseId>,
) -> Result<Reply, Rejection> {
    let worker = Worker {
        kind: POOL_WORKER_KIND,
        ..worker.clone()
    };
    let reply = open(txn, &OpenSession { worker, ttl_ms }, stopped)?;
    if let Reply::SessionOpened { session: id, .. } = reply {
        let pool = pool.name.clone();
        POOL_SESSIONS.put(txn, id, &PoolSession { id, pool });
    }
    Ok(reply)
}

/// Flags all sessions of pools as the old cluster's. Their items wait until they end, as the workers may still run.
pub(crate) fn mark_sessions_restored(txn: &mut Txn<'_>) {
    let sessions = POOL_SESSIONS.scan(txn, POOL_SESSIONS.table_prefix(), None);
    for id in Vec::from_iter(sessions.map(|(_, session)| session.id)) {
        row::with_session(txn, id, |txn| {
            if let Some(mut session) = session::get(txn, id) {
                session.worker.capacity.insert(RESTORED_CAPACITY.to_owned(), 1);
                SESSIONS.put(txn, id, &session);
            }
        });
    }
}

pub(super) fn report(
    txn: &mut Txn<'_>,
    id: LeaseId,
    epoch: Epoch,
    reports: &[RunReport],
) -> Result<Reply, Rejection> {
    let session = session::require_live(txn, id, epoch)?;
    for RunReport { token, report } in reports {
        if work::row::token(txn, &session, report.work) == Some(*token) {
            super::report::apply_report(txn, &session, report);
        } else {
            super::copies::report(txn, &session, *token, report);
        }
    }
    Ok(DONE)
}
