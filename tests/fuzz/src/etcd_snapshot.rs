//! A fuzz target for the reader of etcd's snapshot files.

use std::convert::Infallible;
use std::io::Cursor;

use quorate_import::Checksum;
use quorate_machine::Machine;

const REAL: &[u8] = include_bytes!("../../../crates/import/tests/snapshots/etcd-3.5.db");

/// Reads the bytes as a file, and as edits of a real one: two bytes of offset, then the new byte. Random
/// bytes alone never get past the meta pages' checksums.
pub fn etcd_snapshot(data: &[u8]) {
    let mut edited = REAL.to_vec();
    for [low, high, byte] in data.as_chunks::<3>().0 {
        edited[usize::from(u16::from_le_bytes([*low, *high])) % REAL.len()] = *byte;
    }
    for file in [data, edited.as_slice()] {
        if let Ok(snapshot) = quorate_import::read(Cursor::new(file), Checksum::Skip, &mut |_| {}) {
            snapshot.image.audit().expect("the state is consistent");
            let records = snapshot.image.snapshot_records().map(Ok::<_, Infallible>);
            Machine::restore(records).expect("a replica can read the state");
        }
    }
}
