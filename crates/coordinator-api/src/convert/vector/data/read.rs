//! Validates and serves the read requests of the `Data` service, which manages segments and channels.

use quorate_api::v1;
use quorate_coordinator::{
    CollectionId, CoordinatorRejection, PartitionId, Segment, SegmentFilter, SegmentId, SegmentState,
};
use quorate_machine::Rejection;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use crate::convert::proto::{IntoProto, ProtoEnum};
use crate::convert::read::impl_reads;
use crate::convert::{Malformed, check_count, page};

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the handlers below.

    GetFlushStateRequest -> GetFlushStateResponse {
        check check_count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_COMMAND_MAX);
        check check_flush_target(self);
        let collection = (self.collection_id != 0).then_some(CollectionId(self.collection_id));
        let segments = self.segment_ids.iter().copied().map(SegmentId).collect::<Vec<_>>();
        respond { flushed: image.is_flushed(collection, &segments, SegmentId(self.until_segment_id))? }
    }

    GetSegmentInfoRequest -> GetSegmentInfoResponse {
        check check_count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_COMMAND_MAX);
        let collection = CollectionId(self.collection_id);
        let find = |segment| {
            let found = image.segment(collection, segment).map(Segment::into_proto);
            found.ok_or(Rejection::Coordinator(CoordinatorRejection::SegmentNotFound { collection, segment }))
        };
        let ids = self.segment_ids.iter().copied().map(SegmentId);
        respond { segments: ids.map(find).collect::<Result<_, _>>()? }
    }

    ListSegmentsRequest -> ListSegmentsResponse {
        check states(&self.states);
        check page::check(self.page.as_ref());
        let filter = SegmentFilter {
            // The check has already rejected invalid states.
            states: states(&self.states).unwrap_or_default(),
            partition: (self.partition_id != 0).then_some(PartitionId(self.partition_id)),
            shard: self.shard,
        };
        let list = |page: &_| image.list_segments(CollectionId(self.collection_id), &filter, page);
        let (segments, next_token) = page::read_with(self.page.as_ref(), list, without_binlogs)?;
        respond { segments, next_token }
    }

    GetCollectionStatisticsRequest -> GetCollectionStatisticsResponse {
        let partition = (self.partition_id != 0).then_some(PartitionId(self.partition_id));
        let size = image.data_size(CollectionId(self.collection_id), partition)?;
        respond { segments: size.segments, rows: size.rows, bytes: size.bytes }
    }

    ListChannelsRequest -> ListChannelsResponse {
        check page::check(self.page.as_ref());
        let collection = (self.collection_id != 0).then_some(CollectionId(self.collection_id));
        let list = |page: &_| image.list_channels(collection, page);
        let (channels, next_token) = page::read(self.page.as_ref(), list)?;
        respond { channels, next_token }
    }

    GetRecoveryInfoRequest -> GetRecoveryInfoResponse {
        check page::check(self.page.as_ref());
        let (collection, shard) = (CollectionId(self.collection_id), self.shard);
        let channel = image.channel(collection, shard)?.into_proto();
        let is_first_page = self.page.as_ref().is_none_or(|page| page.token.is_empty());
        let unflushed = if is_first_page {
            image.unflushed_segments(collection, shard).map(Segment::into_proto).collect()
        } else {
            Vec::new()
        };
        let filter = SegmentFilter {
            states: vec![SegmentState::Flushed],
            partition: None,
            shard: Some(shard),
        };
        let list = |page: &_| image.list_segments(collection, &filter, page);
        let (flushed, next_token) = page::read(self.page.as_ref(), list)?;
        respond { channel, open: unflushed, flushed, next_token }
    }
}

fn check_flush_target(request: &v1::GetFlushStateRequest) -> Result<(), Malformed> {
    if request.collection_id == 0 && !request.segment_ids.is_empty() {
        let why = "is 0; give the id of the collection that the segments belong to";
        return Err(Malformed::new("collection_id", why));
    }
    if request.segment_ids.is_empty() && request.until_segment_id == 0 {
        let why = "is 0; give the value that the flush returned, or list segment_ids";
        return Err(Malformed::new("until_segment_id", why));
    }
    Ok(())
}

fn states(numbers: &[i32]) -> Result<Vec<SegmentState>, Malformed> {
    check_count("states", numbers.len(), SegmentState::ALL.len())?;
    let state = |number: &i32| {
        let state = SegmentState::optional("states", *number)?;
        state.ok_or_else(|| Malformed::new("states", "contains an unspecified state"))
    };
    numbers.iter().map(state).collect()
}

fn without_binlogs(mut segment: Segment) -> v1::Segment {
    let deleted_rows = segment.deleted_rows();
    segment.binlogs.clear();
    v1::Segment {
        deleted_rows,
        ..segment.into_proto()
    }
}
