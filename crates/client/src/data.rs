//! The `Data` service: segments and channels.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::pages::rows;

/// The `Data` service: segments and channels. It identifies collections by id. Reads are linearizable, and
/// each write is applied at most once.
#[derive(Debug, Clone)]
pub struct Data {
    handle: Handle,
}

macro_rules! writes {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident;)*) => {
        impl Data {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.write(request).await
                }
            )*
        }
    };
}

macro_rules! reads {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident, $name:literal;)*) => {
        impl Data {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.read(concat!("/quorate.v1.Data/", $name), request).await
                }
            )*
        }
    };
}

writes! {
    /// Reserves rows in growing segments.
    assign_segment(AssignSegmentRequest) -> AssignSegmentResponse;
    /// Seals growing segments of a collection, so that their data nodes flush them.
    flush(FlushRequest) -> FlushResponse;
    /// Seals the growing segments of all collections.
    flush_all(FlushAllRequest) -> FlushAllResponse;
    /// Records the binlogs that a data node has written.
    save_binlog_paths(SaveBinlogPathsRequest) -> SaveBinlogPathsResponse;
    /// Records how far a data node has consumed its channels.
    update_channel_checkpoint(UpdateChannelCheckpointRequest) -> UpdateChannelCheckpointResponse;
    /// Atomically replaces segments with compacted segments that hold the same rows.
    complete_compaction(CompleteCompactionRequest) -> CompleteCompactionResponse;
    /// Drops segments.
    drop_segments(DropSegmentsRequest) -> DropSegmentsResponse;
}

reads! {
    /// Returns whether a flush is complete.
    get_flush_state(GetFlushStateRequest) -> GetFlushStateResponse, "GetFlushState";
    /// Returns segments by id, with their binlogs.
    get_segment_info(GetSegmentInfoRequest) -> GetSegmentInfoResponse, "GetSegmentInfo";
    /// One page of a collection's segments; see [`Data::list_segments_all`].
    list_segments(ListSegmentsRequest) -> ListSegmentsResponse, "ListSegments";
    /// Returns the segment, row and byte totals of a collection or partition.
    get_collection_statistics(GetCollectionStatisticsRequest) -> GetCollectionStatisticsResponse,
        "GetCollectionStatistics";
    /// One page of the channels; see [`Data::list_channels_all`].
    list_channels(ListChannelsRequest) -> ListChannelsResponse, "ListChannels";
    /// Returns what a data node needs to resume consuming a channel.
    get_recovery_info(GetRecoveryInfoRequest) -> GetRecoveryInfoResponse, "GetRecoveryInfo";
}

impl Data {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all segments that match `request`, whose `page` is ignored. Each page is linearizable; the
    /// listing as a whole is not.
    pub fn list_segments_all(
        &self,
        request: v1::ListSegmentsRequest,
    ) -> impl Stream<Item = Result<v1::Segment, Error>> + Send + use<> {
        let data = self.clone();
        rows(move |page| {
            let (data, mut request) = (data.clone(), request.clone());
            async move {
                request.page = Some(page);
                let answer = data.list_segments(request).await?;
                Ok((answer.segments, answer.next_token))
            }
        })
    }

    /// Streams all channels of a collection, or of all collections if `collection_id` is 0. Each page is
    /// linearizable; the listing as a whole is not.
    pub fn list_channels_all(
        &self,
        collection_id: u64,
    ) -> impl Stream<Item = Result<v1::Channel, Error>> + Send + use<> {
        let data = self.clone();
        rows(move |page| {
            let data = data.clone();
            let request = v1::ListChannelsRequest {
                collection_id,
                page: Some(page),
            };
            async move {
                let answer = data.list_channels(request).await?;
                Ok((answer.channels, answer.next_token))
            }
        })
    }
}
