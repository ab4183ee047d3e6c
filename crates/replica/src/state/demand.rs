//! Tracks whether this replica's clients need committed entries at once. A follower reports that to the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A request counts for this many appends, which outlasts the batches that can be ahead of a forwarded write.
const APPENDS_PER_REQUEST: u32 = 16;

/// The recent requests and the open watchers.
#[derive(Default)]
pub(crate) struct Demand {
    appends_left: AtomicU32,
    watchers: Arc<()>,
}

/// Counts as demand until it is dropped.
pub(crate) struct Watching {
    _counted: Arc<()>,
}

impl Demand {
    /// Records a request whose result depends on what this replica has applied.
    pub(crate) fn record_request(&self) {
        // Concurrent readers should not all write to one cache line.
        if self.appends_left.load(Ordering::Relaxed) != APPENDS_PER_REQUEST {
            self.appends_left.store(APPENDS_PER_REQUEST, Ordering::Relaxed);
        }
    }

    pub(crate) fn watch(&self) -> Watching {
        Watching {
            _counted: Arc::clone(&self.watchers),
        }
    }

    /// Counts one append, and returns whether there is demand for its commit.
    pub(super) fn count_append(&self) -> bool {
        let counted = self
            .appends_left
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        counted.is_ok() || Arc::strong_count(&self.watchers) > 1
    }
}
