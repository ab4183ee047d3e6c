//! A store with a reserve on a full volume: it keeps writing, then waits, and never stops by itself.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::{DiskOptions, DiskStore, Store, StoreError};
use quorate_types::format_error_chain;
use quorate_wait::Wait;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::disk_faults::run;
use crate::support::device::{LoopDevice, XFS_AND_BTRFS_MIB_MIN};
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
    ("the_log_and_snapshots_go_on_without_inodes", || run(no_inodes())),
    ("the_reserve_leaves_inodes_free", || run(few_inodes())),
    ("a_deleted_snapshot_counts_until_it_is_closed", || {
        run(deleted_snapshot())
    }),
    ("the_reserve_outlasts_a_greedy_program_on_ext4", || {
        run(greedy_program("ext4", &["-m", "0"]))
    }),
];

pub(crate) const XFS_AND_BTRFS_TESTS: &[Test] = &[
    ("the_reserve_outlasts_a_greedy_program_on_xfs", || {
        run(greedy_program("xfs", &[]))
    }),
    ("the_reserve_outlasts_a_greedy_program_on_btrfs", || {
        run(greedy_program("btrfs", &[]))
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
    let small_files = fs::read_dir(device.path().join("data/RESERVE.d"))
        .unwrap()
        .flatten();
    let paths = small_files
        .map(|file| file.path())
        .chain([device.path().join("data/RESERVE")]);
    paths
        .filter_map(|path| fs::metadata(path).ok())
        .map(|file| file.len())
        .sum()
}

async fn wait_for_reserve(device: &LoopDevice) {
    WAIT.until("the reserve is whole", async || {
        reserve_bytes(device) >= RESERVE_BYTES_MIN
    })
    .await;
}

fn fill(path: &Path) {
    let mut file = File::options().append(true).create(true).open(path).unwrap();
    for block in [vec![0; 1 << 20], vec![0; 1 << 10]] {
        while file.write_all(&block).is_ok() {}
    }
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
    fs::remove_dir_all(device.path().join("data/RESERVE.d")).unwrap();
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

async fn no_inodes() {
    let device = LoopDevice::format("ext4", 128, &["-N", "128"]).unwrap();
    let mut names = (0..).map(|number| device.path().join(format!("other-{number}")));
    let mut use_all_inodes = || while File::create(names.next().unwrap()).is_ok() {};
    let store = open(&device).await;
    WAIT.until("the reserve is measured", async || {
        store.stats().reserve_bytes > 0
    })
    .await;
    use_all_inodes();
    WAIT.until("the lack shows", async || store.stats().lacks_inodes)
        .await;
    assert!(store.stats().free_bytes > 0);
    write_snapshot(&store, None, &records(10)).await.unwrap();
    store.close().await;
    drop(store);

    use_all_inodes();
    let store = open(&device).await;
    // These need more chunks than the reserve has files.
    for index in 0..500 {
        use_all_inodes();
        append(&store, vec![entry_of(1, index, ENTRY_BYTES)])
            .await
            .unwrap();
    }
    assert_eq!(reserve_bytes(&device), 0);
    assert_entries(&store, 500).await;
    store.close().await;
    drop(store);

    for number in 0..10 {
        fs::remove_file(device.path().join(format!("other-{number}"))).unwrap();
    }
    let store = open(&device).await;
    assert_entries(&store, 500).await;
    store.close().await;
}

async fn few_inodes() {
    // The whole reserve of this volume has 25 files.
    let device = LoopDevice::format("ext4", 128, &["-N", "256"]).unwrap();
    let free_inodes = || statvfs(device.path()).unwrap().f_favail;
    let mut others = Vec::new();
    while free_inodes() > 0 {
        others.push(device.path().join(format!("other-{}", others.len())));
        File::create(others.last().unwrap()).unwrap();
    }
    let opened = DiskStore::open(&device.path().join("data"), DiskOptions::default()).await;
    let error = format_error_chain(&opened.map(drop).unwrap_err());
    assert!(error.contains("no free inodes"), "{error}");

    for (freed, is_whole) in [(25, false), (30, false), (50, true)] {
        for other in others.drain(..freed) {
            fs::remove_file(other).unwrap();
        }
        let store = open(&device).await;
        assert!(free_inodes() >= 10, "{} inodes are left", free_inodes());
        assert_eq!(
            reserve_bytes(&device) > 7 << 20,
            is_whole,
            "after {freed} more inodes"
        );
        store.close().await;
    }
}

async fn deleted_snapshot() {
    let device = LoopDevice::new(64).unwrap();
    let store = open(&device).await;
    let old = write_snapshot(&store, Some(pos(1, 1)), &records(10_000))
        .await
        .unwrap();
    let readers = (
        store.open_snapshot().await.unwrap(),
        store.open_snapshot().await.unwrap(),
    );
    write_snapshot(&store, Some(pos(1, 2)), &records(10))
        .await
        .unwrap();
    let deleted_bytes = || store.stats().deleted_snapshot_bytes;
    WAIT.until("it counts", async || deleted_bytes() >= old.id.bytes)
        .await;
    assert!(deleted_bytes() < 2 * old.id.bytes, "each file counts once");
    drop(readers);
    WAIT.until("it no longer counts", async || deleted_bytes() == 0)
        .await;
    store.close().await;
}

/// Another program takes whatever becomes free. The store begins with the single file of an earlier release.
async fn greedy_program(file_system: &'static str, options: &[&str]) {
    let device = LoopDevice::format(file_system, XFS_AND_BTRFS_MIB_MIN, options).unwrap();
    let (data, filler) = (device.path().join("data"), device.path().join("filler"));
    let without_reserve = DiskStore::open(&data, DiskOptions::default()).await.unwrap();
    without_reserve.close().await;
    let single_file = File::create(data.join("RESERVE")).unwrap();
    fallocate(&single_file, FallocateFlags::empty(), 0, 16 << 20).unwrap();
    drop(single_file);
    let take_all = || {
        for _ in 0..2 {
            fill(&filler);
            device.sync();
        }
    };
    for start in 0..2 {
        take_all();
        let store = open(&device).await;
        for index in 10 * start..10 * (start + 1) {
            take_all();
            let appended = append(&store, vec![entry_of(1, index, 5_000)]);
            timeout(Duration::from_secs(30), appended).await.unwrap().unwrap();
        }
        assert_eq!(read_all(&store).await.len() as u64, 10 * (start + 1));
        store.close().await;
    }
    assert!(reserve_bytes(&device) >= RESERVE_BYTES_MIN);
}
