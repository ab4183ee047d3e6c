//! Tests damaged, missing and mixed-up files. The store must either recover or fail with a clear error, and
//! must never use damaged data or make the damage worse.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::behaviour::identity;
use crate::support::{
    append, entries, entry_of, pos, purge, read_all, read_snapshot, records, save_vote, small_chunks, vote,
    write_snapshot,
};
use quorate_store::{DiskStore, Store, StoreError};

pub(crate) async fn open(dir: &Path) -> Result<Arc<dyn Store>, String> {
    match DiskStore::open(dir, small_chunks()).await {
        Ok(store) => Ok(Arc::new(store)),
        Err(error) => Err(error.to_string()),
    }
}

/// A directory with an identity, a snapshot at 9 and a log of 40 entries, purged up to `purged`.
pub(crate) async fn populated_dir(purged: Option<u64>) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await.unwrap();
    store.save_identity(identity(&*store, 1)).await.unwrap();
    save_vote(&store, vote(1, true)).await.unwrap();
    append(&store, (0..40).map(|index| entry_of(1, index, 300)).collect())
        .await
        .unwrap();
    write_snapshot(&store, Some(pos(1, 9)), &records(50))
        .await
        .unwrap();
    if let Some(purged) = purged {
        purge(&store, pos(1, purged)).await.unwrap();
    }
    store.close().await;
    dir
}

/// The contents of all files, except those that opening may modify: the lock and the database `facts.sled`.
pub(crate) fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|file| file.unwrap().path()));
        } else if !path.ends_with("LOCK") && !path.to_string_lossy().contains("facts.sled") {
            all.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    all
}

pub(crate) fn flip(path: &Path, offset: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 4], offset).unwrap();
}

/// Asserts that opening fails with a one-line error that contains all of `want`, and modifies nothing.
async fn assert_open_fails(dir: &Path, want: &[&str]) {
    let before = content(dir);
    let message = open(dir).await.map(drop).unwrap_err();
    for part in want {
        assert!(message.contains(part), "{part:?} is not in {message:?}");
    }
    assert!(!message.contains('\n'), "{message}");
    assert!(content(dir) == before, "a file was changed: {message}");
}

pub(crate) fn files(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<PathBuf> = files
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect();
    files.sort();
    files
}

#[tokio::test]
async fn a_damaged_log_is_rejected() {
    let dir = populated_dir(None).await;
    let chunks = files(&dir.path().join("log"), ".wal");
    assert!(chunks.len() >= 3, "{chunks:?}");
    for chunk in [&chunks[0], &chunks[1], chunks.last().unwrap()] {
        for offset in [2, 70, 400] {
            flip(chunk, offset);
            let name = chunk.to_string_lossy();
            assert_open_fails(dir.path(), &["the log is damaged in", &name]).await;
            flip(chunk, offset);
        }
    }
    assert_eq!(read_all(&open(dir.path()).await.unwrap()).await.len(), 40);
}

#[tokio::test]
async fn torn_write_is_truncated_and_the_log_continues() {
    let dir = populated_dir(None).await;
    let last = files(&dir.path().join("log"), ".wal").pop().unwrap();
    let file = fs::OpenOptions::new().write(true).open(&last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 5).unwrap();
    let store = open(dir.path()).await.unwrap();
    assert_eq!(read_all(&store).await.len(), 39);
    append(&store, entries(2, 39..45)).await.unwrap();
    store.close().await;
    let store = open(dir.path()).await.unwrap();
    assert_eq!(read_all(&store).await[39..], entries(2, 39..45));
    assert_eq!(store.log_state().vote, Some(vote(1, true)));
}

#[tokio::test]
async fn a_log_chunk_whose_creation_was_interrupted_is_created_again() {
    // The last chunk has only a part of the record that starts each chunk. An empty chunk may follow it.
    for (kept, zeros, successor) in [(0, 0, false), (0, 0, true), (30, 0, true), (0, 600, false)] {
        let dir = populated_dir(None).await;
        let log = dir.path().join("log");
        let last = files(&log, ".wal").pop().unwrap();
        let file = fs::OpenOptions::new().write(true).open(last).unwrap();
        file.set_len(kept).unwrap();
        file.set_len(kept + zeros).unwrap();
        if successor {
            fs::write(log.join("r-00_000_000_000_000_017_000.wal"), b"").unwrap();
        }
        let store = open(dir.path()).await.unwrap();
        let mut want = read_all(&store).await;
        assert_eq!(want.len(), 36, "the closed chunks are whole");
        let more: Vec<_> = (36..80).map(|index| entry_of(2, index, 300)).collect();
        append(&store, more.clone()).await.unwrap();
        store.close().await;
        want.extend(more);
        assert_eq!(read_all(&open(dir.path()).await.unwrap()).await, want);
    }
}

#[tokio::test]
async fn interrupted_removal_of_purged_chunks_is_completed() {
    let dir = populated_dir(None).await;
    let log = dir.path().join("log");
    let before = content(&log);
    let store = open(dir.path()).await.unwrap();
    write_snapshot(&store, Some(pos(1, 30)), &records(5))
        .await
        .unwrap();
    purge(&store, pos(1, 30)).await.unwrap();
    store.close().await;
    let after = content(&log);
    let removed: Vec<_> = before.iter().filter(|(path, _)| !path.exists()).collect();
    assert_eq!(removed.len(), 2);
    for leftover_chunks in [&removed[..], &removed[1..]] {
        for (path, bytes) in leftover_chunks {
            fs::write(path, bytes).unwrap();
        }
        let store = open(dir.path()).await.unwrap();
        assert_eq!(read_all(&store).await.len(), 9);
        store.close().await;
        assert!(content(&log) == after);
    }
}

#[tokio::test]
async fn entry_damaged_while_the_store_runs_fails_only_its_read() {
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    let first = &files(&dir.path().join("log"), ".wal")[0];
    flip(first, 300);
    let error = store.read(0, 40, usize::MAX).await.unwrap_err();
    assert!(matches!(error, StoreError::Fault(_)));
    assert!(error.to_string().contains("cannot be read near index"), "{error}");
    append(&store, entries(1, 40..41)).await.unwrap();
    assert!(store.fault().borrow().is_none());
}

#[tokio::test]
async fn a_damaged_snapshot_is_rejected_when_the_log_needs_it() {
    let dir = populated_dir(Some(9)).await;
    let snapshot = files(&dir.path().join("snapshots"), ".snap").pop().unwrap();
    let bytes = fs::metadata(&snapshot).unwrap().len();
    for offset in [0, 8, 40, bytes / 2, bytes - 1] {
        flip(&snapshot, offset);
        assert_open_fails(
            dir.path(),
            &[
                "1-1-9.snap: the snapshot is damaged",
                "does not hold all entries up to 1-1-9",
            ],
        )
        .await;
        flip(&snapshot, offset);
    }
    fs::rename(&snapshot, dir.path().join("aside")).unwrap();
    assert_open_fails(
        dir.path(),
        &[
            "the snapshot 1-1-9-",
            "is missing, and the log does not hold all entries up to 1-1-9",
        ],
    )
    .await;
    fs::rename(dir.path().join("aside"), &snapshot).unwrap();
    let store = open(dir.path()).await.unwrap();
    assert_eq!(read_snapshot(&store).await.unwrap().1, records(50));
}

#[tokio::test]
async fn damaged_snapshot_is_set_aside_when_the_log_covers_it() {
    let dir = populated_dir(None).await;
    let snapshots = dir.path().join("snapshots");
    flip(&files(&snapshots, ".snap")[0], 100);
    let store = open(dir.path()).await.unwrap();
    assert_eq!(store.snapshot(), None);
    assert_eq!(read_all(&store).await.len(), 40);
    assert_eq!(files(&snapshots, ".damaged").len(), 1);
    write_snapshot(&store, Some(pos(1, 20)), &records(5))
        .await
        .unwrap();
    store.close().await;
    assert_eq!(
        open(dir.path()).await.unwrap().snapshot().unwrap().id.last,
        Some(pos(1, 20))
    );
}

#[tokio::test]
async fn a_damaged_snapshot_is_rejected_when_the_log_ends_before_it() {
    // A leader's snapshot was installed, and the power failed before the log was purged.
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    write_snapshot(&store, Some(pos(1, 90)), &records(5))
        .await
        .unwrap();
    store.close().await;
    let snapshot = files(&dir.path().join("snapshots"), "1-1-90.snap").pop().unwrap();
    flip(&snapshot, 50);
    assert_open_fails(
        dir.path(),
        &["1-1-90.snap: the snapshot is damaged", "all entries up to 1-1-90"],
    )
    .await;
    fs::remove_file(&snapshot).unwrap();
    assert_open_fails(
        dir.path(),
        &["the snapshot 1-1-90-", "is missing", "all entries up to 1-1-90"],
    )
    .await;
}

#[tokio::test]
async fn snapshot_damaged_while_the_store_runs_stops_it() {
    let dir = populated_dir(Some(9)).await;
    let store = open(dir.path()).await.unwrap();
    let mut reader = store.open_snapshot().await.unwrap().unwrap();
    flip(&files(&dir.path().join("snapshots"), ".snap")[0], 200);
    let error = reader.next().await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("1-1-9.snap: the snapshot is damaged at byte"),
        "{error}"
    );
    assert!(
        reader.next().await.is_err(),
        "an error is never mistaken for the end"
    );
    assert!(store.fault().borrow().is_some());
}

#[tokio::test]
async fn snapshot_files_left_by_a_crash_are_removed() {
    let dir = populated_dir(None).await;
    let snapshots = dir.path().join("snapshots");
    let newest = &files(&snapshots, ".snap")[0];
    fs::write(snapshots.join("7.tmp"), b"half").unwrap();
    // Simulate a crash between renaming the newer snapshot and removing the older one.
    let older = {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path()).await.unwrap();
        write_snapshot(&store, Some(pos(1, 4)), &records(2))
            .await
            .unwrap();
        store.close().await;
        fs::read(&files(&dir.path().join("snapshots"), ".snap")[0]).unwrap()
    };
    fs::write(snapshots.join("1-1-4.snap"), older).unwrap();
    let store = open(dir.path()).await.unwrap();
    assert_eq!(store.snapshot().unwrap().id.last, Some(pos(1, 9)));
    assert_eq!(&files(&snapshots, ""), std::slice::from_ref(newest));
}

#[tokio::test]
async fn a_damaged_identity_is_rejected_unless_it_has_a_copy() {
    let dir = populated_dir(None).await;
    let path = dir.path().join("IDENTITY");
    let text = fs::read(&path).unwrap();
    let (copy, aside) = (dir.path().join("facts.sled"), dir.path().join("aside"));
    fs::rename(&copy, &aside).unwrap();
    for offset in 0..text.len() as u64 {
        flip(&path, offset);
        assert_open_fails(dir.path(), &["IDENTITY is damaged"]).await;
        flip(&path, offset);
    }
    for cut in [0, 1, text.len() / 2, text.len() - 1] {
        fs::write(&path, &text[..cut]).unwrap();
        assert_open_fails(dir.path(), &["IDENTITY is damaged"]).await;
    }
    fs::remove_dir_all(&copy).unwrap();
    fs::rename(&aside, &copy).unwrap();
    open(dir.path()).await.unwrap().close().await;
    fs::remove_file(&path).unwrap();
    let store = open(dir.path()).await.unwrap();
    let recovered_metadata = store.facts();
    assert_eq!(
        (recovered_metadata.identity, recovered_metadata.boots),
        (Some(identity(&*store, 1)), 3)
    );
    assert!(path.exists());
}

#[tokio::test]
async fn directories_that_were_mixed_up_are_rejected() {
    let (target, other) = (populated_dir(None).await, tempfile::tempdir().unwrap());
    let store = open(other.path()).await.unwrap();
    store.save_identity(identity(&*store, 2)).await.unwrap();
    store.close().await;
    fs::copy(other.path().join("IDENTITY"), target.path().join("IDENTITY")).unwrap();
    assert_open_fails(
        target.path(),
        &["mixes two data directories", "(node 2 of", "(node 1 of"],
    )
    .await;
}

#[tokio::test]
async fn a_damaged_metadata_database_is_rebuilt_from_the_other_files() {
    let dir = populated_dir(Some(9)).await;
    let metadata = dir.path().join("facts.sled");
    fs::write(metadata.join("conf"), b"not a configuration").unwrap();
    fs::write(metadata.join("db"), vec![9; 100_000]).unwrap();
    let store = open(dir.path()).await.unwrap();
    let recovered_metadata = store.facts();
    assert_eq!(
        (recovered_metadata.identity, recovered_metadata.boots),
        (Some(identity(&*store, 1)), 2)
    );
    assert_eq!(store.snapshot().unwrap().id.last, Some(pos(1, 9)));
    store.close().await;
    assert!(dir.path().join("facts.sled.damaged-1").exists());
    fs::remove_dir_all(&metadata).unwrap();
    let store = open(dir.path()).await.unwrap();
    let recovered_metadata = store.facts();
    assert_eq!(
        (recovered_metadata.identity, recovered_metadata.boots),
        (Some(identity(&*store, 1)), 3)
    );
}

#[tokio::test]
async fn data_without_any_identity_is_rejected() {
    let dir = populated_dir(None).await;
    fs::remove_file(dir.path().join("IDENTITY")).unwrap();
    fs::remove_dir_all(dir.path().join("facts.sled")).unwrap();
    assert_open_fails(
        dir.path(),
        &["neither IDENTITY nor facts.sled identifies its replica"],
    )
    .await;
}

#[tokio::test]
async fn newer_formats_are_distinguished_from_damage() {
    let dir = populated_dir(Some(9)).await;
    let path = dir.path().join("IDENTITY");
    let text = fs::read_to_string(&path).unwrap();
    let newer = text.replace("format 1", "format 2");
    let body = &newer[..newer.rfind("crc32").unwrap()];
    let crc = crc32fast::hash(body.as_bytes());
    fs::write(&path, format!("{body}crc32 {crc:08x}\n")).unwrap();
    assert_open_fails(
        dir.path(),
        &["IDENTITY has format 2, but this version reads up to 1; start the newer version"],
    )
    .await;
    fs::write(&path, text).unwrap();

    let snapshot = files(&dir.path().join("snapshots"), ".snap").pop().unwrap();
    let mut bytes = fs::read(&snapshot).unwrap();
    bytes[9] = 2;
    let crc = crc32fast::hash(&bytes[..16]);
    bytes[16..20].copy_from_slice(&crc.to_be_bytes());
    fs::write(&snapshot, bytes).unwrap();
    assert_open_fails(dir.path(), &["1-1-9.snap has format 2"]).await;
}

#[tokio::test]
async fn open_recovers_from_a_crash_during_initialization() {
    // Everything up to the first log file was created, but nothing was flushed.
    let dir = tempfile::tempdir().unwrap();
    for (name, chunk) in [
        ("empty", &b""[..]),
        ("zeros", &[0; 18]),
        ("torn", &[0, 0, 0, 5, 1]),
    ] {
        let dir = dir.path().join(name);
        fs::create_dir_all(dir.join("log")).unwrap();
        fs::write(dir.join("log/r-00_000_000_000_000_000_000.wal"), chunk).unwrap();
        let store = open(&dir)
            .await
            .unwrap_or_else(|message| panic!("{name}: {message}"));
        append(&store, entries(1, 0..3)).await.unwrap();
        store.close().await;
        assert_eq!(
            read_all(&open(&dir).await.unwrap()).await,
            entries(1, 0..3),
            "{name}"
        );
    }
}

#[tokio::test]
async fn two_stores_never_share_a_directory() {
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    let message = open(dir.path()).await.map(drop).unwrap_err();
    let want = format!("is in use by process {}", std::process::id());
    assert!(message.contains(&want), "{message}");
    append(&store, entries(1, 40..41)).await.unwrap();
    drop(store);
    assert!(
        open(dir.path()).await.is_ok(),
        "dropping the store also unlocks the directory"
    );
}
