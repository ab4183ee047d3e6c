//! The reads of the `Data` service.

use quorate_api::v1;
use quorate_replica::machine::{
    CollectionId, Image, PartitionId, Refusal, SegmentFilter, SegmentId, SegmentState,
};
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::{channel, segment, state};
use crate::convert::read::{Read, position};
use crate::convert::{Malformed, count, page};

impl Read for v1::GetFlushStateRequest {
    type Response = v1::GetFlushStateResponse;

    fn check(&self) -> Result<(), Malformed> {
        count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_COMMAND_MAX)?;
        if self.collection_id == 0 && !self.segment_ids.is_empty() {
            return Err(Malformed::new(
                "collection_id",
                "is 0; give the id of the collection that the segments belong to",
            ));
        }
        if self.segment_ids.is_empty() && self.until_segment_id == 0 {
            return Err(Malformed::new(
                "until_segment_id",
                "is 0; give the value that the flush returned, or list segment_ids",
            ));
        }
        Ok(())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let collection = (self.collection_id != 0).then_some(CollectionId(self.collection_id));
        let segments: Vec<_> = self.segment_ids.iter().copied().map(SegmentId).collect();
        let flushed = image.is_flushed(collection, &segments, SegmentId(self.until_segment_id))?;
        Ok(v1::GetFlushStateResponse {
            flushed,
            position: position(image),
        })
    }
}

impl Read for v1::GetSegmentInfoRequest {
    type Response = v1::GetSegmentInfoResponse;

    fn check(&self) -> Result<(), Malformed> {
        count("segment_ids", self.segment_ids.len(), SEGMENTS_PER_COMMAND_MAX)
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let collection = CollectionId(self.collection_id);
        let find = |id: &u64| {
            let id = SegmentId(*id);
            let found = image.segment(collection, id).ok_or(Refusal::SegmentNotFound {
                collection,
                segment: id,
            });
            found.map(segment)
        };
        Ok(v1::GetSegmentInfoResponse {
            segments: self.segment_ids.iter().map(find).collect::<Result<_, _>>()?,
            position: position(image),
        })
    }
}

impl Read for v1::ListSegmentsRequest {
    type Response = v1::ListSegmentsResponse;

    fn check(&self) -> Result<(), Malformed> {
        count("states", self.states.len(), SegmentState::ALL.len())?;
        for number in &self.states {
            if state("states", *number)?.is_none() {
                return Err(Malformed::new("states", "contains an unspecified state"));
            }
        }
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        // `check` has already rejected unknown states.
        let states = self.states.iter();
        let states = states.filter_map(|number| state("states", *number).ok().flatten());
        let filter = SegmentFilter {
            states: states.collect(),
            partition: (self.partition_id != 0).then_some(PartitionId(self.partition_id)),
            shard: self.shard,
        };
        let list = |page: &_| image.list_segments(CollectionId(self.collection_id), &filter, page);
        let (segments, next_token) = page::read(self.page.as_ref(), list, |mut found| {
            let deleted_rows = found.deleted_rows();
            found.binlogs.clear();
            v1::Segment {
                deleted_rows,
                ..segment(found)
            }
        })?;
        Ok(v1::ListSegmentsResponse {
            segments,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::GetCollectionStatisticsRequest {
    type Response = v1::GetCollectionStatisticsResponse;

    fn check(&self) -> Result<(), Malformed> {
        Ok(())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let partition = (self.partition_id != 0).then_some(PartitionId(self.partition_id));
        let size = image.data_size(CollectionId(self.collection_id), partition)?;
        Ok(v1::GetCollectionStatisticsResponse {
            segments: size.segments,
            rows: size.rows,
            bytes: size.bytes,
            position: position(image),
        })
    }
}

impl Read for v1::ListChannelsRequest {
    type Response = v1::ListChannelsResponse;

    fn check(&self) -> Result<(), Malformed> {
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let collection = (self.collection_id != 0).then_some(CollectionId(self.collection_id));
        let list = |page: &_| image.list_channels(collection, page);
        let (channels, next_token) = page::read(self.page.as_ref(), list, channel)?;
        Ok(v1::ListChannelsResponse {
            channels,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::GetRecoveryInfoRequest {
    type Response = v1::GetRecoveryInfoResponse;

    fn check(&self) -> Result<(), Malformed> {
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (collection, shard) = (CollectionId(self.collection_id), self.shard);
        let found = image.channel(collection, shard)?;
        let is_first = self.page.as_ref().is_none_or(|page| page.token.is_empty());
        let open = if is_first {
            image.open_segments(collection, shard).map(segment).collect()
        } else {
            Vec::new()
        };
        let filter = SegmentFilter {
            states: vec![SegmentState::Flushed],
            partition: None,
            shard: Some(shard),
        };
        let list = |page: &_| image.list_segments(collection, &filter, page);
        let (flushed, next_token) = page::read(self.page.as_ref(), list, segment)?;
        Ok(v1::GetRecoveryInfoResponse {
            channel: Some(channel(found)),
            open,
            flushed,
            next_token,
            position: position(image),
        })
    }
}
