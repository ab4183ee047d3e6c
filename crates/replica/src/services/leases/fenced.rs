//! Creates and recognizes the ids of fenced leases: leases that must expire exactly at their TTL. `quorate
//! proxy` cuts off the client that holds one just before then, so the leader must not shorten or extend it.
//!
//! The id of a fenced lease has a fixed prefix, so that every leader recognizes it. An ordinary lease whose
//! id has the prefix by chance just keeps its exact TTL, as in etcd.

const FENCED_ID_PREFIX: i64 = 0x7e_4ced;
const RANDOM_BITS: u32 = 40;

/// Returns a positive lease id whose lease the leader never shortens or extends.
#[must_use]
pub fn fenced_lease_id(random: u64) -> i64 {
    FENCED_ID_PREFIX << RANDOM_BITS | (random >> (u64::BITS - RANDOM_BITS)).cast_signed()
}

pub(super) fn is_fenced(lease: i64) -> bool {
    lease >> RANDOM_BITS == FENCED_ID_PREFIX
}
