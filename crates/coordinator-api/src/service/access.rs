//! Middleware that requires logins and permissions for `quorate.v1` calls, if configured. A stream is checked when
//! it opens, and ends if its caller loses a right that it needs.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::rules::{Rule, is_endless, rule_of};
use crate::auth::Authorizer;
use crate::permission::Object;
use crate::permission_check::PermissionCheck;
use crate::{deadline, revocable, status};

/// Puts the checks in front of all routes, so that a new RPC is covered by default.
pub(super) fn add_checks(mut router: Router, authorizer: Arc<dyn Authorizer>) -> Router {
    router = router.route_layer(from_fn_with_state(Arc::clone(&authorizer), end_on_revocation));
    if authorizer.are_permissions_required() {
        // Not in front of the fallback: a newer client must get UNIMPLEMENTED for a service that this release lacks.
        router = router.route_layer(from_fn_with_state(Arc::clone(&authorizer), check_permission));
    }
    if authorizer.is_login_required() {
        router = router.layer(from_fn_with_state(authorizer, check_login));
    }
    router
}

/// These streams read their requests only while their response is polled, so it is enough to end that.
async fn end_on_revocation(
    State(authorizer): State<Arc<dyn Authorizer>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    // Pools need a login even without `require_login`.
    let needs_login = || authorizer.is_login_required() || matches!(rule_of(path), Some(Rule::Pool(_)));
    if !(is_endless(path) && needs_login()) {
        return next.run(request).await;
    }
    let metadata = MetadataMap::from_headers(request.headers().clone());
    let check = request.extensions().get::<PermissionCheck>().cloned();
    let revoked = authorizer.revocation(&metadata, Box::new(move || check.as_ref()?.last_required()));
    let response = next.run(request).await;
    response.map(|body| Body::new(revocable::response(tonic::body::Body::new(body), revoked)))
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
        Rule::VectorDatabase(level) => (Object::VectorDatabase, level),
        Rule::Pool(level) => (Object::Pool, level),
        Rule::ElectedRole(level) => (Object::ElectedRole, level),
    };
    let check = PermissionCheck::new(authorizer, metadata, object, level);
    if object == Object::VectorDatabase {
        check.require("").await?;
    }
    request.extensions_mut().insert(check);
    Ok(())
}
