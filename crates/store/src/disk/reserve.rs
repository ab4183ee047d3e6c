//! The reserve: disk space and inodes that the store holds for the time when its volume is full.
//!
//! The reserve is a set of files with allocated blocks and no contents, so nothing here needs to survive a crash. When a
//! write finds no room, the store *releases* a part of the reserve and repeats the write. It releases only what that
//! write needs, because the program that has filled the volume would take the rest. Once there is room again, the store
//! *refills* the reserve.
//!
//! The reserve must not cause a shortage itself. So it grows only while the volume keeps as many free bytes and free
//! inodes as the reserve holds. Only bytes that it has released are taken back on a fuller volume.
//!
//! ```text
//! RESERVE       2 MiB, enough to open the directory; created first and released last
//! RESERVE.d/N   256 KiB each; small, because btrfs frees an extent only when all of it is unused
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::directory::sync_directory;
use super::file_system::{FileSystem, allocated_bytes};
use super::permissions;
use crate::error::is_full;
use crate::limits::disk_reserve;

pub(super) const RESERVE_FILE: &str = "RESERVE";
pub(super) const RESERVE_DIR: &str = "RESERVE.d";
/// Enough for `IDENTITY` and sled, which writes whole segments of 512 KiB. It is also the size of `RESERVE`.
const METADATA_BYTES: u64 = 2 * 1024 * 1024;
const SMALL_FILE_BYTES: u64 = 256 * 1024;
/// The reserve leaves at least this many inodes free, for the files that a replica creates while it starts and runs.
const FREE_INODES_MIN: u64 = 32;
/// The space that the file system needs for its own metadata during a write.
const OVERHEAD_BYTES: u64 = 128 * 1024;
/// Released space stays free for this long, so that the write that needs it can take it.
const REFILL_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Reserve {
    root: PathBuf,
    pub(super) file_system: FileSystem,
    /// Locked while the files change.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The space that each file holds, by its number. `RESERVE` has the number 0.
    files: BTreeMap<u64, u64>,
    released_at: Option<Instant>,
    /// The most that the reserve has held. A refill returns to this size even on a nearly full volume.
    bytes_max: u64,
    /// The file system allocates no space ahead of a write, as on ZFS.
    is_unsupported: bool,
}

impl State {
    fn bytes(&self) -> u64 {
        self.files.values().sum()
    }
}

impl Reserve {
    /// Finds the reserve's files. On a full volume, releases enough of them to open the data directory, which the
    /// caller must have locked.
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        let reserve = Self {
            root: root.to_owned(),
            file_system: FileSystem::of(root)?,
            state: Mutex::default(),
        };
        let mut state = reserve.state.lock();
        state.files = reserve.find_files();
        state.bytes_max = state.bytes();
        if state.files.get(&0).is_some_and(|bytes| *bytes > METADATA_BYTES) {
            reserve.split_first_file(&mut state);
        }
        drop(state);
        if reserve.file_system.size().is_some_and(|size| size.lacks_inodes()) {
            reserve.release_files(METADATA_BYTES);
        }
        reserve.make_room_for_metadata();
        // No pause: the first refill comes after the opening, and takes back the space that it has not used.
        reserve.state.lock().released_at = None;
        Ok(reserve)
    }

    /// Creates `RESERVE.d`. Only an opening calls this, so that a running store creates nothing in a data directory
    /// that an operator has emptied.
    pub(super) fn create_directory(&self) {
        if let Err(error) = permissions::create_directory(&self.root.join(RESERVE_DIR)) {
            tracing::warn!(%error, "could not create the directory for the reserve of disk space");
        }
    }

    fn path(&self, number: u64) -> PathBuf {
        match number {
            0 => self.root.join(RESERVE_FILE),
            _ => self.root.join(RESERVE_DIR).join(number.to_string()),
        }
    }

    fn find_files(&self) -> BTreeMap<u64, u64> {
        let entries = fs::read_dir(self.root.join(RESERVE_DIR));
        let entries = entries.into_iter().flatten().flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
        let found = |number| Some((number, held_bytes(&fs::metadata(self.path(number)).ok()?)));
        numbers.chain([0]).filter_map(found).collect()
    }

    /// Replaces the one large `RESERVE` of an earlier release with small files, at once, so that no other program takes
    /// its space.
    fn split_first_file(&self, state: &mut State) {
        state.files.remove(&0);
        let _ = fs::remove_file(self.path(0));
        self.file_system.sync();
        self.create_directory();
        let size = self.file_system.size().unwrap_or_default();
        let available = (state.bytes() + size.free).saturating_sub(METADATA_BYTES + 2 * OVERHEAD_BYTES);
        let wanted = available.min(state.bytes_max).min(disk_reserve(size.bytes));
        // If this fails, the first refill tries again.
        let _ = self.grow(state, wanted);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().bytes()
    }

    /// Releases files until the volume has room for a write to `IDENTITY` and sled.
    pub(super) fn make_room_for_metadata(&self) {
        let free = self.file_system.size().map_or(u64::MAX, |size| size.free);
        let missing = (METADATA_BYTES + OVERHEAD_BYTES).saturating_sub(free);
        if missing > 0 && self.release_files(missing) {
            // Otherwise the next call would not see that space.
            self.file_system.sync();
        }
    }

    /// Releases about `bytes`. Returns false if the reserve is empty. On btrfs, a part of a file frees nothing, so the
    /// caller must release more until its write succeeds.
    pub(super) fn release(&self, bytes: u64) -> bool {
        self.shrink_last_file(bytes) || self.release_files(bytes)
    }

    fn shrink_last_file(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.released_at = Some(Instant::now());
        let Some(mut last) = state.files.last_entry().filter(|last| *last.get() > bytes) else {
            return false;
        };
        let left = *last.get() - bytes;
        let shrink = |file: File| {
            file.set_len(left)?;
            // ext4 reuses the blocks only after the sync.
            file.sync_all()
        };
        let opened = File::options().write(true).open(self.path(*last.key()));
        let has_shrunk = opened.and_then(shrink).is_ok();
        if has_shrunk {
            last.insert(left);
        }
        has_shrunk
    }

    /// Removes whole files, and at least one, until they add up to `bytes`. Returns false if the reserve is empty.
    pub(super) fn release_files(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.released_at = Some(Instant::now());
        let (mut released, mut last_removed) = (0, None);
        while let Some((number, held)) = state.files.pop_last() {
            let path = self.path(number);
            // If this fails, the caller's write fails again, and the caller releases the next file.
            let _ = fs::remove_file(&path);
            (released, last_removed) = (released + held, Some(path));
            if released >= bytes {
                break;
            }
        }
        if let Some(directory) = last_removed.as_deref().and_then(Path::parent) {
            let _ = sync_directory(directory);
        }
        last_removed.is_some()
    }

    /// Grows the reserve as far as the volume allows. Returns whether the volume denied space that it reports as free,
    /// as under a user's quota. Returns `None` during the pause after a release.
    pub(super) fn refill(&self) -> Option<bool> {
        let mut state = self.state.lock();
        if state.released_at.is_some_and(|at| at.elapsed() < REFILL_PAUSE) {
            return None;
        }
        // An operator may have deleted the files. The pause lets `rm -r` finish.
        let last = state.files.keys().next_back();
        if last.is_some_and(|last| !self.path(*last).exists()) {
            (state.files, state.released_at) = (self.find_files(), Some(Instant::now()));
            return None;
        }
        let (size, held) = (self.file_system.size().unwrap_or_default(), state.bytes());
        state.bytes_max = state.bytes_max.max(held);
        let available = held.saturating_add(size.free);
        let taken_back = state.bytes_max.min(available.saturating_sub(OVERHEAD_BYTES));
        let wanted = taken_back.max(available / 2).min(disk_reserve(size.bytes));
        Some(self.grow(&mut state, wanted).is_err_and(|error| is_full(&error)))
    }

    /// Whether the volume can spare an inode for another file of the reserve.
    fn may_add_file(&self, state: &State) -> bool {
        let free = self.file_system.size().and_then(|size| size.free_inodes);
        free.is_none_or(|free| free > FREE_INODES_MIN.max(state.files.len() as u64))
    }

    /// Grows the reserve to `wanted` bytes. Only a failed allocation is an error, because the caller takes an error for
    /// a full volume, and the creation of a file can fail for other reasons.
    fn grow(&self, state: &mut State, wanted: u64) -> io::Result<()> {
        if state.is_unsupported || state.bytes() >= wanted || !self.root.join(RESERVE_DIR).is_dir() {
            return Ok(());
        }
        for number in 0.. {
            let missing = wanted.saturating_sub(state.bytes());
            if missing == 0 || state.is_unsupported {
                break;
            }
            let held = state.files.get(&number).copied().unwrap_or(0);
            let whole = if number == 0 {
                METADATA_BYTES
            } else {
                SMALL_FILE_BYTES
            };
            let bytes = whole.min(held + missing);
            if bytes <= held {
                continue;
            }
            if !state.files.contains_key(&number) && !self.may_add_file(state) {
                break;
            }
            let Ok(file) = permissions::open_or_create(&self.path(number)) else {
                break;
            };
            let allocated = fallocate(&file, FallocateFlags::empty(), 0, bytes);
            let held = held_bytes(&file.metadata()?);
            state.files.insert(number, held);
            match allocated {
                Ok(()) | Err(Errno::OPNOTSUPP) => state.is_unsupported = held < bytes,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// A sparse file, as in a copy of the directory, holds less than its length.
fn held_bytes(file: &fs::Metadata) -> u64 {
    file.len().min(allocated_bytes(file))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn on_disk(reserve: &Reserve) -> Vec<u64> {
        let files = reserve.find_files();
        assert_eq!(files, reserve.state.lock().files);
        files.into_values().collect()
    }

    #[test]
    fn the_single_file_of_an_earlier_release_is_split() {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join(RESERVE_FILE)).unwrap();
        fallocate(
            &file,
            FallocateFlags::empty(),
            0,
            METADATA_BYTES + 2 * SMALL_FILE_BYTES,
        )
        .unwrap();
        drop(file);
        let reserve = Reserve::open(dir.path()).unwrap();
        assert_eq!(
            on_disk(&reserve),
            [METADATA_BYTES, SMALL_FILE_BYTES, SMALL_FILE_BYTES]
        );

        assert!(reserve.release(4096));
        assert_eq!(on_disk(&reserve)[2], SMALL_FILE_BYTES - 4096);
        // The rest of that file is too little, so the next one goes too.
        assert!(reserve.release(SMALL_FILE_BYTES));
        assert_eq!(on_disk(&reserve), [METADATA_BYTES]);
        assert!(reserve.release_files(0));
        assert!(!reserve.release(1));
    }

    #[test]
    fn sparse_and_deleted_files_are_replaced_but_not_in_an_emptied_directory() {
        let dir = tempfile::tempdir().unwrap();
        let sparse = File::create(dir.path().join(RESERVE_FILE)).unwrap();
        sparse.set_len(METADATA_BYTES).unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        reserve.create_directory();
        assert_eq!(reserve.bytes(), 0);
        assert_eq!(reserve.refill(), Some(false));
        let whole = on_disk(&reserve);
        assert!(whole.len() > 1 && whole[0] == METADATA_BYTES, "{whole:?}");

        let refill_after_a_deletion = || {
            assert_eq!(reserve.refill(), None);
            reserve.state.lock().released_at = None;
            assert_eq!(reserve.refill(), Some(false));
        };
        fs::remove_dir_all(dir.path().join(RESERVE_DIR)).unwrap();
        reserve.create_directory();
        refill_after_a_deletion();
        assert_eq!(on_disk(&reserve), whole);

        fs::remove_dir_all(dir.path().join(RESERVE_DIR)).unwrap();
        fs::remove_file(dir.path().join(RESERVE_FILE)).unwrap();
        refill_after_a_deletion();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
