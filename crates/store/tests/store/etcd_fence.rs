//! Tests the file `member`, which keeps etcd out of a directory in which a replica has written.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use quorate_store::{RepairableStore, Store};

use crate::support::{append, entries, pos, purge, read_all, save_vote, vote, write_snapshot};

const KEPT: &str = "member.before-quorate";

async fn open(root: &Path, replaces_etcd: bool) -> Arc<dyn Store> {
    Arc::new(
        RepairableStore::open_as(root, replaces_etcd, |_| false)
            .await
            .unwrap(),
    )
}

fn write_database(directory: &Path, content: &str) -> File {
    fs::create_dir_all(directory.join("snap")).unwrap();
    fs::write(directory.join("snap/db"), content).unwrap();
    File::open(directory.join("snap/db")).unwrap()
}

fn database(directory: &Path) -> String {
    fs::read_to_string(directory.join("snap/db")).unwrap()
}

/// A directory with entries and no fence, as releases up to 0.7.0 leave it.
async fn unfenced() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let store = open(root.path(), false).await;
    append(&store, entries(1, 0..3)).await.unwrap();
    store.close().await;
    assert!(!root.path().join("member").exists());
    root
}

#[tokio::test]
async fn etcd_can_return_until_the_first_entry_or_snapshot() {
    for gets_snapshot in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let member = root.path().join("member");
        write_database(&member, "etcd's");
        for term in [1, 2] {
            let store = open(root.path(), false).await;
            save_vote(&store, vote(term, false)).await.unwrap();
            store.close().await;
        }
        let store = open(root.path(), false).await;
        assert_eq!(database(&member), "etcd's");
        if gets_snapshot {
            write_snapshot(&store, Some(pos(2, 9)), &[]).await.unwrap();
            purge(&store, pos(2, 9)).await.unwrap();
        } else {
            append(&store, entries(2, 0..1)).await.unwrap();
        }
        assert!(member.is_file());
        assert_eq!(database(&root.path().join(KEPT)), "etcd's");
    }
}

#[tokio::test]
async fn a_directory_with_earlier_writes_is_fenced_when_it_opens() {
    // etcd's files are intact or deleted, or a crash has interrupted the fence before either rename.
    for (etcd_files, has_temporary) in [
        (Some("member"), false),
        (None, false),
        (Some("member"), true),
        (Some(KEPT), true),
    ] {
        let directory = unfenced().await;
        let root = directory.path();
        if let Some(name) = etcd_files {
            write_database(&root.join(name), "etcd's");
        }
        if has_temporary {
            fs::write(root.join("member.tmp"), "").unwrap();
        }
        for _ in 0..2 {
            open(root, etcd_files.is_none()).await.close().await;
            assert!(root.join("member").is_file(), "{etcd_files:?}");
            assert!(!root.join("member.tmp").exists() && !root.join(format!("{KEPT}.2")).exists());
            assert!(etcd_files.is_none() || database(&root.join(KEPT)) == "etcd's");
        }
    }
}

#[tokio::test]
async fn files_that_were_moved_aside_earlier_are_kept() {
    let directory = unfenced().await;
    let root = directory.path();
    write_database(&root.join(KEPT), "first");
    write_database(&root.join("member"), "second");
    open(root, false).await.close().await;
    assert_eq!(database(&root.join(KEPT)), "first");
    assert_eq!(database(&root.join(format!("{KEPT}.2"))), "second");
}

#[tokio::test]
async fn a_running_etcd_keeps_its_files_and_prevents_only_a_first_write() {
    for (root, has_written) in [(tempfile::tempdir().unwrap(), false), (unfenced().await, true)] {
        let member = root.path().join("member");
        let etcd = write_database(&member, "etcd's");
        etcd.lock().unwrap();
        let store = open(root.path(), true).await;
        match append(&store, entries(1, 3..4)).await {
            Ok(()) => assert!(has_written),
            Err(error) => assert!(!has_written && format!("{error:?}").contains("stop etcd first")),
        }
        store.close().await;
        assert_eq!(database(&member), "etcd's");
        let stored = read_all(&open(root.path(), true).await).await;
        assert_eq!(stored.len(), if has_written { 4 } else { 0 });
    }
}
