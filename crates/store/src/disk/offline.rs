//! Inspects a data directory on which no replica is running, and prepares its replacement.

use std::path::Path;
use std::{fs, io};

use quorate_host::entropy;
use quorate_types::Incarnation;

use super::directory::{DirectoryPaths, sync_directory};
use super::lock::DirectoryLock;
use super::misplaced;
use super::open::{Access, CheckedDirectory, check_directory, surviving_metadata};
use super::options::DiskOptions;
use super::permissions;
use super::replacement::prepare_for_reading;
use super::salvage::{Salvage, SalvageReport};
use super::staging::NewDirectory;
use crate::error::OpenError;
use crate::identity::{Identity, IdentityFile};
use crate::metadata::MembershipRecord;
use crate::snapshot::Snapshot;
use crate::store::LogState;

/// A data directory that no replica is using. This handle holds the directory's lock, so that no replica can
/// start, and leaves the data unchanged.
#[derive(Debug)]
pub struct OfflineDirectory {
    directory: DirectoryPaths,
    lock: DirectoryLock,
    contents: DirectoryContents,
    salvage: Option<Salvage>,
}

/// The contents of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryContents {
    /// The owning replica. `None` if it has not joined a cluster.
    pub identity: Option<Identity>,
    /// How many times the directory has been opened.
    pub boots: u64,
    /// The state of the log.
    pub log: LogState,
    /// The newest snapshot.
    pub snapshot: Option<Snapshot>,
    /// The membership history, as in [`StoreMetadata::memberships`](crate::StoreMetadata::memberships).
    pub memberships: Vec<MembershipRecord>,
}

impl OfflineDirectory {
    /// Locks the directory, and reads and checks all of it. Blocks. Fails if the directory has no data, is in
    /// use or is damaged. A missing or empty directory is left untouched.
    pub fn open(root: &Path) -> Result<Self, OpenError> {
        misplaced::fail_if_data_is_in_ancestor_or_child(root)?;
        let layout = DirectoryPaths::new(root);
        // `next` holds the new contents of a replacement that was interrupted.
        let parts = [layout.identity, layout.metadata, root.join("next")];
        if !parts.iter().any(|part| part.exists()) {
            // Report an unreadable directory as such, not as empty.
            return Err(match fs::read_dir(root) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    OpenError::io("reading", root, error)
                }
                _ => OpenError::NoData {
                    path: root.to_owned(),
                },
            });
        }
        let (directory, lock) = prepare_for_reading(root)?;
        let CheckedDirectory {
            identity_file,
            log,
            snapshots,
            memberships,
            ..
        } = check_directory(&directory, DiskOptions::default(), Access::Read)?;
        let identity_file = identity_file.unwrap_or_default();
        let contents = DirectoryContents {
            identity: identity_file.identity,
            boots: identity_file.boots,
            log: log.view.state(),
            snapshot: snapshots.newest.map(|(snapshot, _)| snapshot),
            memberships,
        };
        Ok(Self {
            directory,
            lock,
            contents,
            salvage: None,
        })
    }

    /// Like [`Self::open`], but the contents of a damaged directory are what can still be read of it. Fails
    /// with the damage if that is nothing.
    pub fn salvage(root: &Path) -> Result<Self, OpenError> {
        let error = match Self::open(root) {
            Err(error) if error.is_damage() => error,
            opened => return opened,
        };
        let (directory, lock) = prepare_for_reading(root)?;
        let stored = surviving_metadata(&directory)?;
        let salvage = Salvage::read(&directory, &error)?;
        let (Some(file), Some(_)) = (stored.identity, salvage.log.last) else {
            return Err(error);
        };
        let contents = DirectoryContents {
            identity: file.identity,
            boots: file.boots,
            log: salvage.log,
            snapshot: salvage.snapshot.clone().map(|(snapshot, _)| snapshot),
            memberships: stored.memberships,
        };
        Ok(Self {
            directory,
            lock,
            contents,
            salvage: Some(salvage),
        })
    }

    /// What [`Self::salvage`] has found, if the directory is damaged.
    #[must_use]
    pub fn salvage_report(&self) -> Option<&SalvageReport> {
        self.salvage.as_ref().map(|salvage| &salvage.report)
    }

    /// The directory's contents.
    #[must_use]
    pub fn contents(&self) -> &DirectoryContents {
        &self.contents
    }

    /// Starts a replacement for this directory, with a new `identity` and copies of the log and snapshots.
    /// Blocks. Fails with the operating system's error, such as a full disk. The existing data is unchanged.
    pub fn stage_copy(self, identity: &Identity) -> Result<NewDirectory, OpenError> {
        let file = IdentityFile {
            incarnation: identity.incarnation,
            identity: Some(identity.clone()),
            boots: self.contents.boots,
        };
        let from = self.directory;
        NewDirectory::stage(&from.root, self.lock, file, |to| {
            match &self.salvage {
                Some(salvage) => salvage.write_log(&to.log)?,
                None => copy_all(&from.log, &to.log, |_| true, copy)?,
            }
            let is_snapshot = |path: &Path| match &self.salvage {
                Some(salvage) => salvage
                    .snapshot
                    .as_ref()
                    .is_some_and(|(_, intact)| intact == path),
                None => path.extension().is_some_and(|extension| extension == "snap"),
            };
            copy_all(&from.snapshots, &to.snapshots, is_snapshot, |from, to| {
                // Snapshot files are immutable, so a hard link is as good as a copy.
                fs::hard_link(from, to).or_else(|_| copy(from, to))
            })
        })
    }

    /// Starts an empty replacement for this directory. Blocks. Fails with the operating system's error; the
    /// existing data is unchanged.
    pub fn stage_empty(self) -> Result<NewDirectory, OpenError> {
        let file = IdentityFile {
            incarnation: Incarnation(entropy::random_u128()),
            ..IdentityFile::default()
        };
        NewDirectory::stage(&self.directory.root, self.lock, file, |_| Ok(()))
    }
}

fn copy_all(
    from: &Path,
    to: &Path,
    should_copy: impl Fn(&Path) -> bool,
    copy: impl Fn(&Path, &Path) -> io::Result<()>,
) -> Result<(), OpenError> {
    let copied = || -> io::Result<()> {
        for file in fs::read_dir(from)? {
            let file = file?;
            if should_copy(&file.path()) {
                copy(&file.path(), &to.join(file.file_name()))?;
            }
        }
        sync_directory(to)
    };
    copied().map_err(|error| OpenError::io("copying", from, error))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    permissions::copy_file(from, to)?.sync_all()
}
