//! Why the etcd store rejects a command or a read.

use quorate_state::{InvalidParameter, coded_enum};
use quorate_types::limits::KV_LEASES_MAX;

use crate::alarm::KvAlarmKind;

/// Why a command or a read was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum KvRejection {
    #[error(transparent)]
    InvalidParameter(#[from] InvalidParameter),
    #[error("the revision is compacted; the oldest that can be read is {floor}")]
    Compacted { floor: u64 },
    #[error("revision {revision} is in the future; read without a revision to get the current one")]
    FutureRevision { revision: u64 },
    #[error("the key does not exist, so there is nothing to keep; put it with a value and a lease")]
    KeyNotFound,
    #[error("there is no lease {lease:016x}; grant it first")]
    LeaseNotFound { lease: i64 },
    #[error("lease {lease:016x} already exists; choose another id, or let the server choose")]
    LeaseExists { lease: i64 },
    #[error("there are {KV_LEASES_MAX} leases, which is the limit; revoke some first")]
    LeaseLimit,
    #[error("the {kind} alarm is active; clear it with `etcdctl alarm disarm`")]
    Alarm { kind: KvAlarmKind },
    #[error("{error}")]
    Auth { error: KvAuthError },
}

coded_enum! {
    /// Why an etcd request is denied, or a change to users or roles is rejected.
    KvAuthError {
        RootUserNotFound = 1 => "there is no user root; add it first",
        RootRoleNotGranted = 2 => "the user root does not have the role root; grant it first",
        UserExists = 3 => "a user with this name already exists",
        UserEmpty = 4 => "this request needs a user; authenticate first",
        UserNotFound = 5 => "there is no user with this name",
        RoleExists = 6 => "a role with this name already exists",
        RoleEmpty = 7 => "a role needs a name",
        RoleNotFound = 8 => "there is no role with this name",
        PermissionNotGiven = 9 => "no permission is given",
        PermissionDenied = 10 => "the user does not have permission for this request",
        RoleNotGranted = 11 => "the user does not have this role",
        PermissionNotGranted = 12 => "the role has no permission on exactly this range",
        OldRevision = 13 => "the user's credentials are out of date; authenticate again",
        InvalidManagement = 14 => "this change to root is not allowed while authentication is enabled, or the key range is invalid",
        Limit = 15 => "a limit on users, roles, permissions or the length of names is reached",
    }
}

impl From<KvAuthError> for KvRejection {
    fn from(error: KvAuthError) -> Self {
        Self::Auth { error }
    }
}
