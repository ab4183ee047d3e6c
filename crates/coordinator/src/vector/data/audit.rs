//! Audits the segment tables, by recomputing from the segments every secondary index row and partition size.

use std::collections::BTreeMap;

use quorate_state::{FixedKey, Inconsistency, TableTag};

use super::checkpoint::CHECKPOINTS;
use super::segment::SEGMENTS;
use super::segment_tables::{
    DROPPED, DataSize, GROWING, SIZES, UNFLUSHED, dropped_key, growing_key, unflushed_key,
};
use crate::object_id::{CollectionId, PartitionId, SegmentId};

#[derive(Default)]
pub(crate) struct DataAudit {
    /// The index rows that must exist, with their segments.
    expected: BTreeMap<Vec<u8>, SegmentId>,
    found: BTreeMap<Vec<u8>, SegmentId>,
    expected_sizes: BTreeMap<(CollectionId, PartitionId), DataSize>,
    found_sizes: BTreeMap<(CollectionId, PartitionId), DataSize>,
    pub(crate) last_id: u64,
}

impl DataAudit {
    /// Records a row. Returns `None` if it cannot be decoded.
    pub(crate) fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Segment => {
                let segment = SEGMENTS.decode(key, value)?;
                let keys = [
                    unflushed_key(&segment).map(|key| UNFLUSHED.key(key)),
                    growing_key(&segment).map(|key| GROWING.key(key)),
                    dropped_key(&segment).map(|key| DROPPED.key(key)),
                ];
                for key in keys.into_iter().flatten() {
                    self.expected.insert(key, segment.id);
                }
                let size = self
                    .expected_sizes
                    .entry((segment.collection, segment.partition))
                    .or_default();
                *size = size.plus(DataSize::of(&segment));
                self.last_id = self.last_id.max(segment.id.0);
            }
            TableTag::OpenSegment => {
                UNFLUSHED.decode(key, value)?;
                let ((_, id), _) = <(CollectionId, SegmentId)>::read(&key[1..])?;
                self.found.insert(key.to_vec(), id);
            }
            TableTag::GrowingSegment => {
                self.found.insert(key.to_vec(), GROWING.decode(key, value)?);
            }
            TableTag::DroppedSegment => {
                DROPPED.decode(key, value)?;
                let ((_, (_, id)), _) = <(u64, (CollectionId, SegmentId))>::read(&key[1..])?;
                self.found.insert(key.to_vec(), id);
            }
            TableTag::PartitionSize => {
                let (partition_key, _) = <(CollectionId, PartitionId)>::read(&key[1..])?;
                self.found_sizes.insert(partition_key, SIZES.decode(key, value)?);
            }
            TableTag::Checkpoint => drop(CHECKPOINTS.decode(key, value)?),
            _ => return None,
        }
        Some(())
    }

    /// Compares the derived rows that were found with those that the segments imply.
    pub(crate) fn check(&mut self) -> Result<(), Inconsistency> {
        let pairs = [(&self.expected, &self.found), (&self.found, &self.expected)];
        for (left, right) in pairs {
            if let Some((key, _)) = left.iter().find(|(key, id)| right.get(*key) != Some(id)) {
                return Err(Inconsistency::Index { key: key.clone() });
            }
        }
        self.expected_sizes.retain(|_, size| size.segments > 0);
        if self.expected_sizes != self.found_sizes {
            let id = self.found_sizes.len() as u64;
            return Err(Inconsistency::Object {
                what: "the partition sizes; partition count", // The message continues with `id`.
                id,
            });
        }
        Ok(())
    }
}
