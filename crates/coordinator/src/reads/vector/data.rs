//! Reads of segments and channels.

use quorate_state::{Page, PageRequest};
use quorate_types::LogTime;

use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::state::CoordinatorState;
use crate::vector::data;
use crate::vector::data::purge_wait::{PURGE_WAIT, PurgeWait};
use crate::vector::data::read::{Channel, SegmentFilter};
use crate::vector::data::segment::{self, Segment};
use crate::vector::data::segment_tables::DataSize;
use crate::vector::index::dropped;

impl CoordinatorState {
    /// A segment by its id; `None` if it never existed or has been purged.
    pub fn segment(&self, collection: CollectionId, id: SegmentId) -> Option<Segment> {
        segment::get(&self.metadata.rows, collection, id)
    }

    /// Lists the segments of a collection in id order. Any page may be short or empty, not only the last.
    pub fn list_segments(
        &self,
        collection: CollectionId,
        filter: &SegmentFilter,
        page: &PageRequest,
    ) -> Result<Page<Segment>, Rejection> {
        data::read::list(&self.metadata.rows, collection, filter, page)
    }

    /// Lists the dropped segments of all collections, in the order in which they were dropped.
    pub fn list_dropped_segments(&self, page: &PageRequest) -> Result<Page<Segment>, Rejection> {
        data::read::list_dropped(&self.metadata.rows, page)
    }

    /// Whether a flush is complete. Checks `segments`, or if that is empty, all segments with ids up to
    /// `last_id`, in one collection or in all.
    pub fn is_flushed(
        &self,
        collection: Option<CollectionId>,
        segments: &[SegmentId],
        last_id: SegmentId,
    ) -> Result<bool, Rejection> {
        data::read::is_flushed(&self.metadata.rows, collection, segments, last_id)
    }

    /// The size of the data in a collection, or in one of its partitions.
    pub fn data_size(
        &self,
        collection: CollectionId,
        partition: Option<PartitionId>,
    ) -> Result<DataSize, Rejection> {
        data::read::size(&self.metadata.rows, collection, partition)
    }

    /// A channel, with its data node and its checkpoint.
    pub fn channel(&self, collection: CollectionId, shard: u32) -> Result<Channel, Rejection> {
        data::read::channel(&self.metadata.rows, collection, shard)
    }

    /// The segments that a data node resumes when it takes over a channel, in id order.
    pub fn unflushed_segments(
        &self,
        collection: CollectionId,
        shard: u32,
    ) -> impl Iterator<Item = Segment> + use<'_> {
        data::read::unflushed_segments(&self.metadata.rows, collection, shard)
    }

    /// Lists the channels of one collection or of all, ordered by collection and shard.
    pub fn list_channels(
        &self,
        collection: Option<CollectionId>,
        page: &PageRequest,
    ) -> Result<Page<Channel>, Rejection> {
        data::read::channels(&self.metadata.rows, collection, page)
    }

    /// The segments that should be sealed at `now`, for [`DataCommand::SealSegments`](crate::DataCommand).
    /// Scans all growing segments, so do not call it for every log entry.
    pub fn segments_to_seal(
        &self,
        now: LogTime,
    ) -> impl Iterator<Item = (CollectionId, SegmentId)> + use<'_> {
        data::read::due_for_sealing(&self.metadata.rows, now)
    }

    /// Whether [`DataCommand::AwaitPurge`](crate::DataCommand) has more to purge at once.
    pub fn is_purge_wait_over(&self) -> bool {
        PURGE_WAIT
            .get(&self.metadata.rows, ())
            .is_some_and(PurgeWait::is_over)
    }

    /// Whether a dropped segment or index is due for [`DataCommand::PurgeSegments`](crate::DataCommand) at `now`.
    pub fn has_segments_to_purge(&self, now: LogTime) -> bool {
        let rows = &self.metadata.rows;
        data::read::any_to_purge(rows, now) || dropped::expired(rows, now).next().is_some()
    }
}
