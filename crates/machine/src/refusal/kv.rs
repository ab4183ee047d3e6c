//! The reasons for etcd's auth errors.

use crate::codes::codes;

codes! {
    /// Why an etcd request is denied, or a change to users or roles is rejected.
    KvAuthRule {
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
