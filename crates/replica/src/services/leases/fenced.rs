//! The ids of fenced leases. `quorate proxy` stops the holder of such a lease just before its TTL runs out,
//! so the leader must neither shorten the lease (after a broken connection) nor extend it.
//!
//! A fenced lease is marked in its id, so that every leader recognizes it. An ordinary lease whose id has the
//! mark by chance just keeps its exact TTL, as in etcd.

const MARK: i64 = 0x7e_4ced;
const RANDOM_BITS: u32 = 40;

/// Returns a positive lease id whose lease the leader never shortens or extends.
#[must_use]
pub fn fenced_lease_id(random: u64) -> i64 {
    MARK << RANDOM_BITS | (random >> (u64::BITS - RANDOM_BITS)).cast_signed()
}

pub(super) fn is_fenced(lease: i64) -> bool {
    lease >> RANDOM_BITS == MARK
}
