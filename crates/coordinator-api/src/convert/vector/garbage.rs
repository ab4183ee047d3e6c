//! The reads of the `Garbage` service, which lists the files that are no longer needed.

use quorate_api::v1;
use quorate_coordinator::DroppedIndex;

use crate::convert::read::impl_reads;
use crate::convert::{Malformed, page};

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the handlers below.

    ListDroppedSegmentsRequest -> ListDroppedSegmentsResponse {
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_dropped_segments(page);
        let (segments, next_token) = page::read(self.page.as_ref(), list)?;
        respond { segments, next_token }
    }

    ListDroppedIndexesRequest -> ListDroppedIndexesResponse {
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_dropped_indexes(page);
        let (indexes, next_token) = page::read_with(self.page.as_ref(), list, dropped_index)?;
        respond { indexes, next_token }
    }
}

fn dropped_index(dropped: DroppedIndex) -> v1::DroppedIndex {
    v1::DroppedIndex {
        collection_id: dropped.collection.0,
        segment_id: dropped.segment.0,
        index_id: dropped.index.0,
        dropped_at_ms: dropped.dropped_at_ms,
        files: dropped.files,
        bytes: dropped.bytes,
    }
}
