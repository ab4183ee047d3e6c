//! Builds a view, and applies the store's history to it. The state machine never waits for this.

use std::any::type_name;
use std::ops::Bound::{Included, Unbounded};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_state::{ChangeSet, Row};
use tokio::sync::{RwLock, watch};

use super::error::StoreError;
use super::handle::KeyStore;
use super::snapshot::Snapshot;
use crate::health::problem::{Kind, Problem, panic_message};
use crate::health::reserved_keys::{SKIP_UNDECODABLE, skips_up_to};
use crate::health::state::{UndecodableRows, ViewHealth};

const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(1);
/// The revision of a view that has no state.
const NOT_BUILT: u64 = 0;

/// One table of a view.
pub(super) struct Source<S> {
    pub(super) prefix: String,
    /// Gets the key within the table, the old row and the new one. Returns why the new one cannot be decoded.
    pub(super) apply: Box<dyn Fn(&mut S, &[u8], Option<&Row>, Option<&Row>) -> Option<String> + Send + Sync>,
}

/// What the updater shares with the readers.
#[derive(Default)]
pub(super) struct Published<S> {
    pub(super) state: RwLock<Option<S>>,
    /// Set while the state lacks a row that no operator has skipped. It changes only under the state's write lock.
    pub(super) missing_row: Mutex<Option<StoreError>>,
    pub(super) changed: watch::Sender<()>,
}

pub(super) struct Updater<S> {
    published: Arc<Published<S>>,
    sources: Vec<Arc<Source<S>>>,
    store: KeyStore,
    /// The view's position in the health.
    index: usize,
    pub(super) reached: watch::Sender<u64>,
}

impl<S: Default + Send + Sync> Updater<S> {
    pub(super) fn new(published: Arc<Published<S>>, sources: Vec<Arc<Source<S>>>, store: KeyStore) -> Self {
        let (reached, mut index) = (watch::Sender::new(NOT_BUILT), 0);
        store.health.state.send_modify(|state| {
            index = state.views.len();
            state.views.push(ViewHealth {
                name: type_name::<S>(),
                reached: reached.subscribe(),
                failure: None,
                undecodable: Vec::new(),
            });
        });
        Self {
            published,
            sources,
            store,
            index,
            reached,
        }
    }

    /// Returns when the replica stops.
    pub(super) async fn run<F: Future>(&self, pause: impl Fn(Duration) -> F) {
        while let Ok(snapshot) = self.store.read_after(NOT_BUILT).await {
            if let Err(problem) = self.build(snapshot).await {
                self.store.health.state.send_modify(|state| {
                    state.count(&problem);
                    state.views[self.index].failure = Some(problem);
                });
                pause(PAUSE_AFTER_PANIC).await;
            } else if let Err(problem) = self.follow().await {
                self.store.health.record(problem);
            }
            self.reached.send_replace(NOT_BUILT);
        }
    }

    async fn build(&self, snapshot: Snapshot) -> Result<(), Problem> {
        let mut locked = self.published.state.write().await;
        let mut state = Self::guarded(b"", || {
            *locked = None;
            S::default()
        })?;
        let mut undecodable = Vec::new();
        for source in &self.sources {
            let (prefix, mut rows) = (source.prefix.as_bytes(), UndecodableRows::new());
            for (key, row) in snapshot.0.kv_rows((Included(prefix), Unbounded)) {
                let Some(within) = key.strip_prefix(prefix) else {
                    break;
                };
                let why = Self::guarded(key, || (source.apply)(&mut state, within, None, Some(row)))?;
                rows.extend(why.map(|why| (row_id(key, row), why)));
            }
            undecodable.push((source.prefix.clone(), rows));
        }
        self.store.health.state.send_modify(|health| {
            let view = &mut health.views[self.index];
            (view.undecodable, view.failure) = (undecodable, None);
        });
        self.publish_missing_row();
        *locked = Some(state);
        self.reached.send_replace(snapshot.revision());
        self.published.changed.send_replace(());
        Ok(())
    }

    /// Returns `Ok` if the view has missed changes, or the replica has stopped.
    async fn follow(&self) -> Result<(), Problem> {
        loop {
            let revision = *self.reached.borrow();
            let page = self.store.changes_after(revision).await;
            if matches!(page, Err(StoreError::Compacted)) {
                tracing::info!(
                    view = type_name::<S>(),
                    "a view has missed changes; rebuilding it"
                );
            }
            let Ok(page) = page else { return Ok(()) };
            for set in page {
                self.apply(&set).await?;
                self.reached.send_replace(set.revision.0);
            }
        }
    }

    async fn apply(&self, set: &ChangeSet) -> Result<(), Problem> {
        let mut locked = self.published.state.write().await;
        // Taken out, so that a panic leaves no half-changed state for readers.
        let mut state = locked.take().expect("the view is built");
        let is_skip = set
            .changes
            .iter()
            .any(|change| change.key[..] == *SKIP_UNDECODABLE.as_bytes());
        let (mut has_changed, mut affects_missing_row) = (is_skip, is_skip);
        for (table, source) in self.sources.iter().enumerate() {
            for change in &set.changes[..] {
                let Some(within) = change.key.strip_prefix(source.prefix.as_bytes()) else {
                    continue;
                };
                let (old, new) = (change.before.as_deref(), change.after.as_deref());
                let why = Self::guarded(&change.key, || (source.apply)(&mut state, within, old, new))?;
                affects_missing_row |= self.track_undecodable(table, &change.key, old, new.zip(why));
                has_changed = true;
            }
        }
        if affects_missing_row {
            self.publish_missing_row();
        }
        *locked = Some(state);
        if has_changed {
            self.published.changed.send_replace(());
        }
        Ok(())
    }

    fn publish_missing_row(&self) {
        let skipped = self.store.read_local().map_or(0, |now| skips_up_to(&now.0));
        let health = self.store.health.state.borrow();
        let tables = health.views[self.index].undecodable.iter();
        let newest = tables.filter_map(|(_, rows)| rows.last_key_value()).max();
        *self.published.missing_row.lock() =
            newest
                .filter(|((revision, _), _)| *revision > skipped)
                .map(|((_, key), why)| StoreError::Undecodable {
                    key: key.clone(),
                    why: why.clone(),
                });
    }

    /// Returns whether the undecodable rows have changed.
    fn track_undecodable(
        &self,
        table: usize,
        key: &[u8],
        old: Option<&Row>,
        new: Option<(&Row, String)>,
    ) -> bool {
        let health = &self.store.health.state;
        if new.is_none() && health.borrow().views[self.index].undecodable[table].1.is_empty() {
            return false;
        }
        health.send_if_modified(|state| {
            let rows = &mut state.views[self.index].undecodable[table].1;
            let has_changed = old.and_then(|row| rows.remove(&row_id(key, row))).is_some() || new.is_some();
            rows.extend(new.map(|(row, why)| (row_id(key, row), why)));
            has_changed
        })
    }

    fn guarded<R>(key: &[u8], user_code: impl FnOnce() -> R) -> Result<R, Problem> {
        catch_unwind(AssertUnwindSafe(user_code)).map_err(|panic| {
            Problem::new(
                Kind::ViewPanic,
                type_name::<S>(),
                &String::from_utf8_lossy(key),
                panic_message(&*panic),
            )
        })
    }
}

fn row_id(key: &[u8], row: &Row) -> (u64, String) {
    (row.mod_revision.0, String::from_utf8_lossy(key).into_owned())
}
