//! The leases of worker sessions. etcd's leases are separate, in the `quorate-kv` crate.
//!
//! Only the TTL is stored. The leader tracks the remaining time in memory, and renewals never enter the log.
//! When a lease runs out, the leader proposes an `ExpireLeases` command.

use quorate_format::v1;
use quorate_state::{Change, Rows, Table, TableTag, stored_row};

use crate::object_id::LeaseId;
use crate::txn::Txn;

pub(crate) const LEASES: Table<LeaseId, Lease> = Table::new(TableTag::Lease);

/// The lease of a worker's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Lease {
    pub id: LeaseId,
    pub ttl_ms: u64,
}

impl Lease {
    /// The lease that a change grants or ends.
    pub fn changed_by(change: &Change) -> Option<Self> {
        decode_row(
            &change.key,
            &change.after.as_ref().or(change.before.as_ref())?.value,
        )
    }
}

stored_row! {
    Lease <=> v1::LeaseRow { ttl_ms }
    key LeaseId = id => [id];
}

pub(crate) fn grant(txn: &mut Txn<'_>, ttl_ms: u64) -> Lease {
    let lease = Lease {
        id: LeaseId(txn.next_id()),
        ttl_ms,
    };
    LEASES.put(txn, lease.id, &lease);
    lease
}

/// Deletes a lease. The caller must end its session.
pub(crate) fn revoke(txn: &mut Txn<'_>, id: LeaseId) {
    LEASES.delete(txn, id);
}

pub(crate) fn get(rows: &impl Rows, id: LeaseId) -> Option<Lease> {
    LEASES.get(rows, id)
}

pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = Lease> + use<'_, R> {
    LEASES
        .scan(rows, LEASES.table_prefix(), None)
        .map(|(_, lease)| lease)
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Lease> {
    LEASES.decode(key, value)
}
