//! Tracks whether this replica's clients need committed entries at once. A follower tells the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A stale read counts for this many appends, because its client will probably read again.
const APPENDS_PER_READ: u32 = 16;

/// The recent stale reads and the open watchers.
#[derive(Default)]
pub(crate) struct CommitDemand {
    appends_left: AtomicU32,
    watchers: Arc<()>,
}

/// Counts as demand until it is dropped.
pub(crate) struct OpenWatcher {
    _counted: Arc<()>,
}

impl CommitDemand {
    /// Records a read of the local state that the leader does not learn of.
    pub(crate) fn record_stale_read(&self) {
        // Concurrent readers should not all write to one cache line.
        if self.appends_left.load(Ordering::Relaxed) != APPENDS_PER_READ {
            self.appends_left.store(APPENDS_PER_READ, Ordering::Relaxed);
        }
    }

    pub(crate) fn watch(&self) -> OpenWatcher {
        OpenWatcher {
            _counted: Arc::clone(&self.watchers),
        }
    }

    /// Counts one append, and returns whether there is demand for its commit.
    pub(super) fn count_append(&self) -> bool {
        let counted = self
            .appends_left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        counted.is_ok() || Arc::strong_count(&self.watchers) > 1
    }
}
