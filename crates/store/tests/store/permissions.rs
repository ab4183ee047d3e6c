//! Tests the Unix permissions of a data directory and its files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use quorate_store::{DiskStore, Store};

use crate::support::{append, at, entries, raw_snapshot, read_all, records, small_chunks, write_snapshot};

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
    let (writer, receiver) = (open(&roots[0]).await, open(&roots[1]).await);
    append(&writer, entries(1, 0..3)).await.unwrap();
    write_snapshot(&writer, Some(at(1, 2)), &records(3))
        .await
        .unwrap();
    let (id, bytes) = raw_snapshot(&writer).await;
    let mut inbox = receiver.receive_snapshot(id).await.unwrap();
    inbox.write(0, bytes).await.unwrap();
    inbox.finish().await.unwrap();
    writer.close().await;
    receiver.close().await;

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
