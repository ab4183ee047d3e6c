//! The file `RESERVE`, which only holds disk space. The store shrinks it when the volume is full, and grows it again
//! when there is room. It has no contents, so nothing here needs to survive a crash.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

use super::permissions;
use crate::error::is_full;
use crate::limits::disk_margin;

pub(super) const RESERVE_FILE: &str = "RESERVE";
/// Enough for `IDENTITY` and sled, which writes whole segments of 512 KiB.
pub(super) const METADATA_BYTES: u64 = 2 * 1024 * 1024;
/// The file system's own records of a write.
const OVERHEAD_BYTES: u64 = 128 * 1024;
/// Released space stays free for this long, so that the write that needs it can take it.
const REFILL_PAUSE: Duration = Duration::from_secs(1);

/// The size of a file system, and what `df` shows as available.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct VolumeSize {
    pub(super) bytes: u64,
    pub(super) free: u64,
}

pub(super) struct Reserve {
    file: File,
    /// Locked while the file changes its size.
    released_at: Mutex<Option<Instant>>,
    /// The largest size that the file has had, also before this opening.
    bytes_max: AtomicU64,
}

impl Reserve {
    /// Opens or creates the file. [`Self::refill`] gives it its size.
    pub(super) fn open(root: &Path, bytes_before: u64) -> io::Result<Self> {
        let file = permissions::open_or_create(&root.join(RESERVE_FILE))?;
        let found = file.metadata()?;
        // A sparse copy holds no space.
        if found.blocks() * 512 < found.len() {
            file.set_len(0)?;
        }
        Ok(Self {
            file,
            released_at: Mutex::default(),
            bytes_max: AtomicU64::new(bytes_before),
        })
    }

    /// Lets a directory on a full volume open, and returns the size that the file had. An error here would only hide
    /// the opening's own.
    pub(super) fn make_room_to_open(root: &Path) -> u64 {
        let Some(Ok(reserve)) = root.join(RESERVE_FILE).exists().then(|| Self::open(root, 0)) else {
            return 0;
        };
        let bytes_before = reserve.bytes();
        reserve.make_room(METADATA_BYTES);
        bytes_before
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.released_at.lock()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |found| found.len())
    }

    /// `None` if the file system reports no size.
    pub(super) fn volume(&self) -> Option<VolumeSize> {
        let found = fstatvfs(&self.file).ok().filter(|found| found.f_blocks > 0)?;
        Some(VolumeSize {
            bytes: found.f_blocks.saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    /// Releases what the volume lacks for a write of `bytes`.
    pub(super) fn make_room(&self, bytes: u64) {
        let free = self.volume().map_or(u64::MAX, |volume| volume.free);
        if let Some(missing) = (bytes + OVERHEAD_BYTES).checked_sub(free) {
            self.release(missing);
        }
    }

    /// Releases up to `bytes`, and returns whether it had any. It keeps the rest from the program that fills the volume.
    pub(super) fn release(&self, bytes: u64) -> bool {
        let mut released_at = self.lock();
        *released_at = Some(Instant::now());
        let held = self.bytes();
        // ext4 reuses the blocks only after the sync.
        held > 0 && self.file.set_len(held.saturating_sub(bytes)).is_ok() && self.file.sync_all().is_ok()
    }

    /// Grows the file to two margins. It takes back what it has released, and beyond that leaves as much free as it holds.
    /// Returns whether space was denied, as by a quota that [`Self::volume`] does not show. `None` if it is too soon after a release.
    pub(super) fn refill(&self) -> Option<bool> {
        let released_at = self.lock();
        if released_at.is_some_and(|at| at.elapsed() < REFILL_PAUSE) {
            return None;
        }
        let (volume, held) = (self.volume().unwrap_or_default(), self.bytes());
        let bytes_max = self.bytes_max.fetch_max(held, Ordering::Relaxed);
        let taken_back = bytes_max.min((held + volume.free).saturating_sub(OVERHEAD_BYTES));
        let wanted = taken_back
            .max(volume.free.midpoint(held))
            .min(2 * disk_margin(volume.bytes));
        if wanted <= held {
            return Some(false);
        }
        // A file system without `fallocate` has no reserve.
        let allocated = fallocate(&self.file, FallocateFlags::empty(), held, wanted - held);
        Some(allocated.is_err_and(|error| is_full(&error.into())))
    }
}
