//! Limits the lines of each kind, so that a flood of one kind hides no other.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) const AUDIT: &str = "quorate::audit";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    SecurityChange,
    Operation,
    FailedChange,
    FailedLogin,
    Denial,
    MassDelete,
    Write,
    Slow,
    /// A slow request that took the time in its own handler. Those that wait behind it must not hide it.
    SlowHandler,
    Expiry,
    Worker,
    Health,
    Forwarding,
}

/// The name of each kind, and its most lines in one period. In the order of [`Kind`].
const KINDS: [(&str, u64); 13] = [
    ("security change", 1_000),
    ("cluster operation", 1_000),
    ("failed change", 100),
    ("failed login", 100),
    ("denied request", 100),
    ("mass delete", 100),
    ("write", 10_000),
    ("slow request", 50),
    ("slow request in its handler", 50),
    ("expiry", 1_000),
    ("disconnected worker", 100),
    ("health changed", 100),
    ("rejected forwarding", 1),
];

impl Kind {
    pub(super) fn message(self) -> &'static str {
        match self {
            Self::SlowHandler => Self::Slow.message(),
            _ => KINDS[self as usize].0,
        }
    }
}

#[derive(Default)]
pub(super) struct RateLimit([AtomicU64; KINDS.len()]);

impl RateLimit {
    pub(super) fn admit(&self, kind: Kind) -> bool {
        self.0[kind as usize].fetch_add(1, Relaxed) < KINDS[kind as usize].1
    }

    /// Starts the next period. Returns the kinds that lost lines in the last one, and how many.
    pub(super) fn reset(&self) -> Vec<(&'static str, u64)> {
        let counts = self.0.iter().zip(KINDS);
        let excess =
            counts.map(|(count, (name, limit))| (name, count.swap(0, Relaxed).saturating_sub(limit)));
        excess.filter(|(_, lines)| *lines > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_failed_logins_is_counted_and_hides_no_change() {
        let limit = RateLimit::default();
        assert_eq!((0..5_000).filter(|_| limit.admit(Kind::FailedLogin)).count(), 100);
        assert!(limit.admit(Kind::SecurityChange));
        assert_eq!(limit.reset(), [("failed login", 4_900)]);
        assert!(limit.admit(Kind::FailedLogin));
        assert_eq!(limit.reset(), []);
    }
}
