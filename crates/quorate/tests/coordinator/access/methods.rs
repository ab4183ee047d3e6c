//! Who may call each method, and where. This is kept apart from the product's tables on purpose.

use self::Port::{Both, Operators};
use self::User::{Anonymous, Manager, NoRole, Root, Worker};

/// Each kind of user may do all that the earlier ones may, except for the last two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum User {
    Anonymous,
    NoRole,
    /// May read the keys of the pool `p`, the elected role `p` and the vector database.
    Worker,
    /// May also write them.
    Manager,
    Root,
    BuiltInOperator,
    /// It may call what is served at [`Both`] ports.
    BuiltInWorker,
    /// It may call [`VIEWS`].
    BuiltInViewer,
}

/// Where a method is served if operators have an address of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Both,
    Operators,
}

const CATALOG_READS: &str = "DescribeDatabase HasDatabase ListDatabases DescribeCollection HasCollection \
    ListCollections DescribePartition HasPartition ListPartitions DescribeAlias HasAlias ListAliases";

/// (the least user with `require_permissions`, the port, the service, its methods separated by spaces)
///
/// Only root has a permission for the etcd keys in the requests.
#[rustfmt::skip]
const METHODS: &[(User, Port, &str, &str)] = &[
    (Anonymous, Both, "grpc.health.v1.Health", "Check Watch"),
    (Anonymous, Both, "grpc.reflection.v1.ServerReflection", "ServerReflectionInfo"),
    (Anonymous, Operators, "quorate.proxy.v1.Proxy", "Hello Features Heartbeat"),
    (NoRole, Both, "quorate.proxy.v1.Proxy", "RenewToken"),

    (Anonymous, Both, "etcdserverpb.Auth", "Authenticate"),
    (Anonymous, Operators, "etcdserverpb.Auth", "AuthStatus"),
    (Root, Operators, "etcdserverpb.Auth",
        "AuthEnable AuthDisable UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole UserRevokeRole \
         RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission"),
    (NoRole, Operators, "etcdserverpb.Cluster", "MemberList"),
    (Root, Operators, "etcdserverpb.Cluster", "MemberAdd MemberRemove MemberUpdate MemberPromote"),
    (Root, Operators, "etcdserverpb.KV", "Range RangeStream Put DeleteRange Txn Compact"),
    (NoRole, Operators, "etcdserverpb.Lease", "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases"),
    (NoRole, Operators, "etcdserverpb.Maintenance", "Alarm Status"),
    (Root, Operators, "etcdserverpb.Maintenance", "Defragment Hash HashKV Snapshot MoveLeader Downgrade"),
    (Root, Operators, "etcdserverpb.Watch", "Watch"),
    (Root, Operators, "v3electionpb.Election", "Campaign Proclaim Leader Observe Resign"),
    (Root, Operators, "v3lockpb.Lock", "Lock Unlock"),

    (Anonymous, Both, "quorate.v1.Cluster", "WatchTopology"),
    (Anonymous, Operators, "quorate.v1.Cluster", "Status"),
    (Anonymous, Operators, "quorate.v1.LeaderPriorities", "ListLeaderPriorities"),
    (Anonymous, Both, "quorate.v1.Paths", "Probe"),
    (NoRole, Both, "quorate.v1.Clients", "Register"),
    (Root, Operators, "quorate.v1.Activity", "ListBusyClients"),
    (Root, Operators, "quorate.v1.Cluster", "TransferLeadership"),
    (Root, Operators, "quorate.v1.FencedPrograms", "ListFencedPrograms"),
    (Root, Operators, "quorate.v1.Members", "Change"),
    (Root, Operators, "quorate.v1.PendingMembers", "Add List"),
    (Root, Operators, "quorate.v1.Snapshots", "Save"),
    (Root, Operators, "quorate.v1.Tables", "ListTables ListTableRows"),

    // These two leave out the pools that the user may not see.
    (NoRole, Operators, "quorate.v1.Pools", "ListPools"),
    (NoRole, Operators, "quorate.v1.PoolHealth", "ListPoolHealth"),
    (Worker, Both, "quorate.v1.Pools", "JoinPool"),
    (Worker, Both, "quorate.v1.PoolRoutes", "WatchRoutes"),
    (Worker, Operators, "quorate.v1.Pools", "ListPoolItems ListPoolWorkers"),
    (Worker, Operators, "quorate.v1.PoolHealth", "ListPoolItemHealth ExplainPoolItems"),
    (Worker, Operators, "quorate.v1.PoolPolicies", "GetPoolPolicy ListPoolStandbys"),
    (Manager, Operators, "quorate.v1.Pools", "PutPoolItem DeletePoolItem DrainPoolWorker RetryPoolItems"),
    (Manager, Operators, "quorate.v1.PoolItems", "PutPoolItems PatchPoolItem SetPoolItemTarget SetPoolItemWeight"),
    (Manager, Operators, "quorate.v1.PoolPolicies", "SetPoolPolicy"),
    (Worker, Both, "quorate.v1.Roles", "Heartbeat Wait List"),
    (Manager, Operators, "quorate.v1.Roles", "Transfer"),

    (Worker, Both, "quorate.v1.Data",
        "GetFlushState GetSegmentInfo ListSegments GetCollectionStatistics ListChannels GetRecoveryInfo"),
    (Manager, Both, "quorate.v1.Data", "AssignSegment SaveBinlogPaths UpdateChannelCheckpoint CompleteCompaction"),
    (Manager, Operators, "quorate.v1.Data", "Flush FlushAll DropSegments"),
    (Worker, Both, "quorate.v1.Fencing", "GetTokens"),
    (Worker, Both, "quorate.v1.Garbage", "ListDroppedSegments ListDroppedIndexes"),
    (Worker, Both, "quorate.v1.Ids", "AllocID"),
    (Worker, Both, "quorate.v1.Index",
        "DescribeIndex ListIndexes GetIndexBuildProgress GetSegmentIndexState GetIndexStatistics"),
    (Manager, Operators, "quorate.v1.Index", "CreateIndex AlterIndex DropIndex"),
    (Worker, Both, "quorate.v1.Query",
        "GetLoadState ShowLoadCollections ShowLoadPartitions GetReplicas GetShardLeaders ListLoadedSegments"),
    (Worker, Operators, "quorate.v1.Query", "ListResourceGroups DescribeResourceGroup CheckBalanceStatus"),
    (Manager, Operators, "quorate.v1.Query",
        "LoadCollection ReleaseCollection LoadPartitions ReleasePartitions CreateResourceGroup DropResourceGroup \
         TransferNode TransferReplica SuspendBalance ResumeBalance"),
    (Worker, Both, "quorate.v1.Root", CATALOG_READS),
    (Manager, Operators, "quorate.v1.Root",
        "CreateDatabase DropDatabase AlterDatabase CreateCollection DropCollection AlterCollection RenameCollection \
         CreatePartition DropPartition CreateAlias DropAlias AlterAlias"),
    (Worker, Both, "quorate.v1.SegmentIndexes", "GetSegmentIndexes"),
    (Worker, Both, "quorate.v1.Sessions", "Attach"),
    (Worker, Operators, "quorate.v1.Sessions", "ListSessions"),
    (Worker, Both, "quorate.v1.StaleRoot", CATALOG_READS),
    (Worker, Both, "quorate.v1.Timestamps", "AllocTimestamp AllocTimestampStream"),
    (Worker, Both, "quorate.v1.Watch", "Watch"),
    (Worker, Both, "quorate.v1.WorkerHealth", "ReportProgress"),
    (Worker, Operators, "quorate.v1.WorkerHealth", "ListSickWorkers ListSetAsideWork"),
    (Manager, Operators, "quorate.v1.WorkerHealth", "RetryWork"),
    (Worker, Operators, "quorate.v1.Workers", "ListWorkers DescribeWorker Explain"),
    (Manager, Operators, "quorate.v1.Workers", "Drain Resume MoveWork"),
    // The request changes the catalog.
    (Manager, Operators, "quorate.v1.Writes", "Write"),
];

/// The methods that a closed replica serves without a login.
pub(super) const OPEN: [&str; 8] = [
    "/etcdserverpb.Auth/Authenticate",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/quorate.proxy.v1.Proxy/Features",
    "/quorate.proxy.v1.Proxy/Heartbeat",
    "/quorate.proxy.v1.Proxy/Hello",
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.Paths/Probe",
];

/// The ends of the paths that the viewer may also call.
pub(super) const VIEWS: &str = "Proxy/RenewToken Cluster/Status /ListLeaderPriorities /ListPools /ListPoolItems \
    /ListPoolWorkers /ListPoolHealth /ListPoolItemHealth /ExplainPoolItems /GetPoolPolicy /ListPoolStandbys Roles/List \
    /ListSessions /ListWorkers /ListSickWorkers";

/// The service that has no file in `proto`.
pub(super) const UNDECLARED: &str = "/quorate.proxy.v1.Proxy/";

/// (the start of the paths of etcd's JSON gateway, the service, `end of the path=method` separated by spaces)
#[rustfmt::skip]
const GATEWAY: &[(&str, &str, &str)] = &[
    ("/v3/", "etcdserverpb.Watch", "watch=Watch"),
    ("/v3beta/kv/", "etcdserverpb.KV", "range=Range"),
    ("/v3/kv/", "etcdserverpb.KV", "range=Range put=Put deleterange=DeleteRange txn=Txn compaction=Compact"),
    ("/v3/lease/", "etcdserverpb.Lease",
        "grant=LeaseGrant revoke=LeaseRevoke keepalive=LeaseKeepAlive timetolive=LeaseTimeToLive leases=LeaseLeases"),
    ("/v3/kv/lease/", "etcdserverpb.Lease", "revoke=LeaseRevoke timetolive=LeaseTimeToLive leases=LeaseLeases"),
    ("/v3/cluster/member/", "etcdserverpb.Cluster",
        "add=MemberAdd remove=MemberRemove update=MemberUpdate list=MemberList promote=MemberPromote"),
    ("/v3/maintenance/", "etcdserverpb.Maintenance",
        "alarm=Alarm status=Status defragment=Defragment hash=Hash hashkv=HashKV snapshot=Snapshot \
         transfer-leadership=MoveLeader downgrade=Downgrade"),
    ("/v3/auth/", "etcdserverpb.Auth",
        "enable=AuthEnable disable=AuthDisable status=AuthStatus authenticate=Authenticate user/add=UserAdd \
         user/get=UserGet user/list=UserList user/delete=UserDelete user/changepw=UserChangePassword \
         user/grant=UserGrantRole user/revoke=UserRevokeRole role/add=RoleAdd role/get=RoleGet role/list=RoleList \
         role/delete=RoleDelete role/grant=RoleGrantPermission role/revoke=RoleRevokePermission"),
    ("/v3/lock/", "v3lockpb.Lock", "lock=Lock unlock=Unlock"),
    ("/v3/election/", "v3electionpb.Election",
        "campaign=Campaign proclaim=Proclaim leader=Leader observe=Observe resign=Resign"),
];

/// The HTTP routes of the client port that need no login. `crate::viewer` tests those that need one.
pub(super) const PAGES: [(Port, &str); 7] = [
    (Both, "/version"),
    (Both, "/health"),
    (Both, "/livez"),
    (Both, "/livez/serializable_read"),
    (Both, "/readyz"),
    (Both, "/readyz/linearizable_read"),
    (Operators, "/metrics"),
];

#[derive(Clone)]
pub(super) struct Method {
    /// The gRPC path.
    pub(super) path: String,
    pub(super) least_user: User,
    pub(super) port: Port,
}

impl Method {
    /// The least user without `require_permissions`.
    pub(super) fn least_user_without_permissions(&self, is_login_required: bool) -> User {
        let Some(method) = self.path.strip_prefix("/quorate.v1.") else {
            return self.least_user;
        };
        match self.least_user {
            _ if method.starts_with("Pool") || method == "Tables/ListTables" => NoRole,
            _ if method == "Roles/Transfer" => Root,
            Anonymous | Root => self.least_user,
            _ if is_login_required => NoRole,
            _ => Anonymous,
        }
    }
}

pub(super) fn methods() -> Vec<Method> {
    let mut methods = Vec::new();
    for &(least_user, port, service, names) in METHODS {
        methods.extend(names.split_whitespace().map(|name| Method {
            path: format!("/{service}/{name}"),
            least_user,
            port,
        }));
    }
    methods
}

/// Each path of the JSON gateway, with its method. Workers get none of them, not even the login.
pub(super) fn gateway_routes() -> Vec<(String, Method)> {
    let (methods, mut routes) = (methods(), Vec::new());
    for (start, service, entries) in GATEWAY {
        for entry in entries.split_whitespace() {
            let (end, name) = entry.split_once('=').unwrap();
            let path = format!("/{service}/{name}");
            let mut method = methods.iter().find(|method| method.path == path).unwrap().clone();
            method.port = Operators;
            routes.push((format!("{start}{end}"), method));
        }
    }
    routes
}
