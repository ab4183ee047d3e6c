//! Lets the watches of a table sleep while other tables change. One task for each watched table reads the history.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_replica::Replica;
use quorate_types::Revision;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The revisions after `start` in which a table has not changed.
#[derive(Debug)]
pub(super) struct QuietSpan {
    pub(super) start: u64,
    end: AtomicU64,
    /// Cancelled once the span grows no more.
    pub(super) ended: CancellationToken,
}

/// The latest span of a table. Its task ends when this is dropped.
#[derive(Debug)]
pub(super) struct QuietTable {
    spans: watch::Receiver<Arc<QuietSpan>>,
    _task: DropGuard,
}

pub(crate) struct QuietTables {
    runtime: Handle,
    by_prefix: Mutex<BTreeMap<String, Weak<QuietTable>>>,
}

impl QuietSpan {
    fn new(start: u64, stop: &CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            start,
            end: AtomicU64::new(start),
            ended: stop.child_token(),
        })
    }

    pub(super) fn end(&self) -> u64 {
        self.end.load(Relaxed)
    }
}

impl QuietTable {
    pub(super) fn latest_span(&self) -> Arc<QuietSpan> {
        Arc::clone(&self.spans.borrow())
    }
}

impl QuietTables {
    /// The tasks run on the current runtime.
    pub(crate) fn new() -> Self {
        Self {
            runtime: Handle::current(),
            by_prefix: Mutex::default(),
        }
    }

    pub(super) fn follow(
        &self,
        replica: &Replica,
        prefix: String,
        stopped: &CancellationToken,
    ) -> Arc<QuietTable> {
        let mut by_prefix = self.by_prefix.lock();
        if let Some(table) = by_prefix.get(&prefix).and_then(Weak::upgrade) {
            return table;
        }
        let (stop, start) = (
            stopped.child_token(),
            replica.stale_image().map_or(1, |image| image.kv_revision().0),
        );
        let (publish, spans) = watch::channel(QuietSpan::new(start, &stop));
        let scanning = scan(replica.clone(), prefix.clone(), publish, stop.clone());
        self.runtime
            .spawn(stop.clone().run_until_cancelled_owned(scanning));
        let table = Arc::new(QuietTable {
            spans,
            _task: stop.drop_guard(),
        });
        by_prefix.insert(prefix, Arc::downgrade(&table));
        table
    }
}

async fn scan(
    replica: Replica,
    prefix: String,
    spans: watch::Sender<Arc<QuietSpan>>,
    stop: CancellationToken,
) {
    // Without this task, each watch reads the history itself.
    let _ends_the_last_span = stop.clone().drop_guard();
    let mut revisions = replica.kv_revisions().await;
    loop {
        let span = Arc::clone(&spans.borrow());
        let has_advanced = revisions.wait_for(|current| current.0 > span.end()).await.is_ok();
        let Some(image) = replica.stale_image().ok().filter(|_| has_advanced) else {
            return;
        };
        for set in image.kv_history(Revision(span.end() + 1)).into_iter().flatten() {
            if set
                .changes
                .iter()
                .any(|change| change.key.starts_with(prefix.as_bytes()))
            {
                break;
            }
            span.end.store(set.revision.0, Relaxed);
            consume_budget().await;
        }
        // The table has changed, or the history was compacted. The watches find out which.
        if span.end() < image.kv_revision().0 {
            spans.send_replace(QuietSpan::new(image.kv_revision().0, &stop));
            span.ended.cancel();
        }
    }
}
