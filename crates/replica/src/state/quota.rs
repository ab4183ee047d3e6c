//! Tracks the memory of etcd keys against the quota, and warns before it is reached.
//!
//! The quota is checked before a write is proposed. An entry in the log is always applied, so that replicas with
//! different quotas keep the same state.

use std::sync::atomic::{AtomicU64, Ordering};

/// The share of the quota from which on there is a warning, percent.
const WARN_PERCENT: u64 = 80;

/// What etcd's keys and their versions take in memory, and may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvSpace {
    /// Bytes that they take, roughly.
    pub taken_bytes: u64,
    /// Bytes from which on clients' writes are to be refused.
    pub quota_bytes: u64,
}

impl KvSpace {
    /// Whether clients' writes are to be refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.fill() == Fill::Full
    }

    fn fill(&self) -> Fill {
        let Self {
            taken_bytes,
            quota_bytes,
        } = *self;
        match taken_bytes {
            taken if taken >= quota_bytes => Fill::Full,
            taken if taken >= quota_bytes / 100 * WARN_PERCENT => Fill::Nearly,
            _ => Fill::Room,
        }
    }
}

/// How full it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fill {
    Room,
    Nearly,
    Full,
}

/// The same, kept up to date by whoever applies entries.
pub(crate) struct QuotaGauge {
    taken_bytes: AtomicU64,
    quota_bytes: u64,
}

impl QuotaGauge {
    pub(crate) fn new(quota_bytes: u64) -> Self {
        Self {
            taken_bytes: AtomicU64::new(0),
            quota_bytes,
        }
    }

    pub(crate) fn space(&self) -> KvSpace {
        self.with(self.taken_bytes.load(Ordering::Relaxed))
    }

    fn with(&self, taken_bytes: u64) -> KvSpace {
        KvSpace {
            taken_bytes,
            quota_bytes: self.quota_bytes,
        }
    }

    /// Takes note of what is taken now, and tells operators when that is news to them.
    pub(crate) fn note(&self, taken_bytes: u64) {
        let before = self
            .with(self.taken_bytes.swap(taken_bytes, Ordering::Relaxed))
            .fill();
        let fill = self.with(taken_bytes).fill();
        let (taken_mb, quota_mb) = (taken_bytes / 1_000_000, self.quota_bytes / 1_000_000);
        match fill {
            _ if fill == before => {}
            Fill::Full => tracing::warn!(
                taken_mb,
                quota_mb,
                "etcd keys have reached the memory quota; puts are rejected until you compact old revisions \
                 (delete keys first if needed) or raise quota_backend_bytes"
            ),
            Fill::Nearly if before == Fill::Room => tracing::warn!(
                taken_mb,
                quota_mb,
                "etcd keys are close to the memory quota; compact old revisions, or set \
                 auto_compaction_retention"
            ),
            Fill::Nearly | Fill::Room => {
                tracing::info!(
                    taken_mb,
                    quota_mb,
                    "memory used by etcd keys has dropped; puts are accepted"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_nearly_full_before_it_is_full() {
        let cases = [
            (0, 1_000, Fill::Room),
            (799, 1_000, Fill::Room),
            (800, 1_000, Fill::Nearly),
            (999, 1_000, Fill::Nearly),
            (1_000, 1_000, Fill::Full),
            (u64::MAX, 1_000, Fill::Full),
            (u64::MAX / 2, u64::MAX, Fill::Room),
            (0, 0, Fill::Full),
        ];
        for (taken_bytes, quota_bytes, want) in cases {
            let gauged = QuotaGauge::new(quota_bytes);
            gauged.note(taken_bytes);
            let space = gauged.space();
            assert_eq!((space.taken_bytes, space.fill()), (taken_bytes, want));
            assert_eq!(space.is_full(), want == Fill::Full);
        }
    }
}
