//! Tests torn writes, the background check, salvage and copies of a running store on real files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_store::{Entry, Findings, OfflineDirectory, Repair, RepairableStore, Store};
use quorate_types::Term;

use crate::behaviour::identity;
use crate::damage::{content, files, flip, open, populated_dir};
use crate::support::{
    append, entries, entry, entry_of, pos, purge, read_all, records, save_vote, truncate, vote,
    write_snapshot,
};

async fn repairable(dir: &Path) -> RepairableStore {
    RepairableStore::open(dir, |_| true).await.unwrap()
}

/// Three writes of one entry each, which commit the entry before. Returns the chunk, and where the last begins.
async fn three_writes(dir: &Path) -> (PathBuf, usize) {
    let store: Arc<dyn Store> = Arc::new(repairable(dir).await);
    store.save_identity(identity(&*store, 1)).await.unwrap();
    save_vote(&store, vote(1, true)).await.unwrap();
    let (chunk, mut start) = (files(&dir.join("log"), ".wal").remove(0), 0);
    for index in 0..3 {
        start = store.stats().log_bytes as usize;
        store.save_committed(store.log_state().last);
        append(
            &store,
            vec![Entry {
                payload: vec![7; 1_700].into(),
                ..entry(1, index)
            }],
        )
        .await
        .unwrap();
    }
    store.close().await;
    (chunk, start)
}

#[tokio::test]
async fn any_lost_sectors_of_the_last_write_are_dropped_and_the_vote_rises() {
    let dir = tempfile::tempdir().unwrap();
    let (chunk, start) = three_writes(dir.path()).await;
    let intact = fs::read(&chunk).unwrap();
    // The last sector is kept; otherwise the write is merely unfinished.
    let sectors = (intact.len() - 1) / 512 - start / 512;
    for lost in 1..1_u32 << sectors {
        let mut torn = intact.clone();
        for (at, byte) in torn.iter_mut().enumerate().skip(start) {
            *byte *= u8::from(lost >> (at / 512 - start / 512) & 1 == 0);
        }
        fs::write(&chunk, &torn).unwrap();
        let before = content(dir.path());
        let store = repairable(dir.path()).await;
        let found = store.damage().unwrap().torn.unwrap();
        assert_eq!(
            (found.last, found.is_committed),
            (Some(pos(1, 1)), false),
            "{lost:b}"
        );
        assert!(content(dir.path()) == before);
        assert!(
            open(dir.path())
                .await
                .is_err_and(|error| error.contains("is in use"))
        );
        store.drop_torn_write(Term(99)).await.unwrap();
        let log = store.log_state();
        assert_eq!((log.last, log.vote.unwrap().term), (Some(pos(1, 1)), Term(99)));
        assert_eq!(fs::read(dir.path().join("torn-write-99")).unwrap(), torn[start..]);
        store.close().await;
    }
}

#[tokio::test]
async fn a_flipped_bit_or_a_lost_sector_of_an_earlier_write_is_not_a_torn_write() {
    let dir = tempfile::tempdir().unwrap();
    let (chunk, start) = three_writes(dir.path()).await;
    let intact = fs::read(&chunk).unwrap();
    let changes: [fn(&mut [u8], usize); 3] = [
        |bytes, last_write| bytes[last_write + 900] ^= 1,
        |bytes, _| bytes[512..1_024].fill(0),
        // An unfinished last write must not hide earlier damage.
        |bytes, last_write| {
            bytes[900] ^= 1;
            bytes[last_write..].fill(0);
        },
    ];
    for change in changes {
        let mut bytes = intact.clone();
        change(&mut bytes, start);
        fs::write(&chunk, bytes).unwrap();
        assert_eq!(repairable(dir.path()).await.damage().unwrap().torn, None);
    }
}

#[tokio::test]
async fn the_check_finds_damage_in_any_file_and_a_snapshot_and_a_purge_remove_it() {
    let changes: [fn(&Path); 3] = [
        |path| flip(path, 200),
        |path| fs::write(path, b"").unwrap(),
        |path| fs::remove_file(path).unwrap(),
    ];
    for (change, number) in changes
        .into_iter()
        .flat_map(|change| [0, 1, 2].map(|number| (change, number)))
    {
        let dir = populated_dir(Some(9)).await;
        let store = open(dir.path()).await.unwrap();
        let scrub = store.scrub().unwrap();
        assert_eq!(scrub.check().await, Findings::default());
        let (chunks, snapshots) = (
            files(&dir.path().join("log"), ".wal"),
            files(&dir.path().join("snapshots"), ".snap"),
        );
        let path = [&chunks[0], chunks.last().unwrap(), &snapshots[0]][number];
        change(path);
        let Findings { log, snapshot } = scrub.check().await;
        assert!(log.xor(snapshot).unwrap().contains(path.to_str().unwrap()));
        drop(
            store
                .open_snapshot()
                .await
                .unwrap()
                .unwrap()
                .read_range(0, 99)
                .await,
        );

        scrub.begin_chunk().await;
        append(&store, entries(1, 40..41)).await.unwrap();
        write_snapshot(&store, Some(pos(1, 39)), &records(5))
            .await
            .unwrap();
        purge(&store, pos(1, 39)).await.unwrap();
        assert_eq!(scrub.check().await, Findings::default());
        store.close().await;
        let store = open(dir.path()).await.unwrap();
        assert_eq!(store.log_state().vote, Some(vote(1, true)));
        assert_eq!(read_all(&store).await, entries(1, 40..41));
    }
}

#[tokio::test]
async fn salvage_keeps_the_entries_from_the_snapshot_to_the_first_gap() {
    // The snapshot covers the start of the first chunk. The second chunk begins with a checkpoint and entry 12.
    for (chunk, offset, last) in [(0, 400, 39), (1, 10, 39), (1, 200, 11)] {
        let dir = populated_dir(None).await;
        flip(&files(&dir.path().join("log"), ".wal")[chunk], offset);
        let directory = OfflineDirectory::salvage(dir.path()).unwrap();
        assert_eq!(directory.salvage_report().unwrap().last_known.0, 39);
        let identity = directory.contents().identity.clone().unwrap();
        directory.stage_copy(&identity).unwrap().finish().unwrap();
        let kept = read_all(&open(dir.path()).await.unwrap()).await;
        assert!(
            kept.iter().map(|entry| entry.position.index.0).eq(10..=last),
            "{chunk}, {offset}"
        );
    }
}

#[tokio::test]
async fn salvage_does_not_join_the_logs_of_two_leaders_across_a_lost_truncation() {
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    let chunk = files(&dir.path().join("log"), ".wal").pop().unwrap();
    let (length, log_bytes) = (fs::read(&chunk).unwrap().len(), store.stats().log_bytes);
    truncate(&store, Some(pos(1, 38))).await.unwrap();
    append(&store, entries(2, 39..40)).await.unwrap();
    let written = (store.stats().log_bytes - log_bytes) as usize;
    append(&store, entries(2, 40..42)).await.unwrap();
    store.close().await;
    let mut bytes = fs::read(&chunk).unwrap();
    bytes[length..length + written].fill(9);
    fs::write(chunk, bytes).unwrap();
    assert_eq!(
        OfflineDirectory::salvage(dir.path()).unwrap().contents().log.last,
        Some(pos(1, 39))
    );
}

/// Replaces the directory as a recovery does, and returns the entries of its new log.
async fn recovered_entries(directory: OfflineDirectory, dir: &Path) -> Vec<Entry> {
    let (identity, last) = (
        directory.contents().identity.clone(),
        directory.contents().log.last,
    );
    directory
        .stage_copy(&identity.unwrap())
        .unwrap()
        .finish()
        .unwrap();
    let store = open(dir).await.unwrap();
    assert_eq!(store.log_state().last, last);
    read_all(&store).await
}

/// Ten writes to a running store. Returns its only chunk after the third and after the last.
async fn chunk_at_two_times(dir: &Path) -> (PathBuf, [Vec<u8>; 2]) {
    let store: Arc<dyn Store> = Arc::new(repairable(dir).await);
    store.save_identity(identity(&*store, 1)).await.unwrap();
    let (chunk, mut contents) = (files(&dir.join("log"), ".wal").remove(0), Vec::new());
    for index in 0..10 {
        store.save_committed(store.log_state().last);
        append(&store, vec![entry_of(1, index, 700)]).await.unwrap();
        contents.push(fs::read(&chunk).unwrap());
    }
    store.close().await;
    (chunk, [contents.remove(2), contents.pop().unwrap()])
}

#[tokio::test]
async fn only_a_recovery_ends_the_log_where_a_copy_of_a_running_store_has_a_gap() {
    // The backup tool stalls at this byte, which is after the third write, and before the last two.
    for stalled_at in [2_560, 4_096] {
        let dir = tempfile::tempdir().unwrap();
        let (chunk, [early, late]) = chunk_at_two_times(dir.path()).await;
        fs::write(chunk, [&early[..stalled_at], &late[stalled_at..]].concat()).unwrap();
        let error = open(dir.path()).await.map(drop).unwrap_err();
        assert!(error.contains("the log is damaged"), "{error}");

        let directory = OfflineDirectory::open(dir.path()).unwrap();
        assert_eq!(directory.salvage_report().unwrap().last_known.0, 9);
        let want = Vec::from_iter((0..3).map(|index| entry_of(1, index, 700)));
        assert_eq!(recovered_entries(directory, dir.path()).await, want);
    }
}

#[tokio::test]
async fn a_recovery_takes_no_other_damage_for_the_gap_of_a_copy() {
    let changes: [fn(&mut [u8], &[u8]); 4] = [
        |bytes, _| bytes[1_000] ^= 1,
        |bytes, _| bytes[1_024..1_536].fill(0),
        |bytes, _| bytes[1_024..1_536].fill(0xff),
        |bytes, early| {
            bytes[..4_096].copy_from_slice(&early[..4_096]);
            bytes[1_000] ^= 1;
        },
    ];
    let dir = tempfile::tempdir().unwrap();
    let (chunk, [early, late]) = chunk_at_two_times(dir.path()).await;
    for (number, change) in changes.into_iter().enumerate() {
        let mut bytes = late.clone();
        change(&mut bytes, &early);
        fs::write(&chunk, bytes).unwrap();
        assert!(
            OfflineDirectory::open(dir.path()).unwrap_err().is_damage(),
            "{number}"
        );
    }
    fs::write(&chunk, late).unwrap();
    assert_eq!(OfflineDirectory::open(dir.path()).unwrap().salvage_report(), None);
}

#[tokio::test]
async fn a_recovery_and_a_salvage_keep_only_entries_that_continue_the_snapshot() {
    // The log has the entries up to 39 from term 1, and up to 49 from term 3.
    let cases = [
        (pos(3, 45), true),
        (pos(2, 45), false),
        (pos(4, 45), false),
        (pos(2, 60), false),
        (pos(3, 60), false),
    ];
    for ((snapshot, is_in_log), is_damaged) in
        cases.into_iter().flat_map(|case| [(case, false), (case, true)])
    {
        let dir = populated_dir(None).await;
        let store = open(dir.path()).await.unwrap();
        append(&store, entries(3, 40..50)).await.unwrap();
        write_snapshot(&store, Some(snapshot), &records(5)).await.unwrap();
        store.close().await;
        if is_damaged {
            flip(&files(&dir.path().join("log"), ".wal")[0], 400);
        }
        let directory = OfflineDirectory::salvage(dir.path()).unwrap();
        let last = if is_in_log { pos(3, 49) } else { snapshot };
        assert_eq!(
            directory.contents().log.last,
            Some(last),
            "{snapshot}, {is_damaged}"
        );
        let kept = recovered_entries(directory, dir.path()).await;
        assert_eq!(
            kept.ends_with(&entries(3, 46..50)),
            is_in_log,
            "{snapshot}, {is_damaged}"
        );
    }
}

#[tokio::test]
async fn a_repair_leaves_a_directory_alone_that_was_swapped_in_after_the_diagnosis() {
    let (dir, restored) = (populated_dir(None).await, populated_dir(None).await);
    flip(&files(&dir.path().join("log"), ".wal")[1], 200);
    let store = repairable(dir.path()).await;
    fs::remove_dir_all(dir.path()).unwrap();
    fs::rename(restored.path(), dir.path()).unwrap();
    let before = content(dir.path());
    store
        .set_aside(store.damage().unwrap().identity)
        .await
        .unwrap_err();
    assert!(content(dir.path()) == before);
}

#[tokio::test]
async fn a_running_store_writes_nothing_into_a_directory_that_was_swapped_in() {
    let (dir, restored) = (populated_dir(None).await, populated_dir(None).await);
    let store = open(dir.path()).await.unwrap();
    fs::remove_dir_all(dir.path()).unwrap();
    fs::rename(restored.path(), dir.path()).unwrap();
    assert_writes_nothing(store, dir.path()).await;
}

#[tokio::test]
async fn a_running_store_writes_nothing_after_a_restore_or_an_earlier_copy_was_copied_over_it() {
    for is_earlier_copy in [false, true] {
        let (dir, restored) = (populated_dir(None).await, populated_dir(None).await);
        let source = if is_earlier_copy {
            dir.path()
        } else {
            restored.path()
        };
        let copied = content(source);
        let store = open(dir.path()).await.unwrap();
        for (path, bytes) in copied {
            fs::write(dir.path().join(path.strip_prefix(source).unwrap()), bytes).unwrap();
        }
        assert_writes_nothing(store, dir.path()).await;
    }
}

async fn assert_writes_nothing(store: Arc<dyn Store>, dir: &Path) {
    let (before, scrub, records) = (content(dir), store.scrub().unwrap(), records(5));
    tokio::join!(
        async { assert!(append(&store, entries(1, 40..41)).await.is_err()) },
        async { assert!(write_snapshot(&store, Some(pos(1, 39)), &records).await.is_err()) },
        scrub.begin_chunk(),
        scrub.check(),
        async {
            while !scrub.is_displaced() {
                tokio::task::yield_now().await;
            }
            store.close().await;
        },
    );
    assert!(content(dir) == before);
}

#[tokio::test]
async fn a_store_without_findings_opens_again_after_it_has_lost_its_identity() {
    let dir = populated_dir(None).await;
    let store = open(dir.path()).await.unwrap();
    let identity = store.facts().identity;
    fs::remove_file(dir.path().join("IDENTITY")).unwrap();
    fs::remove_dir_all(dir.path().join("facts.sled")).unwrap();
    assert_eq!(store.scrub().unwrap().check().await, Findings::default());
    store.close().await;
    assert_eq!(open(dir.path()).await.unwrap().facts().identity, identity);
}
