//! The applied state: the state machine, images (read-only views) of it, and notifications of changes.
//!
//! An image never changes, and includes every write that was acknowledged here before the image was
//! requested. Waiters are notified of a revision or an index only after readers can see it.
//!
//! An image is taken at the first read and cached until more entries are applied. While one exists, a write
//! must copy what it changes, so no image is kept unless a reader asks. A reader that finds no cached image
//! waits for the machine's lock; other readers take no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use quorate_machine::{DefragmentCursor, Machine, StateImage};
use quorate_state::feature::FEATURE_LEVEL_MIN;
use quorate_types::{Index, LogTime, Position, Revision};
use tokio::sync::{oneshot, watch};

use super::blocking::run_blocking;
use super::deletes::DeleteCount;
use super::demand::CommitDemand;
use super::quota::{KvSpace, QuotaGauge};
use crate::base::metrics::ApplyCounters;

/// The number of compacted changes freed in one step, under the lock: about a millisecond of work.
const FREE_STEP_CHANGES: usize = 1_024;
/// The pause between two such steps, in which entries can be applied.
const FREE_PAUSE: Duration = Duration::from_millis(1);

/// The state machine, shared by the task that applies entries and by all readers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AppliedState {
    applied: Arc<Shared>,
    revision: watch::Sender<Revision>,
    kv_leases: watch::Sender<Revision>,
    kv_revision: watch::Sender<Revision>,
    kv_auth: watch::Sender<Revision>,
    feature_level: watch::Sender<u32>,
    index_waiters: Arc<Mutex<IndexWaiters>>,
    kv_space: Arc<QuotaGauge>,
    pub(crate) commit_demand: Arc<CommitDemand>,
    pub(crate) counters: ApplyCounters,
}

struct Shared {
    machine: Mutex<Machine>,
    /// The image that readers have taken since the last publish, if any.
    cached_image: ArcSwapOption<StateImage>,
    /// The number of entries visible to readers: the last index plus 1.
    entries: AtomicU64,
    log_time_ms: AtomicU64,
    kv_auth_is_on: AtomicBool,
    /// The first entry that this process has applied in each leader term, in order.
    term_starts: Mutex<Vec<Position>>,
}

/// The tasks that wait for an index. A watch channel would wake all of them after every batch of entries.
#[derive(Default)]
struct IndexWaiters {
    /// Keyed by index, and by a counter that separates waiters for the same index.
    waiters: BTreeMap<(Index, u64), oneshot::Sender<()>>,
    next: u64,
}

/// Removes its entry from [`IndexWaiters`] when the wait is cancelled.
struct Waiter<'a> {
    applied_state: &'a AppliedState,
    key: (Index, u64),
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.applied_state.index_waiters().waiters.remove(&self.key);
    }
}

/// Frees compacted history in steps, until none is left or the replica is gone.
async fn free_compacted(applied: Weak<Shared>) {
    loop {
        tokio::time::sleep(FREE_PAUSE).await;
        if !applied
            .upgrade()
            .is_some_and(|applied| run_blocking(|| applied.free_step()))
        {
            return;
        }
    }
}

impl Shared {
    /// Replaces the cached image, which would keep freed rows in memory, and returns it. It is not just cleared,
    /// because readers use it during `change_blocking`.
    fn refresh_cached_image(&self, machine: &Machine) -> Option<Arc<StateImage>> {
        self.cached_image.load().as_ref()?;
        self.cached_image.swap(Some(Arc::new(machine.image())))
    }

    /// Frees one step of compacted history. Returns whether more is left.
    fn free_step(&self) -> bool {
        let mut machine = match self.machine.try_lock() {
            Ok(machine) => machine,
            Err(TryLockError::WouldBlock) => return true,
            Err(TryLockError::Poisoned(_)) => return false,
        };
        let finished = machine.free_compacted(FREE_STEP_CHANGES);
        let old = self.refresh_cached_image(&machine);
        let has_more = machine.has_compacted_history();
        drop(machine);
        drop((finished, old));
        has_more
    }
}

impl AppliedState {
    pub(crate) fn new(machine: Machine) -> Self {
        let image = machine.image();
        let applied_state = Self {
            revision: watch::Sender::new(image.revision()),
            kv_leases: watch::Sender::new(image.kv_lease_revision()),
            kv_revision: watch::Sender::new(image.kv_revision()),
            kv_auth: watch::Sender::new(image.kv_auth().rows_revision()),
            feature_level: watch::Sender::new(image.feature_level()),
            applied: Arc::new(Shared {
                machine: Mutex::new(machine),
                cached_image: ArcSwapOption::empty(),
                entries: AtomicU64::new(0),
                log_time_ms: AtomicU64::new(0),
                kv_auth_is_on: AtomicBool::new(false),
                term_starts: Mutex::default(),
            }),
            index_waiters: Arc::default(),
            kv_space: Arc::new(QuotaGauge::new(u64::MAX)),
            commit_demand: Arc::default(),
            counters: ApplyCounters::default(),
        };
        applied_state.publish();
        applied_state
    }

    pub(crate) fn with_kv_quota(mut self, quota_bytes: u64) -> Self {
        self.kv_space = Arc::new(QuotaGauge::new(quota_bytes));
        self.publish();
        self
    }

    pub(crate) fn with_counters(self, counters: ApplyCounters) -> Self {
        Self { counters, ..self }
    }

    /// Locks the machine. Readers may wait for the lock, so hold it for one entry at a time.
    pub(crate) fn machine(&self) -> MutexGuard<'_, Machine> {
        // A panic in the machine stops the replica, and nothing reads the state that it leaves behind.
        self.applied
            .machine
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change that can take seconds, and publishes it. Heartbeats and votes must not wait for it:
    /// other tasks move to another thread, and readers use the image from before instead of blocking their
    /// threads on the machine.
    pub(crate) fn change_blocking<T>(&self, change: impl FnOnce(&mut Machine) -> T) -> T {
        run_blocking(|| {
            // Cache an image for readers to use during the change.
            drop(self.image());
            let mut machine = self.machine();
            let was_freeing = machine.has_compacted_history();
            let changed = change(&mut machine);
            if machine.has_compacted_history() && !was_freeing {
                tokio::spawn(free_compacted(Arc::downgrade(&self.applied)));
            }
            drop(machine);
            // Publish on this thread, because freeing the old image can take as long as the change.
            self.publish();
            changed
        })
    }

    /// Whether all compacted history is known to be freed. It does not wait for the machine's lock.
    pub(crate) fn has_freed_compacted(&self) -> bool {
        self.applied
            .machine
            .try_lock()
            .is_ok_and(|machine| !machine.has_compacted_history())
    }

    /// `None` if this would wait for the machine's lock.
    pub(crate) fn estimated_snapshot_bytes(&self) -> Option<u64> {
        Some(self.applied.machine.try_lock().ok()?.estimated_snapshot_bytes())
    }

    /// Runs one step of a defragmentation, and returns where to continue. It waits until compacted history is
    /// freed, because the copies must fill the gaps that this leaves.
    pub(crate) fn defragment_step(&self, cursor: DefragmentCursor) -> Option<DefragmentCursor> {
        let mut machine = self.applied.machine.lock().ok()?;
        if machine.has_compacted_history() {
            return Some(cursor);
        }
        let next = machine.defragment(&cursor);
        let old = self.applied.refresh_cached_image(&machine);
        drop(machine);
        drop(old);
        next
    }

    /// Makes applied entries visible to readers. [`Self::notify_watchers`] follows once responses are sent.
    pub(crate) fn publish(&self) {
        let machine = self.machine();
        // Clear the cache first, so that a reader that sees the new index cannot get the old image.
        let old = self.applied.cached_image.swap(None);
        // This image is dropped before the next write, so it causes no copying.
        let image = machine.image();
        let (auth_is_on, kv_bytes) = (image.kv_auth().is_on(), image.kv_bytes());
        self.applied.kv_auth_is_on.store(auth_is_on, Ordering::Release);
        self.kv_space.record(kv_bytes);
        self.applied
            .log_time_ms
            .store(image.log_time().0, Ordering::Release);
        let level = image.feature_level();
        self.feature_level
            .send_if_modified(|known| std::mem::replace(known, level) != level);
        // Store the index last, so that a reader that sees it also sees everything above.
        let entries = image.applied_index().map_or(0, |position| position.0 + 1);
        self.applied.entries.store(entries, Ordering::Release);
        drop(machine);
        drop(old);
    }

    /// Counts the puts and deletes of etcd keys since the last [`Self::notify_watchers`].
    pub(crate) fn count_writes(&self, deletes: &DeleteCount) {
        let mut deleted_keys = 0;
        let from = self.kv_revision.borrow().next();
        let history = self.machine().image().kv_history(from);
        for set in history.into_iter().flatten() {
            let puts = set.changes.iter().filter(|change| change.after.is_some()).count();
            self.counters.record_puts(puts);
            deleted_keys += (set.changes.len() - puts) as u64;
        }
        self.counters.record_deletes(deletes.total(deleted_keys));
    }

    /// Wakes the watchers of each keyspace that has changed, and the waiters whose index is applied.
    pub(crate) fn notify_watchers(&self) {
        let (position, revision, kv_revision, leases, auth) = {
            let machine = self.machine();
            let image = machine.image();
            let (revision, kv_revision) = (image.revision(), image.kv_revision());
            let (leases, auth) = (image.kv_lease_revision(), image.kv_auth().rows_revision());
            (image.applied_index(), revision, kv_revision, leases, auth)
        };
        // First, so that a stream learns of a revocation before it learns of the changes that follow it.
        self.kv_auth
            .send_if_modified(|known| std::mem::replace(known, auth) != auth);
        if let Some(reached) = position {
            let mut index_waiters = self.index_waiters();
            let later = index_waiters.waiters.split_off(&(Index(reached.0 + 1), 0));
            let reached = std::mem::replace(&mut index_waiters.waiters, later);
            drop(index_waiters);
            for waiter in reached.into_values() {
                let _ = waiter.send(());
            }
        }
        self.revision
            .send_if_modified(|known| std::mem::replace(known, revision) != revision);
        self.kv_leases
            .send_if_modified(|known| std::mem::replace(known, leases) != leases);
        self.kv_revision
            .send_if_modified(|known| std::mem::replace(known, kv_revision) != kv_revision);
    }

    /// Counts an append from the leader. Returns true if no client of this replica needs its commit at once.
    pub(crate) fn commit_can_wait(&self) -> bool {
        !self.commit_demand.count_append() && self.kv_revision.receiver_count() == 0
    }

    /// The log time of the published state, without the cost of an image.
    pub(crate) fn log_time(&self) -> LogTime {
        LogTime(self.applied.log_time_ms.load(Ordering::Acquire))
    }

    /// Call this before the first entry of a leader term, or a snapshot, changes the machine.
    pub(crate) fn record_term_start(&self, position: Position) {
        self.term_starts().push(position);
    }

    /// The position of the last entry in `image`. It needs no log, whose disk may be stalled.
    pub(crate) fn position_of(&self, image: &StateImage) -> Option<Position> {
        let index = image.applied_index()?;
        let start = *self.term_starts().iter().rfind(|start| start.index <= index)?;
        Some(Position { index, ..start })
    }

    fn term_starts(&self) -> MutexGuard<'_, Vec<Position>> {
        self.applied
            .term_starts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether readers see the effect of the entry at `index`.
    pub(crate) fn has_applied(&self, index: Index) -> bool {
        self.applied.entries.load(Ordering::Acquire) > index.0
    }

    /// Waits until readers see the effect of the entry at `index`. Cancel-safe.
    pub(crate) async fn wait_applied(&self, index: Index) {
        let (sender, receiver) = oneshot::channel();
        let _waiter = {
            let mut index_waiters = self.index_waiters();
            // Checked under the lock, so an entry published after this check wakes the waiter inserted below.
            if self.has_applied(index) {
                return;
            }
            index_waiters.next += 1;
            let key = (index, index_waiters.next);
            index_waiters.waiters.insert(key, sender);
            Waiter {
                applied_state: self,
                key,
            }
        };
        // `self` owns the sender, so it cannot be dropped without sending.
        let _ = receiver.await;
    }

    fn index_waiters(&self) -> MutexGuard<'_, IndexWaiters> {
        // Nothing panics while it holds the lock.
        self.index_waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn image(&self) -> StateImage {
        if let Some(image) = &*self.applied.cached_image.load() {
            return StateImage::clone(image);
        }
        let machine = self.machine();
        let image = machine.image();
        // Cached under the machine's lock, so the image cannot hide an entry that is applied concurrently.
        self.applied.cached_image.store(Some(Arc::new(image.clone())));
        image
    }

    /// Returns an image for a reader that has already waited for the entry at `index`.
    pub(crate) fn image_with(&self, index: Index) -> StateImage {
        let image = self.image();
        debug_assert!(
            image.applied_index() >= Some(index),
            "the image must include the awaited index"
        );
        image
    }

    pub(crate) fn kv_auth_is_on(&self) -> bool {
        self.applied.kv_auth_is_on.load(Ordering::Acquire)
    }

    /// The memory use and quota of etcd keys, without taking the image.
    pub(crate) fn kv_space(&self) -> KvSpace {
        self.kv_space.space()
    }

    /// The feature level of the published state, without the cost of an image.
    pub(crate) fn feature_level(&self) -> u32 {
        *self.feature_level.borrow()
    }

    /// Whether the feature level allows a leader to serve. Once true, it stays true.
    pub(crate) fn can_serve(&self) -> bool {
        self.feature_level() >= FEATURE_LEVEL_MIN
    }

    pub(crate) fn subscribe_feature_level(&self) -> watch::Receiver<u32> {
        self.feature_level.subscribe()
    }

    /// Changes whenever an etcd lease is granted or ends.
    pub(crate) fn subscribe_kv_leases(&self) -> watch::Receiver<Revision> {
        self.kv_leases.subscribe()
    }

    pub(crate) fn announce_kv_auth(&self) {
        self.kv_auth.send_modify(|_| ());
    }

    pub(crate) fn subscribe_kv_auth(&self) -> watch::Receiver<Revision> {
        self.kv_auth.subscribe()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    pub(crate) fn subscribe_kv(&self) -> watch::Receiver<Revision> {
        self.kv_revision.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use quorate_kv::{KvCommand, KvOp, KvPut, KvTxn};
    use quorate_machine::{Command, Machine};
    use quorate_state::feature::FEATURE_LEVEL_MAX;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_and_read_during_a_long_change() {
        let applied_state = AppliedState::new(Machine::genesis());
        let (applying, reading) = (applied_state.clone(), applied_state.clone());
        let apply = move || {
            applying.change_blocking(|machine| {
                machine.skip(Index(0)).expect("next index");
                let (read, has_read) = std::sync::mpsc::channel();
                tokio::spawn(async move { read.send(reading.image().applied_index()) });
                has_read.recv_timeout(std::time::Duration::from_secs(30))
            })
        };
        let seen_meanwhile = tokio::spawn(async move { apply() }).await.expect("no panic");
        assert_eq!(seen_meanwhile, Ok(None));
        assert_eq!(applied_state.image().applied_index(), Some(Index(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn compacted_history_is_freed_in_steps_without_further_entries() {
        let put = KvOp::Put(KvPut {
            key: "key".into(),
            ..KvPut::default()
        });
        let write = Command::from(KvTxn {
            success: vec![put],
            ..KvTxn::default()
        });
        // Write more changes than the history keeps for watchers after a compaction.
        let writes = 5 * FREE_STEP_CHANGES;
        let raise = Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX,
        };
        let compact = Command::Kv(KvCommand::Compact {
            revision: writes as u64,
        });
        let commands = [&raise]
            .into_iter()
            .chain(std::iter::repeat_n(&write, writes))
            .chain([&compact]);
        let applied_state = AppliedState::new(Machine::genesis());
        let mut oldest = Weak::new();
        for (index, command) in (0..).zip(commands) {
            let applied = applied_state
                .change_blocking(|machine| machine.apply(Index(index), &command.encode(0, None)));
            assert!(applied.expect("the next entry").outcome.is_ok());
            if index == 1 {
                let mut history = applied_state
                    .image()
                    .kv_history(Revision(2))
                    .expect("not compacted");
                oldest = Arc::downgrade(&history.next().expect("a change"));
            }
        }
        let digest = applied_state.image().digest();
        assert!(oldest.upgrade().is_some());
        tokio::time::sleep(2 * FREE_PAUSE).await;
        assert!(!applied_state.has_freed_compacted());
        tokio::time::sleep(100 * FREE_PAUSE).await;
        assert!(applied_state.has_freed_compacted());
        assert!(oldest.upgrade().is_none(), "the oldest change was freed");
        assert_eq!(applied_state.image().digest(), digest);
    }

    #[tokio::test]
    async fn a_waiter_is_woken_by_its_index_or_a_later_one() {
        let applied_state = AppliedState::new(Machine::genesis());
        let waits = |index: u64| {
            let applied_state = applied_state.clone();
            async move { applied_state.wait_applied(Index(index)).await }.boxed()
        };
        let (mut zero, mut one, mut cancelled, mut two) = (waits(0), waits(1), waits(1), waits(2));
        for waiter in [&mut zero, &mut one, &mut cancelled, &mut two] {
            assert!(waiter.now_or_never().is_none(), "nothing is applied yet");
        }
        drop(cancelled);
        assert_eq!(
            applied_state.index_waiters().waiters.len(),
            3,
            "a cancelled waiter is removed"
        );
        for index in 0..2 {
            applied_state.machine().skip(Index(index)).expect("next index");
        }
        applied_state.publish();
        assert!((&mut one).now_or_never().is_none(), "not notified yet");
        applied_state.notify_watchers();
        zero.await;
        one.await;
        assert!((&mut two).now_or_never().is_none());
        waits(1).now_or_never().expect("reached already");
        drop(two);
        assert!(applied_state.index_waiters().waiters.is_empty());
    }

    /// The index and the image are published separately. This checks for a race, so it repeats many times.
    #[test]
    fn an_image_includes_every_published_index() {
        const ENTRIES: u64 = 200_000;
        let applied_state = AppliedState::new(Machine::genesis());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for index in 0..ENTRIES {
                    applied_state.machine().skip(Index(index)).expect("next index");
                    applied_state.publish();
                }
            });
            let mut known = 0;
            while known < ENTRIES {
                known = applied_state.applied.entries.load(Ordering::Acquire);
                let seen = applied_state
                    .image()
                    .applied_index()
                    .map_or(0, |position| position.0 + 1);
                assert!(seen >= known, "{known} entries published, image has {seen}");
            }
        });
    }

    #[test]
    fn an_image_shows_published_entries_and_never_changes() {
        let applied_state = AppliedState::new(Machine::genesis());
        let (before, again) = (applied_state.image(), applied_state.image());
        assert_eq!((before.applied_index(), again.applied_index()), (None, None));
        applied_state.machine().skip(Index(0)).expect("next index");
        assert_eq!(applied_state.image().applied_index(), None, "not published yet");
        applied_state.publish();
        assert_eq!(applied_state.image().applied_index(), Some(Index(0)));
        assert_eq!(before.applied_index(), None, "an image does not change");
    }
}
