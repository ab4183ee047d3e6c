//! The `Data` service: segments and channels.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::all_pages;

/// The `Data` and `Garbage` services: segments, channels and dropped files. They identify collections by id.
/// Reads are linearizable, and each write is applied at most once.
#[derive(Debug, Clone)]
pub struct Data {
    handle: Handle,
}

impl Data {
    quorate_api::with_methods!(Data, methods);
    quorate_api::with_methods!(Garbage, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all segments that match `request`, whose `page` is ignored. Each page is linearizable; the
    /// listing as a whole is not.
    pub fn list_segments_all(
        &self,
        request: v1::ListSegmentsRequest,
    ) -> impl Stream<Item = Result<v1::Segment, Error>> + Send + use<> {
        all_pages!(self.list_segments(request).segments)
    }

    /// Streams all channels of a collection, or of all collections if `collection_id` is 0. Each page is
    /// linearizable; the listing as a whole is not.
    pub fn list_channels_all(
        &self,
        collection_id: u64,
    ) -> impl Stream<Item = Result<v1::Channel, Error>> + Send + use<> {
        let request = v1::ListChannelsRequest {
            collection_id,
            page: None,
        };
        all_pages!(self.list_channels(request).channels)
    }
}
