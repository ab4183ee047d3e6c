//! Keeps a running store alive on a full volume, and measures the free space for its replica.
//!
//! The log may use the whole [reserve](super::reserve), and then waits as for a stalled disk. A snapshot must leave half
//! of the reserve to the log, and fails otherwise. So a small snapshot, which frees the log, still fits on a full volume.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::reserve::{METADATA_BYTES, Reserve, VolumeSize};
use crate::error::is_full;
use crate::limits::disk_margin;
use crate::log_queue::LogQueue;
use crate::stats::StoreStats;

const MEASURE_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A write also needs its partial blocks, and the file system's own records.
const WRITE_OVERHEAD_BYTES: u64 = 16 * 1024;
/// One of sled's segments, for the record of the snapshot.
const SMALL_SNAPSHOT_LEAVES_BYTES: u64 = 512 * 1024;
/// A leader offers a rejected snapshot again well within this time.
const REJECTION_TTL: Duration = Duration::from_secs(10);

/// The default has no reserve, and passes every error on: a command such as a restore must fail, not wait.
#[derive(Clone, Default)]
pub(super) struct Space(Option<Arc<Shared>>);

struct Shared {
    reserve: Reserve,
    /// Closing the store ends a wait.
    log_queue: Arc<LogQueue>,
    /// The volume has denied a write, whatever free space it reports.
    is_denied: AtomicBool,
    unfinished_snapshots: AtomicUsize,
    last: Mutex<Measurement>,
    measured: watch::Sender<()>,
}

#[derive(Default)]
struct Measurement {
    volume: VolumeSize,
    has_unfinished_snapshot: bool,
    /// The size of the last snapshot from the leader that did not fit, and when it was offered.
    rejected_snapshot: Option<(u64, Instant)>,
}

/// Marks a snapshot that is being written or received. Drop it after its file.
pub(super) struct UnfinishedSnapshot(Space);

impl Drop for UnfinishedSnapshot {
    fn drop(&mut self) {
        if let Some(shared) = &self.0.0 {
            shared.unfinished_snapshots.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

impl Space {
    /// Starts the thread that measures the volume and refills `reserve`. It ends with the store.
    pub(super) fn start(reserve: Reserve, log_queue: Arc<LogQueue>) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            reserve,
            log_queue,
            is_denied: AtomicBool::new(false),
            unfinished_snapshots: AtomicUsize::new(0),
            last: Mutex::default(),
            measured: watch::Sender::new(()),
        });
        let watched = Arc::downgrade(&shared);
        let thread = thread::Builder::new().name("quorate-space".to_owned());
        thread.spawn(move || measure_until_closed(&watched))?;
        Ok(Self(Some(shared)))
    }

    /// Repeats `write`, which needs about `bytes`, until the volume has room for it or the store closes.
    pub(super) fn retry_while_full<T>(
        &self,
        bytes: u64,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(shared) = &self.0 else {
            return write();
        };
        let (mut missing, mut has_waited) = (bytes + WRITE_OVERHEAD_BYTES, false);
        loop {
            let error = match write() {
                Err(error) if is_full(&error) => error,
                written => {
                    if has_waited && written.is_ok() {
                        tracing::info!("the disk has room; writing the log again");
                    }
                    return written;
                }
            };
            let has_released = shared.reserve.release(missing);
            shared.is_denied.store(true, Ordering::Relaxed);
            if has_released {
                missing = missing.saturating_mul(2);
                continue;
            }
            if shared.log_queue.check_open().is_err() {
                return Err(error);
            }
            if !std::mem::replace(&mut has_waited, true) {
                tracing::error!(
                    %error,
                    "the disk is full and its reserve is used up, so this replica acknowledges nothing until you free space or inodes"
                );
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Call this before a write to sled, which cannot be repeated.
    pub(super) fn make_room_for_metadata(&self) {
        if let Some(shared) = &self.0 {
            shared.reserve.make_room(METADATA_BYTES);
        }
    }

    /// Fails if `bytes` more of a snapshot that has `written` bytes would leave too little for the log.
    pub(super) fn check_snapshot_fits(&self, written: u64, bytes: u64) -> io::Result<()> {
        let Some(Shared { reserve, .. }) = self.0.as_deref() else {
            return Ok(());
        };
        let is_short = |volume: VolumeSize| {
            // A small snapshot need not leave a margin: it may be the only way out of a shortage.
            let must_stay = (written + SMALL_SNAPSHOT_LEAVES_BYTES)
                .saturating_add(bytes)
                .min(disk_margin(volume.bytes));
            volume.free.saturating_add(reserve.bytes()) < bytes.saturating_add(must_stay)
        };
        match reserve.volume().is_some_and(is_short) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    /// Call this before adding `bytes` to a snapshot that has `written` bytes.
    pub(super) fn make_room_for_snapshot(&self, written: u64, bytes: u64) -> io::Result<()> {
        self.check_snapshot_fits(written, bytes)?;
        if let Some(shared) = &self.0 {
            shared.reserve.make_room(bytes);
        }
        Ok(())
    }

    pub(super) fn begin_snapshot(&self) -> UnfinishedSnapshot {
        if let Some(shared) = &self.0 {
            shared.unfinished_snapshots.fetch_add(1, Ordering::SeqCst);
        }
        UnfinishedSnapshot(self.clone())
    }

    /// Records the size of a snapshot from the leader that does not fit, or `None` once one has.
    pub(super) fn set_rejected_snapshot(&self, bytes: Option<u64>) {
        if let Some(shared) = &self.0 {
            shared.last().rejected_snapshot = bytes.map(|bytes| (bytes, Instant::now()));
        }
    }

    pub(super) fn measurements(&self) -> Option<watch::Receiver<()>> {
        self.0.as_ref().map(|shared| shared.measured.subscribe())
    }

    /// Adds the last measurement to `stats`.
    pub(super) fn complete(&self, stats: StoreStats) -> StoreStats {
        let Some(shared) = &self.0 else {
            return stats;
        };
        let last = shared.last();
        let rejected = last
            .rejected_snapshot
            .filter(|(_, at)| at.elapsed() < REJECTION_TTL);
        StoreStats {
            volume_bytes: last.volume.bytes,
            free_bytes: last.volume.free,
            has_unfinished_snapshot: last.has_unfinished_snapshot,
            rejected_snapshot_bytes: rejected.map_or(0, |(bytes, _)| bytes),
            ..stats
        }
    }
}

impl Shared {
    fn last(&self) -> MutexGuard<'_, Measurement> {
        self.last.lock()
    }

    fn measure(&self) {
        if let Some(is_denied) = self.reserve.refill() {
            self.is_denied.store(is_denied, Ordering::Relaxed);
        }
        let has_snapshot = || self.unfinished_snapshots.load(Ordering::SeqCst) > 0;
        let had_snapshot = has_snapshot();
        let mut volume = self.reserve.volume().unwrap_or_default();
        if self.is_denied.load(Ordering::Relaxed) {
            volume.free = 0;
        }
        let mut last = self.last();
        (last.volume, last.has_unfinished_snapshot) = (volume, had_snapshot || has_snapshot());
        drop(last);
        self.measured.send_replace(());
    }
}

fn measure_until_closed(watched: &Weak<Shared>) {
    while let Some(shared) = watched
        .upgrade()
        .filter(|shared| shared.log_queue.check_open().is_ok())
    {
        shared.measure();
        // A closed store keeps no file open.
        drop(shared);
        thread::sleep(MEASURE_INTERVAL);
    }
}
