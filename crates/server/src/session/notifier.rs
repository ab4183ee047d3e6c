//! Sends one worker its assignments and shard views.
//!
//! All messages up to a revision come from one image. A segment that has moved or was replaced is released
//! only after the leaders of its shard report that they search the new location, so searches see no gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::v1;
use quorate_replica::machine::{Assignment, Image, Work, WorkerId};
use quorate_types::Revision;
use tokio::time::{Instant, sleep};

use super::pending_updates::Subscription;
use super::update_batch::UpdateBatch;

/// Changes come in crowds: whoever is told of one waits this long for the next.
const GATHER: Duration = Duration::from_millis(2);
/// Between two looks whether leaders search elsewhere by now.
const LOOK: Duration = Duration::from_millis(20);
/// Leaders that have not said so after this long are not waited for.
const PATIENCE: Duration = Duration::from_secs(10);

/// Produces the update messages of one worker.
#[derive(Debug)]
pub(crate) struct Notifier {
    subscription: Subscription,
    round: Option<UpdateBatch>,
    kept: DeferredReleases,
    /// The worker was told everything up to here.
    knows: Revision,
}

/// Segments that the worker must release, but has not been told to yet.
#[derive(Debug, Default)]
struct DeferredReleases {
    searched: BTreeMap<Work, Searched>,
    /// Nobody searches these there any more: the worker is to be told now.
    over: BTreeSet<Work>,
}

#[derive(Debug)]
struct Searched {
    /// By these workers, until they search by this state.
    leaders: Vec<WorkerId>,
    since: Revision,
    patience: Instant,
}

impl DeferredReleases {
    /// Whether the worker keeps for now what it was given.
    fn keeps(
        &mut self,
        subscription: &Subscription,
        image: &Image,
        until: Revision,
        given: &Assignment,
    ) -> bool {
        let work = given.work;
        if !given.release || self.over.contains(&work) {
            self.searched.remove(&work);
            return false;
        }
        if self.searched.contains_key(&work) {
            return true;
        }
        let leaders = match work {
            Work::QuerySegment { .. } if is_served(image, subscription.worker(), given) => {
                image.shard_of(work).map(|shard| image.leaders(shard))
            }
            _ => None,
        };
        let leaders = leaders.unwrap_or_default();
        if subscription.search_by(&leaders, until) {
            return false;
        }
        let searched = Searched {
            leaders,
            since: until,
            patience: Instant::now() + PATIENCE,
        };
        self.searched.insert(work, searched);
        true
    }

    /// Finds those that nobody searches there any more.
    fn look(&mut self, subscription: &Subscription) {
        let now = Instant::now();
        let over = |searched: &Searched| {
            now >= searched.patience || subscription.search_by(&searched.leaders, searched.since)
        };
        let over = self.searched.extract_if(.., |_, searched| over(searched));
        self.over.extend(over.map(|(work, _)| work));
    }
}

/// Whether a worker has what it was given, in its present session.
fn is_served(image: &Image, worker: WorkerId, given: &Assignment) -> bool {
    let session = image
        .worker(worker)
        .and_then(|worker| image.session(worker.session?));
    session.is_some_and(|session| session.epoch == given.held_epoch)
}

impl Notifier {
    pub(crate) fn new(subscription: Subscription, knows: Revision) -> Self {
        Self {
            subscription,
            round: None,
            kept: DeferredReleases::default(),
            knows,
        }
    }

    pub(crate) fn worker(&self) -> WorkerId {
        self.subscription.worker()
    }

    /// Waits until there is something to tell. Cancel-safe.
    pub(crate) async fn news(&self) {
        if self.round.is_some() {
            return;
        }
        let news = async {
            self.subscription.news().await;
            sleep(GATHER).await;
        };
        tokio::select! {
            () = news => {}
            () = sleep(LOOK), if !self.kept.searched.is_empty() => {}
        }
    }

    /// The worker waits for word of these, which is not to come from a state before `from`.
    pub(crate) fn again(&self, works: impl IntoIterator<Item = Work>, from: Revision) {
        self.subscription.again(works, from);
    }

    /// The worker searches by these views.
    pub(crate) fn seen(&self, view: u64) {
        self.subscription.seen(Revision(view));
    }

    /// The next message; `None` when there is nothing to tell after all.
    pub(crate) fn next(&mut self) -> Option<v1::Assignments> {
        let Self {
            subscription,
            round,
            kept,
            knows,
        } = self;
        let mut update = match round.take() {
            Some(update) => update,
            None => {
                kept.look(subscription);
                if !kept.over.is_empty() {
                    subscription.again(kept.over.iter().copied(), Revision(0));
                }
                UpdateBatch::new(subscription.worker(), subscription.take()?)
            }
        };
        let until = update.until();
        let keeps = |image: &Image, given: &Assignment| kept.keeps(subscription, image, until, given);
        let mut told = update.next(&subscription.ended(), keeps);
        if !update.is_over() {
            *round = Some(update);
            return Some(told);
        }
        let view = update.has_views().then_some(until);
        subscription.told(view);
        told.view = view.map_or(0, |view| view.0);
        kept.over.clear();
        // Whoever resumes elsewhere is still to be told of what it keeps.
        if kept.searched.is_empty() {
            *knows = until;
        }
        // 0 would mean that there is more.
        told.revision = knows.0.max(1);
        Some(told)
    }
}
