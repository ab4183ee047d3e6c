//! The applied state: the state machine, images of it for readers, and notifications of changes.
//!
//! An image never changes, and includes every write that was acknowledged here before it was requested. Waiters are
//! notified of a revision or an index only after readers can see it.
//!
//! An image is taken at the first read and cached until more entries are applied. While one exists, a write must copy
//! what it changes, so a replica that only writes takes none. A reader that finds no cached image waits for the entry
//! that is being applied; other readers take no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use quorate_machine::{FEATURE_LEVEL_FIRST, Image, Machine};
use quorate_types::{Index, Revision};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{oneshot, watch};
use tokio::task::block_in_place;

use super::quota::{KvSpace, QuotaGauge};

/// Compacted changes that are freed while the machine is locked: about a millisecond of work.
const FREE_STEP_CHANGES: usize = 1_024;
/// Between two such steps, so that entries are applied meanwhile.
const FREE_PAUSE: Duration = Duration::from_millis(1);

/// Where entries are applied and everybody reads; cheap to clone.
#[derive(Clone)]
pub(crate) struct AppliedState {
    applied: Arc<Applied>,
    revision: watch::Sender<Revision>,
    kv_leases: watch::Sender<Revision>,
    kv_revision: watch::Sender<Revision>,
    /// The cluster has features beyond the first ones, or knows that it cannot have them yet.
    settled: watch::Sender<bool>,
    awaited: Arc<Mutex<Awaited>>,
    kv_space: Arc<QuotaGauge>,
}

struct Applied {
    machine: Mutex<Machine>,
    /// What was taken since the last entries were published.
    taken: ArcSwapOption<Image>,
    /// Entries that readers see; the last one's index and 1.
    entries: AtomicU64,
    kv_auth_is_on: AtomicBool,
}

/// Who waits for an index. Not a watch channel: each batch of entries would wake everybody who waits for a later one.
#[derive(Default)]
struct Awaited {
    /// By index; the number tells apart those who wait for the same one.
    waiters: BTreeMap<(Index, u64), oneshot::Sender<()>>,
    next: u64,
}

/// Leaves the list when its owner gives up.
struct Waiter<'a> {
    applied_state: &'a AppliedState,
    key: (Index, u64),
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.applied_state.awaited().waiters.remove(&self.key);
    }
}

/// Runs long work after moving the other tasks of this thread to another one, if the runtime has one.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => block_in_place(work),
        _ => work(),
    }
}

/// Frees compacted history in steps, until none is left or the replica is gone.
async fn free_compacted(applied: Weak<Applied>) {
    loop {
        tokio::time::sleep(FREE_PAUSE).await;
        if !applied
            .upgrade()
            .is_some_and(|applied| blocking(|| applied.free_step()))
        {
            return;
        }
    }
}

impl Applied {
    /// Returns whether more is left.
    fn free_step(&self) -> bool {
        let mut machine = match self.machine.try_lock() {
            Ok(machine) => machine,
            Err(TryLockError::WouldBlock) => return true,
            Err(TryLockError::Poisoned(_)) => return false,
        };
        let finished = machine.free_compacted(FREE_STEP_CHANGES);
        // The cached image would keep everything in memory. It is replaced and not cleared, because a long change relies on it.
        let is_cached = self.taken.load().is_some();
        let old = is_cached.then(|| self.taken.swap(Some(Arc::new(machine.image()))));
        let has_more = machine.has_compacted();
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
            applied: Arc::new(Applied {
                machine: Mutex::new(machine),
                taken: ArcSwapOption::empty(),
                entries: AtomicU64::new(0),
                kv_auth_is_on: AtomicBool::new(false),
            }),
            settled: watch::Sender::new(false),
            awaited: Arc::default(),
            kv_space: Arc::new(QuotaGauge::new(u64::MAX)),
        };
        applied_state.publish();
        applied_state
    }

    /// The same, where etcd's keys may take so many bytes.
    pub(crate) fn with_kv_quota(mut self, quota_bytes: u64) -> Self {
        self.kv_space = Arc::new(QuotaGauge::new(quota_bytes));
        self.publish();
        self
    }

    /// The machine, for whoever applies entries. Readers may wait for it, so it is held for one entry at a time.
    pub(crate) fn machine(&self) -> MutexGuard<'_, Machine> {
        // A panic of the machine ends the replica; until then nobody reads what it has left.
        self.applied
            .machine
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change that can take seconds, and publishes it. Heartbeats and votes must not wait for it: other tasks move to another
    /// thread, and readers use the image from before instead of blocking their threads on the machine.
    pub(crate) fn change_at_length<T>(&self, change: impl FnOnce(&mut Machine) -> T) -> T {
        blocking(|| {
            drop(self.image());
            let mut machine = self.machine();
            let was_freeing = machine.has_compacted();
            let changed = change(&mut machine);
            if machine.has_compacted() && !was_freeing {
                tokio::spawn(free_compacted(Arc::downgrade(&self.applied)));
            }
            drop(machine);
            // Here, because freeing that image can take as long as the change.
            self.publish();
            changed
        })
    }

    /// Has readers see what was applied. Watchers learn of it by [`Self::announce`], which comes after the answers.
    pub(crate) fn publish(&self) {
        let machine = self.machine();
        // First: whoever learns of the entries must not meet the image of before.
        let old = self.applied.taken.swap(None);
        // Gone again before anything is written.
        let image = machine.image();
        let (auth_is_on, kv_bytes) = (image.kv_auth().is_on(), image.kv_bytes());
        self.applied.kv_auth_is_on.store(auth_is_on, Ordering::Release);
        self.kv_space.note(kv_bytes);
        // Last: whoever learns of the entries finds all the rest.
        let entries = image.position().map_or(0, |position| position.0 + 1);
        self.applied.entries.store(entries, Ordering::Release);
        drop(machine);
        drop(old);
    }

    /// Wakes the watchers, if their keyspace's revision has moved, and those who wait for an index that is reached.
    pub(crate) fn announce(&self) {
        let (position, level, revision, kv_revision, leases) = {
            let machine = self.machine();
            let image = machine.image();
            let (revision, kv_revision) = (image.revision(), image.kv_revision());
            let (position, level) = (image.position(), image.feature_level());
            (position, level, revision, kv_revision, image.kv_lease_revision())
        };
        if level > FEATURE_LEVEL_FIRST {
            self.settle();
        }
        if let Some(reached) = position {
            let mut awaited = self.awaited();
            let later = awaited.waiters.split_off(&(Index(reached.0 + 1), 0));
            let reached = std::mem::replace(&mut awaited.waiters, later);
            drop(awaited);
            for waiter in reached.into_values() {
                // It may have given up.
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

    /// Whether readers see the effect of the entry at `index`.
    pub(crate) fn has_reached(&self, index: Index) -> bool {
        self.applied.entries.load(Ordering::Acquire) > index.0
    }

    /// Waits until readers see the effect of the entry at `index`. Cancel-safe.
    pub(crate) async fn reached(&self, index: Index) {
        let (reached, waits) = oneshot::channel();
        let _waiter = {
            let mut awaited = self.awaited();
            // Under the lock: what is published after this look is announced after we are in the list.
            if self.has_reached(index) {
                return;
            }
            awaited.next += 1;
            let key = (index, awaited.next);
            awaited.waiters.insert(key, reached);
            Waiter {
                applied_state: self,
                key,
            }
        };
        // The sender lives in the list, which this replica holds: it is not dropped unsent.
        let _ = waits.await;
    }

    fn awaited(&self) -> MutexGuard<'_, Awaited> {
        // Nothing panics while it holds the lock.
        self.awaited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What readers see now.
    pub(crate) fn image(&self) -> Image {
        if let Some(image) = &*self.applied.taken.load() {
            return Image::clone(image);
        }
        let machine = self.machine();
        let image = machine.image();
        // While the machine is ours: nobody applies anything that this would hide.
        self.applied.taken.store(Some(Arc::new(image.clone())));
        image
    }

    /// What readers see now, who have waited for the entry at `index`.
    pub(crate) fn image_with(&self, index: Index) -> Image {
        let image = self.image();
        debug_assert!(
            image.position() >= Some(index),
            "readers see what they have waited for"
        );
        image
    }

    /// Whether etcd's authentication is on, without taking the image.
    pub(crate) fn kv_auth_is_on(&self) -> bool {
        self.applied.kv_auth_is_on.load(Ordering::Acquire)
    }

    /// The room for etcd's keys, without taking the image.
    pub(crate) fn kv_space(&self) -> KvSpace {
        self.kv_space.space()
    }

    /// True from when the cluster is no longer so new that its members have not agreed on their features.
    pub(crate) fn settled(&self) -> watch::Receiver<bool> {
        self.settled.subscribe()
    }

    /// The members have agreed.
    pub(crate) fn settle(&self) {
        self.settled
            .send_if_modified(|settled| !std::mem::replace(settled, true));
    }

    /// Tells when a lease of etcd's was granted or has ended.
    pub(crate) fn kv_leases(&self) -> watch::Receiver<Revision> {
        self.kv_leases.subscribe()
    }

    /// Tells of announced revisions.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Tells of announced revisions of etcd's keyspace.
    pub(crate) fn subscribe_kv(&self) -> watch::Receiver<Revision> {
        self.kv_revision.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use quorate_machine::{Command, FEATURE_LEVEL_MAX, KvOp, KvPut, KvTxn, Machine};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_and_read_during_a_long_change() {
        let applied_state = AppliedState::new(Machine::genesis());
        let (applying, reading) = (applied_state.clone(), applied_state.clone());
        let apply = move || {
            applying.change_at_length(|machine| {
                machine.skip(Index(0)).expect("the next one");
                let (read, has_read) = std::sync::mpsc::channel();
                tokio::spawn(async move { read.send(reading.image().position()) });
                has_read.recv_timeout(std::time::Duration::from_secs(30))
            })
        };
        let seen_meanwhile = tokio::spawn(async move { apply() }).await.expect("no panic");
        assert_eq!(seen_meanwhile, Ok(None));
        assert_eq!(applied_state.image().position(), Some(Index(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn compacted_history_is_freed_in_steps_without_further_entries() {
        let put = KvOp::Put(KvPut {
            key: "key".into(),
            ..KvPut::default()
        });
        let write = Command::Kv(KvTxn {
            success: vec![put],
            ..KvTxn::default()
        });
        // More than the history keeps for watchers after a compaction.
        let writes = 5 * FREE_STEP_CHANGES;
        let raise = Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX,
        };
        let compact = Command::CompactKv {
            revision: writes as u64,
        };
        let commands = [&raise]
            .into_iter()
            .chain(std::iter::repeat_n(&write, writes))
            .chain([&compact]);
        let applied_state = AppliedState::new(Machine::genesis());
        let mut oldest = Weak::new();
        for (index, command) in (0..).zip(commands) {
            let applied = applied_state
                .change_at_length(|machine| machine.apply(Index(index), &command.encode(0, None)));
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
        assert!(applied_state.machine().has_compacted());
        tokio::time::sleep(100 * FREE_PAUSE).await;
        assert!(!applied_state.machine().has_compacted());
        assert!(oldest.upgrade().is_none(), "the cached image does not hold it");
        assert_eq!(applied_state.image().digest(), digest);
    }

    #[tokio::test]
    async fn who_waits_for_an_index_is_woken_by_it_and_by_later_ones() {
        let applied_state = AppliedState::new(Machine::genesis());
        let waits = |index: u64| {
            let applied_state = applied_state.clone();
            async move { applied_state.reached(Index(index)).await }.boxed()
        };
        let (mut zero, mut one, mut one_more, mut two) = (waits(0), waits(1), waits(1), waits(2));
        for waiter in [&mut zero, &mut one, &mut one_more, &mut two] {
            assert!(waiter.now_or_never().is_none(), "nothing is applied yet");
        }
        drop(one_more);
        assert_eq!(applied_state.awaited().waiters.len(), 3, "who gives up leaves");
        for index in 0..2 {
            applied_state.machine().skip(Index(index)).expect("the next one");
        }
        applied_state.publish();
        assert!((&mut one).now_or_never().is_none(), "not announced yet");
        applied_state.announce();
        zero.await;
        one.await;
        assert!((&mut two).now_or_never().is_none());
        waits(1).now_or_never().expect("reached already");
        drop(two);
        assert!(applied_state.awaited().waiters.is_empty());
    }

    /// They are told of the index by a number, and of the effect by an image: a race, so it is run many times.
    #[test]
    fn who_knows_of_an_index_sees_its_effect() {
        const ENTRIES: u64 = 200_000;
        let applied_state = AppliedState::new(Machine::genesis());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for index in 0..ENTRIES {
                    applied_state.machine().skip(Index(index)).expect("the next one");
                    applied_state.publish();
                }
            });
            let mut known = 0;
            while known < ENTRIES {
                known = applied_state.applied.entries.load(Ordering::Acquire);
                let seen = applied_state
                    .image()
                    .position()
                    .map_or(0, |position| position.0 + 1);
                assert!(seen >= known, "{known} are known, and an image has {seen}");
            }
        });
    }

    #[test]
    fn readers_see_what_is_published_and_keep_what_they_took() {
        let applied_state = AppliedState::new(Machine::genesis());
        let (before, again) = (applied_state.image(), applied_state.image());
        assert_eq!((before.position(), again.position()), (None, None));
        applied_state.machine().skip(Index(0)).expect("the next one");
        assert_eq!(applied_state.image().position(), None, "not published yet");
        applied_state.publish();
        assert_eq!(applied_state.image().position(), Some(Index(0)));
        assert_eq!(before.position(), None, "an image does not change");
    }
}
