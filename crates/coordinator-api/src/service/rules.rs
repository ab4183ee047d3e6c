//! Who may call each method of `quorate.v1` with `require_permissions`. A method that is not listed needs root.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::permission::Level::{self, Manage, Work};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Also with `require_login`: clients use these methods to find a replica to log in at, and operators need
    /// them when there is no leader.
    Anyone,
    AnyUser,
    /// The handler passes the pool's name to its `PermissionCheck`.
    Pool(Level),
    /// The handler passes the role's name to its `PermissionCheck`.
    ElectedRole(Level),
    VectorDatabase(Level),
    Root,
}

const CATALOG_READS: &str = "DescribeDatabase HasDatabase ListDatabases DescribeCollection HasCollection \
     ListCollections DescribePartition HasPartition ListPartitions DescribeAlias HasAlias ListAliases";

/// Each rule with its services, and their methods separated by spaces.
const RULES: &[(Rule, &[(&str, &str)])] = &[
    (
        Rule::Anyone,
        &[
            ("Cluster", "Status WatchTopology"),
            ("LeaderPriorities", "ListLeaderPriorities"),
            ("Paths", "Probe"),
        ],
    ),
    (Rule::AnyUser, &[("Clients", "Register")]),
    (
        Rule::Pool(Work),
        &[
            ("PoolHealth", "ListPoolHealth ListPoolItemHealth ExplainPoolItems"),
            ("PoolPolicies", "GetPoolPolicy ListPoolStandbys"),
            ("PoolRoutes", "WatchRoutes"),
            ("Pools", "JoinPool ListPools ListPoolItems ListPoolWorkers"),
        ],
    ),
    (
        Rule::Pool(Manage),
        &[
            (
                "PoolItems",
                "PutPoolItems PatchPoolItem SetPoolItemTarget SetPoolItemWeight",
            ),
            ("PoolPolicies", "SetPoolPolicy"),
            (
                "Pools",
                "PutPoolItem DeletePoolItem DrainPoolWorker RetryPoolItems",
            ),
        ],
    ),
    (Rule::ElectedRole(Work), &[("Roles", "Heartbeat Wait List")]),
    (Rule::ElectedRole(Manage), &[("Roles", "Transfer")]),
    (
        Rule::VectorDatabase(Work),
        &[
            (
                "Data",
                "GetFlushState GetSegmentInfo ListSegments GetCollectionStatistics ListChannels GetRecoveryInfo",
            ),
            ("Fencing", "GetTokens"),
            ("Garbage", "ListDroppedSegments ListDroppedIndexes"),
            ("Ids", "AllocID"),
            (
                "Index",
                "DescribeIndex ListIndexes GetIndexBuildProgress GetSegmentIndexState GetIndexStatistics",
            ),
            (
                "Query",
                "GetLoadState ShowLoadCollections ShowLoadPartitions GetReplicas GetShardLeaders \
                 ListLoadedSegments ListResourceGroups DescribeResourceGroup CheckBalanceStatus",
            ),
            ("Root", CATALOG_READS),
            ("SegmentIndexes", "GetSegmentIndexes"),
            ("Sessions", "Attach ListSessions"),
            ("StaleRoot", CATALOG_READS),
            ("Timestamps", "AllocTimestamp AllocTimestampStream"),
            ("Watch", "Watch"),
            ("WorkerHealth", "ListSickWorkers ListSetAsideWork ReportProgress"),
            ("Workers", "ListWorkers DescribeWorker Explain"),
        ],
    ),
    (
        Rule::VectorDatabase(Manage),
        &[
            (
                "Data",
                "AssignSegment Flush FlushAll SaveBinlogPaths UpdateChannelCheckpoint CompleteCompaction \
                 DropSegments",
            ),
            ("Index", "CreateIndex AlterIndex DropIndex"),
            (
                "Query",
                "LoadCollection ReleaseCollection LoadPartitions ReleasePartitions CreateResourceGroup \
                 DropResourceGroup TransferNode TransferReplica SuspendBalance ResumeBalance",
            ),
            (
                "Root",
                "CreateDatabase DropDatabase AlterDatabase CreateCollection DropCollection AlterCollection \
                 RenameCollection CreatePartition DropPartition CreateAlias DropAlias AlterAlias",
            ),
            ("WorkerHealth", "RetryWork"),
            ("Workers", "Drain Resume MoveWork"),
            ("Writes", "Write"),
        ],
    ),
    (
        Rule::Root,
        &[
            ("Activity", "ListBusyClients"),
            ("Cluster", "TransferLeadership"),
            ("FencedPrograms", "ListFencedPrograms"),
            ("Members", "Change"),
            ("PendingMembers", "Add List"),
            ("Snapshots", "Save"),
            ("Tables", "ListTables ListTableRows"),
        ],
    ),
];

/// The rule of a gRPC path, or `None` if the path belongs to another API.
pub(super) fn rule_of(path: &str) -> Option<Rule> {
    static BY_METHOD: LazyLock<HashMap<String, Rule>> = LazyLock::new(|| listed().collect());
    let method = path.strip_prefix("/quorate.v1.")?;
    Some(BY_METHOD.get(method).copied().unwrap_or(Rule::Root))
}

/// Whether the method is a stream that lasts as long as its client likes, and is not open to anyone.
pub(super) fn is_endless(path: &str) -> bool {
    matches!(
        path,
        "/quorate.v1.PoolRoutes/WatchRoutes"
            | "/quorate.v1.Pools/JoinPool"
            | "/quorate.v1.Sessions/Attach"
            | "/quorate.v1.Timestamps/AllocTimestampStream"
            | "/quorate.v1.Watch/Watch"
            | "/quorate.v1.Writes/Write"
    )
}

/// Each listed method as `Service/Method`.
fn listed() -> impl Iterator<Item = (String, Rule)> {
    RULES.iter().flat_map(|(rule, services)| {
        services.iter().flat_map(move |(service, methods)| {
            let methods = methods.split_whitespace();
            methods.map(move |method| (format!("{service}/{method}"), *rule))
        })
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_method_has_exactly_one_rule() {
        let mut declared = Vec::new();
        let files = FileDescriptorSet::decode(quorate_api::DESCRIPTORS).unwrap().file;
        for file in files.iter().filter(|file| file.package() == "quorate.v1") {
            for service in &file.service {
                let names = service.method.iter().map(|method| method.name());
                declared.extend(names.map(|name| format!("{}/{name}", service.name())));
            }
        }
        for (method, _) in listed() {
            let index = declared.iter().position(|declared| *declared == method);
            declared.remove(index.unwrap_or_else(|| panic!("{method} is unknown, or is listed twice")));
        }
        assert!(declared.is_empty(), "decide who may call {declared:?}");
    }

    #[test]
    fn a_revocation_covers_every_stream() {
        // The first is open to anyone, and the second sends only the state that authorized it.
        let exempt = ["/quorate.v1.Cluster/WatchTopology", "/quorate.v1.Snapshots/Save"];
        let files = FileDescriptorSet::decode(quorate_api::DESCRIPTORS).unwrap().file;
        let files = files.iter().filter(|file| file.package() == "quorate.v1");
        for service in files.flat_map(|file| &file.service) {
            for method in &service.method {
                let path = format!("/quorate.v1.{}/{}", service.name(), method.name());
                let is_stream = method.client_streaming() || method.server_streaming();
                assert_eq!(
                    is_endless(&path),
                    is_stream && !exempt.contains(&&*path),
                    "{path}"
                );
            }
        }
    }

    #[test]
    fn a_method_without_a_rule_needs_root() {
        assert_eq!(rule_of("/quorate.v1.Pools/New"), Some(Rule::Root));
        assert_eq!(rule_of("/etcdserverpb.KV/Range"), None);
    }

    /// The stream is checked as a whole, and not for each write.
    #[test]
    fn the_write_stream_carries_only_writes_of_the_vector_database() {
        macro_rules! paths {
            ($($field:literal $variant:ident $path:literal $request:ident $response:ident;)*) => {
                [$($path),*]
            };
        }
        for path in quorate_api::with_streamed_writes!(paths) {
            assert!(matches!(rule_of(path), Some(Rule::VectorDatabase(_))), "{path}");
        }
    }
}
