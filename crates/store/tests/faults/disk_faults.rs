//! Read-only and failing disks, and full ones without a reserve. The store must stop with a clear error and lose no acknowledged write.

use std::fs::{self, File, OpenOptions};
use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use crate::support::device::LoopDevice;
use crate::support::{
    append, entries, entry_of, pos, purge, read_all, records, save_vote, small_chunks, vote, write_snapshot,
};
use crate::trials::Test;
use quorate_store::{DiskOptions, DiskStore, SnapshotError, SnapshotId, Store, StoreError};

pub(crate) const TESTS: &[Test] = &[
    ("a_full_disk_stops_the_store_and_loses_nothing", || {
        run(full_disk())
    }),
    ("a_full_disk_fails_a_snapshot_and_the_log_goes_on", || {
        run(full_during_snapshot())
    }),
    ("all_calls_report_the_first_disk_error", || run(failing_disk())),
    ("a_failed_metadata_write_stops_the_store", || {
        run(failing_metadata())
    }),
    ("a_failing_disk_stops_a_store_that_receives_a_snapshot", || {
        run(failing_while_receiving())
    }),
    ("a_read_only_disk_is_rejected", || run(read_only_disk())),
    ("a_truncated_device_is_rejected", || run(truncated_device())),
];

pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    runtime.unwrap().block_on(test);
}

async fn open(path: &Path, options: DiskOptions) -> Result<Arc<dyn Store>, String> {
    match DiskStore::open(path, options).await {
        Ok(store) => Ok(Arc::new(store)),
        Err(error) => Err(error.to_string()),
    }
}

fn fill(device: &LoopDevice, free_bytes: u64) -> std::path::PathBuf {
    let path = device.path().join("filler");
    let free = || {
        let fs = rustix::fs::statvfs(device.path()).unwrap();
        fs.f_bavail * fs.f_frsize
    };
    let file = File::create(&path).unwrap();
    let mut length = 0;
    while free() > free_bytes {
        length += (free() - free_bytes).max(4096);
        if rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).is_err() {
            break;
        }
    }
    path
}

async fn full_disk() {
    let device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    append(&store, entries(1, 0..10)).await.unwrap();
    let filler = fill(&device, 300_000);
    let mut next = 10;
    let error = loop {
        match append(&store, vec![entry_of(1, next, 5_000)]).await {
            Ok(()) => next += 1,
            Err(error) => break error.to_string(),
        }
        assert!(next < 1000, "the disk never got full");
    };
    let want = format!(
        "the disk is full while writing the log: {}/log has ",
        path.display()
    );
    assert!(error.starts_with(&want), "{error}");
    assert!(
        error.ends_with("free space there and start the replica again"),
        "{error}"
    );
    assert!(
        save_vote(&store, vote(1, false)).await.is_err(),
        "writes after the fault fail too"
    );
    assert_eq!(store.fault().borrow().as_ref().unwrap().to_string(), error);
    store.close().await;

    // On a full disk, opening may fail, but it must not succeed with fewer entries than were acknowledged.
    match open(&path, small_chunks()).await {
        Ok(store) => {
            assert!(read_all(&store).await.len() as u64 >= next);
            store.close().await;
        }
        Err(message) => assert!(message.contains("no space is left at"), "{message}"),
    }
    fs::remove_file(filler).unwrap();
    let store = open(&path, small_chunks()).await.unwrap();
    let found = read_all(&store).await;
    assert!(found.len() as u64 >= next, "{} of {next} entries", found.len());
    assert_eq!(
        found[10..],
        (10..found.len() as u64)
            .map(|i| entry_of(1, i, 5_000))
            .collect::<Vec<_>>()
    );
    let end = found.len() as u64;
    append(&store, entries(2, end..end + 5)).await.unwrap();
    store.close().await;
}

async fn full_during_snapshot() {
    let device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    append(&store, entries(1, 0..10)).await.unwrap();
    write_snapshot(&store, Some(pos(1, 5)), &records(10))
        .await
        .unwrap();
    let filler = fill(&device, 2_000_000);
    let error = write_snapshot(&store, Some(pos(1, 9)), &records(40_000))
        .await
        .unwrap_err();
    let StoreError::Snapshot(SnapshotError::Io { cause, .. }) = &error else {
        panic!("{error}");
    };
    assert_eq!(cause.kind(), std::io::ErrorKind::StorageFull);
    append(&store, entries(1, 10..20)).await.unwrap();
    assert!(store.fault().borrow().is_none());
    let snapshots = fs::read_dir(path.join("snapshots")).unwrap().count();
    assert_eq!(snapshots, 1, "the partial snapshot is removed");
    fs::remove_file(filler).unwrap();
    let written = write_snapshot(&store, Some(pos(1, 9)), &records(40_000))
        .await
        .unwrap();
    assert_eq!(store.snapshot(), Some(written));
    store.close().await;
}

async fn failing_disk() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    append(&store, entries(1, 0..10)).await.unwrap();
    device.cut_power();
    let (first, second) = tokio::join!(
        append(&store, entries(1, 10..11)),
        save_vote(&store, vote(1, false)),
    );
    let error = first.unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("the disk failed while writing the log in"),
        "{error}"
    );
    assert!(
        std::error::Error::source(&error).is_some(),
        "the error has a source"
    );
    assert_eq!(
        second.unwrap_err().to_string(),
        error.to_string(),
        "every caller gets the first fault"
    );
    assert!(store.read(0, 1, 1).await.is_err());
    store.close().await;
    drop(store);
    device.power_on();
    let store = open(&path, small_chunks()).await.unwrap();
    assert_eq!(read_all(&store).await, entries(1, 0..10));
    store.close().await;
}

/// The store must stop: the leader sends this replica only the snapshot, so no log write would ever fail.
async fn failing_while_receiving() {
    let device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    let kept = write_snapshot(&store, Some(pos(1, 5)), &records(10))
        .await
        .unwrap();
    device.cut_power();
    let next = SnapshotId {
        last: Some(pos(1, 9)),
        ..kept.id
    };
    let Err(error) = store.receive_snapshot(next).await.map(drop) else {
        panic!("receiving a snapshot must fail on a failed disk");
    };
    let error = error.to_string();
    assert!(
        error.starts_with("the disk failed while receiving a snapshot in "),
        "{error}"
    );
    assert_eq!(store.fault().borrow().as_ref().unwrap().to_string(), error);
    store.close().await;
}

async fn failing_metadata() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    store
        .save_membership(pos(1, 1), records(1)[0].clone())
        .await
        .unwrap();
    device.cut_power();
    let error = store
        .save_membership(pos(1, 2), records(1)[0].clone())
        .await
        .unwrap_err();
    assert!(matches!(error, StoreError::Fault(_)), "{error}");
    assert!(error.to_string().contains("while writing metadata"), "{error}");
    assert!(error.to_string().contains("facts.sled"), "{error}");
    assert!(
        append(&store, entries(1, 0..1)).await.is_err(),
        "the whole store has stopped"
    );
    store.close().await;
    drop(store);
    device.power_on();
    let store = open(&path, small_chunks()).await.unwrap();
    assert_eq!(store.facts().memberships.len(), 1);
    store.close().await;
}

async fn read_only_disk() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    append(&store, entries(1, 0..10)).await.unwrap();
    store.close().await;
    drop(store);
    device.unmount().unwrap();
    device.mount("ro").unwrap();
    for path in [path.clone(), device.path().join("new")] {
        let error = open(&path, small_chunks()).await.map(drop).unwrap_err();
        assert!(
            error.contains("cannot be written; give the replica's user write access"),
            "{error}"
        );
    }
    device.unmount().unwrap();
    device.mount("rw").unwrap();
    assert_eq!(
        read_all(&open(&path, small_chunks()).await.unwrap()).await,
        entries(1, 0..10)
    );
}

async fn truncated_device() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    let store = open(&path, small_chunks()).await.unwrap();
    for batch in 0..40 {
        let entries = (batch * 10..batch * 10 + 10)
            .map(|index| entry_of(1, index, 90_000))
            .collect();
        append(&store, entries).await.unwrap();
    }
    write_snapshot(&store, Some(pos(1, 99)), &records(10))
        .await
        .unwrap();
    purge(&store, pos(1, 50)).await.unwrap();
    store.close().await;
    drop(store);
    // Remount to empty the page cache, and then cut off most of the device.
    device.power_on();
    let image = OpenOptions::new().write(true).open(device.image()).unwrap();
    image.set_len(24 << 20).unwrap();
    let error = open(&path, small_chunks()).await.map(drop).unwrap_err();
    assert!(error.contains(&*path.to_string_lossy()), "{error}");
    image.set_len(64 << 20).unwrap();
}
