//! Tests of fault injection on the simulated disk.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{
    Storage, append, callback, entries, pos, raw_snapshot, read_all, read_snapshot, records, save_vote, vote,
    write_snapshot,
};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, OpenError, Store, StoreError, WriteCallback};
use tokio::time::{Instant, sleep, timeout};

fn storage(disk: &MemoryDisk) -> Storage {
    Storage::Memory(disk.clone())
}

#[tokio::test(start_paused = true)]
async fn crash_loses_unacknowledged_writes() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    append(&store, entries(1, 0..3)).await.unwrap();
    save_vote(&store, vote(1, false)).await.unwrap();
    let (done, result) = callback();
    store.append(entries(1, 3..9), done);
    store.save_committed(Some(pos(1, 2)));
    disk.crash();
    assert!(result.await.is_err(), "the callback is never called");
    let error = append(&store, entries(1, 9..10)).await.unwrap_err();
    assert!(matches!(error, StoreError::Closed), "the old store is dead");

    let reopened = storage(&disk).open().await;
    assert_eq!(read_all(&reopened).await, entries(1, 0..3));
    assert_eq!(reopened.log_state().vote, Some(vote(1, false)));
    assert_eq!(reopened.log_state().committed, None);
    let metadata = reopened.facts();
    assert_eq!(metadata.boots, 2);
    drop(store);
    append(&reopened, entries(1, 3..4)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_committed_mark_of_a_vote_shares_the_flush_of_the_next_write() {
    let cases = [
        ("nothing", vote(1, false)),
        ("append", vote(1, true)),
        ("close", vote(1, true)),
        ("vote", vote(2, false)),
    ];
    for (next, want) in cases {
        let disk = MemoryDisk::new();
        let store = storage(&disk).open().await;
        save_vote(&store, vote(1, false)).await.unwrap();
        let flushes = store.stats().flushes;
        store.mark_vote_committed();
        store.mark_vote_committed();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(store.log_state().vote, Some(vote(1, true)));
        assert_eq!(store.stats().oldest_unfinished, None, "the disk is not slow");
        match next {
            "append" => append(&store, entries(1, 0..3)).await.unwrap(),
            "vote" => save_vote(&store, want).await.unwrap(),
            "close" => store.close().await,
            _ => {}
        }
        assert_eq!(store.stats().flushes - flushes, u64::from(next != "nothing"));
        disk.crash();
        assert_eq!(storage(&disk).open().await.log_state().vote, Some(want), "{next}");
    }
}

#[tokio::test(start_paused = true)]
async fn crash_loses_partial_snapshots_and_unsaved_metadata() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    write_snapshot(&store, Some(pos(1, 1)), &records(500))
        .await
        .unwrap();
    let (id, raw) = raw_snapshot(&store).await;
    let mut writer = store
        .create_snapshot(crate::support::meta(Some(pos(1, 5))))
        .await
        .unwrap();
    writer.write(records(10)).await.unwrap();
    let mut receiver = store.receive_snapshot(id).await.unwrap();
    receiver.write(0, raw.slice(..1000)).await.unwrap();
    let saving = tokio::spawn({
        let store = Arc::clone(&store);
        async move { store.save_membership(pos(1, 1), raw).await }
    });
    tokio::task::yield_now().await;
    disk.crash();
    assert!(saving.await.unwrap().is_err());
    assert!(writer.finish(None).await.is_err());

    let store = storage(&disk).open().await;
    assert_eq!(store.receive_snapshot(id).await.unwrap().offset(), 0);
    assert_eq!(
        read_snapshot(&store).await.unwrap().1,
        records(500),
        "the complete snapshot survives"
    );
    assert!(store.facts().memberships.is_empty());
}

#[tokio::test(start_paused = true)]
async fn dropping_without_closing_is_a_crash_and_two_stores_never_share_a_disk() {
    let disk = MemoryDisk::new();
    let store = MemoryStore::open(&disk, MemoryLatency::default()).unwrap();
    let second = MemoryStore::open(&disk, MemoryLatency::default()).map(drop);
    assert!(matches!(second, Err(OpenError::Locked { .. })));
    let ignore: WriteCallback = Box::new(drop);
    store.append(entries(1, 0..3), ignore);
    drop(store);
    assert!(read_all(&storage(&disk).open().await).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn stalled_disk_reports_the_oldest_write_and_recovers() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    disk.stall(true);
    let (done, mut result) = callback();
    store.append(entries(1, 0..3), done);
    let (second, _) = crate::support::callback();
    sleep(Duration::from_secs(2)).await;
    store.save_vote(vote(1, false), second);
    sleep(Duration::from_secs(1)).await;
    assert!(result.try_recv().is_err());
    assert_eq!(store.stats().oldest_unfinished, Some(Duration::from_secs(3)));
    assert_eq!(store.read(0, 9, 9999).await.unwrap().len(), 3, "reads still work");
    disk.stall(false);
    result.await.unwrap().unwrap();
    save_vote(&store, vote(2, false)).await.unwrap();
    assert_eq!(store.stats().oldest_unfinished, None);
    assert!(store.stats().flush_p99 >= Duration::from_secs(3));
}

#[tokio::test(start_paused = true)]
async fn stalled_disk_applies_backpressure() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    disk.stall(true);
    let mut index = 0;
    let wait_for_capacity = || store.room();
    while timeout(Duration::from_millis(1), wait_for_capacity())
        .await
        .is_ok()
    {
        let ignore: WriteCallback = Box::new(drop);
        store.append(vec![crate::support::entry_of(1, index, 1 << 20)], ignore);
        index += 1;
    }
    assert_eq!(index, 64, "64 MiB are queued");
    disk.stall(false);
    wait_for_capacity().await;
    append(&store, vec![crate::support::entry(1, index)])
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn failing_or_full_disk_stops_the_store() {
    type Break = fn(&MemoryDisk);
    let cases: [(&str, Break, &str); 2] = [
        (
            "failing",
            |disk| disk.fail_writes(true),
            "the disk failed while writing the log",
        ),
        (
            "full",
            |disk| disk.limit_bytes(Some(150)),
            "the disk is full while writing the log: /simulated",
        ),
    ];
    for (name, break_disk, want) in cases {
        let disk = MemoryDisk::new();
        let store = storage(&disk).open().await;
        append(&store, entries(1, 0..1)).await.unwrap();
        break_disk(&disk);
        let error = append(&store, entries(1, 1..9)).await.unwrap_err();
        assert!(error.to_string().contains(want), "{name}: {error}");
        let fault = store.fault().borrow().clone().unwrap();
        assert_eq!(fault.to_string(), error.to_string(), "{name}");
        disk.fail_writes(false);
        disk.limit_bytes(None);
        assert!(
            save_vote(&store, vote(1, false)).await.is_err(),
            "{name}: writes after the fault fail too"
        );
        store.close().await;
        drop(store);
        assert_eq!(
            read_all(&storage(&disk).open().await).await,
            entries(1, 0..1),
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_fails_a_snapshot_and_the_log_goes_on() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    disk.limit_bytes(Some(10_000));
    let error = write_snapshot(&store, Some(pos(1, 1)), &records(1000))
        .await
        .unwrap_err();
    assert!(matches!(error, StoreError::Snapshot(_)), "{error}");
    append(&store, entries(1, 0..1)).await.unwrap();
    assert!(store.fault().borrow().is_none());
}

#[tokio::test(start_paused = true)]
async fn torn_write_keeps_a_prefix_of_its_entries() {
    quorate_host::entropy::seed(1);
    let mut lengths = std::collections::BTreeSet::new();
    for _ in 0..60 {
        let disk = MemoryDisk::new();
        let store = storage(&disk).open().await;
        append(&store, entries(1, 0..2)).await.unwrap();
        store.append(entries(1, 2..6), Box::new(drop));
        disk.crash_torn();
        let store = storage(&disk).open().await;
        let survivors = store.read(0, u64::MAX, usize::MAX).await.unwrap();
        assert!(
            survivors.len() >= 2 && entries(1, 0..6).starts_with(&survivors),
            "{survivors:?}"
        );
        lengths.insert(survivors.len());
    }
    assert_eq!(lengths, (2..=6).collect(), "every prefix length occurred");
}

#[tokio::test(start_paused = true)]
async fn wiped_disk_has_a_new_incarnation() {
    let disk = MemoryDisk::new();
    let store = storage(&disk).open().await;
    append(&store, entries(1, 0..2)).await.unwrap();
    let metadata_before = store.facts();
    disk.wipe();
    let store = storage(&disk).open().await;
    assert_eq!(store.log_state(), quorate_store::LogState::default());
    let metadata = store.facts();
    assert_ne!(metadata.incarnation, metadata_before.incarnation);
    assert_eq!(metadata.boots, 1);
}

#[test]
fn same_seed_gives_the_same_run() {
    let run = |seed| {
        std::thread::spawn(move || {
            quorate_host::entropy::seed(seed);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            runtime.block_on(async {
                let disk = MemoryDisk::new();
                let mut trace = Vec::new();
                for round in 0..20 {
                    let store = storage(&disk).open().await;
                    let began = Instant::now();
                    let next = store.log_state().last.map_or(0, |last| last.index.0 + 1);
                    append(&store, entries(1, next..next + 3)).await.unwrap();
                    trace.push((began.elapsed(), next));
                    for index in next + 3..next + 9 {
                        let ignore: WriteCallback = Box::new(drop);
                        store.append(entries(1, index..index + 1), ignore);
                    }
                    if round % 2 == 0 {
                        sleep(Duration::from_micros(300)).await;
                    }
                    disk.crash_in_flight();
                }
                trace
            })
        })
        .join()
        .unwrap()
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
    let lengths: Vec<u64> = run(7).windows(2).map(|pair| pair[1].1 - pair[0].1).collect();
    assert!(
        lengths.iter().any(|length| *length > 3 && *length < 9),
        "some writes in flight survive: {lengths:?}"
    );
}
