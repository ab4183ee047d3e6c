//! A store with a reserve on a full ext4 volume: it keeps writing, then waits, and never stops by itself.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::{DiskOptions, DiskStore, Store, StoreError};
use quorate_wait::Wait;
use tokio::sync::oneshot;

use crate::disk_faults::run;
use crate::support::device::LoopDevice;
use crate::support::{
    Storage, append, callback, entries, entry_of, pos, raw_snapshot, read_all, records, write_snapshot,
};
use crate::trials::Test;

pub(crate) const TESTS: &[Test] = &[
    ("the_log_uses_the_reserve_and_then_waits_for_room", || {
        run(waits_for_room())
    }),
    ("a_power_cut_or_a_close_during_that_wait_loses_nothing", || {
        run(interrupted_wait())
    }),
    ("snapshots_leave_a_part_of_the_reserve_to_the_log", || {
        run(snapshots())
    }),
];

const WAIT: Wait = Wait::new(Duration::from_secs(30), Duration::from_millis(10));
const RESERVE_BYTES_MIN: u64 = 3 << 20;
const ENTRY_BYTES: usize = 100_000;

async fn open(device: &LoopDevice) -> Arc<dyn Store> {
    let options = DiskOptions {
        chunk_bytes: 1 << 20,
        has_reserve: true,
        ..DiskOptions::default()
    };
    Arc::new(
        DiskStore::open(&device.path().join("data"), options)
            .await
            .unwrap(),
    )
}

fn reserve_bytes(device: &LoopDevice) -> u64 {
    fs::metadata(device.path().join("data/RESERVE")).unwrap().len()
}

async fn wait_for_reserve(device: &LoopDevice) {
    WAIT.until("the reserve is whole", async || {
        reserve_bytes(device) >= RESERVE_BYTES_MIN
    })
    .await;
}

fn fill(path: &Path) {
    let mut file = File::options().append(true).create(true).open(path).unwrap();
    while file.write_all(&[0; 1024]).is_ok() {}
}

/// Appends on a full volume until the reserve is gone. Returns the number of acknowledged entries, and the result of
/// the append that waits.
async fn use_up_reserve(
    device: &LoopDevice,
    store: &Arc<dyn Store>,
) -> (u64, oneshot::Receiver<Result<(), StoreError>>) {
    wait_for_reserve(device).await;
    fill(&device.path().join("filler"));
    for index in 0..1_000 {
        let (done, mut result) = callback();
        store.append(vec![entry_of(1, index, ENTRY_BYTES)], done);
        let ended = WAIT.until("the append ends or waits", async || match result.try_recv() {
            Ok(result) => Some(Some(result)),
            Err(_) if reserve_bytes(device) > 0 => None,
            Err(_) => (store.stats().oldest_unfinished > Some(Duration::from_secs(2))).then_some(None),
        });
        match ended.await {
            Some(result) => result.unwrap(),
            None => {
                assert!(index >= 20, "the reserve took only {index} entries");
                return (index, result);
            }
        }
    }
    panic!("the disk never got full");
}

async fn assert_entries(store: &Arc<dyn Store>, count: u64) {
    let want = Vec::from_iter((0..count).map(|index| entry_of(1, index, ENTRY_BYTES)));
    assert!(
        read_all(store).await == want,
        "the log differs from {count} entries"
    );
}

async fn waits_for_room() {
    // Only root could use reserved blocks, and the reserve takes back only what `df` shows.
    let mut device = LoopDevice::new(64).unwrap();
    device.reserve_no_blocks_for_root();
    let store = open(&device).await;
    let (count, waiting) = use_up_reserve(&device, &store).await;
    assert_eq!(store.stats().free_bytes, 0);
    fs::remove_file(device.path().join("filler")).unwrap();
    waiting.await.unwrap().unwrap();
    wait_for_reserve(&device).await;
    store.close().await;
    drop(store);

    // The reserve also lets the store open on a full volume, and takes back what that has not used.
    for _ in 0..3 {
        fill(&device.path().join("filler"));
        let store = open(&device).await;
        let mut measurements = store.space_measurements().unwrap();
        measurements.changed().await.unwrap();
        assert_entries(&store, count + 1).await;
        store.close().await;
    }
}

async fn interrupted_wait() {
    for cuts_power in [false, true] {
        let mut device = LoopDevice::new(64).unwrap();
        let store = open(&device).await;
        let (count, waiting) = use_up_reserve(&device, &store).await;
        if cuts_power {
            device.cut_power();
        }
        store.close().await;
        assert!(waiting.await.unwrap().is_err());
        drop(store);
        device.power_on();
        // The power cut may have lost the file.
        let _ = fs::remove_file(device.path().join("filler"));
        let store = open(&device).await;
        let found = read_all(&store).await.len() as u64;
        // A whole entry can be on the disk without an acknowledgement, if the next chunk did not fit.
        assert!((count..=count + 1).contains(&found), "{found} of {count} entries");
        assert_entries(&store, found).await;
        store.close().await;
    }
}

async fn snapshots() {
    let leader = Storage::memory().open().await;
    let large = records(100_000);
    write_snapshot(&leader, Some(pos(1, 50)), &large).await.unwrap();
    let (id, bytes) = raw_snapshot(&leader).await;
    assert!(id.bytes > RESERVE_BYTES_MIN * 2);

    let device = LoopDevice::new(64).unwrap();
    let store = open(&device).await;
    append(&store, entries(1, 0..10)).await.unwrap();
    wait_for_reserve(&device).await;
    let mut receiver = store.receive_snapshot(id).await.unwrap();
    fill(&device.path().join("filler"));
    let interrupted = receiver.write(0, bytes.clone()).await.unwrap_err();
    let offered_again = store.receive_snapshot(id).await.map(drop).unwrap_err();
    let own = write_snapshot(&store, Some(pos(1, 9)), &large).await.unwrap_err();
    for error in [interrupted, offered_again, own] {
        assert!(error.is_snapshot_without_room(), "{error}");
    }
    assert_eq!(store.stats().rejected_snapshot_bytes, id.bytes);
    assert_eq!(
        fs::read_dir(device.path().join("data/snapshots"))
            .unwrap()
            .count(),
        0
    );
    append(&store, entries(1, 10..20)).await.unwrap();

    fs::remove_file(device.path().join("filler")).unwrap();
    wait_for_reserve(&device).await;
    // A small snapshot also fits when most of the reserve is gone.
    let reserve = File::options()
        .write(true)
        .open(device.path().join("data/RESERVE"));
    fill(&device.path().join("filler"));
    reserve.unwrap().set_len(1 << 20).unwrap();
    fill(&device.path().join("filler"));
    write_snapshot(&store, Some(pos(1, 19)), &records(10))
        .await
        .unwrap();

    fs::remove_file(device.path().join("filler")).unwrap();
    let mut receiver = store.receive_snapshot(id).await.unwrap();
    receiver.write(0, bytes).await.unwrap();
    assert_eq!(receiver.finish().await.unwrap().id, id);
    assert_eq!(store.stats().rejected_snapshot_bytes, 0);
    store.close().await;
}
