//! The ids of fenced leases. `quorate proxy` stops the holder of such a lease just before its TTL runs out,
//! so the lease policy must neither shorten nor extend it.
//!
//! The mark is in the id because every leader knows that. Another lease whose id has it by chance behaves as
//! in etcd.

const MARK: i64 = 0x7e_4ced;
const RANDOM_BITS: u32 = 40;

/// A positive lease id that exempts the lease from the lease policy.
#[must_use]
pub fn fenced_lease_id(random: u64) -> i64 {
    MARK << RANDOM_BITS | (random >> (u64::BITS - RANDOM_BITS)).cast_signed()
}

pub(super) fn is_fenced(lease: i64) -> bool {
    lease >> RANDOM_BITS == MARK
}
