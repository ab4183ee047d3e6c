//! The etcd v3 API on top of a replica. An etcd client needs only a new address to use Quorate.
//!
//! Messages, checks and their order, error codes, error messages and headers are etcd's, because its clients
//! distinguish errors by their messages. Every replica serves every request, because those clients do not
//! follow redirects. A request is validated before it is proposed. Other crates execute transactions
//! (`quorate-machine`), replicate and forward them (`quorate-replica`), and provide listeners and TLS
//! (`quorate-server`, `quorate-tls`).
//!
//! - `kv`, `watch`, `lease`, `lock`, `election`, `auth`, `cluster` and `maintenance` are the services.
//! - `contest` is the wait queue that locks and elections share.
//! - `convert` converts requests and responses, and `error` maps errors to etcd's.
//! - `node` and `group` are the services' interface to a replica.
//! - `deadline` decides how long a request is held, and `gate` when its client is sent to another replica.
//!
//! The differences from etcd are listed in docs/etcd-compatibility.md.

mod auth;
mod cluster;
mod contest;
mod convert;
mod deadline;
mod election;
mod error;
mod gate;
mod group;
mod kv;
mod leader;
mod lease;
pub mod limits;
mod lock;
mod maintenance;
mod node;
pub mod proxy;
mod response;
mod startup;
#[cfg(test)]
mod testing;
mod watch;

pub use auth::{Denied, TokenChecker};
pub use convert::maintenance::ETCD_RELEASE;
pub use convert::member::Scheme;
pub use group::{Group, Progress, Roster, StateFile};
pub use lease::policy::{LeasePolicy, LeasePolicyError, ORPHAN_GRACE_MIN};
pub use node::{Node, Stamp};

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::middleware::{self, Next};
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
use tonic::service::Routes;

/// The configurable settings of the etcd API. The defaults match etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The lease policy.
    pub leases: LeasePolicy,
    /// Overrides [`limits::TXN_OPS_MAX`] for the requests that clients send to this replica.
    pub txn_ops_max: usize,
    /// Overrides [`limits::REQUEST_BYTES_MAX`], up to [`limits::REQUEST_BYTES_CEILING`].
    pub request_bytes_max: usize,
    /// Overrides [`limits::WATCH_PROGRESS_EVERY`].
    pub watch_progress_every: Duration,
    /// `MemberList` needs no login.
    pub open_member_list: bool,
}

impl Settings {
    /// The largest message that the services read.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes() + limits::MESSAGE_OVERHEAD_BYTES
    }

    fn request_bytes(&self) -> usize {
        self.request_bytes_max.min(limits::REQUEST_BYTES_CEILING)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            leases: LeasePolicy::default(),
            txn_ops_max: limits::TXN_OPS_MAX,
            request_bytes_max: limits::REQUEST_BYTES_MAX,
            watch_progress_every: limits::WATCH_PROGRESS_EVERY,
            open_member_list: false,
        }
    }
}

/// Builds the routes of all etcd services on `node`. Member URLs are listed with `scheme`. Background tasks
/// are spawned on `tasks`; they and all streams end when `shutdown` is cancelled. Passwords are hashed on
/// blocking threads of `hashing`. Must be called in a tokio runtime.
pub fn routes(
    node: Replica,
    scheme: Scheme,
    settings: &Settings,
    tokens: &TokenChecker,
    hashing: &Handle,
    shutdown: &CancellationToken,
    tasks: &TaskTracker,
) -> Routes {
    let (request_bytes, bytes_max) = (settings.request_bytes(), settings.message_bytes_max());
    let guard = tokens.guard.clone();
    let watch = watch::Watch::new(node.clone(), guard.clone(), shutdown.clone());
    let watch = Arc::new(watch.with_progress_every(settings.watch_progress_every));
    tasks.spawn(watch.background_task());
    node.set_kv_watch_counter(watch.counter());
    let lease = lease::Lease::new(node.clone(), guard.clone(), shutdown.clone(), &settings.leases);
    let lease = Arc::new(lease);
    tasks.spawn(lease.background_task());
    let kv = kv::Kv {
        node: node.clone(),
        guard: guard.clone(),
        limits: convert::request::Limits {
            request_bytes,
            txn_ops: settings.txn_ops_max,
        },
        responder: response::Responder::chunked(node.space().quota_bytes),
    };
    let queues = contest::WaitQueues::new(
        // Locks and elections build their own transactions, so the configured request limits do not apply.
        kv::Kv::new(node.clone(), guard.clone()),
        Arc::clone(&lease),
        Arc::clone(&watch),
        shutdown.clone(),
        tasks.clone(),
    );
    let queues = Arc::new(queues);
    let cluster = cluster::Cluster {
        node: node.clone(),
        guard: guard.clone(),
        scheme,
        list_access: cluster::ListAccess::new(settings.open_member_list),
    };
    let maintenance = maintenance::Maintenance::new(node.clone(), guard.clone());
    let auth = auth::Auth::new(node.clone(), guard.clone(), tasks.clone(), hashing.clone());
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
    let routes = proxy::with_routes(routes, node.clone(), guard);
    let contact = node.contact();
    let startup = startup::Startup {
        replica: node,
        shutdown: shutdown.clone(),
    };
    let shared = Arc::new((startup, contact));
    let around_calls = middleware::from_fn(move |request: http::Request<Body>, next: Next| {
        let shared = Arc::clone(&shared);
        async move {
            let (startup, contact) = &*shared;
            startup.wait(request.headers()).await;
            match gate::around(contact, request, |request| next.run(request)).await {
                Ok(response) => response::with_chunks(error::with_go_decode_errors(response)),
                Err(status) => status.into_http(),
            }
        }
    });
    Routes::from(routes.into_axum_router().layer(around_calls))
}
