//! Passes segment changes to the query and index domains, so that loading and indexing are updated in the
//! same transaction.

use crate::domain::data::Segment;
use crate::domain::{index, query};
use crate::txn::Txn;

/// A change to the segments of one collection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SegmentEvent<'a> {
    /// All rows of the segment are now in files.
    Flushed(&'a Segment),
    /// The segment was dropped.
    Dropped(&'a Segment),
    /// A compaction replaced some segments with others.
    Compacted {
        /// The inputs, as they were before they were dropped.
        inputs: &'a [Segment],
        /// The outputs, which are flushed.
        outputs: &'a [Segment],
    },
    /// The row of a dropped segment is being purged.
    Purged(&'a Segment),
}

/// Notifies the query domain, and then the index domain.
pub(crate) fn dispatch(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    query::on_segment_event(txn, event);
    index::on_segment_event(txn, event);
}
