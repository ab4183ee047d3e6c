//! Tracks the memory of etcd keys against the quota, and warns before the quota is reached.
//!
//! The quota is checked before a write is proposed. An entry in the log is always applied, so that replicas
//! with different quotas keep the same state.

use std::sync::atomic::{AtomicU64, Ordering};

const WARN_PERCENT: u64 = 80;

/// The memory use and quota of etcd keys, including their history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KvSpace {
    /// The approximate memory in use.
    pub taken_bytes: u64,
    /// Client writes are rejected at or above this size.
    pub quota_bytes: u64,
}

impl KvSpace {
    /// Whether client writes must be rejected.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.usage() == Usage::Full
    }

    fn usage(&self) -> Usage {
        let Self {
            taken_bytes,
            quota_bytes,
        } = *self;
        match taken_bytes {
            taken if taken >= quota_bytes => Usage::Full,
            taken if taken >= quota_bytes / 100 * WARN_PERCENT => Usage::NearlyFull,
            _ => Usage::Normal,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Normal,
    NearlyFull,
    Full,
}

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
        self.space_at(self.taken_bytes.load(Ordering::Relaxed))
    }

    fn space_at(&self, taken_bytes: u64) -> KvSpace {
        KvSpace {
            taken_bytes,
            quota_bytes: self.quota_bytes,
        }
    }

    /// Records the current memory use, and logs when it crosses a threshold.
    pub(crate) fn record(&self, taken_bytes: u64) {
        let before = self
            .space_at(self.taken_bytes.swap(taken_bytes, Ordering::Relaxed))
            .usage();
        let usage = self.space_at(taken_bytes).usage();
        let (taken_mb, quota_mb) = (taken_bytes / 1_000_000, self.quota_bytes / 1_000_000);
        match usage {
            _ if usage == before => {}
            Usage::Full => tracing::warn!(
                taken_mb,
                quota_mb,
                "etcd keys have reached the memory quota; puts are rejected until you compact old revisions \
                 (delete keys first if needed) or raise quota_backend_bytes; `quorate snapshot save - | quorate \
                 snapshot inspect - --depth 2` shows what fills the store"
            ),
            Usage::NearlyFull if before == Usage::Normal => tracing::warn!(
                taken_mb,
                quota_mb,
                "etcd keys are close to the memory quota; compact old revisions, or set \
                 auto_compaction_retention"
            ),
            Usage::NearlyFull | Usage::Normal => {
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
    fn usage_is_nearly_full_from_80_percent() {
        let cases = [
            (0, 1_000, Usage::Normal),
            (799, 1_000, Usage::Normal),
            (800, 1_000, Usage::NearlyFull),
            (999, 1_000, Usage::NearlyFull),
            (1_000, 1_000, Usage::Full),
            (u64::MAX, 1_000, Usage::Full),
            (u64::MAX / 2, u64::MAX, Usage::Normal),
            (0, 0, Usage::Full),
        ];
        for (taken_bytes, quota_bytes, want) in cases {
            let gauge = QuotaGauge::new(quota_bytes);
            gauge.record(taken_bytes);
            let space = gauge.space();
            assert_eq!((space.taken_bytes, space.usage()), (taken_bytes, want));
            assert_eq!(space.is_full(), want == Usage::Full);
        }
    }
}
