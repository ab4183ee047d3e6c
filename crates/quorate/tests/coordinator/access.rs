//! Calls every RPC without credentials while authentication is on. An RPC that the table does not list fails
//! the test.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_api::BytesCodec;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    MemberAddRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_api::v3electionpb::{LeaderKey, ResignRequest};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, trailer, with_timeout};
use crate::login::enable_auth;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Anyone,
    /// A user, as etcd's permissions allow.
    Etcd,
    /// Any user.
    User,
    /// A user with the root role.
    Root,
    /// Anyone, unless `require_login` is set.
    Coordinator,
}

/// (who may call, service, its methods separated by spaces)
const RPC_ACCESS: &[(Access, &str, &str)] = &[
    (Access::Anyone, "grpc.health.v1.Health", "Check Watch"),
    (
        Access::Anyone,
        "grpc.reflection.v1.ServerReflection",
        "ServerReflectionInfo",
    ),
    (Access::Anyone, "etcdserverpb.Auth", "Authenticate AuthStatus"),
    (Access::Anyone, "quorate.v1.Cluster", "Status WatchTopology"),
    (
        Access::Anyone,
        "quorate.v1.LeaderPriorities",
        "ListLeaderPriorities",
    ),
    (Access::Anyone, "quorate.v1.Paths", "Probe"),
    (
        Access::Etcd,
        "etcdserverpb.Auth",
        "AuthEnable AuthDisable UserAdd UserGet UserList UserDelete UserChangePassword \
         UserGrantRole UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission \
         RoleRevokePermission",
    ),
    (
        Access::Etcd,
        "etcdserverpb.Cluster",
        "MemberAdd MemberRemove MemberUpdate MemberList MemberPromote",
    ),
    (
        Access::Etcd,
        "etcdserverpb.KV",
        "Range RangeStream Put DeleteRange Txn Compact",
    ),
    (
        Access::Etcd,
        "etcdserverpb.Lease",
        "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases",
    ),
    (
        Access::Etcd,
        "etcdserverpb.Maintenance",
        "Alarm Status Defragment Hash HashKV Snapshot MoveLeader Downgrade",
    ),
    (Access::Etcd, "etcdserverpb.Watch", "Watch"),
    (
        Access::Etcd,
        "v3electionpb.Election",
        "Campaign Proclaim Leader Observe Resign",
    ),
    (Access::Etcd, "v3lockpb.Lock", "Lock Unlock"),
    (Access::User, "quorate.v1.Tables", "ListTables"),
    (Access::Root, "quorate.v1.Cluster", "TransferLeadership"),
    (Access::Root, "quorate.v1.FencedPrograms", "ListFencedPrograms"),
    (Access::Root, "quorate.v1.Members", "Change"),
    (Access::Root, "quorate.v1.PendingMembers", "Add List"),
    (Access::Root, "quorate.v1.Activity", "ListBusyClients"),
    (Access::Root, "quorate.v1.Roles", "Transfer"),
    (Access::Root, "quorate.v1.Snapshots", "Save"),
    (Access::Coordinator, "quorate.v1.Clients", "Register"),
    (
        Access::Coordinator,
        "quorate.v1.Data",
        "AssignSegment Flush FlushAll GetFlushState SaveBinlogPaths UpdateChannelCheckpoint \
         CompleteCompaction DropSegments GetSegmentInfo ListSegments GetCollectionStatistics ListChannels \
         GetRecoveryInfo",
    ),
    (
        Access::Coordinator,
        "quorate.v1.Garbage",
        "ListDroppedSegments ListDroppedIndexes",
    ),
    (Access::Coordinator, "quorate.v1.Fencing", "GetTokens"),
    (
        Access::User,
        "quorate.v1.PoolItems",
        "PutPoolItems SetPoolItemWeight",
    ),
    (Access::User, "quorate.v1.PoolRoutes", "WatchRoutes"),
    (
        Access::User,
        "quorate.v1.Pools",
        "PutPoolItem DeletePoolItem ListPoolItems ListPools ListPoolWorkers DrainPoolWorker \
         RetryPoolItems JoinPool",
    ),
    (Access::Coordinator, "quorate.v1.Ids", "AllocID"),
    (
        Access::User,
        "quorate.v1.PoolPolicies",
        "GetPoolPolicy SetPoolPolicy ListPoolStandbys",
    ),
    (
        Access::User,
        "quorate.v1.PoolHealth",
        "ListPoolHealth ListPoolItemHealth",
    ),
    (
        Access::Coordinator,
        "quorate.v1.Index",
        "CreateIndex AlterIndex DropIndex DescribeIndex ListIndexes GetIndexBuildProgress \
         GetSegmentIndexState GetIndexStatistics",
    ),
    (
        Access::Coordinator,
        "quorate.v1.SegmentIndexes",
        "GetSegmentIndexes",
    ),
    (
        Access::Coordinator,
        "quorate.v1.Query",
        "LoadCollection ReleaseCollection LoadPartitions ReleasePartitions GetLoadState \
         ShowLoadCollections ShowLoadPartitions GetReplicas GetShardLeaders ListLoadedSegments \
         CreateResourceGroup DropResourceGroup ListResourceGroups DescribeResourceGroup TransferNode \
         TransferReplica SuspendBalance ResumeBalance CheckBalanceStatus",
    ),
    (
        Access::Coordinator,
        "quorate.v1.Root",
        "CreateDatabase DropDatabase AlterDatabase DescribeDatabase HasDatabase ListDatabases \
         CreateCollection DropCollection AlterCollection RenameCollection DescribeCollection \
         HasCollection ListCollections CreatePartition DropPartition DescribePartition HasPartition \
         ListPartitions CreateAlias DropAlias AlterAlias DescribeAlias HasAlias ListAliases",
    ),
    (Access::Coordinator, "quorate.v1.Roles", "Heartbeat Wait List"),
    (Access::Coordinator, "quorate.v1.Sessions", "Attach ListSessions"),
    (
        Access::Coordinator,
        "quorate.v1.StaleRoot",
        "DescribeDatabase HasDatabase ListDatabases DescribeCollection HasCollection ListCollections \
         DescribePartition HasPartition ListPartitions DescribeAlias HasAlias ListAliases",
    ),
    (
        Access::Coordinator,
        "quorate.v1.Timestamps",
        "AllocTimestamp AllocTimestampStream",
    ),
    (Access::Coordinator, "quorate.v1.Watch", "Watch"),
    (
        Access::Coordinator,
        "quorate.v1.Workers",
        "ListWorkers DescribeWorker Drain Resume MoveWork Explain",
    ),
    (
        Access::Coordinator,
        "quorate.v1.WorkerHealth",
        "ListSickWorkers ListSetAsideWork RetryWork ReportProgress",
    ),
    (Access::Coordinator, "quorate.v1.Writes", "Write"),
];

fn listed_rpcs() -> Vec<(String, Access)> {
    let mut listed_rpcs = Vec::new();
    for (access, service, methods) in RPC_ACCESS {
        listed_rpcs.extend(
            methods
                .split_whitespace()
                .map(|method| (format!("/{service}/{method}"), *access)),
        );
    }
    listed_rpcs
}

/// The request for `path`. It is empty, unless the server validates it before it checks permissions.
fn request_for(path: &str) -> Bytes {
    let key = Bytes::from_static(b"k");
    let encoded = match path {
        // All these requests have the key as field 1, so a `RangeRequest` encodes any of them.
        "/etcdserverpb.KV/Range"
        | "/etcdserverpb.KV/RangeStream"
        | "/etcdserverpb.KV/Put"
        | "/etcdserverpb.KV/DeleteRange"
        | "/v3lockpb.Lock/Unlock" => RangeRequest {
            key,
            ..RangeRequest::default()
        }
        .encode_to_vec(),
        "/etcdserverpb.Watch/Watch" => {
            let create = WatchCreateRequest {
                key,
                ..WatchCreateRequest::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            WatchRequest { request_union }.encode_to_vec()
        }
        "/etcdserverpb.Cluster/MemberAdd" => {
            let peer_ur_ls = vec!["http://127.0.0.1:2380".to_owned()];
            MemberAddRequest {
                peer_ur_ls,
                is_learner: true,
            }
            .encode_to_vec()
        }
        // Both requests have the leader key as field 1, so a `ResignRequest` encodes either.
        "/v3electionpb.Election/Proclaim" | "/v3electionpb.Election/Resign" => {
            let leader = Some(LeaderKey {
                key,
                ..LeaderKey::default()
            });
            ResignRequest { leader }.encode_to_vec()
        }
        _ => Vec::new(),
    };
    encoded.into()
}

/// Calls an RPC as a bidirectional stream, which works for every kind of RPC.
async fn call(channel: Channel, path: &str, access: Access) -> Result<(), Status> {
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let request = Request::new(stream::iter([request_for(path)]));
    let method = PathAndQuery::try_from(path).unwrap();
    let mut responses = client
        .streaming(request, method, BytesCodec::<Bytes>(Ok))
        .await?
        .into_inner();
    // A stream of the etcd API reports a rejection in its first response, so read that too.
    if access == Access::Etcd
        && let Some(first) = responses.message().await?
        && path == "/etcdserverpb.Watch/Watch"
    {
        let response = WatchResponse::decode(first).unwrap();
        if response.canceled {
            return Err(Status::cancelled(response.cancel_reason));
        }
    }
    Ok(())
}

async fn check_every_rpc(cluster: &Cluster, is_open: impl Fn(Access) -> bool) {
    let channel = cluster.channel(0);
    for (path, access) in listed_rpcs() {
        let result = with_timeout(call(channel.clone(), &path, access)).await;
        let is_expected = match &result {
            Ok(()) => is_open(access),
            Err(status) if access == Access::Etcd => status.message().ends_with("user name is empty"),
            Err(status) if is_open(access) => !matches!(
                status.code(),
                Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
            ),
            Err(status) => {
                status.code() == Code::Unauthenticated
                    && trailer(status, "quorate-outcome") == Some("not-executed")
            }
        };
        assert!(is_expected, "{path} ({access:?}): {result:?}");
    }
}

#[test]
fn the_table_lists_every_rpc_once() {
    let mut declared = BTreeSet::new();
    let sets = [
        quorate_api::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
    ];
    for file in sets
        .into_iter()
        .flat_map(|set| FileDescriptorSet::decode(set).unwrap().file)
    {
        for service in &file.service {
            for method in &service.method {
                declared.insert(format!(
                    "/{}.{}/{}",
                    file.package(),
                    service.name(),
                    method.name()
                ));
            }
        }
    }
    let paths: BTreeSet<String> = listed_rpcs().into_iter().map(|(path, _)| path).collect();
    let different: Vec<_> = declared.symmetric_difference(&paths).collect();
    assert!(
        different.is_empty(),
        "decide who may call these, and update the table: {different:?}"
    );
    assert_eq!(paths.len(), listed_rpcs().len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_credentials_only_public_and_coordinator_rpcs_are_served() {
    let cluster = Cluster::start(1).await;
    enable_auth(&cluster).await;
    check_every_rpc(&cluster, |access| {
        matches!(access, Access::Anyone | Access::Coordinator)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_require_login_only_public_rpcs_are_served_without_credentials() {
    let cluster = Cluster::configured(1, |_, builder| builder.require_login(true)).await;
    enable_auth(&cluster).await;
    check_every_rpc(&cluster, |access| access == Access::Anyone).await;
    cluster.stop().await;
}
