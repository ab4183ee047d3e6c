//! Checks that the memory that the machine reports for etcd keys is close to what they use, because the quota
//! depends on it.

#![allow(unsafe_code, reason = "a counting allocator needs unsafe code")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_kv::{KvDelete, KvOp, KvPut, KvTxn};
use quorate_machine::{Command, Machine};
use quorate_types::Index;

/// The bytes currently allocated. No other test runs in this process.
static ALLOCATED: AtomicU64 = AtomicU64::new(0);
static PEAK: AtomicU64 = AtomicU64::new(0);

struct CountingAllocator;

// Safety: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = layout.size() as u64;
        PEAK.fetch_max(
            ALLOCATED.fetch_add(size, Ordering::Relaxed) + size,
            Ordering::Relaxed,
        );
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size() as u64, Ordering::Relaxed);
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const VERSIONS: u64 = 50_000;

#[test]
fn reported_memory_is_close_to_allocated_memory() {
    for (name, keys, key_bytes, value_bytes) in [
        ("one version per key", VERSIONS, 22, 0),
        ("one version per long key", VERSIONS, 1_024, 1),
        ("many versions of few keys", 100, 22, 0),
        ("many versions of few long keys", 100, 1_024, 1),
        ("small values", 1_000, 22, 256),
        ("large values", 1_000, 22, 4_096),
    ] {
        let mut machine = Machine::genesis();
        let mut next_index = 0;
        let mut apply = |command: &Command| {
            let applied = machine.apply(Index(next_index), &command.encode(next_index, None));
            assert!(applied.expect("the next entry").outcome.is_ok(), "{name}");
            next_index += 1;
        };
        for level in 2..=4 {
            apply(&Command::RaiseFeatureLevel { level });
        }
        let before = ALLOCATED.load(Ordering::Relaxed);
        for version in 0..VERSIONS {
            // Write the keys in no particular order, as clients do.
            let key = version.wrapping_mul(7_919) % keys;
            let put = KvPut {
                key: format!("{key:0key_bytes$}").into(),
                value: vec![b'v'; value_bytes].into(),
                ..KvPut::default()
            };
            apply(&Command::from(KvTxn {
                success: vec![KvOp::Put(put)],
                ..KvTxn::default()
            }));
        }
        check_reported_memory(name, &machine, before);

        let before = ALLOCATED.load(Ordering::Relaxed);
        machine.image().snapshot_records().for_each(drop);
        let kept = ALLOCATED.load(Ordering::Relaxed).saturating_sub(before);
        assert!(
            kept < machine.image().kv_bytes() / 100,
            "{name}: a snapshot left {kept} bytes allocated"
        );

        let before = ALLOCATED.load(Ordering::Relaxed);
        let records = machine.image().snapshot_records().map(Ok::<_, Infallible>);
        let restored = Machine::restore_trusted(records).expect("its own snapshot");
        check_reported_memory(&format!("{name}, restored"), &restored, before);
        if keys == VERSIONS && key_bytes < 100 {
            check_deletion_fits_its_reserve(restored, Index(next_index));
        }
    }
}

/// The memory alarm reserves 160 bytes for each key, of which a fifth is left for a real allocator's overhead.
fn check_deletion_fits_its_reserve(mut machine: Machine, index: Index) {
    let delete = Command::from(KvTxn {
        success: vec![KvOp::Delete(KvDelete {
            key: "\0".into(),
            range_end: "\0".into(),
            prev_kv: false,
        })],
        ..KvTxn::default()
    });
    let before = ALLOCATED.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    let readers_image = machine.image();
    machine
        .apply(index, &delete.encode(index.0, None))
        .expect("the next entry");
    assert_eq!(machine.image().kv_key_count(), 0);
    let per_key = (PEAK.load(Ordering::Relaxed) - before) / readers_image.kv_key_count();
    assert!(per_key <= 128, "the deletion took {per_key} bytes per key");
}

/// Checks that the memory allocated since `before` is about what the machine reports.
fn check_reported_memory(name: &str, machine: &Machine, before: u64) {
    let allocated = ALLOCATED.load(Ordering::Relaxed) - before;
    let reported = machine.image().kv_bytes();
    // The reported figure also covers a real allocator's rounding, and the reference count of a value that was read.
    let percent = reported * 100 / allocated;
    assert!(
        (95..=160).contains(&percent),
        "{name}: {reported} bytes reported, {allocated} allocated ({percent} %)"
    );
}
