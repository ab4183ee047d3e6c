//! Installs a written or received snapshot by renaming its file.

use std::fs;
use std::path::Path;

use crate::disk::directory::sync_directory;
use crate::disk::files::{FilesState, FilesThread};
use crate::disk::metadata_db::encode_snapshot;
use crate::disk::snapshot_dir::file_name;
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::Snapshot;

/// Makes a complete and durable file the newest snapshot.
pub(super) fn install(
    files_state: &mut FilesState,
    thread: &FilesThread,
    from: &Path,
    snapshot: Snapshot,
) -> Result<Snapshot, StoreError> {
    let newest = files_state.shared.newest_snapshot().map(|newest| newest.id.last);
    if newest.is_some_and(|newest| newest > snapshot.id.last) {
        return Err(SnapshotError::Superseded.into());
    }
    let directory = files_state.snapshots.directory.clone();
    let to = directory.join(file_name(snapshot.id.last));
    thread.space.make_room_for_metadata();
    // After a failure from here on, it is unknown which snapshot would survive a crash, so stop the store.
    let installed = fs::rename(from, &to).and_then(|()| sync_directory(&directory));
    installed.map_err(|error| thread.fail_store("installing a snapshot", &directory, error))?;
    let recorded = files_state.sled.write(encode_snapshot(snapshot.id));
    recorded.map_err(|error| thread.fail_store("writing metadata", &files_state.sled.path, error))?;
    let older = files_state.snapshots.newest.replace(to.clone());
    files_state.shared.set_newest_snapshot(Some(snapshot.clone()));
    if let Some(older) = older.filter(|older| *older != to)
        && let Err(error) = fs::remove_file(&older)
    {
        // The file only wastes space until the next opening.
        tracing::warn!(path = %older.display(), %error, "could not remove an old snapshot");
    }
    Ok(snapshot)
}
