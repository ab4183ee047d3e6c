//! Inspects a data directory on which no replica is running, and prepares its replacement.
//!
//! A recovery or a fork never changes the old files. It reads them here, copies what a replica would start from into a
//! [`NewDirectory`], and swaps that in.

use std::path::Path;
use std::{fs, io};

use quorate_host::entropy;
use quorate_types::Incarnation;

use super::chunks::{list_chunks, write_log};
use super::directory::{DirectoryPaths, sync_directory};
use super::lock::DirectoryLock;
use super::misplaced;
use super::open::{Access, CheckedDirectory, check_directory, surviving_metadata};
use super::options::DiskOptions;
use super::permissions;
use super::record::Record;
use super::replacement::prepare_for_reading;
use super::salvage::{Salvage, SalvageReport};
use super::staging::NewDirectory;
use crate::error::OpenError;
use crate::identity::{Identity, IdentityFile};
use crate::installation::is_ahead_of_commits;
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
    source: LogSource,
    lost: Option<SalvageReport>,
}

/// Where a copy of the directory gets its log.
#[derive(Debug)]
enum LogSource {
    /// The chunks, up to this offset in the whole log.
    Chunks {
        end: u64,
    },
    /// The snapshot has replaced all entries; see [`crate::installation`].
    Snapshot,
    Salvage(Box<Salvage>),
}

/// The contents of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryContents {
    /// The owning replica. `None` if it has not joined a cluster.
    pub identity: Option<Identity>,
    /// How many times the directory has been opened.
    pub boots: u64,
    /// The state of the log. If the snapshot has replaced the log's entries, the log ends with the snapshot.
    pub log: LogState,
    /// The newest snapshot.
    pub snapshot: Option<Snapshot>,
    /// The membership history, as in [`StoreMetadata::memberships`](crate::StoreMetadata::memberships).
    pub memberships: Vec<MembershipRecord>,
}

impl OfflineDirectory {
    /// Locks the directory, and reads and checks all of it. Blocks. Fails if the directory has no data, is in
    /// use or is damaged. A missing or empty directory is left untouched.
    ///
    /// The directory may be a file-by-file copy of a running replica's. Its log then ends at the first gap.
    pub fn open(root: &Path) -> Result<Self, OpenError> {
        Self::open_with(root, Access::ReadCopy)
    }

    fn open_with(root: &Path, access: Access) -> Result<Self, OpenError> {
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
            lost,
            snapshots,
            memberships,
            ..
        } = check_directory(&directory, DiskOptions::default(), access)?;
        let snapshot = snapshots.newest.map(|(snapshot, _)| snapshot);
        let (mut state, mut source) = (log.view.state(), LogSource::Chunks { end: log.end });
        if let Some(last) = snapshot.as_ref().and_then(|snapshot| snapshot.id.last)
            && is_ahead_of_commits(last, state)
            && !log.holds(last)
        {
            (state.last, state.committed, state.purged) = (Some(last), Some(last), Some(last));
            source = LogSource::Snapshot;
        }
        let identity_file = identity_file.unwrap_or_default();
        let contents = DirectoryContents {
            identity: identity_file.identity,
            boots: identity_file.boots,
            log: state,
            snapshot,
            memberships,
        };
        Ok(Self {
            directory,
            lock,
            contents,
            source,
            lost,
        })
    }

    /// Like [`Self::open`], but the contents of a damaged directory are what can still be read of it. Fails
    /// with the damage if that is nothing.
    pub fn salvage(root: &Path) -> Result<Self, OpenError> {
        let error = match Self::open_with(root, Access::Read) {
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
            lost: Some(salvage.report.clone()),
            source: LogSource::Salvage(Box::new(salvage)),
        })
    }

    /// What could not be read, if the directory is damaged or its log has a gap.
    #[must_use]
    pub fn salvage_report(&self) -> Option<&SalvageReport> {
        self.lost.as_ref()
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
            match &self.source {
                LogSource::Chunks { end } => copy_chunks(&from.log, &to.log, *end)?,
                LogSource::Snapshot => write_log(&to.log, [Record::Checkpoint(self.contents.log)])?,
                LogSource::Salvage(salvage) => salvage.write_log(&to.log)?,
            }
            let is_wanted = |path: &Path| match &self.source {
                LogSource::Salvage(salvage) => salvage
                    .snapshot
                    .as_ref()
                    .is_some_and(|(_, intact)| intact == path),
                _ => path.extension().is_some_and(|extension| extension == "snap"),
            };
            copy_snapshots(&from.snapshots, &to.snapshots, is_wanted)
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

/// Copies the log up to the offset `end`.
fn copy_chunks(from: &Path, to: &Path, end: u64) -> Result<(), OpenError> {
    let chunks = list_chunks(from)?;
    let copied = || -> io::Result<()> {
        for chunk in chunks.iter().filter(|chunk| chunk.start < end) {
            let name = chunk.path.file_name().unwrap_or_default();
            let copy = permissions::copy_file(&chunk.path, &to.join(name))?;
            copy.set_len(chunk.bytes.min(end - chunk.start))?;
            copy.sync_all()?;
        }
        sync_directory(to)
    };
    copied().map_err(|error| OpenError::io("copying", from, error))
}

fn copy_snapshots(from: &Path, to: &Path, is_wanted: impl Fn(&Path) -> bool) -> Result<(), OpenError> {
    let copied = || -> io::Result<()> {
        for file in fs::read_dir(from)? {
            let file = file?;
            let (path, copy) = (file.path(), to.join(file.file_name()));
            // Snapshot files are immutable, so a hard link is as good as a copy.
            if is_wanted(&path) && fs::hard_link(&path, &copy).is_err() {
                permissions::copy_file(&path, &copy)?.sync_all()?;
            }
        }
        sync_directory(to)
    };
    copied().map_err(|error| OpenError::io("copying", from, error))
}
