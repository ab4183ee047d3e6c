//! Keeps a pool's table up to date for as long as it has readers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prost::bytes::Bytes;
use quorate_coordinator::PoolView;
use quorate_machine::StateImage;
use quorate_replica::{Replica, Unavailable, Watcher};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::table::{Cursor, Route, Table, Update};
use crate::limits::ROUTED_POOLS_MAX;

const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
/// A change is sent at once, and the next waits this long for each reader. A failover is many small commits, and
/// sending each to every router would take the time that the workers' streams need.
const PAUSE_PER_READER: Duration = Duration::from_micros(50);
/// A table is current if it has every change that was committed this long ago.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(2);

/// The feeds of one replica, by pool.
pub(crate) struct Feeds {
    replica: Replica,
    tasks: TaskTracker,
    stopping: CancellationToken,
    open: Mutex<BTreeMap<String, Arc<Feed>>>,
}

#[derive(Default)]
pub(crate) struct Feed {
    table: Mutex<Table>,
    /// `None` until the table is built.
    revision: watch::Sender<Option<u64>>,
    /// Each reader has a receiver.
    changed: watch::Sender<()>,
    confirmed_at: Mutex<Option<Instant>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Feeds {
    pub(crate) fn new(replica: Replica, tasks: TaskTracker, stopping: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            replica,
            tasks,
            stopping,
            open: Mutex::default(),
        })
    }

    /// The receiver signals changes, and keeps the feed running.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        pool: &str,
    ) -> Result<(Arc<Feed>, watch::Receiver<()>), Unavailable> {
        let mut open = lock(&self.open);
        if open.len() >= ROUTED_POOLS_MAX && !open.contains_key(pool) {
            return Err(Unavailable::Overloaded {
                what: "routing tables",
            });
        }
        let feed = open.entry(pool.to_owned()).or_insert_with(|| {
            let feed = Arc::default();
            self.tasks
                .spawn(Arc::clone(self).run(pool.to_owned(), Arc::clone(&feed)));
            feed
        });
        Ok((Arc::clone(feed), feed.changed.subscribe()))
    }

    async fn run(self: Arc<Self>, pool: String, feed: Arc<Feed>) {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => {}
            () = self.remove_when_unused(&pool, &feed) => {}
            () = feed.confirm_forever(&self.replica) => {}
            () = feed.follow_forever(&self.replica, &pool) => {}
        }
    }

    async fn remove_when_unused(&self, pool: &str, feed: &Feed) {
        loop {
            feed.changed.closed().await;
            // A router that gave up while a large table was built will come back.
            sleep(Duration::from_secs(30)).await;
            let mut open = lock(&self.open);
            if feed.changed.is_closed() {
                open.remove(pool);
                return;
            }
        }
    }
}

impl Feed {
    pub(crate) async fn wait_for(&self, revision: u64) {
        // The sender is in `self`, so the channel cannot close.
        let _ = self
            .revision
            .subscribe()
            .wait_for(|reached| *reached >= Some(revision))
            .await;
    }

    pub(crate) fn is_current(&self) -> bool {
        lock(&self.confirmed_at).is_some_and(|at| at.elapsed() < LAG_MAX)
    }

    pub(crate) fn read(&self, cursor: &mut Cursor) -> Bytes {
        let current = self.is_current();
        lock(&self.table).read(cursor, current)
    }

    /// A read barrier shows every kind of lag: a partition, a slow disk, a deposed leader, or this task's own.
    async fn confirm_forever(&self, replica: &Replica) {
        loop {
            let began = Instant::now();
            let read = replica
                .read_anywhere(began + LAG_MAX)
                .await
                .map(|image| image.revision());
            if let Ok(revision) = read {
                self.wait_for(revision.0).await;
                *lock(&self.confirmed_at) = Some(began);
            }
            sleep(CONFIRM_INTERVAL).await;
        }
    }

    async fn follow_forever(&self, replica: &Replica, pool: &str) {
        loop {
            match self.rebuild(replica, pool).await {
                Some(mut watcher) => while self.advance(replica, pool, &mut watcher).await.is_some() {},
                None => sleep(CONFIRM_INTERVAL).await,
            }
            consume_budget().await;
        }
    }

    async fn rebuild(&self, replica: &Replica, name: &str) -> Option<Watcher> {
        let (cluster, _) = replica.identity()?;
        let image = replica.stale_image().ok()?;
        let (revision, pool) = (image.revision(), image.pool(name));
        let watcher = replica.watch(revision.next()).ok()?;
        // A reader may be half-way through an earlier table, whose order differs, and must then start again.
        let is_first = self.revision.borrow().is_none();
        let floor = if is_first {
            last_change(&image, name).await
        } else {
            revision.0
        };
        drop(image);
        let keys = pool
            .iter()
            .flat_map(|pool| pool.keys())
            .map(|key| (key, false))
            .collect();
        let mut table = Table::new(cluster.to_bytes().to_vec(), floor, updates(pool, keys).await);
        table.advance(revision.0, Vec::new());
        *lock(&self.table) = table;
        self.revision.send_replace(Some(revision.0));
        self.changed.send_replace(());
        Some(watcher)
    }

    /// Waits for a change, and advances to the replica's latest state. Returns `None` if that needs a rebuild.
    async fn advance(&self, replica: &Replica, name: &str, watcher: &mut Watcher) -> Option<()> {
        let mut set = watcher.next().await.ok()?;
        let (revision, pool) = replica
            .stale_image()
            .map(|image| (image.revision(), image.pool(name)))
            .ok()?;
        let mut keys = BTreeMap::new();
        loop {
            if PoolView::is_created_or_deleted(name, &set) {
                return None;
            }
            for key in pool.iter().flat_map(|pool| pool.rerouted_keys(&set)) {
                keys.entry(key).and_modify(|again| *again = true).or_insert(false);
            }
            if set.revision >= revision {
                break;
            }
            consume_budget().await;
            set = watcher.next().await.ok()?;
        }
        let updates = updates(pool, keys).await;
        let has_changed = lock(&self.table).advance(revision.0, updates);
        self.revision.send_replace(Some(revision.0));
        if has_changed {
            self.changed.send_replace(());
            let pause = PAUSE_PER_READER.mul_f64(self.changed.receiver_count() as f64);
            sleep(pause.min(CONFIRM_INTERVAL)).await;
        }
        Some(())
    }
}

/// The earliest revision after which the pool's routes are known not to have changed.
async fn last_change(image: &StateImage, name: &str) -> u64 {
    let (pool, oldest) = (image.pool(name), image.history_floor());
    let Ok(history) = image.history(oldest) else {
        return image.revision().0;
    };
    for set in Vec::from_iter(history).into_iter().rev() {
        let is_rerouted = pool
            .as_ref()
            .is_some_and(|pool| !pool.rerouted_keys(&set).is_empty());
        if is_rerouted || PoolView::is_created_or_deleted(name, &set) {
            return set.revision.0;
        }
        consume_budget().await;
    }
    oldest.0.saturating_sub(1)
}

/// Reads the routes of the keys, each of which comes with its [`Update::skips_states`].
async fn updates(pool: Option<PoolView>, keys: BTreeMap<String, bool>) -> Vec<Update> {
    let mut updates = Vec::with_capacity(keys.len());
    for (key, skips_states) in keys {
        let route = match pool.as_ref().filter(|pool| pool.has_item(&key)) {
            None => Route::Deleted,
            Some(pool) => pool
                .ready_owner(&key)
                .map_or(Route::Unserved, |(session, token)| Route::Ready {
                    name: session.worker.name,
                    address: session.worker.address,
                    token,
                }),
        };
        updates.push(Update {
            key,
            route,
            skips_states,
        });
        consume_budget().await;
    }
    updates
}
