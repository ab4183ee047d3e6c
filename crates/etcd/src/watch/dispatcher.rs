//! Dispatches each change to the streams that watch its key.
//!
//! One task reads each change set (the changes of one revision) once, however many watches there are, and
//! finds the interested streams in an index. It never waits for a stream. A stream that subscribes to keys
//! and then reads the state receives every newer change to those keys. The numbers of streams and watches,
//! and the total size of their keys, are bounded per replica.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_machine::StateImage;
use quorate_state::ChangeSet;
use quorate_types::Revision;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tonic::Status;

use super::inbox::Inbox;
use super::index::SubscriberIndex;
use super::keys::WatchedKeys;
use crate::replica_api::ReplicaApi;
use crate::{error, limits};

/// The number of changes that are looked up while holding the lock, which blocks new subscriptions.
const CHANGES_PER_LOOKUP: usize = 256;
/// The task yields after this many deliveries, so that the first streams can send while it serves the rest.
const DELIVERIES_PER_YIELD: usize = 64;
/// The maximum number of change sets that are read from one image.
const CHANGE_SETS_PER_IMAGE: usize = 256;

/// The limits on all watch streams of a replica together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) streams: usize,
    pub(super) watches: usize,
    pub(super) key_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            streams: limits::WATCH_STREAMS_MAX,
            watches: limits::WATCHES_MAX,
            key_bytes: limits::WATCH_KEY_BYTES_MAX,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LimitReached;

impl From<LimitReached> for Status {
    fn from(_: LimitReached) -> Self {
        error::too_many_requests()
    }
}

/// The subscriptions of all watch streams of a replica.
pub(super) struct Dispatcher {
    limits: Limits,
    subscriptions: Mutex<Subscriptions>,
    dispatched: watch::Sender<Revision>,
    stream_opened: Notify,
}

#[derive(Default)]
struct Subscriptions {
    index: SubscriberIndex<Subscriber>,
    inboxes: BTreeMap<u64, Arc<Inbox>>,
    next_stream: u64,
    watches: usize,
    key_bytes: usize,
}

struct Subscriber {
    stream: u64,
    inbox: Arc<Inbox>,
}

impl Ord for Subscriber {
    fn cmp(&self, other: &Self) -> Ordering {
        self.stream.cmp(&other.stream)
    }
}

impl PartialOrd for Subscriber {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Subscriber {
    fn eq(&self, other: &Self) -> bool {
        self.stream == other.stream
    }
}

impl Eq for Subscriber {}

impl Dispatcher {
    pub(super) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            subscriptions: Mutex::default(),
            dispatched: watch::Sender::default(),
            stream_opened: Notify::new(),
        })
    }

    pub(super) fn subscribe(self: &Arc<Self>) -> Result<Subscription, LimitReached> {
        let mut subscription = self.subscription_without_slot();
        subscription.take_slot()?;
        Ok(subscription)
    }

    /// A subscription that does not count towards the limit on streams until it takes a slot.
    pub(super) fn subscription_without_slot(self: &Arc<Self>) -> Subscription {
        let mut subscriptions = self.subscriptions();
        let stream = subscriptions.next_stream;
        subscriptions.next_stream += 1;
        Subscription {
            dispatcher: Arc::clone(self),
            stream,
            has_slot: false,
            inbox: Arc::default(),
            subscribed: BTreeMap::new(),
            dispatched: self.dispatched.subscribe(),
        }
    }

    pub(super) fn watch_count(&self) -> usize {
        self.subscriptions().watches
    }

    /// Dispatches changes until the replica stops. Without streams it does not follow the revisions, because
    /// each write would wake it. The next stream starts from the history.
    pub(super) async fn dispatch<R: ReplicaApi>(&self, replica: R) {
        loop {
            self.stream_opened.notified().await;
            let mut revisions = replica.kv_revisions().await;
            let mut next = None;
            while !self.subscriptions().inboxes.is_empty() {
                let is_running = match replica.read_stale() {
                    Ok(image) => {
                        let awaited = self.dispatch_from(next, &image).await;
                        next = Some(awaited);
                        revisions.wait_for(|revision| *revision >= awaited).await.is_ok()
                    }
                    // A fault has stopped the replica, so no more changes will come.
                    Err(_) => revisions.changed().await.is_ok(),
                };
                if !is_running {
                    return;
                }
            }
        }
    }

    /// Dispatches a bounded number of the change sets in `image`, starting at `next`. Returns the next
    /// revision to dispatch.
    pub(super) async fn dispatch_from(&self, next: Option<Revision>, image: &StateImage) -> Revision {
        let history = next.map(|next| (next, image.kv_history(next)));
        let Some((mut next, Ok(history))) = history else {
            // Dispatching has just begun, or `next` is compacted. All streams must read the history.
            self.mark_missed(next.unwrap_or_default());
            self.dispatched.send_replace(image.kv_revision());
            return image.kv_revision().next();
        };
        for set in history.take(CHANGE_SETS_PER_IMAGE) {
            self.dispatch_set(&set).await;
            self.dispatched.send_replace(set.revision);
            next = set.revision.next();
        }
        next
    }

    async fn dispatch_set(&self, set: &Arc<ChangeSet>) {
        let bytes = set.bytes();
        let mut delivered = 0;
        // A stream may match several chunks of a large set. Its inbox ignores the duplicates.
        for changes in set.changes.chunks(CHANGES_PER_LOOKUP) {
            let interested: Vec<Arc<Inbox>> = {
                let subscriptions = self.subscriptions();
                let groups = subscriptions.index.interested(changes).into_iter();
                groups
                    .flatten()
                    .map(|subscriber| Arc::clone(&subscriber.inbox))
                    .collect()
            };
            for inbox in interested {
                inbox.deliver(set, bytes);
                delivered += 1;
                if delivered % DELIVERIES_PER_YIELD == 0 {
                    yield_now().await;
                }
            }
        }
    }

    /// Tells every stream that it may have missed the changes since revision `from`.
    fn mark_missed(&self, from: Revision) {
        let inboxes: Vec<_> = self.subscriptions().inboxes.values().cloned().collect();
        for inbox in inboxes {
            inbox.mark_missed(from);
        }
    }

    fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        // Nothing panics while it holds the lock.
        self.subscriptions.lock()
    }
}

/// A stream's registration with the dispatcher. Dropping it unsubscribes the stream from all its keys.
pub(super) struct Subscription {
    dispatcher: Arc<Dispatcher>,
    stream: u64,
    has_slot: bool,
    inbox: Arc<Inbox>,
    /// The number of the stream's watches on each key or range.
    subscribed: BTreeMap<WatchedKeys, usize>,
    dispatched: watch::Receiver<Revision>,
}

impl Subscription {
    pub(super) fn has_slot(&self) -> bool {
        self.has_slot
    }

    /// Must precede [`Self::add_keys`].
    pub(super) fn take_slot(&mut self) -> Result<(), LimitReached> {
        if self.has_slot {
            return Ok(());
        }
        let mut subscriptions = self.dispatcher.subscriptions();
        if subscriptions.inboxes.len() >= self.dispatcher.limits.streams {
            return Err(LimitReached);
        }
        subscriptions.inboxes.insert(self.stream, Arc::clone(&self.inbox));
        drop(subscriptions);
        self.has_slot = true;
        self.dispatcher.stream_opened.notify_one();
        Ok(())
    }

    pub(super) fn add_keys(&mut self, keys: &WatchedKeys) -> Result<(), LimitReached> {
        let limits = self.dispatcher.limits;
        {
            let mut subscriptions = self.dispatcher.subscriptions();
            let key_bytes = subscriptions.key_bytes + keys.bytes();
            if subscriptions.watches >= limits.watches || key_bytes > limits.key_bytes {
                return Err(LimitReached);
            }
            subscriptions.watches += 1;
            subscriptions.key_bytes = key_bytes;
            if !self.subscribed.contains_key(keys) {
                let subscriber = self.subscriber();
                subscriptions.index.insert(keys, subscriber);
            }
        }
        *self.subscribed.entry(keys.clone()).or_default() += 1;
        Ok(())
    }

    pub(super) fn remove_keys(&mut self, keys: &WatchedKeys) {
        let Some(watches) = self.subscribed.get_mut(keys) else {
            return;
        };
        *watches -= 1;
        let is_last = *watches == 0;
        if is_last {
            self.subscribed.remove(keys);
        }
        self.unregister(keys, 1, is_last);
    }

    pub(super) fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    /// Every relevant change up to this revision has been delivered to the inbox.
    pub(super) fn dispatched_revision(&self) -> Revision {
        *self.dispatched.borrow()
    }

    /// Every relevant change up to this revision has been taken from the inbox.
    pub(super) fn received_revision(&self) -> Revision {
        self.inbox.received_revision(self.dispatched_revision())
    }

    pub(super) fn dispatched_receiver(&self) -> watch::Receiver<Revision> {
        self.dispatched.clone()
    }

    fn unregister(&self, keys: &WatchedKeys, watches: usize, is_last: bool) {
        let subscriber = self.subscriber();
        let mut subscriptions = self.dispatcher.subscriptions();
        subscriptions.watches -= watches;
        subscriptions.key_bytes -= watches * keys.bytes();
        if is_last {
            subscriptions.index.remove(keys, &subscriber);
        }
    }

    fn subscriber(&self) -> Subscriber {
        Subscriber {
            stream: self.stream,
            inbox: Arc::clone(&self.inbox),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for (keys, watches) in std::mem::take(&mut self.subscribed) {
            self.unregister(&keys, watches, true);
        }
        self.dispatcher.subscriptions().inboxes.remove(&self.stream);
    }
}

#[cfg(test)]
#[path = "dispatcher_tests.rs"]
mod tests;
