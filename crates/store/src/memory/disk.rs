//! The simulated disk: its durable contents, and fault injection.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_host::entropy;
use quorate_types::{Incarnation, NodeId, Position};
use tokio::sync::Notify;

use crate::error::StoreFault;
use crate::log_queue::{Batch, Job, LogQueue};
use crate::log_view::{LogView, LogWrite, Lookup};
use crate::metadata::StoreMetadata;
use crate::repair::TornWrite;
use crate::snapshot::Snapshot;
use crate::store::{Entry, LogState};

/// A simulated disk that outlives its store: pass it to [`MemoryStore::open`](super::MemoryStore::open) again
/// after a crash. Clones share the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<DiskState>>,
    changed: Arc<Notify>,
}

pub(super) const FAKE_PATH: &str = "/simulated";

#[derive(Clone)]
pub(super) struct DurableState {
    pub(super) log: LogView,
    pub(super) snapshot: Option<(Snapshot, Bytes)>,
    pub(super) metadata: StoreMetadata,
    pub(super) damaged: DamagedParts,
    /// How many earlier contents a repair has set aside.
    pub(super) set_aside: usize,
}

#[derive(Clone, Default)]
pub(super) struct DamagedParts {
    pub(super) snapshot: bool,
    pub(super) chunk: Option<DamagedChunk>,
    pub(super) torn: Option<TornWrite>,
}

#[derive(Clone, Copy)]
pub(super) struct DamagedChunk {
    /// The entry that cannot be read, unless the damage hit another record.
    pub(super) entry: Option<Position>,
    /// The chunk's last entry, once a later chunk has begun. Purging it removes the chunk.
    pub(super) closed_at: Option<Position>,
}

impl Default for DurableState {
    fn default() -> Self {
        Self {
            log: LogView::new(LogState::default(), 0, Vec::new(), usize::MAX),
            snapshot: None,
            damaged: DamagedParts::default(),
            set_aside: 0,
            metadata: StoreMetadata {
                incarnation: Incarnation(entropy::random_u128()),
                ..StoreMetadata::default()
            },
        }
    }
}

#[derive(Default)]
pub(super) struct DiskState {
    pub(super) durable: DurableState,
    /// The store that has the disk open.
    pub(super) owner: Option<Arc<LogQueue>>,
    pub(super) in_flight: Option<Batch>,
    stalled: bool,
    pub(super) slowdown: Duration,
    failing: bool,
    bytes_max: Option<u64>,
}

impl MemoryDisk {
    /// Creates an empty, healthy disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power loss: the store on this disk stops, and everything that was not durable is lost,
    /// including partially received snapshots.
    pub fn crash(&self) {
        self.crash_keeping(|_| 0, |_| 0);
    }

    /// Like [`Self::crash`], but a random prefix of the writes in flight reaches the disk, unacknowledged.
    pub fn crash_in_flight(&self) {
        self.crash_keeping(random_up_to, |_| 0);
    }

    /// Like [`crash_in_flight`](Self::crash_in_flight), but the interrupted write is torn: a random prefix of
    /// its entries reaches the disk. Each entry is either whole or absent, because the real disk store
    /// truncates a partial one.
    pub fn crash_torn(&self) {
        self.crash_keeping(random_up_to, random_up_to);
    }

    /// Simulates the loss of the volume: the store on it stops, and the disk is empty.
    pub fn wipe(&self) {
        self.crash();
        self.lock().durable = DurableState::default();
    }

    /// Simulates restoring a volume snapshot: the store on this disk stops, and the disk gets what is durable
    /// on `source`.
    pub fn copy_from(&self, source: &Self) {
        self.crash();
        let durable_state = source.lock().durable.clone();
        self.lock().durable = durable_state;
    }

    /// Simulates a crash. `jobs_kept` picks how many of the pending jobs become durable, and `entries_kept`
    /// how many of the entries in the job after those.
    fn crash_keeping(&self, jobs_kept: impl Fn(usize) -> usize, entries_kept: impl Fn(usize) -> usize) {
        let mut state = self.lock();
        if let Some(owner) = state.owner.take() {
            let in_flight = state.in_flight.take();
            let (queued, committed) = owner.simulate_crash();
            let committed = committed.or(in_flight.as_ref().and_then(|batch| batch.committed));
            let jobs: Vec<Job> = in_flight
                .into_iter()
                .flat_map(|batch| batch.jobs)
                .chain(queued)
                .collect();
            let kept = jobs_kept(jobs.len());
            for job in jobs.iter().take(kept) {
                state.durable.log.apply_job(job);
            }
            if let Some(Job::Write(request)) = jobs.get(kept)
                && let Some(LogWrite::Append(entries)) = &request.write
            {
                let torn = entries[..entries_kept(entries.len())].to_vec();
                let replayed = state.durable.log.append(torn, 0);
                replayed.expect("a prefix of a valid append is valid");
            }
            if kept == jobs.len() {
                state.durable.log.save_committed(committed);
            }
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// While stalled, nothing becomes durable and nothing fails.
    pub fn stall(&self, stalled: bool) {
        self.lock().stalled = stalled;
        self.changed.notify_waiters();
    }

    /// Makes each flush that starts from now on take this much longer. Zero restores the normal latency.
    pub fn slow_down(&self, by: Duration) {
        self.lock().slowdown = by;
    }

    /// While `failing` is set, every write fails with an I/O error.
    pub fn fail_writes(&self, failing: bool) {
        self.lock().failing = failing;
    }

    /// Returns whether writes are set to fail.
    #[must_use]
    pub fn fails_writes(&self) -> bool {
        self.lock().failing
    }

    /// Limits the disk to this many bytes of entries and snapshots. `None` means no limit.
    pub fn limit_bytes(&self, bytes_max: Option<u64>) {
        self.lock().bytes_max = bytes_max;
    }

    /// Returns the disk's node id and log state, as a store opened now would find them.
    #[must_use]
    pub fn durable_log(&self) -> (Option<NodeId>, LogState) {
        let state = self.lock();
        let identity = state.durable.metadata.identity.as_ref();
        (identity.map(|identity| identity.node), state.durable.log.state())
    }

    /// The durable entries in `[from, to)`.
    #[must_use]
    pub fn durable_entries(&self, from: u64, to: u64) -> Vec<Entry> {
        match self.lock().durable.log.read(from, to, usize::MAX) {
            Lookup::InMemory(entries) => entries,
            Lookup::OnDisk { .. } => {
                unreachable!("the simulated disk keeps its whole log in memory")
            }
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the disk is not stalled, or `owner` no longer has it open.
    pub(super) async fn wait_while_stalled(&self, owner: &Arc<LogQueue>) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            {
                let state = self.lock();
                if !state.stalled || !state.is_owned_by(owner) {
                    return;
                }
            }
            changed.await;
        }
    }
}

pub(super) fn random_up_to(max: usize) -> usize {
    let max = u64::try_from(max).unwrap_or(u64::MAX);
    usize::try_from(entropy::random_u64() % (max + 1)).unwrap_or(0)
}

impl DiskState {
    pub(super) fn is_owned_by(&self, owner: &Arc<LogQueue>) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, owner))
    }

    pub(super) fn write_error(&self, added: usize) -> Option<std::io::Error> {
        if self.failing {
            return Some(std::io::Error::other("the simulated disk fails writes"));
        }
        let bytes_max = self.bytes_max?;
        let snapshot = self.durable.snapshot.as_ref().map_or(0, |(_, bytes)| bytes.len());
        let used = self.durable.log.tail_bytes() + snapshot + added;
        (u64::try_from(used).unwrap_or(u64::MAX) > bytes_max).then(|| std::io::ErrorKind::StorageFull.into())
    }

    pub(super) fn write(&mut self, batch: &Batch) -> Result<(), StoreFault> {
        let bytes = batch.jobs.iter().map(job_bytes).sum();
        if let Some(cause) = self.write_error(bytes) {
            return Err(StoreFault::disk("writing the log", Path::new(FAKE_PATH), cause));
        }
        for job in &batch.jobs {
            self.durable.log.apply_job(job);
        }
        self.durable.log.save_committed(batch.committed);
        Ok(())
    }
}

impl LogView {
    /// Applies a queued write to the durable log. The store's in-memory log has already validated the write.
    fn apply_job(&mut self, job: &Job) {
        let Job::Write(request) = job else { return };
        let replayed = match &request.write {
            None => Ok(()),
            Some(LogWrite::Append(entries)) => self.append(entries.clone(), 0).map(drop),
            Some(LogWrite::Vote(vote)) => self.save_vote(*vote).map(drop),
            Some(LogWrite::Truncate { keep, .. }) => self.truncate_after(*keep).map(drop),
            Some(LogWrite::Purge { upto, .. } | LogWrite::Reset { upto, .. }) => {
                self.purge_upto(*upto).map(drop)
            }
        };
        replayed.expect("validated writes replay in the same order");
    }
}

fn job_bytes(job: &Job) -> usize {
    match job {
        Job::Write(request) => match &request.write {
            Some(write @ LogWrite::Append(_)) => write.bytes(),
            _ => 0,
        },
        Job::Read(_) => 0,
    }
}
