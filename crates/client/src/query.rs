//! The `Query` service: loaded collections, replicas, shard leaders and resource groups.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::all_pages;

/// The `Query` service: loaded collections, their replicas, and resource groups. An empty database name means
/// "default", and an empty resource group name means the default group.
#[derive(Debug, Clone)]
pub struct Query {
    handle: Handle,
}

impl Query {
    quorate_api::with_methods!(Query, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams the loaded collections of a database. Each page is linearizable; the whole listing is not.
    pub fn show_load_collections_all(
        &self,
        request: v1::ShowLoadCollectionsRequest,
    ) -> impl Stream<Item = Result<v1::LoadedCollection, Error>> + Send + use<> {
        all_pages!(self.show_load_collections(request).collections)
    }

    /// Streams the loaded partitions of a collection. Each page is linearizable; the whole listing is not.
    pub fn show_load_partitions_all(
        &self,
        request: v1::ShowLoadPartitionsRequest,
    ) -> impl Stream<Item = Result<v1::LoadedPartition, Error>> + Send + use<> {
        all_pages!(self.show_load_partitions(request).partitions)
    }

    /// Streams the segments of a collection replica. Each page is linearizable; the whole listing is not.
    pub fn list_loaded_segments_all(
        &self,
        request: v1::ListLoadedSegmentsRequest,
    ) -> impl Stream<Item = Result<v1::LoadedSegment, Error>> + Send + use<> {
        all_pages!(self.list_loaded_segments(request).segments)
    }
}
