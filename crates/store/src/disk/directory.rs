//! The data directory: its layout, its lock, and the few file operations that have to be durable.
//!
//! ```text
//! LOCK         held while a process uses the directory; the process id in it is for people
//! IDENTITY     whose directory it is, its format, the boot counter
//! log/         chunks of raft-log
//! snapshots/   <term>-<leader>-<index>.snap, *.tmp while written, *.part while received
//! facts.sled/  copies of the identity, the manifest of the snapshot, memberships
//! next/        all of the above again, about to take its place; next.tmp/ while it is put together
//! before-*/    what was replaced so
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::{permissions, staging};
use crate::error::OpenError;
use crate::identity::{DIRECTORY_FORMAT, IdentityFile, IdentityFileError};

/// Paths inside a data directory.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    pub(super) root: PathBuf,
    pub(super) log: PathBuf,
    pub(super) snapshots: PathBuf,
    pub(super) facts: PathBuf,
    pub(super) identity: PathBuf,
}

/// Keeps other processes out of the directory while it lives.
#[derive(Debug)]
pub(super) struct Lock(File);

/// A killed replica holds its lock until the kernel has freed its memory, and a restart may come sooner.
const PREDECESSOR_LETS_GO_WITHIN: Duration = Duration::from_secs(1);
const TRY_EVERY: Duration = Duration::from_millis(10);

/// Writes by which a disk is tried; their median bears two hiccups.
const TRIES: usize = 5;

impl Directory {
    pub(super) fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            log: root.join("log"),
            snapshots: root.join("snapshots"),
            facts: root.join("facts.sled"),
            identity: root.join("IDENTITY"),
        }
    }

    /// Makes the directory and what is in it, and locks it. What was to take its place does so first.
    pub(super) fn prepare(root: &Path) -> Result<(Self, Lock), OpenError> {
        let directory = Self::at(root);
        make_directory(root)?;
        let lock = Lock::take(root)?;
        staging::settle(&directory)?;
        make_directory(&directory.log)?;
        make_directory(&directory.snapshots)?;
        Ok((directory, lock))
    }

    /// What `IDENTITY` says; `None` when there is no such file.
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

impl Lock {
    pub(super) fn take(root: &Path) -> Result<Self, OpenError> {
        // The kernel waits for a lock for ever or not at all.
        Self::take_resting(root, || std::thread::sleep(TRY_EVERY))
    }

    /// Rests between two tries while whoever holds it has ended.
    fn take_resting(root: &Path, mut rest: impl FnMut()) -> Result<Self, OpenError> {
        let path = root.join("LOCK");
        let refused = |error| OpenError::io("locking", root, error);
        let file = permissions::open_or_create(&path).map_err(refused)?;
        let began = Instant::now();
        while let Err(error) = flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if error != Errno::WOULDBLOCK {
                return Err(refused(error.into()));
            }
            let holder = holder(&file);
            if !holder.is_some_and(has_ended) || began.elapsed() > PREDECESSOR_LETS_GO_WITHIN {
                let path = root.to_owned();
                return Err(OpenError::Locked { path, pid: holder });
            }
            rest();
        }
        file.set_len(0).map_err(refused)?;
        let lock = Self(file);
        lock.sign().map_err(refused)?;
        Ok(lock)
    }

    fn sign(&self) -> io::Result<()> {
        let pid = format!("{}\n", std::process::id());
        self.0.write_all_at(pid.as_bytes(), 0)
    }

    /// How long the disk takes for a small write, some times in a row: what a replica should know before it chooses its timeouts.
    pub(super) fn try_disk(&self) -> io::Result<Vec<Duration>> {
        let write = |_| {
            let began = Instant::now();
            self.sign()?;
            self.0.sync_data()?;
            Ok(began.elapsed())
        };
        (0..TRIES).map(write).collect()
    }
}

/// Whom the lock names: a courtesy, so whatever else stands there is not worth an error.
fn holder(lock: &File) -> Option<u32> {
    let mut start = [0; 20];
    let length = lock.read_at(&mut start, 0).ok()?;
    std::str::from_utf8(&start[..length]).ok()?.trim().parse().ok()
}

fn has_ended(process: u32) -> bool {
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
        // A parent that may be searched but not read existed before, and so did its entry for us.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced.map_err(|error| OpenError::io("flushing", parent, error)),
    }
}

/// Makes names in a directory durable: files made, renamed and removed.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Replaces a small file so that either the old or the new content is there, durably the new one on return.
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
    fn a_locked_directory_names_its_holder() {
        let dir = tempfile::tempdir().unwrap();
        let (_, lock) = Directory::prepare(dir.path()).unwrap();
        let refused = Directory::prepare(dir.path()).unwrap_err().to_string();
        let want = format!("is in use by process {}; stop it first", std::process::id());
        assert!(refused.contains(&want), "{refused}");
        drop(lock);
        assert!(Directory::prepare(dir.path()).is_ok());
    }

    #[test]
    fn the_lock_of_a_process_that_has_ended_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        ended.wait().unwrap();
        // As a killed replica holds it for a moment.
        let held = File::create(dir.path().join("LOCK")).unwrap();
        flock(&held, FlockOperation::NonBlockingLockExclusive).unwrap();
        held.write_all_at(ended.id().to_string().as_bytes(), 0).unwrap();
        let mut held = Some(held);
        let mut rests = 0;
        let rest = || {
            rests += 1;
            if rests == 3 {
                drop(held.take());
            }
        };
        assert!(Lock::take_resting(dir.path(), rest).is_ok());
        assert_eq!(rests, 3);
    }

    #[test]
    fn a_path_that_is_no_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, b"mine").unwrap();
        for path in [file.clone(), file.join("below")] {
            let refused = Directory::prepare(&path).unwrap_err().to_string();
            assert!(
                refused.contains("is not a directory; give the replica"),
                "{refused}"
            );
        }
        assert_eq!(fs::read(&file).unwrap(), b"mine");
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
