//! Measures the space that a running store's files take, and the free space beside them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::file_system::{VolumeSize, allocated_bytes};
use super::reserve::Reserve;
use crate::limits::disk_reserve;

/// The files that a restart would read.
pub(super) struct StoredFiles {
    /// Oldest first.
    pub(super) chunks: Vec<PathBuf>,
    pub(super) snapshot_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SnapshotUse {
    /// It is being written or received.
    Unfinished,
    Read,
}

/// The snapshot files that are open. A file counts until it is closed.
#[derive(Default)]
pub(super) struct OpenSnapshots(Mutex<Vec<(SnapshotUse, Weak<File>)>>);

impl OpenSnapshots {
    pub(super) fn add(&self, used: SnapshotUse, file: &Arc<File>) {
        self.0.lock().push((used, Arc::downgrade(file)));
    }

    /// Returns whether any was closed since the last call.
    fn forget_closed(&self) -> bool {
        let mut files = self.0.lock();
        let before = files.len();
        files.retain(|(_, file)| file.strong_count() > 0);
        files.len() < before
    }

    fn metadata(&self, wanted: SnapshotUse) -> Vec<fs::Metadata> {
        let files = self.0.lock().clone();
        let files = files.into_iter().filter(|(used, _)| *used == wanted);
        files
            .filter_map(|(_, file)| file.upgrade()?.metadata().ok())
            .collect()
    }
}

/// One measurement. [`StoreStats`](crate::StoreStats) explains the fields.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) volume: VolumeSize,
    pub(super) reserve: u64,
    pub(super) log: u64,
    pub(super) unfinished_snapshots: Option<u64>,
    pub(super) deleted_snapshots: u64,
}

#[derive(Default)]
pub(super) struct UsageMeter {
    oldest_chunk: Option<PathBuf>,
    /// What the log and the snapshots took at the last measurement.
    held: u64,
}

impl UsageMeter {
    pub(super) fn measure(
        &mut self,
        reserve: &Reserve,
        stored_files: impl Fn() -> StoredFiles,
        open: &OpenSnapshots,
    ) -> Usage {
        let size = || reserve.file_system.size().unwrap_or_default();
        let oldest_chunk = stored_files().chunks.into_iter().next();
        let has_deleted = open.forget_closed() || oldest_chunk != self.oldest_chunk;
        // The sync also writes other programs' data, so it is only for a volume on which that space matters.
        let matters = |size: VolumeSize| size.free < 2 * self.held + 4 * disk_reserve(size.bytes);
        if has_deleted && matters(size()) {
            reserve.file_system.sync();
        }

        let (reserve_bytes, before, stored) = (reserve.bytes(), size(), stored_files());
        let chunks = stored.chunks.iter().filter_map(|path| fs::metadata(path).ok());
        let unfinished = open.metadata(SnapshotUse::Unfinished);
        // Several readers can have the same file open.
        let read = open.metadata(SnapshotUse::Read);
        let deleted = read.iter().filter(|file| file.nlink() == 0);
        let deleted = BTreeMap::from_iter(deleted.map(|file| (file.ino(), allocated_bytes(file))));
        let mut usage = Usage {
            volume: before,
            reserve: reserve_bytes,
            log: chunks.map(|file| allocated_bytes(&file)).sum(),
            unfinished_snapshots: unfinished.iter().map(allocated_bytes).reduce(u64::saturating_add),
            deleted_snapshots: deleted.values().sum(),
        };
        // A file that has grown or gone meanwhile must not look like lost space.
        usage.volume.free = before.free.max(size().free);
        self.oldest_chunk = oldest_chunk;
        self.held = usage.log + stored.snapshot_bytes + usage.deleted_snapshots;
        usage
    }
}
