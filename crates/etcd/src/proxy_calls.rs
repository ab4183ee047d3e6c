//! Serves the calls that only `quorate proxy` uses. [`crate::proxy`] describes them.

use std::time::Duration;

use axum::extract::Request;
use axum::routing::{MethodRouter, post};
use prost::Message;
use quorate_replica::{HeartbeatOutcome, Replica};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic::{Response, Status};
use tonic_prost::ProstCodec;

use crate::auth::{AuthGuard, Credentials};
use crate::deadline;
use crate::error::{self, RpcResult};
use crate::proxy::{
    FEATURES_PATH, Features, HEARTBEAT_PATH, HELLO_PATH, HeartbeatRequest, HeartbeatResponse,
    RENEW_TOKEN_PATH, TOKEN_HEADER, TOKEN_TTL_MS_HEADER,
};

const REQUEST_BYTES_MAX: usize = 1_024;

pub(crate) fn add_to(routes: Routes, replica: Replica, guard: AuthGuard, has_lease_policy: bool) -> Routes {
    let features = {
        let replica = replica.clone();
        unary(move |request| features(replica.clone(), has_lease_policy, request))
    };
    let heartbeat = {
        let replica = replica.clone();
        unary(move |request| heartbeat(replica.clone(), request))
    };
    let hello = || async { Status::ok("").into_http::<Body>() };
    let renew = move |request: Request| {
        let (replica, guard) = (replica.clone(), guard.clone());
        let metadata = MetadataMap::from_headers(request.into_parts().0.headers);
        async move {
            let (credentials, deadline) = (Credentials::of(&metadata), deadline::of(&metadata));
            let mut status = Status::ok("");
            match guard.renew_token(&replica, &credentials, deadline).await {
                Ok(Some((token, ttl))) => {
                    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                    let token = token.parse().expect("a token is hexadecimal");
                    status.metadata_mut().insert(TOKEN_HEADER, token);
                    status.metadata_mut().insert(TOKEN_TTL_MS_HEADER, ttl_ms.into());
                }
                Ok(None) => {}
                Err(denied) => status = error::denied(denied),
            }
            status.into_http::<Body>()
        }
    };
    let router = routes.into_axum_router();
    Routes::from(
        router
            .route(HELLO_PATH, post(hello))
            .route(FEATURES_PATH, features)
            .route(HEARTBEAT_PATH, heartbeat)
            .route(RENEW_TOKEN_PATH, post(renew)),
    )
}

fn unary<In, Out, F>(
    handler: impl Fn(tonic::Request<In>) -> F + Clone + Send + Sync + 'static,
) -> MethodRouter
where
    In: Message + Default + 'static,
    Out: Message + 'static,
    F: Future<Output = RpcResult<Out>> + Send + 'static,
{
    post(move |request: Request| async move {
        let mut grpc =
            Grpc::new(ProstCodec::<Out, In>::default()).max_decoding_message_size(REQUEST_BYTES_MAX);
        grpc.unary(tower::service_fn(handler), request).await
    })
}

async fn features(
    replica: Replica,
    has_lease_policy: bool,
    request: tonic::Request<()>,
) -> RpcResult<Features> {
    let image = replica.read_anywhere(deadline::of(request.metadata())).await;
    image.map_err(error::unavailable)?;
    Ok(Response::new(Features { has_lease_policy }))
}

async fn heartbeat(
    replica: Replica,
    request: tonic::Request<HeartbeatRequest>,
) -> RpcResult<HeartbeatResponse> {
    let (credentials, deadline) = (
        Credentials::of(request.metadata()),
        deadline::of(request.metadata()),
    );
    let HeartbeatRequest {
        lease,
        unresponsive_ms,
    } = request.into_inner();
    // The local state is enough if it has the lease, so a replica that lags delays no heartbeat.
    if !replica
        .stale_image()
        .is_ok_and(|image| credentials.has_secret_of(&image, lease))
    {
        let image = replica
            .read_anywhere(deadline)
            .await
            .map_err(error::unavailable)?;
        if !credentials.has_secret_of(&image, lease) {
            return Ok(Response::new(HeartbeatResponse::default()));
        }
    }
    let outcome = replica.fence_heartbeat(lease, Duration::from_millis(unresponsive_ms), deadline);
    let outcome = outcome.await.map_err(error::unavailable)?;
    Ok(Response::new(HeartbeatResponse {
        ttl_s: match outcome {
            HeartbeatOutcome::Alive(ttl) | HeartbeatOutcome::Awaited(ttl) => Some(ttl.as_secs()),
            HeartbeatOutcome::Ended | HeartbeatOutcome::Replaced => None,
        },
        is_replaced: outcome == HeartbeatOutcome::Replaced,
        has_standby: matches!(outcome, HeartbeatOutcome::Awaited(_)),
    }))
}
