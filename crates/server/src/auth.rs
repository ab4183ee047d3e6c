//! The interface through which the server authorizes requests. The etcd API owns the users and tokens.

use quorate_host::BoxFuture;
use quorate_replica::Unavailable;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

/// Checks the token in a request's metadata. Everything is permitted while authentication is off.
pub trait Authorizer: Send + Sync + 'static {
    /// Whether the catalog, the workers and the rest of `quorate.v1` need a login. Read once, at startup.
    fn is_login_required(&self) -> bool;

    /// Wraps the routes of all services, so that a client certificate can stand for a token. Called once, at
    /// startup.
    fn with_certificate_users(&self, routes: Routes) -> Routes;

    /// Checks that the caller is logged in as any user.
    fn require_login<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), Rejection>>;

    /// Checks that the caller has the root role in the current state.
    fn require_root<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), Rejection>>;
}

/// Why a request is not authorised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The request has no token.
    NoToken,
    /// The token is invalid or has expired.
    InvalidToken,
    /// The user lacks the root role.
    NotRoot,
    /// The replica has no current state to check the token against.
    Unavailable(Unavailable),
}
