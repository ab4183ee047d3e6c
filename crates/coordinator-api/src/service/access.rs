//! Middleware that requires logins and permissions for `quorate.v1` calls, if configured. A stream is checked when
//! it opens.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::rules::{Rule, rule_of};
use crate::auth::Authorizer;
use crate::permission::Object;
use crate::permission_check::PermissionCheck;
use crate::{deadline, status};

/// Puts the checks in front of all routes, so that a new RPC is covered by default.
pub(super) fn add_checks(mut router: Router, authorizer: Arc<dyn Authorizer>) -> Router {
    if authorizer.are_permissions_required() {
        // Not in front of the fallback: a newer client must get UNIMPLEMENTED for a service that this release lacks.
        router = router.route_layer(from_fn_with_state(Arc::clone(&authorizer), check_permission));
    }
    if authorizer.is_login_required() {
        router = router.layer(from_fn_with_state(authorizer, check_login));
    }
    router
}

async fn check_login(
    State(authorizer): State<Arc<dyn Authorizer>>,
    request: Request,
    next: Next,
) -> Response {
    if rule_of(request.uri().path()).is_some_and(|rule| rule != Rule::Anyone) {
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let deadline = deadline::for_call(&metadata);
        if !authorizer.is_exempt(&metadata, deadline).await
            && let Err(error) = authorizer.require_login(&metadata, deadline).await
        {
            return status::unauthorized(error).into_http();
        }
    }
    next.run(request).await
}

async fn check_permission(
    State(authorizer): State<Arc<dyn Authorizer>>,
    mut request: Request,
    next: Next,
) -> Response {
    match apply_rule(authorizer, &mut request).await {
        Ok(()) => next.run(request).await,
        Err(status) => status.into_http(),
    }
}

async fn apply_rule(authorizer: Arc<dyn Authorizer>, request: &mut Request) -> Result<(), Status> {
    let Some(rule) = rule_of(request.uri().path()) else {
        return Ok(());
    };
    let metadata = MetadataMap::from_headers(request.headers().clone());
    let (object, level) = match rule {
        Rule::Anyone | Rule::AnyUser => return Ok(()),
        Rule::Root => {
            let checked = authorizer.require_root(&metadata, deadline::for_call(&metadata));
            return checked.await.map_err(status::unauthorized);
        }
        Rule::VectorDatabase(level) => {
            let check = PermissionCheck::new(authorizer, metadata, Object::VectorDatabase, level);
            return check.require("").await;
        }
        Rule::Pool(level) => (Object::Pool, level),
        Rule::ElectedRole(level) => (Object::ElectedRole, level),
    };
    let check = PermissionCheck::new(authorizer, metadata, object, level);
    request.extensions_mut().insert(check);
    Ok(())
}
