//! The classes of methods: for anyone, for workers, for the viewer, and for operators.
//!
//! The built-in worker's login gets the workers' methods. So does every caller of the client port, while operators have
//! an address of their own.

use quorate_api::v1::error_detail::Kind;
use quorate_api::{status_with_detail, v1};
use tonic::{Code, Status};

/// Each service, with the methods that workers and callers need, and with those that only operators get.
/// A method that is not listed counts as the operators'.
#[rustfmt::skip]
const CLASSES: &[(&str, &str, &str)] = &[
    // Finding the leader, health and logins.
    ("quorate.v1.Cluster", "WatchTopology", "Status TransferLeadership"),
    ("quorate.v1.Paths", "Probe", ""),
    ("quorate.v1.Clients", "Register", ""),
    ("quorate.proxy.v1.Proxy", "RenewToken", "Hello Features Heartbeat"),
    ("grpc.health.v1.Health", "Check Watch", ""),
    ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo", ""),
    ("grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo", ""),
    ("etcdserverpb.Auth", "Authenticate",
        "AuthEnable AuthDisable AuthStatus UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole \
         UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission"),

    // Pools and elected roles.
    ("quorate.v1.Pools", "JoinPool",
        "PutPoolItem DeletePoolItem ListPoolItems ListPools ListPoolWorkers DrainPoolWorker RetryPoolItems"),
    ("quorate.v1.PoolRoutes", "WatchRoutes", ""),
    ("quorate.v1.PoolItems", "", "PutPoolItems PatchPoolItem SetPoolItemTarget SetPoolItemWeight"),
    ("quorate.v1.PoolPolicies", "", "GetPoolPolicy SetPoolPolicy ListPoolStandbys"),
    ("quorate.v1.PoolHealth", "", "ListPoolHealth ListPoolItemHealth ExplainPoolItems"),
    ("quorate.v1.Roles", "Heartbeat Wait List", "Transfer"),

    // The workers of a vector database read the catalog, and report their segments.
    ("quorate.v1.Sessions", "Attach", "ListSessions"),
    ("quorate.v1.WorkerHealth", "ReportProgress", "ListSickWorkers ListSetAsideWork RetryWork"),
    ("quorate.v1.Workers", "", "ListWorkers DescribeWorker Drain Resume MoveWork Explain"),
    ("quorate.v1.Fencing", "GetTokens", ""),
    ("quorate.v1.Ids", "AllocID", ""),
    ("quorate.v1.Timestamps", "AllocTimestamp AllocTimestampStream", ""),
    ("quorate.v1.Watch", "Watch", ""),
    // Its handler checks each write as the unary method.
    ("quorate.v1.Writes", "Write", ""),
    ("quorate.v1.Root", CATALOG_READS,
        "CreateDatabase DropDatabase AlterDatabase CreateCollection DropCollection AlterCollection RenameCollection \
         CreatePartition DropPartition CreateAlias DropAlias AlterAlias"),
    ("quorate.v1.StaleRoot", CATALOG_READS, ""),
    ("quorate.v1.Data",
        "AssignSegment SaveBinlogPaths UpdateChannelCheckpoint CompleteCompaction GetFlushState GetSegmentInfo \
         ListSegments GetCollectionStatistics ListChannels GetRecoveryInfo",
        "Flush FlushAll DropSegments"),
    ("quorate.v1.Garbage", "ListDroppedSegments ListDroppedIndexes", ""),
    ("quorate.v1.Index", "DescribeIndex ListIndexes GetIndexBuildProgress GetSegmentIndexState GetIndexStatistics",
        "CreateIndex AlterIndex DropIndex"),
    ("quorate.v1.SegmentIndexes", "GetSegmentIndexes", ""),
    ("quorate.v1.Query",
        "GetLoadState ShowLoadCollections ShowLoadPartitions GetReplicas GetShardLeaders ListLoadedSegments",
        "LoadCollection ReleaseCollection LoadPartitions ReleasePartitions CreateResourceGroup DropResourceGroup \
         ListResourceGroups DescribeResourceGroup TransferNode TransferReplica SuspendBalance ResumeBalance \
         CheckBalanceStatus"),

    // Administration.
    ("quorate.v1.Activity", "", "ListBusyClients"),
    ("quorate.v1.FencedPrograms", "", "ListFencedPrograms"),
    ("quorate.v1.LeaderPriorities", "", "ListLeaderPriorities"),
    ("quorate.v1.Members", "", "Change"),
    ("quorate.v1.PendingMembers", "", "Add List"),
    ("quorate.v1.Snapshots", "", "Save"),
    ("quorate.v1.Tables", "", "ListTables ListTableRows"),

    // The rest of the etcd API.
    ("etcdserverpb.KV", "", "Range RangeStream Put DeleteRange Txn Compact"),
    ("etcdserverpb.Watch", "", "Watch"),
    ("etcdserverpb.Lease", "", "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases"),
    ("etcdserverpb.Cluster", "", "MemberAdd MemberRemove MemberUpdate MemberList MemberPromote"),
    ("etcdserverpb.Maintenance", "", "Alarm Status Defragment Hash HashKV Snapshot MoveLeader Downgrade"),
    ("v3electionpb.Election", "", "Campaign Proclaim Leader Observe Resign"),
    ("v3lockpb.Lock", "", "Lock Unlock"),
];

const CATALOG_READS: &str = "DescribeDatabase HasDatabase ListDatabases DescribeCollection HasCollection \
    ListCollections DescribePartition HasPartition ListPartitions DescribeAlias HasAlias ListAliases";

/// What a closed port serves without a login: the leader's address, the probes, the login itself, and the calls that
/// the proxy makes on its own behalf. Its heartbeat needs the secret of a lease.
const FOR_ANYONE: [&str; 8] = [
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.Paths/Probe",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/etcdserverpb.Auth/Authenticate",
    "/quorate.proxy.v1.Proxy/Hello",
    "/quorate.proxy.v1.Proxy/Features",
    "/quorate.proxy.v1.Proxy/Heartbeat",
];

/// What the built-in viewer may also call. None of these changes anything, and only `ListPoolItems` has payloads, which
/// its handler leaves out.
const FOR_VIEWER: [&str; 15] = [
    "/quorate.proxy.v1.Proxy/RenewToken",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.LeaderPriorities/ListLeaderPriorities",
    "/quorate.v1.PoolHealth/ExplainPoolItems",
    "/quorate.v1.PoolHealth/ListPoolHealth",
    "/quorate.v1.PoolHealth/ListPoolItemHealth",
    "/quorate.v1.PoolPolicies/GetPoolPolicy",
    "/quorate.v1.PoolPolicies/ListPoolStandbys",
    "/quorate.v1.Pools/ListPoolItems",
    "/quorate.v1.Pools/ListPoolWorkers",
    "/quorate.v1.Pools/ListPools",
    "/quorate.v1.Roles/List",
    "/quorate.v1.Sessions/ListSessions",
    "/quorate.v1.WorkerHealth/ListSickWorkers",
    "/quorate.v1.Workers/ListWorkers",
];

/// The beginnings of the coordinator API's paths that every replica serves itself.
const SERVED_BY_ANY_REPLICA: [&str; 8] = [
    "/quorate.v1.Activity/",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.LeaderPriorities/",
    "/quorate.v1.Paths/",
    "/quorate.v1.PoolRoutes/",
    "/quorate.v1.StaleRoot/",
    "/quorate.v1.Watch/",
];

/// The extension of a request that may call only the workers' methods. It survives forwarding.
#[derive(Debug, Clone, Copy)]
pub enum WorkersOnly {
    /// It came in at a port that serves only workers.
    Port,
    /// It has the built-in worker's login.
    Login,
}

impl WorkersOnly {
    /// Fails unless workers may call the built-in method at `path`.
    pub fn check(self, path: &str) -> Result<(), Status> {
        match self {
            _ if is_for_workers(path) => Ok(()),
            Self::Port => Err(denial()),
            Self::Login => Err(refusal(
                Code::PermissionDenied,
                "the login quorate-worker has only a worker's rights; use the one that `quorate secret login operator` prints",
            )),
        }
    }
}

/// The extension of a request that has the built-in viewer's login.
#[derive(Debug, Clone, Copy)]
pub struct Viewer;

impl Viewer {
    pub(crate) fn check(self, path: &str) -> Result<(), Status> {
        if FOR_VIEWER.contains(&path) {
            return Ok(());
        }
        Err(refusal(
            Code::PermissionDenied,
            "the login quorate-viewer may only read the status, pools and roles; use the one that `quorate secret login operator` prints",
        ))
    }
}

pub(crate) fn is_for_anyone(path: &str) -> bool {
    FOR_ANYONE.contains(&path)
}

/// The handlers of these methods check their callers, and fail as etcd does.
pub(crate) fn is_of_etcd(path: &str) -> bool {
    [
        "/etcdserverpb.",
        "/v3electionpb.",
        "/v3lockpb.",
        "/quorate.proxy.",
    ]
    .iter()
    .any(|start| path.starts_with(start))
}

pub(crate) fn is_for_workers(path: &str) -> bool {
    service_and_method(path).is_some_and(|(service, method)| {
        let class = CLASSES.iter().find(|(name, ..)| *name == service);
        class.is_some_and(|(_, work, _)| work.split_whitespace().any(|name| name == method))
    })
}

/// Whether a follower responds to the built-in method at `path` with a redirect.
pub(crate) fn is_redirected(path: &str) -> bool {
    path.starts_with("/quorate.v1.") && !SERVED_BY_ANY_REPLICA.iter().any(|start| path.starts_with(start))
}

pub(crate) fn is_of_service(path: &str, services: &[&str]) -> bool {
    service_and_method(path).is_some_and(|(service, _)| services.contains(&service))
}

fn service_and_method(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.rsplit_once('/')
}

pub(crate) const DENIAL: &str = "this port serves only workers; use a replica's operator_address";

pub(crate) fn denial() -> Status {
    refusal(Code::PermissionDenied, DENIAL)
}

fn refusal(code: Code, message: &str) -> Status {
    status_with_detail(code, message, Kind::Refused(v1::Refused::default()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::descriptors;

    #[test]
    fn every_method_of_the_protos_has_one_class() {
        let mut classified = Vec::new();
        for (service, work, operations) in CLASSES {
            // These services have no files in `proto`.
            if !service.starts_with("grpc.") && !service.starts_with("quorate.proxy.") {
                let methods = work.split_whitespace().chain(operations.split_whitespace());
                classified.extend(methods.map(|method| format!("/{service}/{method}")));
            }
        }
        classified.sort();
        let mut existing = BTreeSet::new();
        for service in descriptors::pool().services() {
            existing.extend(service.methods().map(|method| descriptors::grpc_path(&method)));
        }
        existing.retain(|path| !path.starts_with("/grpc."));
        assert_eq!(classified, Vec::from_iter(existing));
    }

    #[test]
    fn workers_get_only_the_exact_paths_of_their_methods() {
        assert!(is_for_workers("/quorate.v1.Pools/JoinPool"));
        for path in [
            "",
            "/",
            "/quorate.v1.Pools/",
            "/quorate.v1.Pools/Join",
            "/quorate.v1.Pools/DeletePoolItem",
            "/quorate.v1.Pools/DeletePoolItem/JoinPool",
            "/quorate.v1.Pools/JoinPool/../DeletePoolItem",
            "/quorate.v1.PoolItems/",
            "/quorate.v1.Later/Method",
        ] {
            assert!(!is_for_workers(path), "{path}");
        }
    }
}
