//! Tracks which changes each worker has not been sent yet.
//!
//! A subscriber gets every change since the revision that it knows, or the full state if that revision is too
//! old. It takes the changed keys together with one read-only state view (`StateImage`), and reads the values from
//! it, so an update is consistent and never out of date. A slow worker costs a bounded set of keys and blocks
//! no other worker. After a leader change, a worker that is up to date costs one map lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator::{WorkItemId, WorkerId, WorkerUpdate};
use quorate_machine::StateImage;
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
    start: Revision,
    latest: Revision,
    /// The state at `latest`. Its watch history is stripped, because updates may keep it alive for seconds,
    /// and an old history needs far more memory than the rest of an old state.
    image: StateImage,
    last_change: BTreeMap<WorkerId, Revision>,
    /// The revision at which all subscribers, even idle ones, were last scheduled for a message.
    all_notified_at: Revision,
}

/// The changes that an image still has in its history.
#[derive(Debug)]
pub(crate) struct RecentHistory {
    /// The history has all changes after this revision.
    pub(crate) start: Revision,
    pub(crate) last_change: BTreeMap<WorkerId, Revision>,
}

#[derive(Debug)]
struct WorkerBacklog {
    subscription_id: u64,
    wake: Arc<Notify>,
    /// No update is built from a state older than this revision, so that it reflects the worker's own writes.
    min_revision: Revision,
    full_state: bool,
    changes: BTreeSet<WorkerUpdate>,
    /// The worker needs a message even if no key has changed: its own state changed, or it must learn the
    /// current revision.
    needs_message: bool,
    /// Whether the worker keeps its revision, to resume from it.
    keeps_revision: bool,
    /// Work items that the worker has reported as released, failed or built since the last `take`.
    reported_done: BTreeSet<WorkItemId>,
    map_progress: SegmentMapProgress,
}

#[derive(Debug, Default)]
struct SegmentMapProgress {
    is_sending: bool,
    /// The revision of the last segment maps that were sent.
    sent: Revision,
    /// The revision of the last segment maps that the worker acknowledged.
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
    pub(crate) image: StateImage,
    /// The update brings the worker up to this revision.
    pub(crate) revision: Revision,
}

impl WorkerBacklog {
    fn has_changes(&self) -> bool {
        self.full_state || self.needs_message || !self.changes.is_empty()
    }

    fn add(&mut self, change: WorkerUpdate) {
        if change == WorkerUpdate::WorkerState {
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

    /// The revision up to which the worker's segment maps are known to be current.
    fn applied_revision(&self, latest: Revision) -> Revision {
        let is_up_to_date = !self.has_changes()
            && !self.map_progress.is_sending
            && self.map_progress.sent <= self.map_progress.acknowledged;
        if is_up_to_date {
            latest
        } else {
            self.map_progress.acknowledged
        }
    }
}

impl TrackedRevisions {
    /// Whether a worker that is current up to `revision` has missed no change since.
    fn has_missed_nothing(&self, worker: WorkerId, revision: Revision) -> bool {
        let last_change = self.last_change.get(&worker).copied().unwrap_or_default();
        revision >= self.start && revision >= last_change
    }
}

impl PendingUpdates {
    fn lock(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock.
        self.state.lock()
    }

    /// Starts tracking the changes after `latest`, the revision of `image`. `history` covers earlier ones.
    /// All current subscribers get the full state.
    pub(crate) fn begin(&self, image: StateImage, latest: Revision, history: RecentHistory) {
        let mut state = self.lock();
        state.tracked = Some(TrackedRevisions {
            start: history.start,
            latest,
            image: image.coordinator_only().without_history(),
            last_change: history.last_change,
            all_notified_at: latest,
        });
        state
            .subscriptions
            .values_mut()
            .for_each(WorkerBacklog::require_full_update);
    }

    /// Records the changes up to `latest`, the revision of `image`.
    pub(crate) fn record(
        &self,
        changes: Vec<(Revision, WorkerId, WorkerUpdate)>,
        image: StateImage,
        latest: Revision,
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
        (tracked.latest, tracked.image) = (latest, image.coordinator_only().without_history());
        for (revision, worker, change) in changes {
            tracked.last_change.insert(worker, revision);
            if let Some(backlog) = subscriptions.get_mut(&worker) {
                backlog.add(change);
            }
        }
        if tracked.last_change.len() > TRACKED_WORKERS_MAX {
            tracked.last_change.clear();
            tracked.start = tracked.latest;
        }
        // A replica that starts now has history only from `oldest_retained`. If it becomes the leader, every
        // worker with an older revision needs the full state. Avoid that by advancing the revisions of idle
        // workers.
        if oldest_retained > tracked.all_notified_at {
            tracked.all_notified_at = tracked.latest;
            subscriptions
                .values_mut()
                .filter(|backlog| backlog.keeps_revision)
                .for_each(|backlog| backlog.add(WorkerUpdate::WorkerState));
        }
    }

    /// Replaces the image by `image`, if that has the same revision.
    pub(crate) fn refresh_image(&self, image: StateImage) {
        let mut state = self.lock();
        if let Some(tracked) = state
            .tracked
            .as_mut()
            .filter(|tracked| tracked.latest == image.revision())
        {
            let old = std::mem::replace(&mut tracked.image, image.coordinator_only().without_history());
            // Freeing a whole state takes too long for the lock.
            drop(state);
            drop(old);
        }
    }

    /// Subscribes a worker that is current up to `known_revision`, and replaces its previous subscription. No
    /// update is built from a state older than `min_revision`.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        worker: WorkerId,
        known_revision: Revision,
        min_revision: Revision,
    ) -> Subscription {
        let mut state = self.lock();
        state.last_subscription_id += 1;
        let (subscription_id, wake) = (state.last_subscription_id, Arc::new(Notify::new()));
        let tracked = state.tracked.as_ref();
        let full_state = known_revision == Revision(0)
            || !tracked.is_some_and(|tracked| tracked.has_missed_nothing(worker, known_revision));
        let backlog = WorkerBacklog {
            subscription_id,
            wake: Arc::clone(&wake),
            min_revision,
            full_state,
            changes: BTreeSet::new(),
            // Even a worker that is up to date gets a message that confirms it.
            needs_message: true,
            keeps_revision: true,
            reported_done: BTreeSet::new(),
            map_progress: SegmentMapProgress {
                acknowledged: if full_state { Revision(0) } else { known_revision },
                ..SegmentMapProgress::default()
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

    /// For a worker that never resumes from a revision, and so need not be woken for the changes of others.
    pub(crate) fn without_revisions(self) -> Self {
        self.with_backlog(|backlog, _| {
            backlog.keeps_revision = false;
            Some(())
        });
        self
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
            backlog
                .has_changes()
                .then_some(tracked.latest >= backlog.min_revision)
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
            if !backlog.has_changes() || tracked.latest < backlog.min_revision {
                return None;
            }
            (backlog.needs_message, backlog.map_progress.is_sending) = (false, true);
            backlog.reported_done.clear();
            Some(Update {
                full_state: std::mem::take(&mut backlog.full_state),
                changes: std::mem::take(&mut backlog.changes),
                image: tracked.image.clone(),
                revision: tracked.latest,
            })
        })
    }

    /// Records that the update has been sent. `map_revision` is its revision, if it included segment maps.
    pub(crate) fn mark_sent(&self, map_revision: Option<Revision>) {
        self.with_backlog(|backlog, _| {
            backlog.map_progress.is_sending = false;
            backlog.map_progress.sent = map_revision.unwrap_or(backlog.map_progress.sent);
            Some(())
        });
    }

    /// Records that the worker has applied the segment maps at this revision.
    pub(crate) fn acknowledge_maps(&self, map_revision: Revision) {
        self.with_backlog(|backlog, _| {
            let progress = &mut backlog.map_progress;
            progress.acknowledged = progress.acknowledged.max(map_revision.min(progress.sent));
            Some(())
        });
    }

    /// Whether each of these shard leaders has applied the segment maps at `revision` or later, or is gone.
    pub(crate) fn have_applied_maps(&self, leaders: &[WorkerId], revision: Revision) -> bool {
        let state = self.updates.lock();
        let Some(tracked) = &state.tracked else {
            return false;
        };
        leaders
            .iter()
            .all(|leader| match state.subscriptions.get(leader) {
                Some(backlog) => backlog.applied_revision(tracked.latest) >= revision,
                None => tracked
                    .image
                    .worker(*leader)
                    .is_none_or(|worker| worker.session.is_none()),
            })
    }

    /// Sends the state of these work items again, changed or not, as of `min_revision` or later.
    pub(crate) fn resend(&self, items: impl IntoIterator<Item = WorkItemId>, min_revision: Revision) {
        self.with_backlog(|backlog, _| {
            backlog.min_revision = backlog.min_revision.max(min_revision);
            for work in items {
                backlog.reported_done.insert(work);
                backlog.add(WorkerUpdate::Assignment(work));
            }
            Some(())
        });
    }

    /// Work items to omit from the update that was taken last, because the worker is done with them.
    pub(crate) fn reported_done(&self) -> BTreeSet<WorkItemId> {
        self.with_backlog(|backlog, _| Some(backlog.reported_done.clone()))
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
