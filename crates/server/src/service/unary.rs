//! The services in which every method is one command or one read of the state machine, as a table.
//!
//! The methods share one instance of tonic's server code, which the generated servers would compile once for each of them. A test
//! compares the table with the protos.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use futures_util::future::BoxFuture;
use prost::Message;
use prost::bytes::Bytes;
use quorate_api::{BytesCodec, undecodable, v1};
use quorate_types::limits::REQUEST_BYTES_MAX;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::Answer;
use crate::convert::read::Read;
use crate::convert::write::Write;
use crate::leader::Led;

type Responding = BoxFuture<'static, Answer<Bytes>>;

struct Method {
    path: &'static str,
    handler: fn(Led, Request<Bytes>) -> Responding,
    /// The names of the request and the response.
    #[cfg(test)]
    messages: [&'static str; 2],
}

macro_rules! methods {
    ($($service:ident { $($handler:ident $method:ident($request:ident) -> $response:ident;)* })*) => {
        const METHODS: &[Method] = &[$($(Method {
            path: concat!("/quorate.v1.", stringify!($service), "/", stringify!($method)),
            handler: $handler::<v1::$request, v1::$response>,
            #[cfg(test)]
            messages: [stringify!($request), stringify!($response)],
        },)*)*];
    };
}

methods! {
    Clients {
        write Register(RegisterRequest) -> RegisterResponse;
    }
    Root {
        write CreateDatabase(CreateDatabaseRequest) -> CreateDatabaseResponse;
        write DropDatabase(DropDatabaseRequest) -> DropDatabaseResponse;
        write AlterDatabase(AlterDatabaseRequest) -> AlterDatabaseResponse;
        write CreateCollection(CreateCollectionRequest) -> CreateCollectionResponse;
        write DropCollection(DropCollectionRequest) -> DropCollectionResponse;
        write AlterCollection(AlterCollectionRequest) -> AlterCollectionResponse;
        write RenameCollection(RenameCollectionRequest) -> RenameCollectionResponse;
        write CreatePartition(CreatePartitionRequest) -> CreatePartitionResponse;
        write DropPartition(DropPartitionRequest) -> DropPartitionResponse;
        write CreateAlias(CreateAliasRequest) -> CreateAliasResponse;
        write DropAlias(DropAliasRequest) -> DropAliasResponse;
        write AlterAlias(AlterAliasRequest) -> AlterAliasResponse;
        read DescribeDatabase(DescribeDatabaseRequest) -> DescribeDatabaseResponse;
        read HasDatabase(HasDatabaseRequest) -> HasDatabaseResponse;
        read ListDatabases(ListDatabasesRequest) -> ListDatabasesResponse;
        read DescribeCollection(DescribeCollectionRequest) -> DescribeCollectionResponse;
        read HasCollection(HasCollectionRequest) -> HasCollectionResponse;
        read ListCollections(ListCollectionsRequest) -> ListCollectionsResponse;
        read DescribePartition(DescribePartitionRequest) -> DescribePartitionResponse;
        read HasPartition(HasPartitionRequest) -> HasPartitionResponse;
        read ListPartitions(ListPartitionsRequest) -> ListPartitionsResponse;
        read DescribeAlias(DescribeAliasRequest) -> DescribeAliasResponse;
        read HasAlias(HasAliasRequest) -> HasAliasResponse;
        read ListAliases(ListAliasesRequest) -> ListAliasesResponse;
    }
    StaleRoot {
        read_stale DescribeDatabase(DescribeDatabaseRequest) -> DescribeDatabaseResponse;
        read_stale HasDatabase(HasDatabaseRequest) -> HasDatabaseResponse;
        read_stale ListDatabases(ListDatabasesRequest) -> ListDatabasesResponse;
        read_stale DescribeCollection(DescribeCollectionRequest) -> DescribeCollectionResponse;
        read_stale HasCollection(HasCollectionRequest) -> HasCollectionResponse;
        read_stale ListCollections(ListCollectionsRequest) -> ListCollectionsResponse;
        read_stale DescribePartition(DescribePartitionRequest) -> DescribePartitionResponse;
        read_stale HasPartition(HasPartitionRequest) -> HasPartitionResponse;
        read_stale ListPartitions(ListPartitionsRequest) -> ListPartitionsResponse;
        read_stale DescribeAlias(DescribeAliasRequest) -> DescribeAliasResponse;
        read_stale HasAlias(HasAliasRequest) -> HasAliasResponse;
        read_stale ListAliases(ListAliasesRequest) -> ListAliasesResponse;
    }
    Data {
        write AssignSegment(AssignSegmentRequest) -> AssignSegmentResponse;
        write Flush(FlushRequest) -> FlushResponse;
        write FlushAll(FlushAllRequest) -> FlushAllResponse;
        write SaveBinlogPaths(SaveBinlogPathsRequest) -> SaveBinlogPathsResponse;
        write UpdateChannelCheckpoint(UpdateChannelCheckpointRequest) -> UpdateChannelCheckpointResponse;
        write CompleteCompaction(CompleteCompactionRequest) -> CompleteCompactionResponse;
        write DropSegments(DropSegmentsRequest) -> DropSegmentsResponse;
        read GetFlushState(GetFlushStateRequest) -> GetFlushStateResponse;
        read GetSegmentInfo(GetSegmentInfoRequest) -> GetSegmentInfoResponse;
        read ListSegments(ListSegmentsRequest) -> ListSegmentsResponse;
        read GetCollectionStatistics(GetCollectionStatisticsRequest) -> GetCollectionStatisticsResponse;
        read ListChannels(ListChannelsRequest) -> ListChannelsResponse;
        read GetRecoveryInfo(GetRecoveryInfoRequest) -> GetRecoveryInfoResponse;
    }
    Query {
        write LoadCollection(LoadCollectionRequest) -> LoadCollectionResponse;
        write ReleaseCollection(ReleaseCollectionRequest) -> ReleaseCollectionResponse;
        write LoadPartitions(LoadPartitionsRequest) -> LoadPartitionsResponse;
        write ReleasePartitions(ReleasePartitionsRequest) -> ReleasePartitionsResponse;
        write CreateResourceGroup(CreateResourceGroupRequest) -> CreateResourceGroupResponse;
        write DropResourceGroup(DropResourceGroupRequest) -> DropResourceGroupResponse;
        write TransferNode(TransferNodeRequest) -> TransferNodeResponse;
        write TransferReplica(TransferReplicaRequest) -> TransferReplicaResponse;
        write SuspendBalance(SuspendBalanceRequest) -> SuspendBalanceResponse;
        write ResumeBalance(ResumeBalanceRequest) -> ResumeBalanceResponse;
        read GetLoadState(GetLoadStateRequest) -> GetLoadStateResponse;
        read ShowLoadCollections(ShowLoadCollectionsRequest) -> ShowLoadCollectionsResponse;
        read ShowLoadPartitions(ShowLoadPartitionsRequest) -> ShowLoadPartitionsResponse;
        read GetReplicas(GetReplicasRequest) -> GetReplicasResponse;
        read GetShardLeaders(GetShardLeadersRequest) -> GetShardLeadersResponse;
        read ListLoadedSegments(ListLoadedSegmentsRequest) -> ListLoadedSegmentsResponse;
        read ListResourceGroups(ListResourceGroupsRequest) -> ListResourceGroupsResponse;
        read DescribeResourceGroup(DescribeResourceGroupRequest) -> DescribeResourceGroupResponse;
        read CheckBalanceStatus(CheckBalanceStatusRequest) -> CheckBalanceStatusResponse;
    }
    Index {
        write CreateIndex(CreateIndexRequest) -> CreateIndexResponse;
        write AlterIndex(AlterIndexRequest) -> AlterIndexResponse;
        write DropIndex(DropIndexRequest) -> DropIndexResponse;
        read DescribeIndex(DescribeIndexRequest) -> DescribeIndexResponse;
        read ListIndexes(ListIndexesRequest) -> ListIndexesResponse;
        read GetIndexBuildProgress(GetIndexBuildProgressRequest) -> GetIndexBuildProgressResponse;
        read GetSegmentIndexState(GetSegmentIndexStateRequest) -> GetSegmentIndexStateResponse;
        read GetIndexStatistics(GetIndexStatisticsRequest) -> GetIndexStatisticsResponse;
    }
}

/// Adds a route for each method of the table.
pub(super) fn routes(router: Router, led: &Led) -> Router {
    METHODS
        .iter()
        .fold(router, |router, &Method { path, handler, .. }| {
            let led = led.clone();
            let serve = move |request: http::Request<Body>| {
                let led = led.clone();
                async move {
                    let method = service_fn(move |request| handler(led.clone(), request));
                    let mut grpc = Grpc::new(BytesCodec(Ok)).max_decoding_message_size(REQUEST_BYTES_MAX);
                    Ok::<_, Infallible>(grpc.unary(method, request).await)
                }
            };
            router.route_service(path, service_fn(serve))
        })
}

fn write<Q, A>(led: Led, request: Request<Bytes>) -> Responding
where
    Q: Write<Answer = A> + Message + Default + 'static,
    A: Message,
{
    Box::pin(async move { led.write(decoded::<Q>(request)?).await.map(encoded) })
}

fn read<Q, A>(led: Led, request: Request<Bytes>) -> Responding
where
    Q: Read<Answer = A> + Message + Default + 'static,
    A: Message,
{
    Box::pin(async move { led.read(decoded::<Q>(request)?).await.map(encoded) })
}

fn read_stale<Q, A>(led: Led, request: Request<Bytes>) -> Responding
where
    Q: Read<Answer = A> + Message + Default,
    A: Message,
{
    let response = decoded::<Q>(request).and_then(|request| led.read_stale(request));
    Box::pin(std::future::ready(response.map(encoded)))
}

fn decoded<Q: Message + Default>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    let message = Q::decode(message).map_err(undecodable)?;
    Ok(Request::from_parts(metadata, extensions, message))
}

fn encoded(response: Response<impl Message>) -> Response<Bytes> {
    response.map(|message| message.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn the_table_has_every_method_of_its_services_with_its_messages() {
        let signature = |method: &Method| {
            let messages = method.messages.map(|name| format!(".quorate.v1.{name}"));
            (method.path.to_owned(), messages)
        };
        let listed: BTreeSet<_> = METHODS.iter().map(signature).collect();
        let mut declared = BTreeSet::new();
        let protos = FileDescriptorSet::decode(quorate_api::DESCRIPTORS).unwrap();
        for file in &protos.file {
            for service in &file.service {
                let prefix = format!("/{}.{}/", file.package(), service.name());
                if !METHODS.iter().any(|method| method.path.starts_with(&prefix)) {
                    continue;
                }
                for method in &service.method {
                    let messages = [method.input_type(), method.output_type()].map(str::to_owned);
                    declared.insert((format!("{prefix}{}", method.name()), messages));
                }
            }
        }
        assert_eq!(listed, declared);
    }
}
