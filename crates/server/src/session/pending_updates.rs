//! Tracks which changes each worker has not been sent yet.
//!
//! A subscriber gets every change since the revision that it knows, or the full state if that revision is too
//! old. It takes the changed keys together with one image, and reads the values from that image, so an update
//! is consistent and never out of date. A slow worker costs a bounded set of keys and blocks no other. After a
//! leader change, a worker that is up to date costs one map lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_replica::machine::{Image, Work, WorkNews, WorkerId};
use quorate_types::Revision;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Things that wait to be told to one worker; with more it is told everything anew.
const WAITING_MAX: usize = 4_096;
/// Workers whose last change is remembered; with more all are forgotten, and whoever resumes is told everything.
const REMEMBERED_MAX: usize = 131_072;
/// Changes that this replica has applied are heard about this much later.
const LAG: Duration = Duration::from_millis(1);

/// The unsent changes of all subscribed workers.
#[derive(Debug, Default)]
pub(crate) struct PendingUpdates {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Which changes were heard; `None` before the first.
    heard: Option<TrackedRevisions>,
    subscriptions: BTreeMap<WorkerId, WorkerBacklog>,
    last_number: u64,
}

#[derive(Debug)]
struct TrackedRevisions {
    /// All after this revision,
    after: Revision,
    /// up to this one,
    until: Revision,
    /// which is this state's. Workers are told out of it for seconds, so it keeps no history: that would be many times what else changes meanwhile.
    image: Image,
    /// The last one of each worker's.
    last: BTreeMap<WorkerId, Revision>,
    /// Everybody was given word at this one, or later.
    refreshed: Revision,
}

/// The changes that an image still has in its history.
#[derive(Debug)]
pub(crate) struct RecentHistory {
    /// It knows all changes after this one,
    pub(crate) after: Revision,
    /// and of those the last one of each worker's.
    pub(crate) last: BTreeMap<WorkerId, Revision>,
}

/// The changes that one worker has not been sent yet.
#[derive(Debug)]
struct WorkerBacklog {
    number: u64,
    wake: Arc<Notify>,
    /// It is told of no state before this one.
    from: Revision,
    /// Everything.
    anew: bool,
    /// How it stands with these.
    news: BTreeSet<WorkNews>,
    /// Something else, or nothing but that it knows everything.
    word: bool,
    /// Works of which it has said that they ended, after the state that it is being told.
    ended: BTreeSet<Work>,
    sight: SearchedView,
}

/// The revision of the views by which a worker searches its shards.
#[derive(Debug, Default)]
struct SearchedView {
    /// It is being told something.
    update: bool,
    /// The last views that it was told,
    told: Revision,
    /// and those that it has said it searches by.
    seen: Revision,
}

/// A worker's subscription to its updates. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscription {
    all: Arc<PendingUpdates>,
    worker: WorkerId,
    number: u64,
    wake: Arc<Notify>,
}

/// The changes to send to a worker now, and the image to read them from.
#[derive(Debug)]
pub(crate) struct Update {
    /// Everything, and not only what is new.
    pub(crate) anew: bool,
    pub(crate) news: BTreeSet<WorkNews>,
    /// The state to tell it from.
    pub(crate) image: Image,
    /// The worker knows everything up to here afterwards.
    pub(crate) until: Revision,
}

impl WorkerBacklog {
    fn has_changes(&self) -> bool {
        self.anew || self.word || !self.news.is_empty()
    }

    fn hear(&mut self, news: WorkNews) {
        if news == WorkNews::Worker {
            self.word = true;
        } else if !self.anew {
            self.news.insert(news);
            if self.news.len() > WAITING_MAX {
                self.restart();
            }
        }
        self.wake.notify_one();
    }

    fn restart(&mut self) {
        self.anew = true;
        self.news.clear();
        self.wake.notify_one();
    }

    /// The state by which it searches at least, when `until` is the newest.
    fn searches_by(&self, until: Revision) -> Revision {
        let knows_all = !self.has_changes() && !self.sight.update && self.sight.told <= self.sight.seen;
        if knows_all { until } else { self.sight.seen }
    }
}

impl TrackedRevisions {
    /// Whether somebody who knows everything up to `revision` has missed nothing so far.
    fn covers(&self, worker: WorkerId, revision: Revision) -> bool {
        let last = self.last.get(&worker).copied().unwrap_or_default();
        revision >= self.after && revision >= last
    }
}

impl PendingUpdates {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes are heard from now on, all after the `until` of this state; `past` has those before.
    pub(crate) fn begin(&self, image: Image, until: Revision, past: RecentHistory) {
        let mut state = self.lock();
        state.heard = Some(TrackedRevisions {
            after: past.after,
            until,
            image: image.without_history(),
            last: past.last,
            refreshed: until,
        });
        state.subscriptions.values_mut().for_each(WorkerBacklog::restart);
    }

    /// The next changes, all up to the `until` of this state, as news with their revisions.
    pub(crate) fn hear(&self, news: Vec<(Revision, WorkerId, WorkNews)>, image: Image, until: Revision) {
        let mut state = self.lock();
        let State {
            heard, subscriptions, ..
        } = &mut *state;
        let Some(heard) = heard else {
            return;
        };
        let floor = image.history_floor();
        (heard.until, heard.image) = (until, image.without_history());
        for (revision, worker, news) in news {
            heard.last.insert(worker, revision);
            if let Some(waiting) = subscriptions.get_mut(&worker) {
                waiting.hear(news);
            }
        }
        if heard.last.len() > REMEMBERED_MAX {
            heard.last.clear();
            heard.after = heard.until;
        }
        // A replica that starts now knows the past from here on. If it leads later, whoever knows less has to be told everything.
        if floor > heard.refreshed {
            heard.refreshed = heard.until;
            subscriptions
                .values_mut()
                .for_each(|waiting| waiting.hear(WorkNews::Worker));
        }
    }

    /// Listens for a worker that knows everything up to `knows`, and is to be told of no state before `from`; whoever listened for
    /// it before hears no more.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        worker: WorkerId,
        knows: Revision,
        from: Revision,
    ) -> Subscription {
        let mut state = self.lock();
        state.last_number += 1;
        let (number, wake) = (state.last_number, Arc::new(Notify::new()));
        let heard = state.heard.as_ref();
        let anew = knows == Revision(0) || !heard.is_some_and(|heard| heard.covers(worker, knows));
        let waiting = WorkerBacklog {
            number,
            wake: Arc::clone(&wake),
            from,
            anew,
            news: BTreeSet::new(),
            // Also who knows everything is told so.
            word: true,
            ended: BTreeSet::new(),
            sight: SearchedView {
                seen: if anew { Revision(0) } else { knows },
                ..SearchedView::default()
            },
        };
        state.subscriptions.insert(worker, waiting);
        Subscription {
            all: Arc::clone(self),
            worker,
            number,
            wake,
        }
    }
}

impl Subscription {
    pub(crate) fn worker(&self) -> WorkerId {
        self.worker
    }

    fn with<T>(&self, act: impl FnOnce(&mut WorkerBacklog, &TrackedRevisions) -> Option<T>) -> Option<T> {
        let mut state = self.all.lock();
        let State {
            heard, subscriptions, ..
        } = &mut *state;
        let waiting = subscriptions.get_mut(&self.worker)?;
        (waiting.number == self.number).then(|| act(waiting, heard.as_ref()?))?
    }

    /// Waits until there is something to tell. Cancel-safe.
    pub(crate) async fn news(&self) {
        let look = |waiting: &mut WorkerBacklog, heard: &TrackedRevisions| {
            waiting.has_changes().then_some(heard.until >= waiting.from)
        };
        loop {
            match self.with(look) {
                Some(true) => return,
                Some(false) => sleep(LAG).await,
                None => self.wake.notified().await,
            }
        }
    }

    /// Takes what is to be told now. Once all of it was told, [`Self::told`] is to be called.
    pub(crate) fn take(&self) -> Option<Update> {
        self.with(|waiting, heard| {
            if !waiting.has_changes() || heard.until < waiting.from {
                return None;
            }
            (waiting.word, waiting.sight.update) = (false, true);
            waiting.ended.clear();
            Some(Update {
                anew: std::mem::take(&mut waiting.anew),
                news: std::mem::take(&mut waiting.news),
                image: heard.image.clone(),
                until: heard.until,
            })
        })
    }

    /// Everything that was taken was told; when views of shards were in it, `view` is their state.
    pub(crate) fn told(&self, view: Option<Revision>) {
        self.with(|waiting, _| {
            waiting.sight.update = false;
            waiting.sight.told = view.unwrap_or(waiting.sight.told);
            Some(())
        });
    }

    /// The worker searches by these views now.
    pub(crate) fn seen(&self, view: Revision) {
        self.with(|waiting, _| {
            let sight = &mut waiting.sight;
            sight.seen = sight.seen.max(view.min(sight.told));
            Some(())
        });
    }

    /// Whether all of these workers search by a state that is not before `since`, or are gone.
    pub(crate) fn search_by(&self, leaders: &[WorkerId], since: Revision) -> bool {
        let state = self.all.lock();
        let Some(heard) = &state.heard else {
            return false;
        };
        leaders
            .iter()
            .all(|leader| match state.subscriptions.get(leader) {
                Some(waiting) => waiting.searches_by(heard.until) >= since,
                None => heard
                    .image
                    .worker(*leader)
                    .is_none_or(|worker| worker.session.is_none()),
            })
    }

    /// The worker is to be told how it stands with these, whether that has changed or not, from no state before `from`.
    pub(crate) fn again(&self, works: impl IntoIterator<Item = Work>, from: Revision) {
        self.with(|waiting, _| {
            waiting.from = waiting.from.max(from);
            for work in works {
                waiting.ended.insert(work);
                waiting.hear(WorkNews::Work(work));
            }
            Some(())
        });
    }

    /// Works that are not to be told from the state that was taken last, because the worker has ended them since.
    pub(crate) fn ended(&self) -> BTreeSet<Work> {
        self.with(|waiting, _| Some(waiting.ended.clone()))
            .unwrap_or_default()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.all.lock();
        let listens = state.subscriptions.get(&self.worker);
        if listens.is_some_and(|waiting| waiting.number == self.number) {
            state.subscriptions.remove(&self.worker);
        }
    }
}

#[cfg(test)]
#[path = "pending_updates_tests.rs"]
mod tests;
