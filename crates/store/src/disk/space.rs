//! Keeps a running store alive on a full volume, and measures the free space for its replica.
//!
//! The log and the snapshots write through [`Space`], which releases parts of the [reserve](super::reserve) when the
//! volume has no room. The log may use the whole reserve, and then waits as for a stalled disk. A snapshot never waits:
//! it must leave a part of the reserve to the log, and fails otherwise. So a small snapshot, after which the log can be
//! purged, still fits on a full volume.
//!
//! A background thread refills the reserve, and measures the volume five times a second.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::file_system::allocated_bytes;
use super::reserve::Reserve;
use super::usage::{OpenSnapshots, SnapshotUse, StoredFiles, Usage, UsageMeter};
use crate::error::is_full;
use crate::limits::snapshot_bytes_max;
use crate::log_queue::LogQueue;
use crate::stats::StoreStats;

const MEASURE_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A write also needs its partial blocks, and the file system's own records.
const WRITE_OVERHEAD_BYTES: u64 = 16 * 1024;
/// The most files that the reserve releases for one new file. One may not be enough, because XFS also needs free blocks
/// for an inode.
const RELEASES_FOR_A_FILE_MAX: usize = 4;
/// A leader offers a rejected snapshot again well within this time.
const REJECTION_TTL: Duration = Duration::from_secs(10);

/// The store's access to its volume's space. The default has no reserve, and passes every error on, because a command
/// such as a restore must fail instead of waiting.
#[derive(Clone, Default)]
pub(super) struct Space(Option<Arc<Shared>>);

struct Shared {
    reserve: Reserve,
    /// Closing the store ends a wait.
    log_queue: Arc<LogQueue>,
    /// The volume has denied a write, whatever free space it reports.
    is_denied: AtomicBool,
    open_snapshots: OpenSnapshots,
    usage: Mutex<Usage>,
    /// The size of the last snapshot from the leader that did not fit, and when it was offered.
    rejected_snapshot: Mutex<Option<(u64, Instant)>>,
    measured: watch::Sender<()>,
}

impl Space {
    /// Starts the thread that measures the volume and refills `reserve`. It ends with the store.
    pub(super) fn start(
        reserve: Reserve,
        log_queue: Arc<LogQueue>,
        stored_files: impl Fn() -> StoredFiles + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            reserve,
            log_queue,
            is_denied: AtomicBool::new(false),
            open_snapshots: OpenSnapshots::default(),
            usage: Mutex::default(),
            rejected_snapshot: Mutex::default(),
            measured: watch::Sender::new(()),
        });
        let watched = Arc::downgrade(&shared);
        let thread = thread::Builder::new().name("quorate-space".to_owned());
        thread.spawn(move || measure_until_closed(&watched, stored_files))?;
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
                    "the disk is full and its reserve is used up, so this replica acknowledges nothing until you free space"
                );
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Creates a file that the store can do without. It takes an inode from the reserve if it must, but never waits.
    pub(super) fn create_file(&self, create: impl Fn() -> io::Result<File>) -> io::Result<File> {
        let release = || {
            self.0
                .as_ref()
                .is_some_and(|shared| shared.reserve.release_files(0))
        };
        for _ in 0..RELEASES_FOR_A_FILE_MAX {
            match create() {
                Err(error) if is_full(&error) && release() => {}
                created => return created,
            }
        }
        create()
    }

    /// Call this before a write to sled, which cannot be repeated.
    pub(super) fn make_room_for_metadata(&self) {
        if let Some(shared) = &self.0 {
            shared.reserve.make_room_for_metadata();
        }
    }

    /// Fails if a snapshot in `file` would leave too little for the log once it has `bytes`.
    pub(super) fn check_snapshot_fits(&self, file: &File, bytes: u64) -> io::Result<()> {
        match self
            .0
            .as_ref()
            .is_none_or(|shared| shared.fits(file, bytes, u64::MAX))
        {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    /// Adds `bytes` to a snapshot, with the part of the reserve that it may use.
    pub(super) fn write_snapshot(&self, file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        self.check_snapshot_fits(file, end)?;
        // The volume has just denied a write, so its reported free space counts as 0.
        let release = |shared: &Shared| {
            // Release no more than is needed. A surplus can fall into ext4's blocks for root, from which the reserve
            // cannot take it back.
            let missing = end.saturating_sub(allocated(file)) + WRITE_OVERHEAD_BYTES;
            shared.fits(file, end, 0) && shared.reserve.release(missing)
        };
        loop {
            match file.write_all_at(bytes, offset) {
                Err(error) if is_full(&error) && self.0.as_deref().is_some_and(release) => {}
                written => return written,
            }
        }
    }

    /// Counts the space of a snapshot's file until it is closed.
    pub(super) fn track_snapshot(&self, used: SnapshotUse, file: File) -> Arc<File> {
        let file = Arc::new(file);
        if let Some(shared) = &self.0 {
            shared.open_snapshots.add(used, &file);
        }
        file
    }

    /// Records the size of a snapshot from the leader that does not fit, or `None` once one has.
    pub(super) fn set_rejected_snapshot(&self, bytes: Option<u64>) {
        if let Some(shared) = &self.0 {
            *shared.rejected_snapshot.lock() = bytes.map(|bytes| (bytes, Instant::now()));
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
        let usage = *shared.usage.lock();
        let rejected = *shared.rejected_snapshot.lock();
        let rejected = rejected.filter(|(_, at)| at.elapsed() < REJECTION_TTL);
        StoreStats {
            volume_bytes: usage.volume.bytes,
            free_bytes: usage.volume.free,
            lacks_inodes: usage.volume.lacks_inodes(),
            reserve_bytes: usage.reserve,
            log_allocated_bytes: usage.log,
            has_unfinished_snapshot: usage.unfinished_snapshots.is_some(),
            unfinished_snapshot_bytes: usage.unfinished_snapshots.unwrap_or(0),
            deleted_snapshot_bytes: usage.deleted_snapshots,
            rejected_snapshot_bytes: rejected.map_or(0, |(bytes, _)| bytes),
            ..stats
        }
    }
}

impl Shared {
    /// Whether a snapshot in `file` may grow to `bytes`, if at most `free_max` bytes are free.
    fn fits(&self, file: &File, bytes: u64, free_max: u64) -> bool {
        self.reserve.file_system.size().is_none_or(|size| {
            let held = allocated(file) + self.reserve.bytes();
            bytes <= snapshot_bytes_max(size.free.min(free_max).saturating_add(held), size.bytes)
        })
    }

    fn measure(&self, meter: &mut UsageMeter, stored_files: impl Fn() -> StoredFiles) {
        if let Some(is_denied) = self.reserve.refill() {
            self.is_denied.store(is_denied, Ordering::Relaxed);
        }
        let mut usage = meter.measure(&self.reserve, stored_files, &self.open_snapshots);
        if self.is_denied.load(Ordering::Relaxed) {
            usage.volume.free = 0;
        }
        *self.usage.lock() = usage;
        self.measured.send_replace(());
    }
}

/// The part of a snapshot that needs no more space. A compressed file takes less than its length.
fn allocated(file: &File) -> u64 {
    let found = file.metadata();
    found.map_or(0, |found| allocated_bytes(&found).max(found.len()))
}

fn measure_until_closed(watched: &Weak<Shared>, stored_files: impl Fn() -> StoredFiles) {
    let mut meter = UsageMeter::default();
    while let Some(shared) = watched
        .upgrade()
        .filter(|shared| shared.log_queue.check_open().is_ok())
    {
        shared.measure(&mut meter, &stored_files);
        // A closed store keeps no file open.
        drop(shared);
        thread::sleep(MEASURE_INTERVAL);
    }
}
