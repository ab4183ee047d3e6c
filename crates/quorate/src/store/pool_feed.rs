//! Finds out what each commit changes in a pool, once for all of that pool's watches.
//!
//! A watch subscribes to a prefix of keys, to the workers, or to both. The pool's feed reads each new change set, adds
//! the affected keys and names to the subscriptions that cover them, and wakes only those. So an idle watch costs a
//! lookup for each commit. A task advances the feed while it has subscribers. Each read advances it too, so that a
//! watch never misses what the replica has already applied.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Arc, Once, Weak};

use parking_lot::Mutex;
use quorate_coordinator::{PoolView, Relisted};
use quorate_replica::{Replica, Unavailable, WatchCancelled};
use quorate_types::Revision;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::StoreError;
use super::snapshot::Snapshot;

/// A subscription that is not read for so long lists the pool again instead, which bounds its memory.
const PENDING_MAX: usize = 100_000;

/// The feeds of a replica.
pub(crate) struct PoolFeeds {
    replica: Replica,
    /// Cancelled when the replica stops.
    stopped: CancellationToken,
    runtime: Handle,
    by_pool: Mutex<BTreeMap<String, Weak<Feed>>>,
}

struct Feed {
    feeds: Arc<PoolFeeds>,
    pool: String,
    state: Mutex<State>,
    task: Once,
    /// Ends the task together with the last subscription.
    unused: DropGuard,
}

#[derive(Default)]
struct State {
    /// The revision up to which the subscribers have been told, and the pool's id then.
    position: Option<(Revision, Option<u64>)>,
    subscribers: BTreeMap<u64, Subscriber>,
    next_id: u64,
}

struct Subscriber {
    interest: Interest,
    /// `None` if anything may have changed.
    pending: Option<Relisted>,
    changed: Arc<Notify>,
}

/// What a subscription is told of.
pub(crate) struct Interest {
    /// The items whose keys start with this.
    pub(crate) prefix: Option<String>,
    pub(crate) workers: bool,
}

pub(crate) struct Subscription {
    feed: Arc<Feed>,
    id: u64,
    changed: Arc<Notify>,
}

impl PoolFeeds {
    pub(crate) fn new(replica: Replica, stopped: CancellationToken, runtime: Handle) -> Arc<Self> {
        Arc::new(Self {
            replica,
            stopped,
            runtime,
            by_pool: Mutex::default(),
        })
    }

    pub(crate) fn subscribe(self: &Arc<Self>, pool: &str, interest: Interest) -> Subscription {
        let mut feeds = self.by_pool.lock();
        let feed = feeds.get(pool).and_then(Weak::upgrade).unwrap_or_else(|| {
            let feed = Arc::new(Feed {
                feeds: Arc::clone(self),
                pool: pool.to_owned(),
                state: Mutex::default(),
                task: Once::new(),
                unused: CancellationToken::new().drop_guard(),
            });
            feeds.retain(|_, feed| feed.strong_count() > 0);
            feeds.insert(pool.to_owned(), Arc::downgrade(&feed));
            feed
        });
        let changed = Arc::<Notify>::default();
        let subscriber = Subscriber {
            interest,
            pending: None,
            changed: Arc::clone(&changed),
        };
        let mut state = feed.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.subscribers.insert(id, subscriber);
        drop(state);
        Subscription { feed, id, changed }
    }
}

impl Subscription {
    pub(crate) fn pool(&self) -> &str {
        &self.feed.pool
    }

    /// Returns the replica's state, and what may differ there from the last call's. `None` stands for everything.
    pub(crate) fn take(&self) -> Result<(Snapshot, Option<Relisted>), StoreError> {
        let mut state = self.feed.state.lock();
        let snapshot = self.feed.advance(&mut state)?;
        let own = state.subscribers.get_mut(&self.id);
        Ok((
            snapshot,
            own.and_then(|own| own.pending.replace(Relisted::default())),
        ))
    }

    /// Waits until something may have changed since the last [`Self::take`]. Cancel-safe.
    pub(crate) async fn changed(&self) -> Result<(), StoreError> {
        self.feed.task.call_once(|| {
            let (feed, unused) = (Arc::downgrade(&self.feed), self.feed.unused.token().clone());
            self.feed
                .feeds
                .runtime
                .spawn(unused.run_until_cancelled_owned(follow(feed)));
        });
        let changed = self
            .feed
            .feeds
            .stopped
            .run_until_cancelled(self.changed.notified());
        changed
            .await
            .ok_or_else(|| StoreError::unavailable(Unavailable::Stopped))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.state.lock().subscribers.remove(&self.id);
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.feed.pool).finish()
    }
}

/// Ends when the replica can no longer be read. The subscribers then get that error from their own reads.
async fn follow(feed: Weak<Feed>) -> Option<()> {
    loop {
        let watcher = {
            let feed = feed.upgrade()?;
            let snapshot = feed.advance(&mut feed.state.lock()).ok();
            snapshot.and_then(|snapshot| feed.feeds.replica.watch(snapshot.0.revision().next()).ok())
        };
        // After a compaction, the feed finds the history missing, and has the pool listed again.
        let Some(mut watcher) = watcher else { break };
        if matches!(watcher.next().await, Err(WatchCancelled::Stopped)) {
            break;
        }
    }
    for subscriber in feed.upgrade()?.state.lock().subscribers.values() {
        subscriber.changed.notify_one();
    }
    None
}

impl Feed {
    fn advance(&self, state: &mut State) -> Result<Snapshot, StoreError> {
        let snapshot = Snapshot(
            self.feeds
                .replica
                .stale_image()
                .map_err(StoreError::unavailable)?,
        );
        let revision = snapshot.0.revision();
        if state.position.is_some_and(|(told, _)| told == revision) {
            return Ok(snapshot);
        }
        let pool = snapshot.0.pool(&self.pool);
        let id = pool.as_ref().map(PoolView::id);
        let before = state
            .position
            .replace((revision, id))
            .filter(|(_, old)| *old == id);
        let changes = before.and_then(|(told, _)| match &pool {
            Some(pool) => pool.relisted_since(told),
            None => Some(Relisted::default()),
        });
        if changes.as_ref().is_none_or(|changes| !changes.is_empty()) {
            for subscriber in state.subscribers.values_mut() {
                subscriber.add(changes.as_ref());
            }
        }
        Ok(snapshot)
    }
}

impl Subscriber {
    fn add(&mut self, changes: Option<&Relisted>) {
        match (&mut self.pending, changes) {
            (Some(pending), Some(changes)) if pending.keys.len() + pending.workers.len() < PENDING_MAX => {
                if let Some(prefix) = &self.interest.prefix {
                    pending.keys.extend(with_prefix(&changes.keys, prefix).cloned());
                }
                if self.interest.workers {
                    pending.workers.extend(changes.workers.iter().cloned());
                }
                if pending.is_empty() {
                    return;
                }
            }
            (pending, _) => *pending = None,
        }
        self.changed.notify_one();
    }
}

fn with_prefix<'a>(keys: &'a BTreeSet<String>, prefix: &'a str) -> impl Iterator<Item = &'a String> {
    let from_prefix = keys.range::<str, _>((Included(prefix), Unbounded));
    from_prefix.take_while(move |key| key.starts_with(prefix))
}
