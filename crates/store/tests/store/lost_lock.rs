//! A running store whose `LOCK` file is deleted.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::{DiskOptions, DiskStore, OpenError, Store};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::damage::{files, open, populated_dir};
use crate::support::{append, entries, pos};

/// Twice the time after which a store locks its directory again.
const BLOCKED_FOR: Duration = Duration::from_secs(2);

async fn store_without_lock() -> (TempDir, Arc<dyn Store>) {
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    fs::remove_file(dir.path().join("LOCK")).unwrap();
    (dir, store)
}

async fn assert_blocks(store: &Arc<dyn Store>, index: u64, what: &str) {
    let written = timeout(BLOCKED_FOR, append(store, entries(1, index..index + 1))).await;
    assert!(written.is_err(), "{what}: {written:?}");
    store.close().await;
}

#[tokio::test]
async fn the_store_locks_its_directory_again_each_time() {
    let (dir, store) = store_without_lock().await;
    append(&store, entries(1, 40..41)).await.unwrap();
    fs::remove_file(dir.path().join("LOCK")).unwrap();
    append(&store, entries(1, 41..42)).await.unwrap();
    assert!(!store.scrub().unwrap().is_displaced());
    let own = Some(std::process::id());
    let second = DiskStore::open(dir.path(), DiskOptions::default()).await;
    assert!(matches!(second, Err(OpenError::Locked { pid, .. }) if pid == own));
    store.close().await;
    assert_eq!(open(dir.path()).await.unwrap().log_state().last, Some(pos(1, 41)));
}

#[tokio::test]
async fn the_store_stays_blocked_if_anything_else_has_changed() {
    fn last_chunk(dir: &Path) -> std::path::PathBuf {
        files(&dir.join("log"), ".wal").pop().unwrap()
    }
    type Change = fn(&Path);
    let cases: [(&str, Change); 6] = [
        ("no identity", |dir| {
            fs::remove_file(dir.join("IDENTITY")).unwrap()
        }),
        ("no snapshots", |dir| {
            fs::remove_dir_all(dir.join("snapshots")).unwrap()
        }),
        ("a deleted chunk", |dir| fs::remove_file(last_chunk(dir)).unwrap()),
        ("a shortened chunk", |dir| fs::write(last_chunk(dir), "").unwrap()),
        ("a chunk replaced by its copy", |dir| {
            fs::copy(last_chunk(dir), dir.join("copy")).unwrap();
            fs::rename(dir.join("copy"), last_chunk(dir)).unwrap();
        }),
        ("a restore in progress", |dir| {
            fs::create_dir(dir.join("next.tmp")).unwrap()
        }),
    ];
    JoinSet::from_iter(cases.map(|(what, change)| async move {
        let (dir, store) = store_without_lock().await;
        change(dir.path());
        assert_blocks(&store, 40, what).await;
        assert!(!dir.path().join("LOCK").exists(), "{what}");
    }))
    .join_all()
    .await;
}

#[tokio::test]
async fn a_second_store_cannot_open_the_directory_while_the_lock_file_is_missing() {
    let (dir, store) = store_without_lock().await;
    let second = DiskStore::open(dir.path(), DiskOptions::default()).await;
    assert!(matches!(second, Err(OpenError::Locked { .. })));
    append(&store, entries(1, 40..41)).await.unwrap();
}

#[tokio::test]
async fn the_store_stays_blocked_after_another_one_has_opened_the_directory() {
    let (dir, store) = store_without_lock().await;
    // An older release creates the file without a further check.
    fs::write(dir.path().join("LOCK"), "").unwrap();
    open(dir.path()).await.unwrap().close().await;
    fs::remove_file(dir.path().join("LOCK")).unwrap();
    assert_blocks(&store, 40, "opened and closed").await;
}

#[tokio::test]
async fn the_store_stays_blocked_after_it_has_seen_the_lock_of_another_process() {
    let (dir, store) = store_without_lock().await;
    let lock = dir.path().join("LOCK");
    fs::write(&lock, "1").unwrap();
    let delete_again = async {
        while !store.scrub().unwrap().is_displaced() {
            sleep(Duration::from_millis(1)).await;
        }
        fs::remove_file(&lock).unwrap();
    };
    tokio::join!(assert_blocks(&store, 40, "another lock"), delete_again);
}

#[tokio::test]
async fn a_slow_removal_of_all_files_stops_the_store_again() {
    let (dir, store) = store_without_lock().await;
    append(&store, entries(1, 40..41)).await.unwrap();
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    assert_blocks(&store, 41, "no log").await;
}
