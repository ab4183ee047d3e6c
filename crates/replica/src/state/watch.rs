//! Watches of the coordinator metadata, which can be resumed on any replica.
//!
//! A watcher gets each change once and in order, and only after readers of this replica can see it. There is
//! no queue for each watcher: one that is behind reads pages of the replicated history, and is cancelled if
//! that has been compacted. A slow watcher therefore delays nothing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_state::ChangeSet;
use quorate_types::Revision;
use quorate_types::limits::WATCHERS_MAX;
use tokio::sync::watch;

use super::applied::AppliedState;
use super::demand::OpenWatcher;
use crate::base::unavailable::Unavailable;

/// The number of change sets read from history at once. It bounds the memory of one watcher.
const HISTORY_PAGE: usize = 256;

#[derive(Clone)]
pub(crate) struct WatchRegistry {
    applied_state: AppliedState,
    slots: Arc<AtomicUsize>,
}

/// A stream of metadata changes, in revision order.
pub struct Watcher {
    next: Revision,
    applied_state: AppliedState,
    /// The latest revision that watchers may see.
    announced: watch::Receiver<Revision>,
    /// The change sets that were read from the history and are not delivered yet.
    page: VecDeque<Arc<ChangeSet>>,
    demand: Option<OpenWatcher>,
    _slot: Slot,
}

/// Why a watch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WatchCancelled {
    /// The requested changes were compacted. Read the state again, and watch from its revision.
    #[error("changes below revision {floor} are no longer kept; read the state again and watch from there")]
    Compacted {
        /// The first revision that is still kept.
        floor: Revision,
    },
    /// This replica has stopped. Resume the watch on another one.
    #[error("this replica has stopped; resume the watch on another one")]
    Stopped,
}

impl WatchRegistry {
    pub(crate) fn new(applied_state: AppliedState) -> Self {
        Self {
            applied_state,
            slots: Arc::default(),
        }
    }

    pub(crate) fn watcher_count(&self) -> usize {
        self.slots.load(Ordering::Relaxed)
    }

    pub(crate) fn watch(&self, from: Revision) -> Result<Watcher, Unavailable> {
        let watcher = self.watch_without_limit(from);
        if self.watcher_count() > WATCHERS_MAX {
            return Err(Unavailable::Overloaded { what: "watchers" });
        }
        Ok(watcher)
    }

    /// For the replica's own tasks, which must run even if clients hold all slots.
    pub(crate) fn watch_without_limit(&self, from: Revision) -> Watcher {
        self.slots.fetch_add(1, Ordering::Relaxed);
        Watcher {
            next: from,
            announced: self.applied_state.subscribe(),
            applied_state: self.applied_state.clone(),
            page: VecDeque::new(),
            demand: Some(self.applied_state.commit_demand.watch()),
            _slot: Slot(Arc::clone(&self.slots)),
        }
    }
}

impl Watcher {
    /// Marks a watcher that no client of a follower waits for. It may get changes a few milliseconds later.
    pub fn set_background(&mut self) {
        self.demand = None;
    }

    /// The revision that comes next.
    #[must_use]
    pub fn next_revision(&self) -> Revision {
        self.next
    }

    /// Whether this watcher has delivered every change that this replica has made visible to watchers.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.page.is_empty() && self.next > *self.announced.borrow()
    }

    /// Like [`Self::is_synced`], but false if the watcher is ahead of this replica, as it can be after moving
    /// from another replica.
    #[must_use]
    pub fn is_at_latest_revision(&self) -> bool {
        self.page.is_empty() && self.next == self.announced.borrow().next()
    }

    /// Waits for the next change set. Cancel-safe: a dropped call loses nothing. After an error, the watcher
    /// is of no further use.
    pub async fn next(&mut self) -> Result<Arc<ChangeSet>, WatchCancelled> {
        loop {
            if let Some(change_set) = self.page.pop_front() {
                self.next = change_set.revision.next();
                return Ok(change_set);
            }
            let next = self.next;
            self.announced
                .wait_for(|announced| *announced >= next)
                .await
                .map_err(|_| WatchCancelled::Stopped)?;
            self.read_page()?;
        }
    }

    fn read_page(&mut self) -> Result<(), WatchCancelled> {
        let image = self.applied_state.image();
        let history = image
            .history(self.next)
            .map_err(|compacted| WatchCancelled::Compacted {
                floor: compacted.floor,
            })?;
        self.page.extend(history.take(HISTORY_PAGE));
        if self.page.is_empty() {
            // Unexpected: the image is at or past `next`, and a compacted revision was reported above.
            tracing::warn!(
                next = self.next.0,
                head = image.revision().0,
                floor = image.history_floor().0,
                announced = self.announced.borrow().0,
                changes = image.counts().history_changes,
                "a watcher's next revision is missing from the history; cancelling the watch"
            );
            return Err(WatchCancelled::Compacted {
                floor: image.revision().next(),
            });
        }
        Ok(())
    }
}

/// Counts one watcher against [`WATCHERS_MAX`] until it is dropped.
#[derive(Debug)]
struct Slot(Arc<AtomicUsize>);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use quorate_coordinator::CreateDatabase;
    use quorate_machine::{Command, Machine};
    use quorate_types::Index;

    use super::*;

    fn create(machine: &mut Machine, numbers: std::ops::Range<u64>) {
        for number in numbers {
            let create = Command::from(CreateDatabase {
                name: format!("d{number}"),
                properties: Default::default(),
            });
            let entry = create.encode(number + 1, None);
            machine.apply(Index(number), &entry).expect("applies");
        }
    }

    #[tokio::test]
    async fn a_watcher_gets_the_changes_in_an_installed_snapshot() {
        let applied_state = AppliedState::new(Machine::genesis());
        create(&mut applied_state.machine(), 0..10);
        applied_state.publish(); // Makes the entries visible to readers.
        applied_state.notify_watchers();
        let known = *applied_state.subscribe().borrow();
        let mut watcher = WatchRegistry::new(applied_state.clone())
            .watch(known.next())
            .expect("below the limit");
        assert!(watcher.is_synced());

        let mut ahead = Machine::genesis();
        create(&mut ahead, 0..50);
        let records = ahead
            .image()
            .snapshot_records()
            .map(Ok::<_, std::convert::Infallible>);
        *applied_state.machine() = Machine::restore_trusted(records).expect("restores");
        applied_state.publish();
        applied_state.notify_watchers();
        for number in 1..=40 {
            let set = watcher.next().await.expect("the change is retained");
            assert_eq!(set.revision.0, known.0 + number);
        }
        assert!(watcher.is_synced());
    }

    /// Watchers start at retained revisions while entries are applied. This checks for a race, so it repeats
    /// many times.
    #[test]
    fn a_new_watcher_gets_every_retained_change() {
        const BATCHES: u64 = 100_000;
        let applied_state = AppliedState::new(Machine::genesis());
        let watches = WatchRegistry::new(applied_state.clone());
        let done = AtomicBool::new(false);
        let runtime = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .expect("starts")
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    runtime().block_on(async {
                        let mut iteration = 0;
                        while !done.load(Ordering::Relaxed) {
                            iteration += 1;
                            let known = *applied_state.subscribe().borrow();
                            let from = Revision((known.0 + 1).saturating_sub(iteration % 3).max(1));
                            let mut watcher = watches.watch(from).expect("below the limit");
                            for number in 0..iteration % 20 {
                                let next = watcher.next();
                                let next =
                                    tokio::time::timeout(std::time::Duration::from_millis(100), next).await;
                                match next {
                                    Ok(Ok(set)) => assert_eq!(set.revision.0, from.0 + number),
                                    // Cancellation is legitimate only if this thread stalled until its
                                    // revision was compacted.
                                    Ok(Err(why)) => {
                                        let oldest_retained = applied_state.image().history_floor();
                                        assert!(
                                            oldest_retained.0 > from.0 + number,
                                            "revision {} is retained, but the watch ended: {why}",
                                            from.0 + number
                                        );
                                        break;
                                    }
                                    Err(_) => break,
                                }
                            }
                        }
                    });
                });
            }
            let mut index = 0;
            for batch in 0..BATCHES {
                for _ in 0..=batch % 3 {
                    create(&mut applied_state.machine(), index..index + 1);
                    index += 1;
                }
                applied_state.publish();
                applied_state.notify_watchers();
            }
            done.store(true, Ordering::Relaxed);
        });
    }
}
