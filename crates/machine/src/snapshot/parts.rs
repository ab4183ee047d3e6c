//! Splits records that exceed the snapshot file's record limit into parts, so that any state can be written.

use bytes::Bytes;
use quorate_format::v1::snapshot_record::Record;
use quorate_format::{envelope, v1};
use quorate_types::limits::SNAPSHOT_RECORD_BYTES_MAX;

const PART_BYTES: usize = 1024 * 1024;

/// The record itself if it fits, so that earlier releases can read it, and otherwise its parts.
pub(crate) fn split(record: Bytes) -> impl Iterator<Item = Bytes> {
    let fits = record.len() <= SNAPSHOT_RECORD_BYTES_MAX;
    let mut rest = Some(record);
    std::iter::from_fn(move || {
        let mut record = rest.take()?;
        if fits {
            return Some(record);
        }
        let data = record.split_to(record.len().min(PART_BYTES));
        let is_last = record.is_empty();
        rest = (!is_last).then_some(record);
        let record = Some(Record::Part(v1::SnapshotPart { data, is_last }));
        Some(envelope::encode(&v1::SnapshotRecord { record }))
    })
}

#[derive(Default)]
pub(crate) struct PartJoiner(Option<Vec<u8>>);

impl PartJoiner {
    /// Buffers a part. Returns the reassembled record once its last part has been added.
    pub(crate) fn add(&mut self, part: &v1::SnapshotPart) -> Option<Bytes> {
        self.0.get_or_insert_default().extend_from_slice(&part.data);
        self.0.take_if(|_| part.is_last).map(Bytes::from)
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.0.is_some()
    }
}
