//! Detects a misconfigured data directory: it is empty, but an ancestor or a direct child holds replica data,
//! as after a restore into the root of a volume. Starting empty would look like the loss of all data.
//!
//! Sibling directories are ignored, because other replicas and deliberately moved data are kept there.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::directory::DirectoryPaths;
use super::replacement::{NEXT_DIR, NEXT_TMP_DIR, REPLACED_PREFIX};
use crate::error::OpenError;

/// Fails if `root` holds no replica data and a directory above or directly below it does. Changes nothing.
pub(super) fn fail_if_data_is_in_ancestor_or_child(root: &Path) -> Result<(), OpenError> {
    // `next.tmp`, where new contents are staged, is always inside a data directory.
    if holds_data(root) || root.ends_with(NEXT_TMP_DIR) {
        return Ok(());
    }
    let Some(found) = data_directory_around(root) else {
        return Ok(());
    };
    let (root_path, found) = (root.display(), found.display());
    let advice = format!(
        "it holds no replica data, but {found} does; use {found} as the data directory, or move its IDENTITY, \
         facts.sled, log and snapshots into {root_path}. To start empty, move them elsewhere"
    );
    Err(OpenError::Io {
        doing: "opening",
        path: root.to_owned(),
        cause: io::Error::new(io::ErrorKind::InvalidData, advice),
    })
}

/// Returns a replica's data directory that contains `root`, or is directly inside it.
#[must_use]
pub fn data_directory_around(root: &Path) -> Option<PathBuf> {
    // A directory that cannot be listed is reported when it is opened.
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let below = entries.filter_map(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        // Skip the store's own subdirectories for staged and replaced contents.
        let is_own = name == NEXT_DIR || name == NEXT_TMP_DIR || name.starts_with(REPLACED_PREFIX);
        (!is_own).then(|| entry.path())
    });
    let resolved = resolve(root)?;
    let above = resolved.ancestors().skip(1).map(Path::to_owned);
    above.chain(below).find(|other| holds_data(other))
}

/// The absolute path without links or `..`, as far as it exists.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|existing| {
        let rest = path.strip_prefix(existing).ok()?;
        Some(existing.canonicalize().ok()?.join(rest))
    })
}

/// Whether `root` belongs to a cluster, or a restore into it was interrupted.
pub(super) fn holds_data(root: &Path) -> bool {
    let has_cluster = |root: &Path| {
        let directory = DirectoryPaths::new(root);
        match directory.read_identity() {
            Ok(Some(file)) => file.identity.is_some(),
            // IDENTITY may be lost, or belong to another program such as RocksDB, so look for sled.
            Ok(None) | Err(_) => directory.metadata.exists(),
        }
    };
    has_cluster(root) || has_cluster(&root.join(NEXT_DIR)) || has_cluster(&root.join(NEXT_TMP_DIR))
}

#[cfg(test)]
mod tests {
    use quorate_types::{ClusterId, Incarnation, MemberName, NodeId};

    use super::*;
    use crate::disk::{DiskOptions, DiskStore, NewDirectory, OfflineDirectory};
    use crate::{Identity, Store};

    fn restore(root: &Path) {
        let identity = Identity {
            cluster: ClusterId(1),
            node: NodeId(1),
            incarnation: Incarnation(2),
            name: MemberName::new("a").unwrap(),
        };
        NewDirectory::begin(root, &identity).unwrap().finish().unwrap();
    }

    /// Whether the directory opens with an identity.
    async fn open(root: &Path) -> Result<bool, String> {
        let opened = DiskStore::open(root, DiskOptions::default()).await;
        let store = opened.map_err(|error| format!("{error:?}"))?;
        let has_identity = store.facts().identity.is_some();
        store.close().await;
        Ok(has_identity)
    }

    #[tokio::test]
    async fn a_replica_does_not_start_empty_above_or_below_a_data_directory() {
        for (data, configured) in [
            ("v", "v/data"),
            ("v/data", "v"),
            ("v", "v/a/b"),
            ("v/data", "v/data/.."),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let (data, configured) = (dir.path().join(data), dir.path().join(configured));
            restore(&data);
            let error = open(&configured).await.unwrap_err();
            assert!(error.contains("holds no replica data, but"), "{error}");
            let error = OfflineDirectory::open(&configured).unwrap_err();
            assert!(
                format!("{error:?}").contains("holds no replica data, but"),
                "{error:?}"
            );
            assert!(!configured.join("LOCK").exists(), "nothing was created");
            assert_eq!(open(&data).await, Ok(true));
        }
    }

    #[tokio::test]
    async fn a_directory_that_was_opened_and_never_joined_is_still_empty() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(open(dir.path()).await, Ok(false));
        assert_eq!(open(&dir.path().join("other")).await, Ok(false));
        restore(&dir.path().join("data"));
        assert!(open(dir.path()).await.is_err());
    }

    #[tokio::test]
    async fn data_in_siblings_or_replaced_contents_does_not_prevent_opening() {
        for (data, configured) in [
            ("v/data.old", "v/data"),
            ("v/replaced/1", "v/data"),
            ("v/before-1", "v"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            restore(&dir.path().join(data));
            fs::write(dir.path().join("IDENTITY"), "foreign file").unwrap();
            assert_eq!(open(&dir.path().join(configured)).await, Ok(false), "{data}");
        }
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("data");
        restore(dir.path());
        restore(&inner);
        assert_eq!((open(dir.path()).await, open(&inner).await), (Ok(true), Ok(true)));
    }
}
