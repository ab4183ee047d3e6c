//! State that the program derives from its tables, kept current on every replica.

use std::any::type_name;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, RwLockReadGuard, watch};
use tokio::time::timeout;

use super::error::StoreError;
use super::handle::KeyStore;
use super::table::Table;
use super::view_updater::{Published, Source, Updater};
use super::watch::{RowChange, decode_change};

/// A program may start a reader shortly before it passes the view to the builder.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

/// State that is derived from tables, such as a queue or an index. Clones share the state.
///
/// Pass it to [`Builder::view`](crate::Builder::view). Followers then keep it current too, so a takeover loads
/// nothing. When changes were missed, as after a compaction, it is rebuilt from `S::default()` and the current
/// rows in key order. So the state must depend only on the rows, and not on the order of their changes.
pub struct View<S> {
    published: Arc<Published<S>>,
    sources: Vec<Arc<Source<S>>>,
    owner: watch::Sender<Owner>,
    /// Held by the updater, so that the updater of a restarted replica waits for its predecessor.
    updating: Arc<Mutex<()>>,
    has_thread: bool,
}

enum Owner {
    Unregistered,
    /// The replica has yet to start, or has stopped.
    Idle,
    /// With the revision that the view has reached.
    Running(KeyStore, watch::Receiver<u64>),
}

/// Notifies of a view's changes. See [`View::watch`].
#[derive(Debug)]
pub struct ViewWatch(watch::Receiver<()>);

impl<S: Default + Send + Sync + 'static> View<S> {
    /// A view that calls `apply` for each change of `table`.
    #[must_use]
    pub fn of<T: 'static>(
        table: Table<T>,
        apply: impl Fn(&mut S, RowChange<T>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            published: Arc::default(),
            sources: Vec::new(),
            owner: watch::Sender::new(Owner::Unregistered),
            updating: Arc::default(),
            has_thread: true,
        }
        .and(table, apply)
    }

    /// Adds another table. A reader sees all changes of a transaction, or none. The view gets them table by table,
    /// in the order in which the tables were added.
    #[must_use]
    pub fn and<T: 'static>(
        mut self,
        table: Table<T>,
        apply: impl Fn(&mut S, RowChange<T>) + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Arc::new(Source {
            prefix: table.stored_key(""),
            apply: Box::new(move |state, key, old, new| {
                let (change, why) = decode_change(table, key, old, new);
                if let Some(change) = change {
                    apply(state, change);
                }
                why
            }),
        }));
        self
    }

    /// Calls `mark` with a row's key and `true` when the row cannot be decoded, also in a rebuild, and with `false`
    /// once it is corrected or deleted. The view can thus tell a row that an operator has skipped from an absent one.
    #[must_use]
    pub fn and_undecodable<T: 'static>(
        mut self,
        table: Table<T>,
        mark: impl Fn(&mut S, &str, bool) + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Arc::new(Source {
            prefix: table.stored_key(""),
            apply: Box::new(move |state, key, old, new| {
                let [was, is] = [old, new].map(|row| table.try_decode(key, row?).err());
                if was.is_some() != is.is_some() {
                    mark(state, &String::from_utf8_lossy(key), is.is_some());
                }
                is
            }),
        }));
        self
    }

    /// Updates the view in a task of the replica, for a simulation, which cannot schedule threads.
    #[doc(hidden)]
    #[must_use]
    pub fn without_thread(mut self) -> Self {
        self.has_thread = false;
        self
    }

    /// Calls `read` with the state, once it has every write that this replica had applied before the call. So the
    /// view is never older than an earlier read, watch event or commit on this replica.
    ///
    /// It waits while one of the view's rows cannot be decoded, and the replica's status names that row.
    /// [`Self::try_read`] fails instead.
    ///
    /// # Panics
    ///
    /// If the view is not passed to [`Builder::view`](crate::Builder::view) within five seconds.
    pub async fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        let mut watch = self.watch();
        loop {
            if let Ok(state) = self.current().await {
                return read(&state);
            }
            watch.changed().await;
        }
    }

    /// Like [`Self::read`], but fails with [`StoreError::Undecodable`] while one of the view's rows cannot be decoded.
    pub async fn try_read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, StoreError> {
        Ok(read(&*self.current().await?))
    }

    /// Calls `check` as [`Self::read`] does, now and after changes of the view, until it returns a value.
    pub async fn wait_for<R>(&self, mut check: impl FnMut(&S) -> Option<R>) -> R {
        let mut watch = self.watch();
        loop {
            if let Some(value) = self.read(&mut check).await {
                return value;
            }
            watch.changed().await;
        }
    }

    /// Subscribes to the changes of the view's tables. Call it before the first read, so that none is missed.
    #[must_use]
    pub fn watch(&self) -> ViewWatch {
        ViewWatch(self.published.changed.subscribe())
    }

    async fn current(&self) -> Result<RwLockReadGuard<'_, S>, StoreError> {
        if matches!(*self.owner.borrow(), Owner::Unregistered) {
            let mut owner = self.owner.subscribe();
            let registered = owner.wait_for(|owner| !matches!(owner, Owner::Unregistered));
            assert!(
                timeout(REGISTRATION_TIMEOUT, registered).await.is_ok(),
                "the view of {} is read, but was not passed to Builder::view",
                type_name::<S>()
            );
        }
        if let Some((revision, mut reached)) = self.catch_up_target() {
            // It fails when the replica stops, and the view then keeps its last state.
            let _ = reached.wait_for(|reached| *reached >= revision).await;
        }
        let mut watch = self.watch();
        loop {
            if let Ok(state) = RwLockReadGuard::try_map(self.published.state.read().await, Option::as_ref) {
                let missing_row = self.published.missing_row.lock().clone();
                return missing_row.map_or(Ok(state), Err);
            }
            watch.changed().await;
        }
    }

    fn catch_up_target(&self) -> Option<(u64, watch::Receiver<u64>)> {
        let Owner::Running(store, reached) = &*self.owner.borrow() else {
            return None;
        };
        Some((store.read_local().ok()?.revision(), reached.clone()))
    }

    pub(crate) fn register(&self) {
        self.owner.send_modify(|owner| {
            if matches!(owner, Owner::Unregistered) {
                *owner = Owner::Idle;
            }
        });
    }

    /// Starts the view's thread, which ends with the replica. Returns the revision that the view has reached.
    pub(crate) fn start(&self, store: &KeyStore) -> watch::Receiver<u64> {
        let updater = Updater::new(Arc::clone(&self.published), self.sources.clone(), store.clone());
        let reached = updater.reached.subscribe();
        self.owner.send_modify(|owner| {
            assert!(
                !owner.is_running(),
                "each running replica needs a View of its own"
            );
            *owner = Owner::Running(store.clone(), reached.clone());
        });
        let (view, runtime) = (self.clone(), Handle::current());
        if !self.has_thread {
            runtime.spawn(view.maintain(updater, tokio::time::sleep));
            return reached;
        }
        // The thread can outlive the runtime's timers.
        let pause = async |duration| std::thread::sleep(duration);
        let thread = std::thread::Builder::new().name("view".to_owned());
        thread
            .spawn(move || runtime.block_on(view.maintain(updater, pause)))
            .expect("a thread can be started");
        reached
    }

    async fn maintain<F: Future>(self, updater: Updater<S>, pause: impl Fn(Duration) -> F) {
        let _only_updater = self.updating.lock().await;
        updater.run(pause).await;
        // The view must not keep a stopped replica in memory.
        self.owner.send_modify(|owner| {
            if !owner.is_running() {
                *owner = Owner::Idle;
            }
        });
    }
}

impl Owner {
    fn is_running(&self) -> bool {
        matches!(self, Self::Running(store, _) if !store.stopped.is_cancelled())
    }
}

impl ViewWatch {
    /// Waits for a change or a rebuild since the last call. Several changes may count as one. Cancel-safe.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

impl<S> Clone for View<S> {
    fn clone(&self) -> Self {
        Self {
            published: Arc::clone(&self.published),
            sources: self.sources.clone(),
            owner: self.owner.clone(),
            updating: Arc::clone(&self.updating),
            has_thread: self.has_thread,
        }
    }
}

impl<S> fmt::Debug for View<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").finish_non_exhaustive()
    }
}
