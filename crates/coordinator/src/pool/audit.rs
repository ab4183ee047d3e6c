//! Audits the tables that only pools have.

use quorate_state::{Keyspace, TableTag};

use super::row::{ITEMS, POOL_SESSIONS, POOLS, Pool, VALUES};
use crate::object_id::LeaseId;
use crate::work::policy::POOL_KIND;
use crate::work::state::WorkState;
use crate::work::{self, name};

pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    POOLS.decode(key, value).is_some()
        || ITEMS.decode(key, value).is_some()
        || VALUES.decode(key, value).is_some()
        || POOL_SESSIONS.decode(key, value).is_some()
        || name::is_valid_row(key, value)
}

/// Whether every live worker that runs the item, or is about to, is its target or is known not to be.
fn follows_target(rows: &Keyspace, state: &WorkState) -> bool {
    let Some(target) = &state.target else {
        return !state.is_off_target;
    };
    let is_target =
        |id| work::worker::session(rows, id).is_none_or(|session| session.worker.name == target.worker);
    let copies = state.copies.iter().map(|copy| copy.worker);
    let holder = state.holder.filter(|_| !state.is_off_target);
    state.previous.is_none() && copies.chain(state.next).chain(holder).all(is_target)
}

/// Whether a pool's items, values, work items, names, counts and `sessions` agree. `rows` reads in the pool's scope.
pub(crate) fn is_consistent(rows: &Keyspace, pool: &Pool, sessions: &[LeaseId]) -> bool {
    let (mut named, mut items, mut values, mut bytes, mut targeted) = (0, 0, 0, 0, 0);
    for (work, state) in work::of_kind(rows, POOL_KIND) {
        let Some(key) = name::of(rows, work).filter(|key| name::find(rows, key) == Some(work)) else {
            return false;
        };
        named += 1;
        targeted += u64::from(state.target.is_some());
        if !follows_target(rows, &state) {
            return false;
        }
        match (ITEMS.get(rows, &key), state.retired) {
            (Some(item), false) => (items, bytes) = (items + 1, bytes + item.bytes()),
            (None, true) => {}
            _ => return false,
        }
        if let Some(row) = VALUES.get(rows, work).filter(|_| !state.retired) {
            (values, bytes) = (values + 1, bytes + row.value.len() as u64);
        }
    }
    let count = |tag: TableTag| rows.scan(vec![tag as u8], None).count() as u64;
    let is_listed = |id: &LeaseId| {
        POOL_SESSIONS
            .get(rows, *id)
            .is_some_and(|listed| listed.pool == pool.name)
    };
    [TableTag::Work, TableTag::WorkName, TableTag::NamedWork].map(count) == [named; 3]
        && (count(TableTag::PoolItem), pool.items, pool.bytes) == (items, items, bytes)
        && (count(TableTag::PoolItemValue), pool.targeted) == (values, targeted)
        && sessions.iter().all(is_listed)
}
