//! The `Query` service: loaded collections, replicas, shard leaders and resource groups.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::rows;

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
}

/// Defines methods that stream all pages of a listing. Each line gives the request, the row type, the
/// paginated method and the response field that holds the rows.
macro_rules! listings {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $row:ident, $method:ident, $rows:ident;)*) => {
        impl Query {
            $(
                $(#[$doc])*
                pub fn $name(
                    &self,
                    request: v1::$request,
                ) -> impl Stream<Item = Result<v1::$row, Error>> + Send + use<> {
                    let query = self.clone();
                    rows(move |page| {
                        let (query, mut request) = (query.clone(), request.clone());
                        async move {
                            request.page = Some(page);
                            let response = query.$method(request).await?;
                            Ok((response.$rows, response.next_token))
                        }
                    })
                }
            )*
        }
    };
}

listings! {
    /// Streams the loaded collections of a database. Each page is linearizable; the listing as a whole is
    /// not.
    show_load_collections_all(ShowLoadCollectionsRequest) -> LoadedCollection, show_load_collections, collections;
    /// Streams the loaded partitions of a collection. Each page is linearizable; the listing as a whole is
    /// not.
    show_load_partitions_all(ShowLoadPartitionsRequest) -> LoadedPartition, show_load_partitions, partitions;
    /// Streams the segments of a collection replica. Each page is linearizable; the listing as a whole is
    /// not.
    list_loaded_segments_all(ListLoadedSegmentsRequest) -> LoadedSegment, list_loaded_segments, segments;
}
