//! Opens a data directory in two phases. [`check_directory`] reads and checks all files, and fails on damage. Only then
//! does [`open_directory`] remove what a crash has left, and increment the boot count. Each of its steps can be repeated
//! after another crash.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::entropy;
use quorate_types::{Incarnation, Position};

use super::directory::{DirectoryPaths, replace_file};
use super::files::{FilesState, SharedMetadata};
use super::inspect::{LogScan, inspect};
use super::live_copy;
use super::lock::DirectoryLock;
use super::log::DiskLog;
use super::metadata_db::{
    DurableSled, MetadataError, StoredMetadata, encode_metadata, encode_snapshot, set_aside,
};
use super::misplaced;
use super::options::DiskOptions;
use super::own_files::OwnFiles;
use super::permissions::any_user_can_enter;
use super::replacement::{NEXT_DIR, NEXT_TMP_DIR, prepare_directory};
use super::reserve::Reserve;
use super::restore_marker;
use super::salvage::SalvageReport;
use super::snapshot_dir::{SnapshotFiles, SnapshotScan, position_of, scan};
use crate::error::{OpenError, SnapshotError};
use crate::identity::{DIRECTORY_FORMAT, IdentityFile};
use crate::log_view::LogView;
use crate::metadata::{MembershipRecord, StoreMetadata};
use crate::snapshot::SnapshotId;
use crate::store::LogState;

/// An open data directory whose contents are durable.
pub(super) struct OpenedDirectory {
    pub(super) lock: DirectoryLock,
    pub(super) view: LogView,
    pub(super) log: DiskLog,
    pub(super) files_state: FilesState,
    pub(super) reserve: Option<Reserve>,
    /// The durations of a few small synced writes.
    pub(super) probe_times: Vec<Duration>,
}

#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    /// Like `Read`, but also accepts a [`live_copy`].
    ReadCopy,
    Write,
}

enum OpenedMetadata {
    /// The database is open only for [`Access::Write`].
    Opened(Option<DurableSled>, Box<StoredMetadata>),
    Damaged(String),
}

/// The checked contents of a directory, before anything is modified.
pub(super) struct CheckedDirectory {
    /// `None` in a new directory.
    pub(super) identity_file: Option<IdentityFile>,
    pub(super) log: LogScan,
    /// The end of the log that a [`live_copy`] has lost.
    pub(super) lost: Option<SalvageReport>,
    pub(super) snapshots: SnapshotScan,
    pub(super) memberships: Vec<MembershipRecord>,
    /// The error describes the damage.
    sled: Result<Option<DurableSled>, String>,
}

pub(super) fn check_directory(
    directory: &DirectoryPaths,
    options: DiskOptions,
    access: Access,
) -> Result<CheckedDirectory, OpenError> {
    let file = match directory.read_identity() {
        Err(error) if !error.is_damage() => return Err(error),
        read => read,
    };
    let (sled, mut stored) = match open_metadata(directory, access)? {
        OpenedMetadata::Opened(sled, stored) => (Ok(sled), *stored),
        OpenedMetadata::Damaged(why) => (Err(why), StoredMetadata::default()),
    };
    // Opening writes `IDENTITY` again, so a damaged one is no worse than a missing one.
    let has_copy = stored
        .identity
        .as_ref()
        .is_some_and(|copy| copy.identity.is_some());
    let file = file.or_else(|error| if has_copy { Ok(None) } else { Err(error) })?;
    let identity_file = merge_identity_copies(directory, file.as_ref(), stored.identity.take())?;
    let was_opened = identity_file.as_ref().is_some_and(|file| file.boots > 0);
    let (log, lost) = match (inspect(&directory.log, was_opened, options.tail_bytes), access) {
        (Err(error), Access::ReadCopy) => {
            let (log, lost) = live_copy::read(&directory.log, &error).ok_or(error)?;
            (log, Some(lost))
        }
        (inspected, _) => (inspected?, None),
    };
    let snapshots = scan(&directory.snapshots)
        .map_err(|error| OpenError::io("reading the snapshots in", &directory.snapshots, error))?;
    if identity_file.is_none() && (log.view.state() != LogState::default() || !snapshots.is_empty()) {
        return Err(OpenError::IdentityMissing {
            path: directory.root.clone(),
        });
    }
    check_snapshots(directory, log.view.state(), &snapshots, stored.snapshot)?;
    Ok(CheckedDirectory {
        identity_file,
        log,
        lost,
        snapshots,
        memberships: stored.memberships,
        sled,
    })
}

/// Opens the directory and increments its boot count.
pub(super) fn open_directory(root: &Path, options: DiskOptions) -> Result<OpenedDirectory, OpenError> {
    misplaced::fail_if_data_is_in_ancestor_or_child(root)?;
    restore_marker::fail_if_marked(root)?;
    let (directory, lock) = prepare_directory(root)?;
    let reserve = options.has_reserve.then(|| Reserve::open(root)).transpose();
    let reserve = reserve.map_err(|error| OpenError::io("opening", root, error))?;
    let CheckedDirectory {
        identity_file,
        log: LogScan {
            view,
            index,
            unfinished,
            ..
        },
        snapshots,
        memberships,
        sled,
        ..
    } = check_directory(&directory, options, Access::Write)?;

    if any_user_can_enter(root) && any_user_can_enter(&directory.log) {
        tracing::warn!(path = %root.display(), "other users can read the data directory; restrict it with chmod 700");
    }

    // All checks have passed. From here on, the directory is modified.
    if let Some(unfinished) = unfinished {
        if unfinished.bytes > 0 {
            tracing::info!(
                path = %unfinished.path.display(),
                offset = unfinished.offset,
                bytes = unfinished.bytes,
                "truncating a log write that a crash left incomplete"
            );
        }
        let truncated = unfinished.truncate();
        truncated.map_err(|error| OpenError::io("truncating", &unfinished.path, error))?;
    }
    let log = DiskLog::open(&directory.log, index, options.chunk_bytes)?;
    tracing::debug!(bytes = log.bytes(), "opened the log");
    for (path, error) in &snapshots.damaged {
        tracing::warn!(path = %path.display(), %error, "setting a damaged snapshot aside; the log still has the entries needed to rebuild the state");
    }
    let io_error = |error| OpenError::io("cleaning up", &directory.snapshots, error);
    let files = SnapshotFiles::from_scan(directory.snapshots.clone(), &snapshots).map_err(io_error)?;
    let sled = match sled {
        Ok(sled) => sled.expect("it was opened for writing"),
        Err(why) => rebuild_metadata(&directory, &why)?,
    };

    // Persist a new directory's incarnation (its random id) before any peer sees it, so a crash keeps it.
    let fresh = || IdentityFile {
        incarnation: Incarnation(entropy::random_u128()),
        ..IdentityFile::default()
    };
    let IdentityFile {
        incarnation,
        identity,
        boots,
    } = identity_file.unwrap_or_else(fresh);
    let metadata = StoreMetadata {
        incarnation,
        identity,
        boots: boots + 1,
        memberships,
    };
    let newest = snapshots.newest.map(|(snapshot, _)| snapshot);
    save_metadata(&directory, &sled, &metadata)?;
    let own_files = OwnFiles::new(
        &directory,
        IdentityFile::from(&metadata),
        log.shared_chunks(),
        [NEXT_DIR, NEXT_TMP_DIR],
    );
    lock.expect_files(own_files.map_err(|error| OpenError::io("reading", root, error))?);
    if let Some(newest) = &newest {
        let saved = sled.write(encode_snapshot(newest.id));
        saved.map_err(|error| OpenError::io("writing metadata to", &directory.metadata, error))?;
    }
    let shared = Arc::new(SharedMetadata::default());
    shared.set_metadata(metadata.clone());
    shared.set_newest_snapshot(newest);
    let files_state = FilesState {
        sled,
        snapshots: files,
        metadata,
        identity_path: directory.identity,
        shared,
    };
    let probe_times = lock
        .probe_disk()
        .map_err(|error| OpenError::io("writing to", root, error))?;
    if let Some(reserve) = &reserve {
        reserve.create_directory();
        // A running store then adds files only after a shortage, so it does not get in the way of `rm -r`.
        reserve.refill();
    }
    Ok(OpenedDirectory {
        lock,
        view,
        log,
        files_state,
        reserve,
        probe_times,
    })
}

/// The metadata of a directory that may be damaged. The identity comes from either of its copies.
pub(super) fn surviving_metadata(directory: &DirectoryPaths) -> Result<StoredMetadata, OpenError> {
    let file = match directory.read_identity() {
        Err(error) if error.is_damage() => None,
        read => read?,
    };
    let mut stored = match open_metadata(directory, Access::Read)? {
        OpenedMetadata::Opened(_, stored) => *stored,
        OpenedMetadata::Damaged(_) => StoredMetadata::default(),
    };
    stored.identity = merge_identity_copies(directory, file.as_ref(), stored.identity.take())?;
    Ok(stored)
}

fn open_metadata(directory: &DirectoryPaths, access: Access) -> Result<OpenedMetadata, OpenError> {
    let opened = match access {
        Access::Read | Access::ReadCopy => {
            DurableSled::load_copy(&directory.metadata).map(|stored| (stored, None))
        }
        Access::Write => {
            DurableSled::open(&directory.metadata).and_then(|sled| Ok((sled.load()?, Some(sled))))
        }
    };
    match opened {
        Ok((stored, sled)) => Ok(OpenedMetadata::Opened(sled, Box::new(stored))),
        Err(MetadataError::NewerFormat(found)) => Err(OpenError::NewerFormat {
            path: directory.metadata.clone(),
            found,
            supported: DIRECTORY_FORMAT,
        }),
        Err(MetadataError::Io(error)) => Err(OpenError::io("opening", &directory.metadata, error)),
        Err(MetadataError::Damaged(why)) => Ok(OpenedMetadata::Damaged(why)),
    }
}

/// Merges the identity and boot count from `IDENTITY` and from sled. Fails if the identities differ.
fn merge_identity_copies(
    directory: &DirectoryPaths,
    file: Option<&IdentityFile>,
    stored: Option<IdentityFile>,
) -> Result<Option<IdentityFile>, OpenError> {
    let Some(file) = file else {
        if stored.is_some() {
            let path = directory.identity.display();
            tracing::warn!(%path, "the identity file is missing or damaged; rebuilding it from facts.sled");
        }
        return Ok(stored);
    };
    if stored.is_none() && file.boots > 0 {
        let path = directory.metadata.display();
        tracing::warn!(%path, "facts.sled is empty; rebuilding it without the membership history");
    }
    let stored = stored.unwrap_or_default();
    let identity = match (&file.identity, stored.identity) {
        (Some(file), Some(metadata)) if *file != metadata => {
            return Err(OpenError::IdentitiesDisagree {
                path: directory.root.clone(),
                file: Box::new(file.clone()),
                facts: Box::new(metadata), // The identity in facts.sled, the metadata database.
            });
        }
        (Some(file), _) => Some(file.clone()),
        (None, metadata) => metadata,
    };
    let boots = file.boots.max(stored.boots);
    Ok(Some(IdentityFile {
        incarnation: file.incarnation,
        identity,
        boots,
    }))
}

/// Checks that no data was lost with a damaged or missing snapshot. The log must reach back to an intact
/// snapshot or to the beginning, and forward to the last entry that the lost snapshot covered.
pub(super) fn check_snapshots(
    directory: &DirectoryPaths,
    log: LogState,
    scan: &SnapshotScan,
    manifest: Option<SnapshotId>,
) -> Result<(), OpenError> {
    let newest = scan.newest.as_ref().and_then(|(newest, _)| newest.id.last);
    let check_loss = |path: &Path, what: String, covered: Option<Position>| {
        // Compare by index: an uncommitted tail can have a later term and still be shorter.
        let end = log.last.map(|last| last.index);
        let missing_before = log.purged.filter(|purged| newest < Some(*purged));
        let missing_after = covered.filter(|covered| newest < Some(*covered) && end < Some(covered.index));
        match missing_before.max(missing_after) {
            None => Ok(()),
            Some(needs) => {
                let path = path.to_owned();
                Err(OpenError::SnapshotLost { path, what, needs })
            }
        }
    };
    for (path, error) in &scan.damaged {
        if let SnapshotError::NewerFormat { found, supported } = error {
            return Err(OpenError::NewerFormat {
                path: path.clone(),
                found: (*found).into(),
                supported: (*supported).into(),
            });
        }
        check_loss(path, error.to_string(), position_of(path))?;
    }
    let (what, covered) = match manifest {
        Some(id) if newest < id.last => (format!("the snapshot {id} is missing"), id.last),
        _ => ("there is no snapshot".to_owned(), None),
    };
    check_loss(&directory.snapshots, what, covered)
}

fn rebuild_metadata(directory: &DirectoryPaths, why: &str) -> Result<DurableSled, OpenError> {
    let io_error = |error| OpenError::io("rebuilding", &directory.metadata, error);
    let aside = set_aside(&directory.metadata).map_err(io_error)?;
    tracing::warn!(
        path = %aside.display(),
        why,
        "cannot open facts.sled; setting it aside and rebuilding it without the membership history"
    );
    DurableSled::open(&directory.metadata).map_err(|error| match error {
        MetadataError::Io(error) => io_error(error),
        other => io_error(io::Error::other(format!("{other:?}"))),
    })
}

fn save_metadata(
    directory: &DirectoryPaths,
    sled: &DurableSled,
    metadata: &StoreMetadata,
) -> Result<(), OpenError> {
    write_identity(&directory.identity, sled, metadata)
        .map_err(|(path, error)| OpenError::io("writing", path, error))
}

/// Writes the identity file at `path`, and then its copy in sled. An error comes with the path that failed.
pub(super) fn write_identity<'a>(
    path: &'a Path,
    sled: &'a DurableSled,
    metadata: &StoreMetadata,
) -> Result<(), (&'a Path, io::Error)> {
    let file = IdentityFile::from(metadata);
    replace_file(path, file.encode().as_bytes()).map_err(|error| (path, error))?;
    sled.write(encode_metadata(metadata))
        .map_err(|error| (sled.path.as_path(), error))
}
