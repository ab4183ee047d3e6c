//! Tracks which changes each worker has not been sent yet.
//!
//! A subscriber gets every change since the revision that it knows, or the full state if that revision is too
//! old. It takes the changed keys together with one read-only state view (`Image`), and reads the values from
//! it, so an update is consistent and never out of date. A slow worker costs a bounded set of keys and blocks
//! no other worker. After a leader change, a worker that is up to date costs one map lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_coordinator::{Work, WorkerId, WorkerUpdate};
use quorate_machine::Image;
use quorate_types::Revision;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The maximum number of pending changes for one worker. Beyond it, the worker gets the full state instead.
const BACKLOG_MAX: usize = 4_096;
/// The maximum number of workers whose last change is tracked. Beyond it, the map is cleared, and a worker
/// that resumes from an earlier revision gets the full state.
const TRACKED_WORKERS_MAX: usize = 131_072;
/// The polling interval while waiting for an applied change to be recorded here, which takes about this long.
const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(crate) struct PendingUpdates {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` until tracking begins.
    tracked: Option<TrackedRevisions>,
    subscriptions: BTreeMap<WorkerId, WorkerBacklog>,
    last_subscription_id: u64,
}

#[derive(Debug)]
struct TrackedRevisions {
    /// All changes after this revision have been recorded.
    after: Revision,
    /// The last recorded revision.
    until: Revision,
    /// The state at `until`. Its watch history is stripped, because updates may keep it alive for seconds,
    /// and an old history needs far more memory than the rest of an old state.
    image: Image,
    /// The revision of each worker's last change.
    last: BTreeMap<WorkerId, Revision>,
    /// The revision at which all subscribers, even idle ones, were last scheduled for a message.
    all_notified_at: Revision,
}

/// The changes that an image still has in its history.
#[derive(Debug)]
pub(crate) struct RecentHistory {
    /// The history has all changes after this revision.
    pub(crate) after: Revision,
    /// The revision of each worker's last change in that history.
    pub(crate) last: BTreeMap<WorkerId, Revision>,
}

#[derive(Debug)]
struct WorkerBacklog {
    subscription_id: u64,
    wake: Arc<Notify>,
    /// No update is built from a state older than this revision, so that it reflects the worker's own writes.
    from: Revision,
    full_state: bool,
    changes: BTreeSet<WorkerUpdate>,
    /// The worker needs a message even if no key has changed: its own state changed, or it must learn the
    /// current revision.
    needs_message: bool,
    /// Work items that the worker has reported as released, failed or built since the last `take`.
    finished: BTreeSet<Work>,
    view_progress: ViewProgress,
}

#[derive(Debug, Default)]
struct ViewProgress {
    is_sending: bool,
    /// The revision of the last shard views (segment locations) that were sent.
    sent: Revision,
    /// The revision of the last views that the worker acknowledged.
    acknowledged: Revision,
}

/// A worker's subscription to its updates. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscription {
    updates: Arc<PendingUpdates>,
    worker: WorkerId,
    subscription_id: u64,
    wake: Arc<Notify>,
}

/// The changes to send to a worker now, and the image to read them from.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) full_state: bool,
    pub(crate) changes: BTreeSet<WorkerUpdate>,
    pub(crate) image: Image,
    /// The update brings the worker up to this revision.
    pub(crate) until: Revision,
}

impl WorkerBacklog {
    fn has_changes(&self) -> bool {
        self.full_state || self.needs_message || !self.changes.is_empty()
    }

    fn add(&mut self, change: WorkerUpdate) {
        if change == WorkerUpdate::Worker {
            self.needs_message = true;
        } else if !self.full_state {
            self.changes.insert(change);
            if self.changes.len() > BACKLOG_MAX {
                self.require_full_update();
            }
        }
        self.wake.notify_one();
    }

    fn require_full_update(&mut self) {
        self.full_state = true;
        self.changes.clear();
        self.wake.notify_one();
    }

    /// The revision up to which the worker's views are known to be current. `until` is the newest revision.
    fn applied_revision(&self, until: Revision) -> Revision {
        let is_up_to_date = !self.has_changes()
            && !self.view_progress.is_sending
            && self.view_progress.sent <= self.view_progress.acknowledged;
        if is_up_to_date {
            until
        } else {
            self.view_progress.acknowledged
        }
    }
}

impl TrackedRevisions {
    /// Whether a worker that is current up to `revision` has missed no change since.
    fn covers(&self, worker: WorkerId, revision: Revision) -> bool {
        let last = self.last.get(&worker).copied().unwrap_or_default();
        revision >= self.after && revision >= last
    }
}

impl PendingUpdates {
    fn lock(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts tracking the changes after `until`, the revision of `image`. `history` covers earlier ones. All
    /// current subscribers get the full state.
    pub(crate) fn begin(&self, image: Image, until: Revision, history: RecentHistory) {
        let mut state = self.lock();
        state.tracked = Some(TrackedRevisions {
            after: history.after,
            until,
            image: image.without_history(),
            last: history.last,
            all_notified_at: until,
        });
        state
            .subscriptions
            .values_mut()
            .for_each(WorkerBacklog::require_full_update);
    }

    /// Records the changes up to `until`, the revision of `image`.
    pub(crate) fn record(
        &self,
        changes: Vec<(Revision, WorkerId, WorkerUpdate)>,
        image: Image,
        until: Revision,
    ) {
        let mut state = self.lock();
        let State {
            tracked,
            subscriptions,
            ..
        } = &mut *state;
        let Some(tracked) = tracked else {
            return;
        };
        let oldest_retained = image.history_floor();
        (tracked.until, tracked.image) = (until, image.without_history());
        for (revision, worker, change) in changes {
            tracked.last.insert(worker, revision);
            if let Some(backlog) = subscriptions.get_mut(&worker) {
                backlog.add(change);
            }
        }
        if tracked.last.len() > TRACKED_WORKERS_MAX {
            tracked.last.clear();
            tracked.after = tracked.until;
        }
        // A replica that starts now has history only from `oldest_retained`. If it becomes the leader, every
        // worker with an older revision needs the full state. Avoid that by advancing the revisions of idle
        // workers.
        if oldest_retained > tracked.all_notified_at {
            tracked.all_notified_at = tracked.until;
            subscriptions
                .values_mut()
                .for_each(|backlog| backlog.add(WorkerUpdate::Worker));
        }
    }

    /// Subscribes a worker that is current up to `known_revision`, and replaces its previous subscription. No
    /// update is built from a state older than `from`.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        worker: WorkerId,
        known_revision: Revision,
        from: Revision,
    ) -> Subscription {
        let mut state = self.lock();
        state.last_subscription_id += 1;
        let (subscription_id, wake) = (state.last_subscription_id, Arc::new(Notify::new()));
        let tracked = state.tracked.as_ref();
        let full_state = known_revision == Revision(0)
            || !tracked.is_some_and(|tracked| tracked.covers(worker, known_revision));
        let backlog = WorkerBacklog {
            subscription_id,
            wake: Arc::clone(&wake),
            from,
            full_state,
            changes: BTreeSet::new(),
            // Even a worker that is up to date gets a message that confirms it.
            needs_message: true,
            finished: BTreeSet::new(),
            view_progress: ViewProgress {
                acknowledged: if full_state { Revision(0) } else { known_revision },
                ..ViewProgress::default()
            },
        };
        state.subscriptions.insert(worker, backlog);
        Subscription {
            updates: Arc::clone(self),
            worker,
            subscription_id,
            wake,
        }
    }
}

impl Subscription {
    pub(crate) fn worker(&self) -> WorkerId {
        self.worker
    }

    /// Runs `act` on the backlog. Returns `None` if this subscription was replaced or tracking has not begun.
    fn with_backlog<T>(
        &self,
        act: impl FnOnce(&mut WorkerBacklog, &TrackedRevisions) -> Option<T>,
    ) -> Option<T> {
        let mut state = self.updates.lock();
        let State {
            tracked,
            subscriptions,
            ..
        } = &mut *state;
        let backlog = subscriptions.get_mut(&self.worker)?;
        (backlog.subscription_id == self.subscription_id).then(|| act(backlog, tracked.as_ref()?))?
    }

    /// Waits until an update is ready. Cancel-safe.
    pub(crate) async fn changed(&self) {
        let is_ready = |backlog: &mut WorkerBacklog, tracked: &TrackedRevisions| {
            backlog.has_changes().then_some(tracked.until >= backlog.from)
        };
        loop {
            match self.with_backlog(is_ready) {
                Some(true) => return,
                Some(false) => sleep(RECORD_POLL_INTERVAL).await,
                None => self.wake.notified().await,
            }
        }
    }

    /// Takes the pending update. Call [`Self::mark_sent`] once all of it has been sent.
    pub(crate) fn take(&self) -> Option<Update> {
        self.with_backlog(|backlog, tracked| {
            if !backlog.has_changes() || tracked.until < backlog.from {
                return None;
            }
            (backlog.needs_message, backlog.view_progress.is_sending) = (false, true);
            backlog.finished.clear();
            Some(Update {
                full_state: std::mem::take(&mut backlog.full_state),
                changes: std::mem::take(&mut backlog.changes),
                image: tracked.image.clone(),
                until: tracked.until,
            })
        })
    }

    /// Records that the update has been sent. `view` is its revision, if it included shard views.
    pub(crate) fn mark_sent(&self, view: Option<Revision>) {
        self.with_backlog(|backlog, _| {
            backlog.view_progress.is_sending = false;
            backlog.view_progress.sent = view.unwrap_or(backlog.view_progress.sent);
            Some(())
        });
    }

    /// Records that the worker has applied the shard views at this revision.
    pub(crate) fn acknowledge_view(&self, view: Revision) {
        self.with_backlog(|backlog, _| {
            let view_progress = &mut backlog.view_progress;
            view_progress.acknowledged = view_progress.acknowledged.max(view.min(view_progress.sent));
            Some(())
        });
    }

    /// Whether each of these shard leaders has applied the views at `since` or later, or is gone.
    pub(crate) fn have_applied(&self, leaders: &[WorkerId], since: Revision) -> bool {
        let state = self.updates.lock();
        let Some(tracked) = &state.tracked else {
            return false;
        };
        leaders
            .iter()
            .all(|leader| match state.subscriptions.get(leader) {
                Some(backlog) => backlog.applied_revision(tracked.until) >= since,
                None => tracked
                    .image
                    .worker(*leader)
                    .is_none_or(|worker| worker.session.is_none()),
            })
    }

    /// Sends the state of these work items again, changed or not, from a revision no older than `from`.
    pub(crate) fn resend(&self, items: impl IntoIterator<Item = Work>, from: Revision) {
        self.with_backlog(|backlog, _| {
            backlog.from = backlog.from.max(from);
            for work in items {
                backlog.finished.insert(work);
                backlog.add(WorkerUpdate::Work(work));
            }
            Some(())
        });
    }

    /// Work items to omit from the update that was taken last, because the worker has finished them since.
    pub(crate) fn finished(&self) -> BTreeSet<Work> {
        self.with_backlog(|backlog, _| Some(backlog.finished.clone()))
            .unwrap_or_default()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.updates.lock();
        let current = state.subscriptions.get(&self.worker);
        if current.is_some_and(|backlog| backlog.subscription_id == self.subscription_id) {
            state.subscriptions.remove(&self.worker);
        }
    }
}

#[cfg(test)]
#[path = "pending_updates_tests.rs"]
mod tests;
