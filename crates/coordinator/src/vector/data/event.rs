//! The changes to segments that loading and indexing react to.

use super::segment::Segment;

/// A change to the segments of one collection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SegmentEvent<'a> {
    /// All rows of the segment are now in binlog files.
    Flushed(&'a Segment),
    Dropped(&'a Segment),
    /// A compaction replaced some segments with others.
    Compacted {
        /// The inputs, as they were before they were dropped.
        inputs: &'a [Segment],
        /// The outputs, which are flushed.
        outputs: &'a [Segment],
    },
    /// The metadata of a dropped segment is being purged.
    Purged(&'a Segment),
}
