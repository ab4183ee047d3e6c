//! Sends one worker its assignments and segment maps, which say which node serves each segment of a shard.
//!
//! All messages up to a revision come from one state view (`StateImage`). A worker is told to release
//! (unload) a moved or replaced segment only after the shard leaders confirm its new location, so that no
//! search misses it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::v1;
use quorate_coordinator::{Assignment, WorkItemId, WorkerId};
use quorate_machine::StateImage;
use quorate_types::Revision;
use tokio::time::{Instant, sleep};

use super::pending_updates::Subscription;
use super::update_batch::UpdateBatch;

/// Changes arrive in bursts; wait this long to batch them.
const BATCH_DELAY: Duration = Duration::from_millis(2);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A deferred release is sent after this long, even if the shard leaders have not confirmed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Notifier {
    subscription: Subscription,
    batch: Option<UpdateBatch>,
    deferred: DeferredReleases,
    /// The worker has been sent all changes up to this revision.
    known_revision: Revision,
}

/// Segments that the worker must release, but whose release has not been sent yet.
#[derive(Debug, Default)]
struct DeferredReleases {
    waiting: BTreeMap<WorkItemId, DeferredRelease>,
    /// Releases that no longer need to wait, and are sent with the next update.
    ready: BTreeSet<WorkItemId>,
}

#[derive(Debug)]
struct DeferredRelease {
    /// The shard leaders that may search the segment on this worker until they apply `map_revision`.
    leaders: Vec<WorkerId>,
    map_revision: Revision,
    deadline: Instant,
}

impl DeferredReleases {
    /// Returns whether to withhold the release of `assignment`, because a shard leader may still search the
    /// segment on this worker.
    fn defer_release(
        &mut self,
        subscription: &Subscription,
        image: &StateImage,
        revision: Revision,
        assignment: &Assignment,
    ) -> bool {
        let work = assignment.work;
        if !assignment.release || self.ready.contains(&work) {
            self.waiting.remove(&work);
            return false;
        }
        if self.waiting.contains_key(&work) {
            return true;
        }
        let leaders = match work {
            WorkItemId::QuerySegment { .. }
                if is_held_in_session(image, subscription.worker(), assignment) =>
            {
                image.shard_of(work).map(|shard| image.leaders(shard))
            }
            _ => None,
        };
        let leaders = leaders.unwrap_or_default();
        if subscription.have_applied_maps(&leaders, revision) {
            return false;
        }
        let release = DeferredRelease {
            leaders,
            map_revision: revision,
            deadline: Instant::now() + RELEASE_TIMEOUT,
        };
        self.waiting.insert(work, release);
        true
    }

    /// Moves the releases that are confirmed or have timed out to `ready`.
    fn collect_ready(&mut self, subscription: &Subscription) {
        let now = Instant::now();
        let is_ready = |release: &DeferredRelease| {
            now >= release.deadline || subscription.have_applied_maps(&release.leaders, release.map_revision)
        };
        let ready = self.waiting.extract_if(.., |_, release| is_ready(release));
        self.ready.extend(ready.map(|(work, _)| work));
    }
}

/// Whether the worker confirmed the assignment in its current session.
fn is_held_in_session(image: &StateImage, worker: WorkerId, assignment: &Assignment) -> bool {
    let session = image
        .worker(worker)
        .and_then(|worker| image.session(worker.session?));
    session.is_some_and(|session| session.epoch == assignment.held_epoch)
}

impl Notifier {
    pub(crate) fn new(subscription: Subscription, known_revision: Revision) -> Self {
        Self {
            subscription,
            batch: None,
            deferred: DeferredReleases::default(),
            known_revision,
        }
    }

    pub(crate) fn worker(&self) -> WorkerId {
        self.subscription.worker()
    }

    /// Waits until there may be an update to send. Cancel-safe.
    pub(crate) async fn changed(&self) {
        if self.batch.is_some() {
            return;
        }
        let changed = async {
            self.subscription.changed().await;
            sleep(BATCH_DELAY).await;
        };
        tokio::select! {
            () = changed => {}
            () = sleep(RELEASE_POLL_INTERVAL), if !self.deferred.waiting.is_empty() => {}
        }
    }

    pub(crate) fn resend(&self, items: impl IntoIterator<Item = WorkItemId>, min_revision: Revision) {
        self.subscription.resend(items, min_revision);
    }

    pub(crate) fn acknowledge_maps(&self, revision: u64) {
        self.subscription.acknowledge_maps(Revision(revision));
    }

    /// Builds the next message. Returns `None` if there is nothing to send.
    pub(crate) fn next(&mut self) -> Option<v1::Assignments> {
        let Self {
            subscription,
            batch,
            deferred,
            known_revision,
        } = self;
        let mut update = match batch.take() {
            Some(update) => update,
            None => {
                deferred.collect_ready(subscription);
                if !deferred.ready.is_empty() {
                    subscription.resend(deferred.ready.iter().copied(), Revision(0));
                }
                UpdateBatch::new(subscription.worker(), subscription.take()?)
            }
        };
        let revision = update.revision();
        let defer_release = |image: &StateImage, assignment: &Assignment| {
            deferred.defer_release(subscription, image, revision, assignment)
        };
        let mut message = update.next(&subscription.reported_done(), defer_release);
        if !update.is_finished() {
            *batch = Some(update);
            return Some(message);
        }
        let map_revision = update.has_sent_segment_maps().then_some(revision);
        subscription.mark_sent(map_revision);
        message.view = map_revision.map_or(0, |revision| revision.0);
        deferred.ready.clear();
        // Do not advance past a deferred release, which the worker must still get if it reconnects.
        if deferred.waiting.is_empty() {
            *known_revision = revision;
        }
        // Revision 0 would mean that more messages follow.
        message.revision = known_revision.0.max(1);
        Some(message)
    }
}
