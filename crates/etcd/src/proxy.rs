//! What `quorate proxy` and a replica share beyond etcd's API. None of it is a public interface.
//!
//! A replica that does not know these headers ignores them, so the proxy calls [`HELLO`] on each connection
//! first.

use axum::extract::Request;
use axum::routing::post;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

use crate::auth::{Credentials, Guard};
pub use crate::contest::queue::{Place, Queue, Taken};
use crate::node::Node;
use crate::{deadline, error};

/// A call without messages. It succeeds at a replica that knows everything in this module.
pub const HELLO: &str = "/quorate.proxy.v1.Proxy/Hello";

/// A call without messages that exchanges the caller's valid token for a new one, in [`TOKEN`] and
/// [`TOKEN_TTL_MS`]. Using a token extends its lifetime only at that replica, whereas every replica accepts a
/// new one.
pub const RENEW_TOKEN: &str = "/quorate.proxy.v1.Proxy/RenewToken";
/// See [`RENEW_TOKEN`]. It is absent while authentication is off.
pub const TOKEN: &str = "quorate-token";
/// See [`RENEW_TOKEN`].
pub const TOKEN_TTL_MS: &str = "quorate-token-ttl-ms";

/// A header of a write: `SECRET/SEQUENCE/FLOOR`, with the secret in hexadecimal.
pub const REQUEST_ID: &str = "quorate-request-id";

/// A header of the error of a write with a request id. Without it, the error says nothing about earlier
/// attempts.
pub const OUTCOME: &str = "quorate-write-outcome";
/// The state machine rejected the write, so the error holds for all attempts.
pub const REJECTED: &str = "rejected";
/// The same, because the caller's login was out of date. The write may succeed under a new id.
pub const REJECTED_STALE: &str = "rejected-stale";
/// The cluster has evicted the client that the secret identifies. This attempt was not executed.
pub const EXPIRED: &str = "expired";

/// A header of a keepalive stream: a lease id whose renewal makes the replica end the stream. The lease
/// policy then no longer ties the stream's leases to the connection.
pub const END_MARKER: &str = "quorate-end-marker";

/// The error that a lock or an election returns for this error of one of its reads or writes.
#[must_use]
pub fn contest_error(status: Status) -> Status {
    error::from_internal_call(status)
}

/// Adds [`HELLO`] and [`RENEW_TOKEN`].
pub(crate) fn with_routes<N: Node>(routes: Routes, node: N, guard: Guard) -> Routes {
    let hello = || async { Status::ok("").into_http::<Body>() };
    let renew = move |request: Request| {
        let (node, guard) = (node.clone(), guard.clone());
        let metadata = MetadataMap::from_headers(request.into_parts().0.headers);
        async move {
            let (credentials, deadline) = (Credentials::of(&metadata), deadline::of(&metadata));
            let mut status = Status::ok("");
            match guard.renew_token(&node, &credentials, deadline).await {
                Ok(Some((token, ttl))) => {
                    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                    let token = token.parse().expect("a token is hexadecimal");
                    status.metadata_mut().insert(TOKEN, token);
                    status.metadata_mut().insert(TOKEN_TTL_MS, ttl_ms.into());
                }
                Ok(None) => {}
                Err(denied) => status = error::denied(denied),
            }
            status.into_http::<Body>()
        }
    };
    let router = routes.into_axum_router();
    Routes::from(router.route(HELLO, post(hello)).route(RENEW_TOKEN, post(renew)))
}
