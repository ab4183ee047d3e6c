//! The `Query` service: loaded collections, replicas, shard leaders and resource groups.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::pages::rows;

/// The `Query` service: loaded collections, their replicas, and resource groups. An empty database name means
/// "default", and an empty resource group name means the default group.
#[derive(Debug, Clone)]
pub struct Query {
    handle: Handle,
}

macro_rules! writes {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident;)*) => {
        impl Query {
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
        impl Query {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.read(concat!("/quorate.v1.Query/", $name), request).await
                }
            )*
        }
    };
}

writes! {
    /// Starts loading a collection, or changes the settings of a loaded one.
    load_collection(LoadCollectionRequest) -> LoadCollectionResponse;
    /// Releases a collection. If it is not loaded, the call succeeds with `existed` false.
    release_collection(ReleaseCollectionRequest) -> ReleaseCollectionResponse;
    /// Starts loading partitions.
    load_partitions(LoadPartitionsRequest) -> LoadPartitionsResponse;
    /// Releases some partitions.
    release_partitions(ReleasePartitionsRequest) -> ReleasePartitionsResponse;
    /// Creates a resource group.
    create_resource_group(CreateResourceGroupRequest) -> CreateResourceGroupResponse;
    /// Drops a resource group; rejected if it still has nodes or replicas.
    drop_resource_group(DropResourceGroupRequest) -> DropResourceGroupResponse;
    /// Moves a query node to another resource group.
    transfer_node(TransferNodeRequest) -> TransferNodeResponse;
    /// Moves replicas of a collection to another resource group.
    transfer_replica(TransferReplicaRequest) -> TransferReplicaResponse;
    /// Stops moving assignments to balance the load.
    suspend_balance(SuspendBalanceRequest) -> SuspendBalanceResponse;
    /// Resumes moving assignments to balance the load.
    resume_balance(ResumeBalanceRequest) -> ResumeBalanceResponse;
}

reads! {
    /// Returns the load progress of a collection or of some of its partitions.
    get_load_state(GetLoadStateRequest) -> GetLoadStateResponse, "GetLoadState";
    /// One page of the loaded collections; see [`Query::show_load_collections_all`].
    show_load_collections(ShowLoadCollectionsRequest) -> ShowLoadCollectionsResponse, "ShowLoadCollections";
    /// One page of a collection's loaded partitions; see [`Query::show_load_partitions_all`].
    show_load_partitions(ShowLoadPartitionsRequest) -> ShowLoadPartitionsResponse, "ShowLoadPartitions";
    /// Returns the replicas of a collection and their query nodes.
    get_replicas(GetReplicasRequest) -> GetReplicasResponse, "GetReplicas";
    /// Returns the leaders of each shard, which receive search requests.
    get_shard_leaders(GetShardLeadersRequest) -> GetShardLeadersResponse, "GetShardLeaders";
    /// One page of the segments of a replica; see [`Query::list_loaded_segments_all`].
    list_loaded_segments(ListLoadedSegmentsRequest) -> ListLoadedSegmentsResponse, "ListLoadedSegments";
    /// Returns all resource groups.
    list_resource_groups(ListResourceGroupsRequest) -> ListResourceGroupsResponse, "ListResourceGroups";
    /// Returns a resource group and its query nodes.
    describe_resource_group(DescribeResourceGroupRequest) -> DescribeResourceGroupResponse, "DescribeResourceGroup";
    /// Returns whether balancing is suspended.
    check_balance_status(CheckBalanceStatusRequest) -> CheckBalanceStatusResponse, "CheckBalanceStatus";
}

/// A listing of all pages: the request without its page, the method, and the field with the rows.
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
                            let answer = query.$method(request).await?;
                            Ok((answer.$rows, answer.next_token))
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

impl Query {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }
}
