//! Assembles the services, and the middleware that every call passes through.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{self, Next};
use http::HeaderValue;
use quorate_api::EntryLimit;
use quorate_api::etcdserverpb::auth_server::AuthServer;
use quorate_api::etcdserverpb::cluster_server::ClusterServer;
use quorate_api::etcdserverpb::kv_server::KvServer;
use quorate_api::etcdserverpb::lease_server::LeaseServer;
use quorate_api::etcdserverpb::maintenance_server::MaintenanceServer;
use quorate_api::etcdserverpb::watch_server::WatchServer;
use quorate_api::v3electionpb::election_server::ElectionServer;
use quorate_api::v3lockpb::lock_server::LockServer;
use quorate_replica::Replica;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

use crate::auth::TokenChecker;
use crate::convert::member::Scheme;
use crate::go_client::GoLogin;
use crate::proxy::HELLO_PATH;
use crate::rejection::BadRequest;
use crate::replica_api::ReplicaApi;
use crate::settings::Settings;
use crate::{
    auth, cluster, concurrency, convert, deadline, election, error, gate, kv, large_response, lease, lock,
    maintenance, proxy_calls, require_leader, rescue, watch,
};

/// The calls that ask about this replica, and so do not wait for a cluster to form.
const PROBES: [&str; 2] = ["/etcdserverpb.Maintenance/Status", HELLO_PATH];

/// Builds the routes of all etcd services on `replica`. Member URLs are listed with `scheme`. Background
/// tasks are spawned on `tasks`; they and all streams end when `shutdown` is cancelled. Passwords are hashed
/// on blocking threads of the runtime `hashing`. Must be called in a tokio runtime.
pub fn routes(
    replica: Replica,
    scheme: Scheme,
    settings: &Settings,
    tokens: &TokenChecker,
    hashing: &Handle,
    shutdown: &CancellationToken,
    tasks: &TaskTracker,
) -> Routes {
    let (request_bytes, bytes_max) = (settings.request_bytes(), settings.message_bytes_max());
    let guard = tokens.guard.for_etcd_api(); // Checks each caller's permissions.
    let watch = watch::Watch::new(replica.clone(), guard.clone(), shutdown.clone());
    let watch = Arc::new(watch.with_progress_every(settings.watch_progress_every));
    tasks.spawn(watch.background_task());
    replica.set_kv_watch_counter(watch.counter());
    let lease = lease::Lease::new(replica.clone(), guard.clone(), shutdown.clone(), &settings.leases);
    let lease = Arc::new(lease);
    tasks.spawn(lease.background_task());
    let kv = kv::Kv {
        listings: Default::default(),
        replica: replica.clone(),
        guard: guard.clone(),
        limits: convert::request::Limits {
            request_bytes,
            txn_ops: settings.txn_ops_max,
        },
        responder: large_response::Responder::chunked(replica.space().quota_bytes),
    };
    let queues = concurrency::WaitQueues::new(
        // Locks and elections build their own transactions, so the configured request limits do not apply.
        kv::Kv::new(replica.clone(), guard.clone()),
        Arc::clone(&lease),
        Arc::clone(&watch),
        shutdown.clone(),
        tasks.clone(),
    );
    let queues = Arc::new(queues);
    let cluster = cluster::Cluster {
        replica: replica.clone(),
        guard: guard.clone(),
        scheme,
        list_access: cluster::MemberListAccess::new(settings.open_member_list),
    };
    let maintenance = maintenance::Maintenance::new(replica.clone(), guard.clone())
        .with_etcd_snapshots(settings.etcd_snapshots)
        .with_version(settings.version);
    let auth = auth::Auth::new(replica.clone(), guard, tasks.clone(), hashing.clone());
    let lock = lock::Lock(Arc::clone(&queues));
    let election = election::Election(queues);
    let routes = Routes::new(KvServer::new(kv).max_decoding_message_size(bytes_max))
        .add_service(AuthServer::new(auth).max_decoding_message_size(bytes_max))
        .add_service(WatchServer::from_arc(watch).max_decoding_message_size(bytes_max))
        .add_service(LeaseServer::from_arc(lease).max_decoding_message_size(bytes_max))
        .add_service(LockServer::new(lock).max_decoding_message_size(bytes_max))
        .add_service(ElectionServer::new(election).max_decoding_message_size(bytes_max))
        .add_service(ClusterServer::new(cluster).max_decoding_message_size(bytes_max))
        .add_service(MaintenanceServer::new(maintenance).max_decoding_message_size(bytes_max));
    let routes = proxy_calls::add_to(
        routes,
        replica.clone(),
        tokens.guard.clone(), // Workers renew their tokens there too.
        settings.leases.orphan_grace.is_some(),
    );
    // The gate rejects calls while this replica has lost contact with the leader.
    let contact = replica.contact();
    let shared = Arc::new((replica, contact));
    let entries_max = settings.request_entries();
    let call_layer = middleware::from_fn(move |mut request: Request, next: Next| {
        let shared = Arc::clone(&shared);
        async move {
            let (replica, contact) = &*shared;
            wait_for_start(replica, &mut request).await;
            rescue::mark_if_needed(replica, &mut request).await;
            let login = GoLogin::of(request.uri().path(), request.headers());
            let handler = move |request: Request| async move {
                require_leader::admit(replica, request.headers()).await?;
                Ok(next.run(limit_entries(request, entries_max)).await)
            };
            match gate::intercept(contact, request, handler).await.flatten() {
                Ok(response) => {
                    let response = error::with_go_decode_errors(response);
                    if let Some(login) = login
                        && let Some(status) = Status::from_header_map(response.headers())
                    {
                        return login.error(status).await.into_http();
                    }
                    large_response::with_chunked_body(response)
                }
                Err(status) => status.into_http(),
            }
        }
    });
    Routes::from(routes.into_axum_router().layer(call_layer))
}

fn limit_entries(request: Request, entries_max: usize) -> Request {
    let path = request.uri().path();
    let Some(limit) = EntryLimit::of(path, entries_max) else {
        return request;
    };
    let error: fn() -> Status = match path {
        "/etcdserverpb.KV/Txn" => || error::invalid(BadRequest::TooManyOps),
        _ => || error::invalid(BadRequest::TooLarge),
    };
    request.map(|body| Body::new(limit.enforce(body, error)))
}

/// Delays a call while the replica forms its cluster or loads its state. The client port is already open, so
/// gRPC clients send calls to this replica, and they would not retry a write that failed.
async fn wait_for_start(replica: &Replica, request: &mut Request) {
    if replica.identity().is_some() || (PROBES.contains(&request.uri().path()) && !replica.is_loading()) {
        return;
    }
    let deadline = deadline::of(&MetadataMap::from_headers(request.headers().clone()));
    if replica.wait_for_start(deadline).await.is_err() {
        // The handler reports the error in the form that its client needs, and must not wait again.
        let expired = HeaderValue::from_static("0n");
        request.headers_mut().insert("grpc-timeout", expired);
    }
}
