//! The data directory: its layout, its lock, and durable file operations.
//!
//! ```text
//! LOCK         held while a process uses the directory; holds its pid, for error messages
//! IDENTITY     the owning replica, the directory format, the boot count
//! log/         the log's chunks
//! snapshots/   <term>-<leader>-<index>.snap, *.tmp while being written, *.part while being received
//! facts.sled/  the metadata database: a copy of the identity, the snapshot manifest, memberships
//! next/        a complete replacement for all of the above; next.tmp/ while it is being built
//! before-*/    the contents that a replacement displaced
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_types::Incarnation;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::permissions;
use crate::error::OpenError;
use crate::identity::{DIRECTORY_FORMAT, IdentityFile, IdentityFileError};
use crate::repair::DIRECTORY_DISPLACED;

#[derive(Debug, Clone)]
pub(super) struct DirectoryPaths {
    pub(super) root: PathBuf,
    pub(super) log: PathBuf,
    pub(super) snapshots: PathBuf,
    pub(super) metadata: PathBuf,
    pub(super) identity: PathBuf,
}

/// An exclusive lock on the directory, held until it is dropped.
#[derive(Debug)]
pub(super) struct DirectoryLock {
    file: File,
    path: PathBuf,
    /// The device and inode of `file`. No other file can get them while it is open.
    file_id: (u64, u64),
    /// The path of `IDENTITY`, with the incarnation and boot count that this process has written there.
    own_identity: OnceLock<(PathBuf, Incarnation, u64)>,
    had_other_identity: AtomicBool,
    was_displaced: AtomicBool,
}

/// How long to wait for the lock of an exited process. A killed replica holds its lock until the kernel has
/// freed its memory, and the restart may come before that.
const DEAD_HOLDER_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The number of writes that measure the disk's latency. Their median tolerates two outliers.
const PROBE_WRITES: usize = 5;

impl DirectoryPaths {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            log: root.join("log"),
            snapshots: root.join("snapshots"),
            metadata: root.join("facts.sled"),
            identity: root.join("IDENTITY"),
        }
    }

    /// Reads `IDENTITY`. Returns `None` if the file does not exist.
    pub(super) fn read_identity(&self) -> Result<Option<IdentityFile>, OpenError> {
        let path = &self.identity;
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::io("reading", path, error)),
        };
        let path = path.clone();
        match IdentityFile::decode(&bytes) {
            Ok(file) => Ok(Some(file)),
            Err(IdentityFileError::Newer { found }) => Err(OpenError::NewerFormat {
                path,
                found,
                supported: DIRECTORY_FORMAT,
            }),
            Err(IdentityFileError::Damaged(what)) => {
                let what = what.to_owned();
                Err(OpenError::IdentityDamaged { path, what })
            }
        }
    }
}

impl DirectoryLock {
    pub(super) fn acquire(root: &Path) -> Result<Self, OpenError> {
        // `flock` has no timeout, so poll.
        Self::acquire_with_retry(root, || std::thread::sleep(LOCK_RETRY_INTERVAL))
    }

    /// Retries, calling `pause` in between, as long as the holder is a process that has already exited.
    fn acquire_with_retry(root: &Path, mut pause: impl FnMut()) -> Result<Self, OpenError> {
        let path = root.join("LOCK");
        let io_error = |error| OpenError::io("locking", root, error);
        let file = permissions::open_or_create(&path).map_err(io_error)?;
        let began = Instant::now();
        while let Err(error) = flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if error != Errno::WOULDBLOCK {
                return Err(io_error(error.into()));
            }
            let holder = holder_pid(&file);
            if !holder.is_some_and(has_exited) || began.elapsed() > DEAD_HOLDER_TIMEOUT {
                let path = root.to_owned();
                return Err(OpenError::Locked { path, pid: holder });
            }
            pause();
        }
        file.set_len(0).map_err(io_error)?;
        let lock = Self {
            file,
            file_id: file_id(&path).map_err(io_error)?,
            path,
            own_identity: OnceLock::new(),
            had_other_identity: AtomicBool::new(false),
            was_displaced: AtomicBool::new(false),
        };
        lock.write_pid().map_err(io_error)?;
        Ok(lock)
    }

    /// From now on, any other intact `IDENTITY` displaces the directory. `cp` keeps the inode of `LOCK`.
    pub(super) fn expect_identity(&self, path: &Path, own: &IdentityFile) {
        let _ = self
            .own_identity
            .set((path.to_owned(), own.incarnation, own.boots));
    }

    /// A missing or damaged file leaves the last result, so that the background check can repair it.
    fn has_other_identity(&self) -> bool {
        if let Some((path, incarnation, boots)) = self.own_identity.get()
            && let Ok(bytes) = fs::read(path)
            && let Ok(found) = IdentityFile::decode(&bytes)
        {
            let is_other = (found.incarnation, found.boots) != (*incarnation, *boots);
            self.had_other_identity.store(is_other, Ordering::Relaxed);
        }
        self.had_other_identity.load(Ordering::Relaxed)
    }

    /// Whether the directory's path no longer leads to this lock, or another directory was copied over it.
    /// An error that shows neither, such as a failed read, leaves the last result.
    pub(super) fn is_displaced(&self) -> bool {
        let is_displaced = match file_id(&self.path) {
            Ok(id) => id != self.file_id || self.has_other_identity(),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                true
            }
            Err(_) => return self.was_displaced(),
        };
        let path = self.path.display();
        match (
            self.was_displaced.swap(is_displaced, Ordering::Relaxed),
            is_displaced,
        ) {
            (false, true) => tracing::error!(%path, "{DIRECTORY_DISPLACED}"),
            (true, false) => tracing::info!(%path, "the data directory is back; writing again"),
            _ => {}
        }
        is_displaced
    }

    /// The last result of [`Self::is_displaced`], without a system call.
    pub(super) fn was_displaced(&self) -> bool {
        self.was_displaced.load(Ordering::Relaxed)
    }

    /// Blocks while the directory is displaced, as a stalled disk would. A fault would end the process instead,
    /// whose memory may hold the only copy of the data. Fails once `is_closing`.
    pub(super) fn wait_until_in_place(&self, is_closing: &dyn Fn() -> bool) -> io::Result<()> {
        while self.is_displaced() {
            if is_closing() {
                return Err(displaced_error());
            }
            std::thread::sleep(LOCK_RETRY_INTERVAL);
        }
        Ok(())
    }

    fn write_pid(&self) -> io::Result<()> {
        let pid = format!("{}\n", std::process::id());
        self.file.write_all_at(pid.as_bytes(), 0)
    }

    /// Times a few small synced writes, so that the replica can choose its timeouts.
    pub(super) fn probe_disk(&self) -> io::Result<Vec<Duration>> {
        let write = |_| {
            let began = Instant::now();
            self.write_pid()?;
            self.file.sync_data()?;
            Ok(began.elapsed())
        };
        (0..PROBE_WRITES).map(write).collect()
    }
}

pub(super) fn displaced_error() -> io::Error {
    io::Error::other("the directory was emptied, moved or replaced while this process had it locked")
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

/// The pid in the lock file. It is only informational, so invalid contents are not an error.
fn holder_pid(lock: &File) -> Option<u32> {
    let mut start = [0; 20];
    let length = lock.read_at(&mut start, 0).ok()?;
    std::str::from_utf8(&start[..length]).ok()?.trim().parse().ok()
}

fn has_exited(process: u32) -> bool {
    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    process.is_some_and(|process| test_kill_process(process) == Err(Errno::SRCH))
}

pub(super) fn make_directory(path: &Path) -> Result<(), OpenError> {
    let made = permissions::create_directory(path);
    made.map_err(|error| OpenError::io("creating", path, error))?;
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    let parent = if parent.as_os_str().is_empty() {
        Path::new(".")
    } else {
        parent
    };
    match sync_directory(parent) {
        // An unreadable parent cannot be synced. It was not created here, so ignore the error.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced.map_err(|error| OpenError::io("flushing", parent, error)),
    }
}

/// Makes the creation, renaming and removal of files in a directory durable.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Replaces a small file atomically. The new content is durable on return.
pub(super) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = permissions::create_file(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(path.parent().unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn lock_held_by_an_exited_process_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let mut exited = std::process::Command::new("true").spawn().unwrap();
        exited.wait().unwrap();
        // Hold the lock as a killed replica briefly does.
        let held = File::create(dir.path().join("LOCK")).unwrap();
        flock(&held, FlockOperation::NonBlockingLockExclusive).unwrap();
        held.write_all_at(exited.id().to_string().as_bytes(), 0).unwrap();
        let mut held = Some(held);
        let mut pauses = 0;
        let pause = || {
            pauses += 1;
            if pauses == 3 {
                drop(held.take());
            }
        };
        assert!(DirectoryLock::acquire_with_retry(dir.path(), pause).is_ok());
        assert_eq!(pauses, 3);
    }

    #[test]
    fn only_a_missing_or_different_lock_file_counts_as_displaced() {
        let dir = tempfile::tempdir().unwrap();
        let (root, moved) = (dir.path().join("data"), dir.path().join("moved"));
        fs::create_dir(&root).unwrap();
        let lock = DirectoryLock::acquire(&root).unwrap();
        fs::rename(&root, &moved).unwrap();
        // A link to itself stands for any error that shows nothing about the file.
        std::os::unix::fs::symlink(&root, &root).unwrap();
        assert!(!lock.is_displaced());
        fs::remove_file(&root).unwrap();
        assert!(lock.is_displaced());
        std::os::unix::fs::symlink(&moved, &root).unwrap();
        assert!(!lock.is_displaced());
        fs::remove_file(root.join("LOCK")).unwrap();
        let _other = DirectoryLock::acquire(&root).unwrap();
        assert!(lock.is_displaced());
    }

    #[test]
    fn a_replaced_file_has_the_new_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("IDENTITY");
        for content in ["one", "three"] {
            replace_file(&path, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
