//! A worker's assignments (channels, segments and index tasks). They are shared by the keepalive task, which
//! talks to the cluster, and the task that runs the application's handlers to load or release them.
//!
//! Neither task blocks the other, and each is woken when there is work for it.

mod key;
mod tracker;
mod view;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use key::{WorkKey, work_key};
pub(crate) use tracker::{Action, ActionResult, AssignmentTracker};
pub use view::{Place, Shard, ShardView, ViewedSegment};

/// Reports arrive in bursts; wait this long to batch them.
const REPORT_BATCH_DELAY: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(crate) struct SharedAssignments {
    tracker: Mutex<AssignmentTracker>,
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

    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&AssignmentTracker) -> T) -> T {
        read(&self.lock())
    }

    fn change<T>(&self, change: impl FnOnce(&mut AssignmentTracker) -> T) -> T {
        let result = change(&mut self.lock());
        self.changes
            .send_modify(|changes| *changes = changes.wrapping_add(1));
        result
    }

    /// Waits until `find` returns a value. Cancel-safe: no await follows a successful call of `find`.
    async fn wait_for<T>(&self, mut find: impl FnMut(&mut AssignmentTracker) -> Option<T>) -> T {
        let mut changes = self.changes.subscribe();
        loop {
            if let Some(found) = find(&mut self.lock()) {
                return found;
            }
            // `self` owns the sender, so this cannot fail.
            let _ = changes.changed().await;
        }
    }
}

/// Methods that the keepalive task calls.
impl SharedAssignments {
    pub(crate) fn subscribe_request(&self) -> v1::TakeWork {
        self.inspect(AssignmentTracker::subscribe_request)
    }

    pub(crate) fn on_attached(&self) {
        self.change(AssignmentTracker::on_attached);
    }

    pub(crate) fn on_assignments(&self, update: v1::Assignments) {
        self.change(|tracker| tracker.on_assignments(update));
    }

    pub(crate) fn on_reported(&self, reported: &v1::WorkReported) {
        self.change(|tracker| tracker.on_reported(reported));
    }

    /// Waits for the next request to send to the cluster. Cancel-safe.
    pub(crate) async fn next_request(&self) -> RequestKind {
        self.wait_for(|tracker| tracker.has_request().then_some(())).await;
        sleep(REPORT_BATCH_DELAY).await;
        self.wait_for(AssignmentTracker::next_request).await
    }
}

/// Methods that the handler task and the application call.
impl SharedAssignments {
    /// Waits for the next action: to take (start serving) or release an assignment. Cancel-safe.
    pub(crate) async fn next_action(&self, may_take: bool, may_release: bool) -> Action {
        self.wait_for(|tracker| tracker.next_action(may_take, may_release))
            .await
    }

    pub(crate) fn shard_handle(&self, key: WorkKey, assignment: v1::Assignment) -> Shard {
        self.lock().shard_handle(key, assignment)
    }

    pub(crate) fn on_result(&self, key: WorkKey, result: ActionResult) {
        self.change(|tracker| tracker.on_result(key, result));
    }

    /// Records that the worker can no longer serve an assignment. Returns whether it was serving it.
    pub(crate) fn on_lost(&self, key: WorkKey, why: String) -> bool {
        self.change(|tracker| tracker.on_lost(key, why))
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.change(|tracker| tracker.set_suspended(is_suspended));
    }

    /// Releases all assignments, takes no others, and waits for the handlers.
    pub(crate) async fn release_all(&self) {
        self.change(AssignmentTracker::suspend_for_good);
        self.wait_for(|tracker| tracker.unreleased().next().is_none().then_some(()))
            .await;
    }

    /// Requests a drain, and waits until the worker has no assignments left.
    pub(crate) async fn drain_and_wait(&self) {
        self.change(AssignmentTracker::drain);
        self.wait_for(|tracker| (tracker.is_draining() && tracker.len() == 0).then_some(()))
            .await;
    }

    /// Waits until the worker's draining flag differs from `was`, and returns the new value.
    pub(crate) async fn draining_changed(&self, was: bool) -> bool {
        self.wait_for(|tracker| Some(tracker.is_draining()).filter(|now| *now != was))
            .await
    }
}
