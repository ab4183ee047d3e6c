//! A fuzz target for the reader of etcd's snapshot files.

use std::convert::Infallible;
use std::io::Cursor;

use quorate_import::ChecksumPolicy;
use quorate_machine::Machine;

const REAL_SNAPSHOT: &[u8] = include_bytes!("../../../crates/import/tests/snapshots/etcd-3.5.db");

/// Reads `data` as a snapshot file. It also uses `data` as edits (a two-byte offset and a new byte) to a real
/// snapshot, because random bytes never pass the checksums of bbolt's meta pages.
pub fn etcd_snapshot(data: &[u8]) {
    let mut edited = REAL_SNAPSHOT.to_vec();
    for [low, high, byte] in data.as_chunks::<3>().0 {
        edited[usize::from(u16::from_le_bytes([*low, *high])) % REAL_SNAPSHOT.len()] = *byte;
    }
    for file in [data, edited.as_slice()] {
        if let Ok(snapshot) = quorate_import::read(Cursor::new(file), ChecksumPolicy::Skip, &mut |_| {}) {
            snapshot.image.audit().expect("the state is consistent");
            let records = snapshot.image.snapshot_records().map(Ok::<_, Infallible>);
            Machine::restore(records).expect("a replica can read the state");
        }
    }
}
