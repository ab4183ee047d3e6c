//! Reads of segments and channels.

use quorate_types::LogTime;

use super::Image;
use crate::domain::data::{self, Channel, DataSize, Segment, SegmentFilter};
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;

impl Image {
    /// A segment by its id; `None` if it never existed or has been purged.
    #[must_use]
    pub fn segment(&self, collection: CollectionId, id: SegmentId) -> Option<Segment> {
        data::segment::get(&self.state.meta, collection, id)
    }

    /// Lists the segments of a collection in id order. A page may be short or empty and still not be the
    /// last.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such collection.
    pub fn list_segments(
        &self,
        collection: CollectionId,
        filter: &SegmentFilter,
        page: &PageRequest,
    ) -> Result<Page<Segment>, Refusal> {
        data::read::list(&self.state.meta, collection, filter, page)
    }

    /// Whether a flush is complete. Checks `segments`, or if that is empty, all segments with ids up to
    /// `until`, in one collection or in all.
    ///
    /// # Errors
    /// A rejection if there is no such collection or segment.
    pub fn is_flushed(
        &self,
        collection: Option<CollectionId>,
        segments: &[SegmentId],
        until: SegmentId,
    ) -> Result<bool, Refusal> {
        data::read::is_flushed(&self.state.meta, collection, segments, until)
    }

    /// The size of the data in a collection, or in one of its partitions.
    ///
    /// # Errors
    /// A rejection if there is no such collection or partition.
    pub fn data_size(
        &self,
        collection: CollectionId,
        partition: Option<PartitionId>,
    ) -> Result<DataSize, Refusal> {
        data::read::size(&self.state.meta, collection, partition)
    }

    /// A channel, with its data node and its checkpoint.
    ///
    /// # Errors
    /// A rejection if there is no such collection or shard.
    pub fn channel(&self, collection: CollectionId, shard: u32) -> Result<Channel, Refusal> {
        data::read::channel(&self.state.meta, collection, shard)
    }

    /// The unflushed segments of a channel, in id order. A data node that takes over the channel continues
    /// with these.
    pub fn open_segments(
        &self,
        collection: CollectionId,
        shard: u32,
    ) -> impl Iterator<Item = Segment> + use<'_> {
        data::read::open_segments(&self.state.meta, collection, shard)
    }

    /// Lists the channels of one collection or of all, ordered by collection and shard.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such collection.
    pub fn list_channels(
        &self,
        collection: Option<CollectionId>,
        page: &PageRequest,
    ) -> Result<Page<Channel>, Refusal> {
        data::read::channels(&self.state.meta, collection, page)
    }

    /// The segments that should be sealed at `now`, for [`DataCommand::SealSegments`](crate::DataCommand).
    /// Scans all growing segments, so do not call it for every entry.
    pub fn segments_to_seal(
        &self,
        now: LogTime,
    ) -> impl Iterator<Item = (CollectionId, SegmentId)> + use<'_> {
        data::read::to_seal(&self.state.meta, now)
    }

    /// Whether [`DataCommand::ForgetSegments`](crate::DataCommand) has dropped segments to purge at `now`.
    #[must_use]
    pub fn has_segments_to_forget(&self, now: LogTime) -> bool {
        data::read::any_to_purge(&self.state.meta, now)
    }
}
