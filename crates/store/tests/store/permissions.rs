//! Tests the Unix permissions of a data directory and its files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use quorate_store::{DiskStore, Store};

use crate::support::{append, entries, pos, raw_snapshot, read_all, records, small_chunks, write_snapshot};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

async fn open(root: &Path) -> Arc<dyn Store> {
    Arc::new(DiskStore::open(root, small_chunks()).await.unwrap())
}

#[tokio::test]
async fn a_new_directory_is_closed_to_other_users() {
    let parent = tempfile::tempdir().unwrap();
    let roots = ["writer", "receiver"].map(|name| parent.path().join(name));
    let (sender, target) = (open(&roots[0]).await, open(&roots[1]).await);
    append(&sender, entries(1, 0..3)).await.unwrap();
    write_snapshot(&sender, Some(pos(1, 2)), &records(3))
        .await
        .unwrap();
    let (id, bytes) = raw_snapshot(&sender).await;
    let mut receiver = target.receive_snapshot(id).await.unwrap();
    receiver.write(0, bytes).await.unwrap();
    receiver.finish().await.unwrap();
    sender.close().await;
    target.close().await;

    for root in &roots {
        for directory in ["", "log", "snapshots", "facts.sled"] {
            assert_eq!(mode(&root.join(directory)), 0o700, "{root:?} {directory}");
        }
        let snapshot = fs::read_dir(root.join("snapshots")).unwrap().next().unwrap();
        for file in [root.join("LOCK"), root.join("IDENTITY"), snapshot.unwrap().path()] {
            assert_eq!(mode(&file), 0o600, "{file:?}");
        }
    }
}

#[tokio::test]
async fn an_existing_directory_opens_and_keeps_its_mode() {
    let root = tempfile::tempdir().unwrap();
    let store = open(root.path()).await;
    append(&store, entries(1, 0..3)).await.unwrap();
    store.close().await;
    drop(store);
    for directory in ["", "log", "snapshots", "facts.sled"] {
        fs::set_permissions(root.path().join(directory), Permissions::from_mode(0o755)).unwrap();
    }

    let store = open(root.path()).await;
    assert_eq!(read_all(&store).await.len(), 3);
    assert_eq!(mode(root.path()), 0o755);
    store.close().await;
}
