//! Hybrid timestamps: physical milliseconds and a logical counter.
//!
//! The layout is that of Milvus, so its proxies and nodes can use them unchanged.

use std::fmt;

/// Unix milliseconds in the upper 46 bits, and a counter in the lower 18. Later timestamps are larger.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The number of timestamps in each millisecond.
    pub const PER_MS: u64 = 1 << 18;
    /// The last millisecond that fits: in the year 4199.
    pub const PHYSICAL_MS_MAX: u64 = u64::MAX / Self::PER_MS;

    /// The first timestamp of a millisecond. Saturates at [`Self::PHYSICAL_MS_MAX`].
    #[must_use]
    pub const fn first_of(physical_ms: u64) -> Self {
        if physical_ms > Self::PHYSICAL_MS_MAX {
            return Self(Self::PHYSICAL_MS_MAX * Self::PER_MS);
        }
        Self(physical_ms * Self::PER_MS)
    }

    /// The physical part, in Unix milliseconds.
    #[must_use]
    pub const fn physical_ms(self) -> u64 {
        self.0 / Self::PER_MS
    }

    /// The logical counter within the millisecond.
    #[must_use]
    pub const fn logical(self) -> u64 {
        self.0 % Self::PER_MS
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_matches_milvus() {
        let cases = [
            (0, 0, 0),
            (1, 0, 1),
            (262_143, 0, 262_143),
            (262_144, 1, 0),
            // 2024-06-12, 07:29:53 UTC.
            (450_409_894_576_128_004, 1_718_177_393_250, 4),
            (u64::MAX, Timestamp::PHYSICAL_MS_MAX, 262_143),
        ];
        for (number, physical_ms, logical) in cases {
            let timestamp = Timestamp(number);
            assert_eq!(
                (timestamp.physical_ms(), timestamp.logical()),
                (physical_ms, logical),
                "{number}"
            );
            assert_eq!(Timestamp::first_of(physical_ms), Timestamp(number - logical));
        }
        assert_eq!(Timestamp::first_of(u64::MAX).logical(), 0);
    }
}
