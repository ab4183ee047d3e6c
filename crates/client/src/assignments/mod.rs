//! A worker's assignments, shared by the keepalive task, which talks to the cluster, and the task that runs
//! the handlers.
//!
//! Neither task blocks the other, and each is woken when there is work for it.

mod key;
mod tracker;
mod view;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as Asked;
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use key::{Key, key};
pub(crate) use tracker::{Action, ActionResult, AssignmentTracker};
pub use view::{Place, Shard, ShardView, ViewedSegment};

/// Reports arrive in bursts; wait this long to batch them.
const GATHER: Duration = Duration::from_millis(2);

/// An [`AssignmentTracker`] behind a lock, with change notification.
#[derive(Debug)]
pub(crate) struct SharedAssignments {
    tracker: Mutex<AssignmentTracker>,
    /// Rises with every change.
    changes: watch::Sender<u64>,
}

impl SharedAssignments {
    pub(crate) fn new() -> Self {
        Self {
            tracker: Mutex::default(),
            changes: watch::Sender::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, AssignmentTracker> {
        self.tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn look<T>(&self, look: impl FnOnce(&AssignmentTracker) -> T) -> T {
        look(&self.lock())
    }

    fn change<T>(&self, change: impl FnOnce(&mut AssignmentTracker) -> T) -> T {
        let changed = change(&mut self.lock());
        self.changes
            .send_modify(|changes| *changes = changes.wrapping_add(1));
        changed
    }

    /// Waits until `find` finds something. Cancel-safe: what was found is returned at once.
    async fn find<T>(&self, mut find: impl FnMut(&mut AssignmentTracker) -> Option<T>) -> T {
        let mut changes = self.changes.subscribe();
        loop {
            if let Some(found) = find(&mut self.lock()) {
                return found;
            }
            // The sender is ours, so it lives.
            let _ = changes.changed().await;
        }
    }
}

/// For the keepalive task.
impl SharedAssignments {
    /// What a stream is opened with.
    pub(crate) fn takes(&self) -> v1::TakeWork {
        self.look(AssignmentTracker::takes)
    }

    /// The session has another stream.
    pub(crate) fn attached(&self) {
        self.change(AssignmentTracker::attached);
    }

    /// The cluster says what is to be held.
    pub(crate) fn told(&self, told: v1::Assignments) {
        self.change(|tracker| tracker.told(told));
    }

    /// The cluster has taken a report.
    pub(crate) fn answered(&self, reported: &v1::WorkReported) {
        self.change(|tracker| tracker.answered(reported));
    }

    /// Waits until there is something to say. Cancel-safe.
    pub(crate) async fn word(&self) -> Asked {
        self.find(|tracker| tracker.has_word().then_some(())).await;
        sleep(GATHER).await;
        self.find(AssignmentTracker::word).await
    }
}

/// For the handler runner and the application.
impl SharedAssignments {
    /// Waits for the next deed. Cancel-safe.
    pub(crate) async fn action(&self, takes: bool, leaves: bool) -> Action {
        self.find(|tracker| tracker.action(takes, leaves)).await
    }

    /// A shard that is being taken.
    pub(crate) fn shard(&self, key: Key, told: v1::Assignment) -> Shard {
        self.lock().shard(key, told)
    }

    pub(crate) fn done(&self, key: Key, done: ActionResult) {
        self.change(|tracker| tracker.done(key, done));
    }

    pub(crate) fn lost(&self, key: Key, why: String) -> bool {
        self.change(|tracker| tracker.lost(key, why))
    }

    /// Asks to be emptied, and waits until nothing is here any more.
    pub(crate) async fn drained(&self) {
        self.change(AssignmentTracker::drain);
        self.find(|tracker| (tracker.is_draining() && tracker.len() == 0).then_some(()))
            .await;
    }

    /// Waits until the cluster empties the worker, or does not any more.
    pub(crate) async fn draining(&self, was: bool) -> bool {
        self.find(|tracker| Some(tracker.is_draining()).filter(|is| *is != was))
            .await
    }
}
