//! Fuzz targets for the decoders of stored data.

use std::convert::Infallible;

use quorate_format::envelope;
use quorate_format::raft::{Membership, RaftMetadata, Vote};
use quorate_format::v1;
use quorate_machine::{Machine, decode_outcome};
use quorate_store::{SnapshotEncoder, SnapshotFile, SnapshotMeta};
use quorate_types::{Index, Position};

use crate::input::split_messages;

/// Applies the input as a sequence of log entries, and checks that the state stays consistent.
pub fn entry(data: &[u8]) {
    let mut machine = Machine::genesis();
    let mut index = 0;
    for message in split_messages(data) {
        if machine.apply(Index(index), message).is_ok() {
            index += 1;
        }
    }
    let image = machine.image();
    if let Err(inconsistency) = image.audit() {
        panic!("the state is inconsistent: {inconsistency}");
    }
    let records = image.snapshot_records().map(Ok::<_, Infallible>);
    let decoded = Machine::restore(records).expect("the machine's snapshot is readable");
    assert_eq!(decoded.digest(), machine.digest(), "the restored state differs");
}

/// Decodes the input as each type that is stored as a format byte followed by a message, and checks that
/// decoded values survive a round trip.
pub fn envelope(data: &[u8]) {
    fn round_trip<T: RaftMetadata + PartialEq>(data: &[u8]) {
        if let Ok(value) = T::decode(data) {
            assert!(T::decode(&value.encode()).is_ok_and(|decoded| decoded == value));
        }
    }
    round_trip::<Vote>(data);
    round_trip::<Position>(data);
    round_trip::<Membership>(data);
    let _ = envelope::decode::<v1::Entry>(data);
    let _ = decode_outcome(data);
}

/// Reads a snapshot file. If the first byte is even, the rest is the raw file. Otherwise the rest is split
/// into records, which are written with valid checksums.
pub fn snapshot(data: &[u8]) {
    let Some((mode, data)) = data.split_first() else {
        return;
    };
    let mut file = Vec::new();
    if mode.is_multiple_of(2) {
        file.extend_from_slice(data);
    } else {
        let mut encoder = SnapshotEncoder::new(SnapshotMeta::default(), &mut file);
        for message in split_messages(data) {
            if encoder.push(message, &mut file).is_err() {
                return;
            }
        }
        encoder.finish(None, &mut file);
    }
    let directory = tempfile::tempdir().expect("a directory for a file");
    let path = directory.path().join("snapshot");
    std::fs::write(&path, file).expect("the snapshot file is written");
    if let Ok(records) = SnapshotFile::open(&path)
        && let Ok(machine) = Machine::restore(records)
    {
        machine.image().audit().expect("the restored state is consistent");
    }
}

/// Parses a configuration file, and checks that any error is a single line.
pub fn config(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    if let Err(why) = quorate_cli::check_configuration(text) {
        assert!(
            !why.is_empty() && !why.contains('\n'),
            "not a single line: {why:?}"
        );
    }
}
