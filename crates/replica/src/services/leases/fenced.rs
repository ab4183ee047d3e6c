//! The ids of fenced leases. `quorate proxy --fence-ttl` suspends their holder before they can end, so the
//! lease policy must never shorten them. An id carries all that a new leader must know about its lease.
//!
//! | Kind | Bits of the id | The lease ends |
//! |---|---|---|
//! | Short | 23 prefix, 40 random | At its TTL, which is the fence's |
//! | Of a [`FencedProgram`] | 23 prefix, 6 fence TTL, 20 random per program, 14 serial | At its TTL, or by [eviction](super::eviction) |
//!
//! Short leases exist only in data that was stored below feature level 11.

use std::time::Duration;

const SHORT_PREFIX: i64 = 0x7e_4ced;
const PROGRAM_PREFIX: i64 = 0x7e_4cee;
const PREFIX_SHIFT: u32 = 40;
const TTL_SHIFT: u32 = 34;
const TTL_S_MAX: u64 = (1 << (PREFIX_SHIFT - TTL_SHIFT)) - 1;
const SERIAL_MASK: i64 = (1 << 14) - 1;

/// Returns the id of a short fenced lease.
#[cfg(test)]
pub(crate) fn fenced_lease_id(random: u64) -> i64 {
    SHORT_PREFIX << PREFIX_SHIFT | (random >> (u64::BITS - PREFIX_SHIFT)).cast_signed()
}

/// Returns a positive lease id that is not fenced.
#[must_use]
pub fn ordinary_lease_id(random: u64) -> i64 {
    let id = (random.cast_signed() & i64::MAX).max(1);
    if is_fenced(id) { id >> 1 } else { id }
}

/// Whether the lease is a fenced one, of either kind.
#[must_use]
pub fn is_fenced(lease: i64) -> bool {
    matches!(lease >> PREFIX_SHIFT, SHORT_PREFIX | PROGRAM_PREFIX)
}

/// One run of a fenced program. If two get the same value by chance, a takeover can be late, but never early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FencedProgram(i64);

impl FencedProgram {
    /// `fence_ttl` must be whole seconds, and at most 63.
    #[must_use]
    pub fn new(fence_ttl: Duration, random: u64) -> Self {
        assert!(
            fence_ttl.as_secs() <= TTL_S_MAX,
            "the fence's TTL fits into a lease id"
        );
        let bits = fence_ttl.as_secs() << TTL_SHIFT | random >> (u64::BITS - TTL_SHIFT);
        Self(PROGRAM_PREFIX << PREFIX_SHIFT | bits.cast_signed() & !SERIAL_MASK)
    }

    /// The program that the lease belongs to, if any.
    #[must_use]
    pub fn of(lease: i64) -> Option<Self> {
        (lease >> PREFIX_SHIFT == PROGRAM_PREFIX).then_some(Self(lease & !SERIAL_MASK))
    }

    /// One of the program's lease ids. Only the low bits of `serial` count.
    #[must_use]
    pub fn lease_id(self, serial: u64) -> i64 {
        self.0 | serial.cast_signed() & SERIAL_MASK
    }

    /// How long the program may be silent before a standby replaces it.
    #[must_use]
    pub fn fence_ttl(self) -> Duration {
        Duration::from_secs(self.0.cast_unsigned() >> TTL_SHIFT & TTL_S_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_program_and_is_never_generated_for_an_ordinary_lease() {
        for (ttl_s, random) in [(2, 0), (3, u64::MAX), (60, 0x1234_5678_9abc_def0)] {
            let ttl = Duration::from_secs(ttl_s);
            let program = FencedProgram::new(ttl, random);
            let (lease, short) = (program.lease_id(random), fenced_lease_id(random));
            assert_eq!(
                (FencedProgram::of(lease), program.fence_ttl()),
                (Some(program), ttl)
            );
            assert_eq!(FencedProgram::of(short), None);
            for id in [lease, short] {
                assert!(id > 0 && is_fenced(id));
                assert!(!is_fenced(ordinary_lease_id(id.cast_unsigned())));
            }
        }
    }
}
