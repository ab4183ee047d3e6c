//! State that the program derives from its tables, kept current on every replica.
//!
//! Each view has a thread that reads the store's history. The state machine never waits for it.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_state::ChangeSet;
use tokio::runtime::Handle;
use tokio::sync::{RwLock, watch};
use tokio_util::sync::CancellationToken;

use super::error::StoreError;
use super::handle::KeyStore;
use super::snapshot::Snapshot;
use super::table::Table;
use super::watch::{RowChange, changes_in, or_skip};

const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(1);
/// The revision of a view that has no state.
const NOT_BUILT: u64 = 0;

/// State that is derived from tables, such as a queue or an index. Clones share the state.
///
/// Pass it to [`Builder::view`](crate::Builder::view). Followers then keep it current too, so a takeover loads
/// nothing. When changes were missed, as after a compaction, it is rebuilt from `S::default()` and the current
/// rows in key order. So the state must depend only on the rows, and not on the order of their changes.
pub struct View<S> {
    shared: Arc<Shared<S>>,
    sources: Vec<Arc<dyn Fn(&mut S, Input<'_>) + Send + Sync>>,
}

struct Shared<S> {
    state: RwLock<Option<S>>,
    built: watch::Sender<()>,
    /// The stop signal of the last replica that used this view.
    owner: Mutex<Option<CancellationToken>>,
    /// Held by the view's thread, so that the thread of a restarted replica waits for its predecessor.
    thread: Mutex<()>,
}

#[derive(Clone, Copy)]
enum Input<'a> {
    AllRows(&'a Snapshot),
    Changes(&'a ChangeSet),
}

impl<S: Default + Send + Sync + 'static> View<S> {
    /// A view that calls `apply` for each change of `table`.
    #[must_use]
    pub fn of<T: 'static>(
        table: Table<T>,
        apply: impl Fn(&mut S, RowChange<T>) + Send + Sync + 'static,
    ) -> Self {
        let shared = Arc::new(Shared {
            state: RwLock::new(None),
            built: watch::Sender::new(()),
            owner: Mutex::default(),
            thread: Mutex::default(),
        });
        Self {
            shared,
            sources: Vec::new(),
        }
        .and(table, apply)
    }

    /// Adds another table. A reader sees all changes of a transaction, or none.
    #[must_use]
    pub fn and<T: 'static>(
        mut self,
        table: Table<T>,
        apply: impl Fn(&mut S, RowChange<T>) + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Arc::new(move |state, input| match input {
            Input::AllRows(snapshot) => {
                for row in snapshot.range(table, ..).filter_map(or_skip) {
                    apply(
                        state,
                        RowChange {
                            old: None,
                            new: Some(row),
                        },
                    );
                }
            }
            Input::Changes(set) => changes_in(table, set).for_each(|change| apply(state, change)),
        }));
        self
    }

    /// Calls `read` with the state. Waits while the view is not built.
    ///
    /// A leader's task or handler sees every write from before its start, and its own transactions.
    pub async fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        let mut built = self.shared.built.subscribe();
        loop {
            if let Some(state) = &*self.shared.state.read().await {
                return read(state);
            }
            built.changed().await.expect("the view holds the sender");
        }
    }

    /// Starts the view's thread, which ends with the replica. Returns the revision that the view has reached.
    pub(crate) fn start(&self, store: &KeyStore) -> watch::Receiver<u64> {
        let mut owner = self.shared.owner.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(
            owner.as_ref().is_none_or(CancellationToken::is_cancelled),
            "each running replica needs a View of its own"
        );
        *owner = Some(store.stopped.clone());
        let (reached, revision) = watch::channel(NOT_BUILT);
        let (view, store, runtime) = (self.clone(), store.clone(), Handle::current());
        let thread = std::thread::Builder::new().name("view".to_owned());
        thread
            .spawn(move || view.maintain(&store, &runtime, &reached))
            .expect("a thread can be started");
        revision
    }

    fn maintain(&self, store: &KeyStore, runtime: &Handle, reached: &watch::Sender<u64>) {
        let _only_thread = self.shared.thread.lock();
        loop {
            let ended = catch_unwind(AssertUnwindSafe(|| {
                self.build_and_follow(store, runtime, reached)
            }));
            reached.send_replace(NOT_BUILT);
            match ended {
                Ok(Err(StoreError::Compacted)) => tracing::info!("a view has missed changes; rebuilding it"),
                Ok(_) => return,
                Err(_) => {
                    tracing::error!("a view panicked; rebuilding it");
                    std::thread::sleep(PAUSE_AFTER_PANIC);
                }
            }
        }
    }

    fn build_and_follow(
        &self,
        store: &KeyStore,
        runtime: &Handle,
        reached: &watch::Sender<u64>,
    ) -> Result<(), StoreError> {
        let snapshot = runtime.block_on(store.read_after(NOT_BUILT))?;
        let mut revision = snapshot.revision();
        *self.shared.state.blocking_write() = None;
        self.apply(Input::AllRows(&snapshot));
        drop(snapshot);
        self.shared.built.send_replace(());
        reached.send_replace(revision);
        loop {
            for set in runtime.block_on(store.changes_after(revision))? {
                self.apply(Input::Changes(&set));
                revision = set.revision.0;
                reached.send_replace(revision);
            }
        }
    }

    fn apply(&self, input: Input<'_>) {
        let mut locked = self.shared.state.blocking_write();
        // Taken out, so that a panic leaves no half-changed state for readers.
        let mut state = locked.take().unwrap_or_default();
        for source in &self.sources {
            source(&mut state, input);
        }
        *locked = Some(state);
    }
}

impl<S> Clone for View<S> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            sources: self.sources.clone(),
        }
    }
}

impl<S> fmt::Debug for View<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").finish_non_exhaustive()
    }
}
