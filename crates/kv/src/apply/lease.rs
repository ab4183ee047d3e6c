//! Grants, revokes and expires etcd leases.
//!
//! As in etcd, a grant does not change the revision of the keys. When a lease ends, its keys are deleted in
//! key order and in one revision; a lease without keys creates no revision. Keepalives never enter the log.
//! The API layer chooses lease ids and enforces the minimum TTL.

use quorate_state::check_range;
use quorate_types::limits::{KV_LEASE_TTL_S_MAX, KV_LEASES_MAX};

use crate::command::KvReply;
use crate::rejection::KvRejection;
use crate::store::KvStore;
use crate::store::lease::KvGrant;

pub(crate) fn grant(
    store: &mut KvStore,
    lease: i64,
    ttl_s: u64,
    secret_hash: Option<u64>,
) -> Result<KvReply, KvRejection> {
    check_range("ttl_s", ttl_s, 1, KV_LEASE_TTL_S_MAX)?;
    if lease == 0 {
        return Err(KvRejection::LeaseNotFound { lease });
    }
    if store.lease_table().get(lease).is_some() {
        return Err(KvRejection::LeaseExists { lease });
    }
    if store.leases().row_count() >= KV_LEASES_MAX {
        return Err(KvRejection::LeaseLimit);
    }
    store.grant(lease, ttl_s, secret_hash);
    Ok(KvReply::LeaseGranted {
        revision: store.revision(),
    })
}

pub(crate) fn revoke(store: &mut KvStore, lease: i64) -> Result<KvReply, KvRejection> {
    if store.lease_table().get(lease).is_none() {
        return Err(KvRejection::LeaseNotFound { lease });
    }
    store.end_lease(lease);
    Ok(KvReply::LeaseRevoked {
        revision: store.revision(),
    })
}

/// Ends the leases that expired at the leader. Skips grants that no longer exist: two leaders may propose the
/// same expiry, and a client may revoke its lease, or even grant it again, while the expiry is in flight.
pub(crate) fn expire(store: &mut KvStore, grants: &[KvGrant]) -> Result<KvReply, KvRejection> {
    let mut count = 0;
    for expired in grants {
        let current = store.lease_table().get(expired.lease);
        if current.is_some_and(|lease| lease.grant == *expired) {
            store.end_lease(expired.lease);
            store.commit(); // Each lease's deletions get their own revision.
            count += 1;
        }
    }
    Ok(KvReply::LeasesExpired { count })
}
