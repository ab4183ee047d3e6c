//! The `Index` service: the indexes of collections.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::pages::rows;

/// The `Index` service. An empty database name means "default".
#[derive(Debug, Clone)]
pub struct Indexes {
    handle: Handle,
}

macro_rules! writes {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident;)*) => {
        impl Indexes {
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
        impl Indexes {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.read(concat!("/quorate.v1.Index/", $name), request).await
                }
            )*
        }
    };
}

writes! {
    /// Creates an index; index nodes build it afterwards.
    create_index(CreateIndexRequest) -> CreateIndexResponse;
    /// Changes an index's serving parameters, and retries the builds that failed permanently.
    alter_index(AlterIndexRequest) -> AlterIndexResponse;
    /// Drops an index. If it does not exist, the call succeeds with `existed` false.
    drop_index(DropIndexRequest) -> DropIndexResponse;
}

reads! {
    /// Returns an index by name.
    describe_index(DescribeIndexRequest) -> DescribeIndexResponse, "DescribeIndex";
    /// One page of a collection's indexes; see [`Indexes::list_indexes_all`].
    list_indexes(ListIndexesRequest) -> ListIndexesResponse, "ListIndexes";
    /// Returns the build progress of an index.
    get_index_build_progress(GetIndexBuildProgressRequest) -> GetIndexBuildProgressResponse, "GetIndexBuildProgress";
    /// Returns one page of an index's build states, one for each segment.
    get_segment_index_state(GetSegmentIndexStateRequest) -> GetSegmentIndexStateResponse, "GetSegmentIndexState";
    /// Returns the build progress of all indexes of a collection.
    get_index_statistics(GetIndexStatisticsRequest) -> GetIndexStatisticsResponse, "GetIndexStatistics";
}

impl Indexes {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all indexes of a collection. Each page is linearizable; the listing as a whole is not.
    pub fn list_indexes_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::IndexInfo, Error>> + Send + use<> {
        let indexes = self.clone();
        let request = v1::ListIndexesRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        rows(move |page| {
            let (indexes, mut request) = (indexes.clone(), request.clone());
            async move {
                request.page = Some(page);
                let answer = indexes.list_indexes(request).await?;
                Ok((answer.indexes, answer.next_token))
            }
        })
    }

    /// Streams an index's build state for every flushed segment of a collection. Each page is linearizable;
    /// the listing as a whole is not.
    pub fn segment_states_all(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> impl Stream<Item = Result<v1::SegmentIndexState, Error>> + Send + use<> {
        let indexes = self.clone();
        let request = v1::GetSegmentIndexStateRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            name: name.to_owned(),
            segment_ids: Vec::new(),
            page: None,
        };
        rows(move |page| {
            let (indexes, mut request) = (indexes.clone(), request.clone());
            async move {
                request.page = Some(page);
                let answer = indexes.get_segment_index_state(request).await?;
                Ok((answer.states, answer.next_token))
            }
        })
    }
}
