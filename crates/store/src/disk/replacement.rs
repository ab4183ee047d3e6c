//! Replaces the contents of a data directory, atomically with respect to crashes.
//!
//! ```text
//! next.tmp/          being built; discarded after a crash
//! next/              complete and durable; moved into place by the next opening at the latest
//! before-<cluster>/  the replaced parts, kept for the operator; named after the new cluster, or after
//!                    the incarnation (random directory id) of an empty replacement
//! before-repair-*/   the same, after a replica has rejoined by itself
//! ```
//!
//! A crash leaves either the old contents untouched, or a complete `next`, whose move resumes where it
//! stopped. Everything happens inside the directory, because a data directory is often a mount point, which
//! cannot be renamed. An interrupted restore from a backup never looks empty, so no replica mistakes it for a
//! new directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::directory::{DirectoryPaths, make_directory, sync_directory};
use super::lock::DirectoryLock;
use super::permissions;
use crate::error::OpenError;
use crate::identity::IdentityFile;

pub(super) const NEXT_TMP_DIR: &str = "next.tmp";
pub(super) const NEXT_DIR: &str = "next";
pub(super) const REPLACED_PREFIX: &str = "before-";
pub(super) const REPAIRED_PREFIX: &str = "before-repair-";
/// An empty file that marks `next` as a repair. A repair keeps the cluster id, which so cannot name it.
pub(super) const REPAIR_MARKER: &str = "REPAIR";
/// `IDENTITY` moves last, because a resumed move reads the name of the `before-*` directory from
/// `next/IDENTITY`. `facts.sled` is the metadata database.
pub(super) const TOP_LEVEL_ENTRIES: [&str; 4] = ["log", "snapshots", "facts.sled", "IDENTITY"];

/// Creates and locks the directory, completes any interrupted replacement, and creates the subdirectories.
pub(super) fn prepare_directory(root: &Path) -> Result<(DirectoryPaths, DirectoryLock), OpenError> {
    let directory = DirectoryPaths::new(root);
    make_directory(root)?;
    let lock = DirectoryLock::acquire(root)?;
    resume_replacement(&directory)?;
    make_directory(&directory.log)?;
    make_directory(&directory.snapshots)?;
    Ok((directory, lock))
}

/// Locks a directory that holds data. Only one that is half replaced or lacks a subdirectory is changed.
pub(super) fn prepare_for_reading(root: &Path) -> Result<(DirectoryPaths, DirectoryLock), OpenError> {
    let directory = DirectoryPaths::new(root);
    if root.join(NEXT_DIR).exists() || !directory.log.is_dir() || !directory.snapshots.is_dir() {
        return prepare_directory(root);
    }
    Ok((directory, DirectoryLock::acquire_anonymously(root)?))
}

/// Moves a complete `next` into place and discards a `next.tmp`. Call it under the lock, before any read.
pub(super) fn resume_replacement(directory: &DirectoryPaths) -> Result<(), OpenError> {
    let (next, next_tmp) = (directory.root.join(NEXT_DIR), directory.root.join(NEXT_TMP_DIR));
    if next.exists() {
        match DirectoryPaths::new(&next).read_identity()? {
            Some(file) => _ = replace(&directory.root, &next, &file)?,
            // `IDENTITY` moves last, so the replacement is already complete.
            None => remove_tree(&next)?,
        }
    }
    if !next_tmp.exists() {
        return Ok(());
    }
    if !directory.identity.exists() && !directory.metadata.exists() {
        let path = directory.root.clone();
        return Err(OpenError::HalfRestored { path });
    }
    remove_tree(&next_tmp)
}

/// Moves the parts of `next` into place, and the existing ones aside. Skips parts that have already moved.
pub(super) fn replace(root: &Path, next: &Path, new: &IdentityFile) -> Result<Option<PathBuf>, OpenError> {
    let aside = root.join(match &new.identity {
        _ if next.join(REPAIR_MARKER).exists() => format!("{REPAIRED_PREFIX}{}", new.incarnation),
        Some(identity) => format!("{REPLACED_PREFIX}{}", identity.cluster),
        None => format!("{REPLACED_PREFIX}{}", new.incarnation),
    });
    for part in TOP_LEVEL_ENTRIES {
        let (from, to) = (next.join(part), root.join(part));
        move_part(root, &from, &to, &aside).map_err(|error| OpenError::io("replacing", &to, error))?;
    }
    remove_tree(next)?;
    Ok(aside.exists().then_some(aside))
}

fn move_part(root: &Path, from: &Path, to: &Path, aside: &Path) -> io::Result<()> {
    if !from.exists() {
        return Ok(());
    }
    if let (true, Some(name)) = (to.exists(), to.file_name()) {
        permissions::create_directory(aside)?;
        move_aside(to, &aside.join(name))?;
        sync_directory(aside)?;
        sync_directory(root)?;
    }
    fs::rename(from, to)?;
    sync_directory(root)
}

/// An overlay file system, as in a container, cannot rename a directory of its lower layer, but can rename its files.
fn move_aside(from: &Path, to: &Path) -> io::Result<()> {
    use io::ErrorKind::{CrossesDevices, DirectoryNotEmpty};
    match fs::rename(from, to) {
        // `to` is not empty if such a move was interrupted.
        Err(error) if matches!(error.kind(), CrossesDevices | DirectoryNotEmpty) && from.is_dir() => {}
        renamed => return renamed,
    }
    permissions::create_directory(to)?;
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        move_aside(&entry.path(), &to.join(entry.file_name()))?;
    }
    sync_directory(to)?;
    fs::remove_dir(from)
}

pub(super) fn remove_tree(path: &Path) -> Result<(), OpenError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(OpenError::io("removing", path, error)),
        _ => Ok(()),
    }
}
