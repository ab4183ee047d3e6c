//! Power cuts. At a random time, an ext4 file system loses everything that it has not sent to its device, and
//! every acknowledged write must be present after the journal is replayed. Two controls show that the method
//! does lose writes: the sled database on its own, and a log that is not flushed.
//!
//! The simulated device keeps everything that it has received, so this is the lenient case. A real disk may
//! also lose its write cache. `fdatasync` flushes that cache, but sled's own flush does not.
//!
//! `QUORATE_POWER_CUTS` sets the number of rounds.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use crate::support::device::LoopDevice;
use crate::support::workload::{Acknowledged, KINDS, WriteKind, run_workload, verify};
use crate::support::{pos, small_chunks};
use crate::trials::{Test, runtime};
use bytes::Bytes;
use quorate_store::{DiskOptions, DiskStore, Store};

pub(crate) const TESTS: &[Test] = &[
    ("nothing_acknowledged_is_lost_by_a_power_cut", power_cuts),
    ("metadata_survives_without_any_log_flush", metadata_alone),
    ("a_power_cut_during_the_first_open_is_survived", first_opens),
    ("control_plain_sled_loses_acknowledged_writes", plain_sled_loses),
    (
        "control_a_log_without_fsync_loses_its_writes",
        unflushed_log_loses,
    ),
];

fn rounds(default: u64) -> u64 {
    let set = std::env::var("QUORATE_POWER_CUTS").ok();
    set.map_or(default, |text| {
        text.parse().expect("QUORATE_POWER_CUTS is a number")
    })
}

fn random_ms(from: u64, to: u64) -> Duration {
    Duration::from_millis(from + quorate_host::entropy::random_u64() % (to - from))
}

fn power_cuts() {
    let mut device = LoopDevice::new(256).unwrap();
    let mut acknowledged = Acknowledged::default();
    for round in 1..=rounds(12) {
        // Small log chunk files rotate often, while those of the default size hardly ever do.
        let options = if round % 2 == 0 {
            small_chunks()
        } else {
            DiskOptions::default()
        };
        runtime().block_on(async {
            let opened = DiskStore::open(&device.path().join("data"), options).await;
            let store: Arc<dyn Store> =
                Arc::new(opened.unwrap_or_else(|error| panic!("round {round}: {error}")));
            let verified = verify(&store, &acknowledged).await;
            verified.unwrap_or_else(|lost| panic!("round {round}: {lost}"));

            let recorder = acknowledged.clone();
            let working = tokio::spawn({
                let store = Arc::clone(&store);
                async move { run_workload(&store, move |kind, number| recorder.record(kind, number)).await }
            });
            tokio::time::sleep(random_ms(50, 900)).await;
            // The machine is dead from here on, so later acknowledgements do not count. The file system may
            // still complete a flush that had begun, without effect.
            let before_cut = acknowledged.deep_copy();
            device.cut_power();
            let stopped = working.await.unwrap().unwrap_err();
            acknowledged = before_cut;
            let last_entry = acknowledged.get(WriteKind::Append).unwrap_or(0);
            println!("round {round}: power cut after entry {last_entry}, store error: {stopped}");
            store.close().await;
        });
        device.power_on();
    }
    runtime().block_on(async {
        let path = device.path().join("data");
        let store: Arc<dyn Store> = Arc::new(DiskStore::open(&path, small_chunks()).await.unwrap());
        verify(&store, &acknowledged).await.unwrap();
        let metadata = store.facts();
        assert!(metadata.boots > rounds(12), "the metadata counts every open");
        store.close().await;
    });
    for kind in KINDS {
        assert!(
            acknowledged.get(kind).is_some(),
            "no {kind:?} was ever acknowledged"
        );
    }
    println!("none lost: {acknowledged:?}");
    assert!(
        acknowledged.get(WriteKind::Append) > Some(1000),
        "too few appends"
    );
}

/// Writes only metadata, because log flushes would also make the file system's journal durable.
fn metadata_alone() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("data");
    for round in 1..=rounds(6) {
        let last = pos(round, round * 1000);
        runtime().block_on(async {
            let store = DiskStore::open(&path, small_chunks()).await.unwrap();
            for _ in 0..round % 3 {
                store
                    .save_membership(pos(round, round * 1000 - 1), Bytes::new())
                    .await
                    .unwrap();
            }
            store
                .save_membership(last, Bytes::from_static(b"last"))
                .await
                .unwrap();
            device.cut_power();
            store.close().await;
        });
        device.power_on();
        runtime().block_on(async {
            let store = DiskStore::open(&path, small_chunks()).await.unwrap();
            let metadata = store.facts();
            let found = metadata
                .memberships
                .last()
                .map(|record| (record.position, record.membership.as_ref()));
            assert_eq!(found, Some((last, &b"last"[..])), "round {round}");
            assert_eq!(metadata.boots, 2 * round, "round {round}");
            store.close().await;
        });
    }
}

/// A directory whose first opening was interrupted opens as a new one. A completed opening is never lost.
fn first_opens() {
    let mut device = LoopDevice::new(64).unwrap();
    let mut completed = 0;
    for round in 0..rounds(8) {
        let path = device.path().join(format!("data-{round}"));
        let opened = runtime().block_on(async {
            let opening = tokio::spawn({
                let path = path.clone();
                async move { DiskStore::open(&path, small_chunks()).await }
            });
            tokio::time::sleep(random_ms(0, 120)).await;
            // Only an opening that completed before the cut counts.
            let is_open = opening.is_finished();
            device.cut_power();
            if let Ok(store) = opening.await.unwrap() {
                store.close().await;
            }
            is_open
        });
        device.power_on();
        completed += u64::from(opened);
        runtime().block_on(async {
            let store = DiskStore::open(&path, small_chunks()).await;
            let store = store.unwrap_or_else(|error| panic!("round {round}, opened {opened}: {error}"));
            assert!(store.facts().boots > u64::from(opened), "round {round}");
            store.close().await;
        });
    }
    println!(
        "{completed} of {} first openings were complete at the power cut",
        rounds(8)
    );
}

fn plain_sled_loses() {
    let mut device = LoopDevice::new(64).unwrap();
    let mut losses = 0;
    for round in 0..4 {
        let path = device.path().join(format!("sled-{round}"));
        let sled = sled::Config::new()
            .path(&path)
            .flush_every_ms(None)
            .open()
            .unwrap();
        for number in 0_u64..200 {
            sled.insert(number.to_be_bytes(), b"acknowledged").unwrap();
            sled.flush().unwrap();
        }
        device.cut_power();
        // Dropping sled flushes it, which may panic on the dead device.
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(sled)));
        device.power_on();
        let found = std::panic::catch_unwind(|| sled::open(&path).map_or(0, |sled| sled.len()));
        losses += usize::from(found.unwrap_or(0) < 200);
    }
    assert!(
        losses > 0,
        "sled kept everything, so the power cuts have no effect"
    );
    println!("plain sled lost acknowledged writes in {losses} of 4 rounds");
}

fn unflushed_log_loses() {
    let mut device = LoopDevice::new(64).unwrap();
    let path = device.path().join("log");
    let mut file = File::create(&path).unwrap();
    file.sync_all().unwrap();
    File::open(device.path()).unwrap().sync_all().unwrap();
    for number in 0_u64..10_000 {
        file.write_all(&number.to_be_bytes()).unwrap();
    }
    device.cut_power();
    drop(file);
    device.power_on();
    let left = std::fs::metadata(&path).unwrap().len();
    assert!(
        left < 80_000,
        "nothing was lost, so the power cuts have no effect"
    );
    println!("{left} of 80000 bytes were left");
}
