//! Middleware that requires a login for `quorate.v1` calls, if configured. A stream is checked when it opens.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use tonic::metadata::MetadataMap;

use crate::auth::Authorizer;
use crate::{deadline, status};

/// Methods that need no login: clients use them to find a replica to log in at, and operators need them when
/// there is no leader.
const METHODS_WITHOUT_LOGIN: [&str; 4] = [
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.LeaderPriorities/ListLeaderPriorities",
    "/quorate.v1.Paths/Probe",
];

/// Puts the check in front of all routes, so that a new RPC is covered by default.
pub(super) fn require_login(router: Router, authorizer: Arc<dyn Authorizer>) -> Router {
    if authorizer.is_login_required() {
        router.layer(from_fn_with_state(Login(authorizer), check))
    } else {
        router
    }
}

#[derive(Clone)]
struct Login(Arc<dyn Authorizer>);

fn needs_login(path: &str) -> bool {
    path.starts_with("/quorate.v1.") && !METHODS_WITHOUT_LOGIN.contains(&path)
}

async fn check(State(Login(authorizer)): State<Login>, request: Request, next: Next) -> Response {
    if needs_login(request.uri().path()) {
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let deadline = deadline::for_call(&metadata);
        if let Err(error) = authorizer.require_login(&metadata, deadline).await {
            return status::unauthorized(error).into_http();
        }
    }
    next.run(request).await
}
