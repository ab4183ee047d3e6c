//! What the logs need to know of each method.

use std::sync::Arc;

use prost_reflect::{MessageDescriptor, MethodDescriptor};

use super::rate_limit::Kind;
use crate::descriptors;

pub(super) const LOGIN: &str = "/etcdserverpb.Auth/Authenticate";
pub(super) const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";

/// Each entry of these lists is a service and some of its methods.
type Methods = [(&'static str, &'static str)];

const SECURITY_CHANGES: &Methods = &[(
    "etcdserverpb.Auth",
    "AuthEnable AuthDisable UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleDelete \
     RoleGrantPermission RoleRevokePermission",
)];
const OPERATIONS: &Methods = &[
    (
        "etcdserverpb.Cluster",
        "MemberAdd MemberRemove MemberUpdate MemberPromote",
    ),
    ("etcdserverpb.Maintenance", "Alarm Snapshot MoveLeader"),
    ("quorate.v1.Cluster", "TransferLeadership"),
    ("quorate.v1.Members", "Change"),
    ("quorate.v1.PendingMembers", "Add"),
    ("quorate.v1.PoolPolicies", "SetPoolPolicy"),
    ("quorate.v1.Pools", "DrainPoolWorker"),
    ("quorate.v1.Query", "TransferNode TransferReplica"),
    ("quorate.v1.Roles", "Transfer"),
    ("quorate.v1.Snapshots", "Save"),
    ("quorate.v1.Workers", "Drain Resume MoveWork"),
];
/// Unary calls that block until the caller acquires a lock or wins an election.
const WAITS: &Methods = &[
    ("quorate.v1.Roles", "Wait"),
    ("v3electionpb.Election", "Campaign"),
    ("v3lockpb.Lock", "Lock"),
];
/// Streams that are one watch each.
const WATCHES: &Methods = &[
    ("quorate.v1.PoolRoutes", "WatchRoutes"),
    ("quorate.v1.Watch", "Watch"),
];

#[derive(Clone)]
pub(crate) struct MethodTraits {
    pub(super) path: Arc<str>,
    /// `None` for a program's own methods, because any of their fields may be a secret.
    pub(super) request: Option<MessageDescriptor>,
    pub(super) audited_as: Option<Kind>,
    /// False for a method that is meant to last long.
    pub(crate) can_be_slow: bool,
    pub(super) streams_requests: bool,
    pub(super) is_watch: bool,
}

impl MethodTraits {
    pub(crate) fn of(method: &MethodDescriptor) -> Self {
        let is_in = |list: &Methods| {
            list.iter().any(|(service, names)| {
                *service == method.parent_service().full_name()
                    && names.split_whitespace().any(|name| name == method.name())
            })
        };
        let is_stream = method.is_client_streaming() || method.is_server_streaming();
        let audited = [
            (SECURITY_CHANGES, Kind::SecurityChange),
            (OPERATIONS, Kind::Operation),
        ];
        Self {
            path: descriptors::grpc_path(method).into(),
            request: (method.parent_pool() == descriptors::pool()).then(|| method.input()),
            audited_as: audited
                .into_iter()
                .find(|(list, _)| is_in(list))
                .map(|(_, kind)| kind),
            can_be_slow: !(is_stream || is_in(WAITS)) || is_in(&[("etcdserverpb.KV", "RangeStream")]),
            streams_requests: method.is_client_streaming(),
            is_watch: is_in(WATCHES),
        }
    }

    /// A program's command, or its method without descriptors. The client has chosen `path`.
    pub(crate) fn undescribed(path: &str) -> Self {
        Self {
            path: super::subject::text(path.as_bytes()).into(),
            request: None,
            audited_as: None,
            can_be_slow: true,
            streams_requests: false,
            is_watch: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_method_exists() {
        for (service, names) in [SECURITY_CHANGES, OPERATIONS, WAITS, WATCHES].concat() {
            let service = descriptors::pool().get_service_by_name(service).expect(service);
            for name in names.split_whitespace() {
                assert!(service.methods().any(|method| method.name() == name), "{name}");
            }
        }
    }
}
