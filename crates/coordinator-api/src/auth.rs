//! The trait through which the coordinator API authorizes requests. The etcd API owns the users and tokens.

use quorate_host::BoxFuture;
use quorate_replica::Unavailable;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::permission::Permission;

/// Checks the token in a request's metadata. Everything is permitted while authentication is off, unless the
/// replica is closed.
pub trait Authorizer: Send + Sync + 'static {
    /// Whether the catalog, the workers and the rest of `quorate.v1` need a login. Read once, at startup.
    fn is_login_required(&self) -> bool;

    /// Whether they also need permissions. If so, they need a login too. Read once, at startup.
    fn are_permissions_required(&self) -> bool;

    /// Whether the call needs neither of the next two checks, which need a leader.
    fn is_exempt<'a>(&'a self, metadata: &'a MetadataMap, deadline: Instant) -> BoxFuture<'a, bool>;

    /// Checks that the caller is logged in as any user.
    fn require_login<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>>;

    /// Checks that the caller has `permission` in a recent state.
    fn require_permission<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        permission: &'a Permission,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>>;

    /// Whether the caller has `permission` in the local state, however old that is.
    fn has_permission(&self, metadata: &MetadataMap, permission: &Permission) -> Result<bool, AuthError>;

    /// Resolves when the caller of an admitted stream has lost its user, or the permission that the stream needs by then.
    fn revocation(
        &self,
        metadata: &MetadataMap,
        needed: Box<dyn Fn() -> Option<Permission> + Send>,
    ) -> BoxFuture<'static, ()>;

    /// Resolves when the caller of an admitted stream no longer has the root role, and needs it.
    fn revocation_of_root(&self, metadata: &MetadataMap) -> BoxFuture<'static, ()>;

    /// Checks that the caller has the root role in the current state.
    fn require_root<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>>;
}

/// Why a request is not authorized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthError {
    /// The request has no token. If it has a client certificate, that user is not permitted.
    NoToken,
    /// The token is invalid or has expired.
    InvalidToken,
    /// The user lacks the role or the permission that was checked.
    NotPermitted,
    /// The replica has no current state to check the token against.
    Unavailable(Unavailable),
}
