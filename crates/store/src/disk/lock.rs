//! The lock on a data directory. It also shows whether the directory is still the one that was locked.
//!
//! A store that has lost only its `LOCK` file creates another. It never takes over a file that is already there,
//! because the process that created it may have changed the data. A running store also locks `log/`, which keeps
//! a second process out while `LOCK` is missing.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::directory::{DirectoryPaths, FileId};
use super::own_files::OwnFiles;
use super::permissions;
use crate::error::{OpenError, is_full};
use crate::repair::DIRECTORY_DISPLACED;

/// How long to wait for the lock of an exited process. A killed replica holds its lock until the kernel has
/// freed its memory, and the restart may come before that.
const DEAD_HOLDER_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How long `LOCK` must be missing before it is created again. `rm -r` has reached the other files by then, and
/// a new `LOCK` would block a restore into the emptied directory.
const RELOCK_AFTER: Duration = Duration::from_secs(1);

/// The number of writes that measure the disk's latency. Their median tolerates two outliers.
const PROBE_WRITES: usize = 5;

/// An exclusive lock on the directory, held until it is dropped.
pub(super) struct DirectoryLock {
    path: PathBuf,
    own_files: OnceLock<OwnFiles>,
    log_directory: PathBuf,
    log_lock: OnceLock<File>,
    state: Mutex<State>,
    was_displaced: AtomicBool,
}

struct State {
    file: File,
    /// No other file can get this id while `file` is open.
    id: FileId,
    missing_since: Option<Instant>,
    /// Another `LOCK` has been at the path since this one was last there.
    saw_other_lock: bool,
    had_other_identity: bool,
    is_relocked: bool,
}

impl State {
    fn new(file: File) -> io::Result<Self> {
        Ok(Self {
            id: FileId::of(&file)?,
            file,
            missing_since: None,
            saw_other_lock: false,
            had_other_identity: false,
            is_relocked: false,
        })
    }
}

impl fmt::Debug for DirectoryLock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("DirectoryLock").field(&self.path).finish()
    }
}

impl DirectoryLock {
    pub(super) fn acquire(root: &Path) -> Result<Self, OpenError> {
        let lock = Self::acquire_anonymously(root)?;
        let record_holder = |file: &File| file.set_len(0).and_then(|()| write_pid(file));
        let recorded = record_holder(&lock.state().file);
        match recorded {
            // The reserve makes room only under the lock. `probe_disk` then writes the pid.
            Err(error) if !is_full(&error) => Err(OpenError::io("locking", root, error)),
            _ => Ok(lock),
        }
    }

    /// Leaves the contents of the lock file as they are.
    pub(super) fn acquire_anonymously(root: &Path) -> Result<Self, OpenError> {
        // `flock` has no timeout, so poll.
        Self::acquire_with_retry(root, || std::thread::sleep(LOCK_RETRY_INTERVAL))
    }

    /// Retries, calling `pause` in between, as long as the holder is a process that has already exited.
    fn acquire_with_retry(root: &Path, mut pause: impl FnMut()) -> Result<Self, OpenError> {
        let path = root.join("LOCK");
        let io_error = |error| OpenError::io("locking", root, error);
        let log_directory = DirectoryPaths::new(root).log;
        let is_held = |error: io::Error| error.kind() == io::ErrorKind::WouldBlock;
        if !path.exists() && lock_directory(&log_directory).is_err_and(is_held) {
            let path = root.to_owned();
            return Err(OpenError::Locked { path, pid: None });
        }
        let file = permissions::open_or_create(&path).map_err(io_error)?;
        let began = Instant::now();
        while let Err(error) = flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if error != Errno::WOULDBLOCK {
                return Err(io_error(error.into()));
            }
            let holder = holder_pid(&file);
            if !holder.is_some_and(has_exited) || began.elapsed() > DEAD_HOLDER_TIMEOUT {
                let (path, pid) = (root.to_owned(), holder.filter(|holder| !has_exited(*holder)));
                return Err(OpenError::Locked { path, pid });
            }
            pause();
        }
        Ok(Self {
            path,
            own_files: OnceLock::new(),
            log_directory,
            log_lock: OnceLock::new(),
            state: Mutex::new(State::new(file).map_err(io_error)?),
            was_displaced: AtomicBool::new(false),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on, any other intact `IDENTITY` displaces the directory. `cp` keeps the inode of `LOCK`.
    pub(super) fn expect_files(&self, own: OwnFiles) {
        let _ = self.own_files.set(own);
        // Some network file systems cannot lock a directory. `LOCK` alone protects those.
        if let Ok(lock) = lock_directory(&self.log_directory) {
            let _ = self.log_lock.set(lock);
        }
    }

    /// Whether the directory's path no longer leads to this lock, or another directory was copied over it.
    /// An error that shows neither, such as a failed read, leaves the last result.
    pub(super) fn is_displaced(&self) -> bool {
        let mut state = self.state();
        let Ok(is_in_place) = self.is_in_place(&mut state) else {
            return self.was_displaced();
        };
        let path = self.path.display();
        match (
            self.was_displaced.swap(!is_in_place, Ordering::Relaxed),
            is_in_place,
        ) {
            (false, false) => tracing::error!(%path, "{DIRECTORY_DISPLACED}"),
            (true, true) => tracing::info!(%path, "the data directory is back; writing again"),
            _ => {}
        }
        !is_in_place
    }

    fn is_in_place(&self, state: &mut State) -> io::Result<bool> {
        let Some(found) = FileId::at(&self.path)? else {
            state.missing_since.get_or_insert_with(Instant::now);
            return Ok(false);
        };
        state.missing_since = None;
        state.saw_other_lock = found != state.id;
        if state.saw_other_lock {
            return Ok(false);
        }
        let Some(own) = self.own_files.get() else {
            return Ok(true);
        };
        // A missing or damaged file leaves the last result, so that the background check can repair it.
        if let Some(is_own) = own.has_identity() {
            state.had_other_identity = !is_own;
        }
        // A slow `rm -r` has already passed `LOCK`, and will not delete the new one.
        Ok(!state.had_other_identity && (!state.is_relocked || own.has_subdirectories()?))
    }

    /// Creates and locks `LOCK` again, if only that file was lost.
    fn relock(&self) -> io::Result<()> {
        let mut state = self.state();
        let is_due = state
            .missing_since
            .is_some_and(|since| since.elapsed() >= RELOCK_AFTER);
        if !is_due || state.saw_other_lock {
            return Ok(());
        }
        state.missing_since = None;
        if !self.own_files.get().is_some_and(OwnFiles::are_intact) {
            return Ok(());
        }
        let file = permissions::create_new(&self.path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        *state = State {
            is_relocked: true,
            ..State::new(file)?
        };
        tracing::warn!(path = %self.path.display(), "the lock file was deleted; created it again");
        write_pid(&state.file)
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
            if let Err(error) = self.relock() {
                tracing::warn!(path = %self.path.display(), %error, "cannot create the lock file again");
            }
            std::thread::sleep(LOCK_RETRY_INTERVAL);
        }
        Ok(())
    }

    /// Times a few small synced writes, so that the replica can choose its timeouts.
    pub(super) fn probe_disk(&self) -> io::Result<Vec<Duration>> {
        let state = self.state();
        let write = |_| {
            let began = Instant::now();
            write_pid(&state.file)?;
            state.file.sync_data()?;
            Ok(began.elapsed())
        };
        (0..PROBE_WRITES).map(write).collect()
    }
}

fn lock_directory(path: &Path) -> io::Result<File> {
    let directory = File::open(path)?;
    flock(&directory, FlockOperation::NonBlockingLockExclusive)?;
    Ok(directory)
}

fn write_pid(lock: &File) -> io::Result<()> {
    lock.write_all_at(format!("{}\n", std::process::id()).as_bytes(), 0)
}

pub(super) fn displaced_error() -> io::Error {
    io::Error::other("the directory was emptied, moved or replaced while this process had it locked")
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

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
}
