//! Marks a data directory from the start of a restore until its success. A replica that started there would be
//! empty, and its clients would take that for the restored data.

use std::fs;
use std::path::Path;

use super::directory::{make_directory, sync_directory};
use super::etcd_data::DATABASE;
use super::misplaced::holds_data;
use super::permissions;
use crate::error::OpenError;

pub(super) const RESTORE_MARKER: &str = "UNFINISHED_RESTORE";

/// Keeps replicas from starting on `root` until a restore into it has succeeded. A directory with the data of a
/// replica or of etcd stays as it is, because no replica starts empty there.
pub fn mark_unfinished_restore(root: &Path) -> Result<(), OpenError> {
    if holds_data(root) || root.join(DATABASE).exists() {
        return Ok(());
    }
    make_directory(root)?;
    let created = permissions::create_file(&root.join(RESTORE_MARKER)).and_then(|_| sync_directory(root));
    created.map_err(|error| OpenError::io("writing to", root, error))
}

pub(super) fn fail_if_marked(root: &Path) -> Result<(), OpenError> {
    match root.join(RESTORE_MARKER).exists() && !holds_data(root) {
        true => Err(OpenError::HalfRestored {
            path: root.to_owned(),
        }),
        false => Ok(()),
    }
}

/// A marker that stays does no harm, because it counts only in a directory without data.
pub(super) fn remove(root: &Path) {
    let _ = fs::remove_file(root.join(RESTORE_MARKER));
}
