//! Dispatches a client's request. Only etcd's API is forwarded, so that clients cannot use the proxy's
//! certificate to access any other API.
//!
//! The proxy may run its client as a child process. `child_leases` then records the child's leases, and the
//! optional `fence` sets a deadline for suspending the child before one of them can expire.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{CONTENT_TYPE, HOST};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{Request, Response, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, MemberListResponse,
};
use quorate_etcd::GoLogin;
use tonic::Status;
use tonic::body::Body;

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client::{Client, ProxyState};
use crate::client_stream::ClientStream;
use crate::concurrency;
use crate::gateway::{self, page};
use crate::grpc::{self, LEASE_GRANT, LEASE_KEEP_ALIVE, LEASE_REVOKE, Messages};
use crate::keep_alive;
use crate::observe::{self, OBSERVE};
use crate::program_writes;
use crate::watch::{self, WATCH};

const TEXT: &str = "text/plain; charset=utf-8";
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const ETCD_HTTP_PREFIXES: [&str; 6] = ["/v3/", "/v3beta/", "/version", "/health", "/livez", "/readyz"];

/// How a call may be resent, or `None` if it is not part of etcd's API. Unlisted methods are not retried.
fn call_kind(path: &str) -> Option<CallKind> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let (reads, writes): (&[&str], &[&str]) = match service {
        // `Txn` can always count as a write, because a replica ignores the request id of a read-only one.
        "etcdserverpb.KV" => (
            &["Range", "RangeStream"],
            &["Put", "DeleteRange", "Txn", "Compact"],
        ),
        "etcdserverpb.Lease" => (
            &["LeaseTimeToLive", "LeaseLeases"],
            &["LeaseGrant", "LeaseRevoke"],
        ),
        "etcdserverpb.Cluster" => (&["MemberList"], &[]),
        "etcdserverpb.Maintenance" => (&["Status", "Hash", "HashKV", "Snapshot", "Defragment"], &[]),
        "etcdserverpb.Auth" => (
            &[
                "Authenticate",
                "AuthStatus",
                "UserGet",
                "UserList",
                "RoleGet",
                "RoleList",
            ],
            &[
                "AuthEnable",
                "AuthDisable",
                "UserAdd",
                "UserDelete",
                "UserChangePassword",
                "UserGrantRole",
                "UserRevokeRole",
                "RoleAdd",
                "RoleDelete",
                "RoleGrantPermission",
                "RoleRevokePermission",
            ],
        ),
        "v3lockpb.Lock" => (&[], &["Unlock"]),
        "v3electionpb.Election" => (&["Leader"], &["Proclaim", "Resign"]),
        "grpc.health.v1.Health" if method == "Check" => return Some(CallKind::Read),
        _ => return None,
    };
    Some(match (reads.contains(&method), writes.contains(&method)) {
        (true, _) => CallKind::Read,
        (_, true) => CallKind::Write,
        _ => CallKind::NonRetryable,
    })
}

pub(crate) fn health_or_metrics_page(shared: &ProxyState, path: &str) -> Option<Response<Body>> {
    let is_ready = || shared.upstream.cluster.replicas.is_ready() && !shared.stopping.is_cancelled();
    Some(match path {
        "/metrics" => page(StatusCode::OK, OPENMETRICS, shared.metrics.text()),
        "/readyz" if !is_ready() => page(
            StatusCode::SERVICE_UNAVAILABLE,
            TEXT,
            "no replica is ready\n".to_owned(),
        ),
        "/livez" | "/readyz" => page(StatusCode::OK, TEXT, "ok\n".to_owned()),
        _ => return None,
    })
}

pub(crate) fn not_found() -> Response<Body> {
    page(StatusCode::NOT_FOUND, TEXT, "not found\n".to_owned())
}

pub(crate) async fn handle(client: Arc<Client>, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let shared = Arc::clone(&client.shared);
    let path = head.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let content_type = head.headers.get(CONTENT_TYPE);
    let is_grpc = head.version == Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if !is_grpc {
        if let Some(page) = health_or_metrics_page(&shared, path) {
            return page;
        }
        if !ETCD_HTTP_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            return not_found();
        }
    }
    shared.metrics.requests.inc();
    let response = async {
        let permit = Arc::clone(&shared.call_permits)
            .try_acquire_owned()
            .map_err(|_| {
                shared.metrics.rejected.inc();
                grpc::too_many_requests()
            })?;
        let mut caller = Caller::new(head.headers.clone());
        caller.generation = client.upstream.generation;
        caller.renewed_token = caller.token().and_then(|token| shared.tokens.renewed(token));
        if let Some(fence) = &shared.fence {
            fence.identify(&mut caller);
        }
        let response = if is_grpc {
            grpc::response(call(client, caller, &head, body).await?)
        } else {
            let (request, url) = ((head.method.clone(), path), proxy_url(&shared, &head));
            Box::pin(gateway::forward(&client, caller, request, body, &url)).await?
        };
        // Move the permit into the body, so that the call counts against the limit until the response ends.
        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &permit;
                frame
            }))
        }))
    };
    let response: Result<Response<Body>, Status> = response.await;
    let status = match response {
        Ok(response) => return response,
        Err(status) if !is_grpc => return gateway::error(&status),
        Err(status) => status,
    };
    match GoLogin::of(path, &head.headers) {
        Some(login) => login.error(status).await.into_http(),
        None => status.into_http(),
    }
}

async fn call(client: Arc<Client>, caller: Caller, head: &Parts, body: Incoming) -> Result<Messages, Status> {
    let (path, shared) = (head.uri.path(), Arc::clone(&client.shared));
    let mut reservation = shared.request_budget.reservation();
    if path == WATCH || path == LEASE_KEEP_ALIVE {
        let requests = grpc::requests(body, reservation);
        return Ok(match path {
            WATCH => watch::spawn(client, caller, requests),
            _ => ClientStream::spawn(client, caller, |downstream| {
                keep_alive::serve(downstream, requests).boxed()
            }),
        });
    }
    let kind =
        call_kind(path).ok_or_else(|| Status::unimplemented("quorate proxy serves only the etcd API"))?;
    let request = grpc::read_request(body, &mut reservation).await?;
    client.upstream.admit(&caller).await?;
    if let Some(fence) = &shared.fence {
        fence
            .standby_for
            .on_call(path, &request, &caller, &client.activity);
    }
    if let Some(child) = &shared.child_leases
        && kind == CallKind::Write
        && path.starts_with("/etcdserverpb.KV/")
    {
        return Box::pin(program_writes::send(&client, child, &caller, path, request)).await;
    }
    match path {
        OBSERVE => {
            let request = grpc::decode(&request)?;
            Ok(ClientStream::spawn(client, caller, |downstream| {
                observe::serve(downstream, request).boxed()
            }))
        }
        "/v3lockpb.Lock/Lock" => Ok(grpc::single_message(
            &concurrency::lock(&shared, caller, grpc::decode(&request)?).await?,
        )),
        "/v3electionpb.Election/Campaign" => Ok(grpc::single_message(
            &concurrency::campaign(&shared, caller, grpc::decode(&request)?).await?,
        )),
        LEASE_REVOKE => Box::pin(revoke(&client, &caller, request)).await,
        LEASE_GRANT => Box::pin(grant(&client, &caller, &request)).await,
        _ => {
            let response = client.upstream.call(&caller, kind, path, request).await?;
            match path {
                "/etcdserverpb.Cluster/MemberList" => {
                    with_client_url(response, &proxy_url(&shared, head)).await
                }
                _ => Ok(response),
            }
        }
    }
}

async fn grant(client: &Client, caller: &Caller, request: &Bytes) -> Result<Messages, Status> {
    let mut request: LeaseGrantRequest = grpc::decode(request)?;
    let response: LeaseGrantResponse = if let Some(fence) = &client.shared.fence {
        fence.grant(caller, &client.activity, request).await?
    } else {
        if request.id == 0 {
            request.id = concurrency::new_lease_id();
        }
        client
            .upstream
            .unary(caller, CallKind::Write, LEASE_GRANT, &request)
            .await?
    };
    if let Some(leases) = &client.shared.child_leases {
        leases.on_granted(response.id);
    }
    Ok(grpc::single_message(&response))
}

async fn revoke(client: &Client, caller: &Caller, request: Bytes) -> Result<Messages, Status> {
    let (LeaseRevokeRequest { id }, shared) = (grpc::decode(&request)?, &client.shared);
    if let Some(leases) = &shared.child_leases {
        leases.on_revoked(id);
    }
    if let Some(fence) = &shared.fence {
        fence.on_revoke_request(id);
    }
    let response = client
        .upstream
        .call(caller, CallKind::Write, LEASE_REVOKE, request)
        .await?;
    if let Some(fence) = &shared.fence {
        fence.on_revoked(id);
    }
    Ok(response)
}

/// Replaces the members' client URLs with `url`, so that a client that syncs endpoints keeps using the proxy.
async fn with_client_url(response: Messages, url: &str) -> Result<Messages, Status> {
    let mut list: MemberListResponse = grpc::decode_unary(response).await?;
    // A member that has not started has no client URLs, and keeps its empty list.
    for member in list
        .members
        .iter_mut()
        .filter(|member| !member.client_ur_ls.is_empty())
    {
        member.client_ur_ls = vec![url.to_owned()];
    }
    Ok(grpc::single_message(&list))
}

/// The address that the client dialled, which behind NAT is not the one that the proxy listens on.
fn proxy_url(shared: &ProxyState, head: &Parts) -> String {
    let host = || Authority::try_from(head.headers.get(HOST)?.as_bytes()).ok();
    match head.uri.authority().cloned().or_else(host) {
        Some(dialled) if dialled.port().is_some() => format!("http://{dialled}"),
        _ => format!("http://{}", shared.address),
    }
}
