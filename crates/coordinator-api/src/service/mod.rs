//! The gRPC services, one per file, except those in [`unary`]. A handler validates the request, calls the
//! replica and converts the result; anything more complex has its own module.

mod access;
mod activity;
mod cluster;
mod fenced_programs;
mod handler;
mod ids;
mod leader_priorities;
mod members;
mod paths;
mod policies;
mod pool_health;
mod pool_items;
mod pool_routes;
mod pools;
mod roles;
mod rules;
mod sessions;
mod snapshots;
mod tables;
mod timestamps;
mod unary;
mod watch;
mod worker_health;
mod workers;
mod writes;

use std::sync::Arc;

use axum::body::Body;
use quorate_api::{EntryLimit, v1};
use quorate_coordinator::LeaseId;
use quorate_replica::Replica;
use quorate_server::{Lifecycle, RequestLog, Services};
use quorate_types::limits::{REQUEST_BYTES_MAX, REQUEST_ENTRIES_MAX};
use tonic::service::Routes;
use tower::util::{MapRequestLayer, MapResponseLayer};

use crate::auth::Authorizer;
use crate::context::ServiceContext;
use crate::limits::PROBE_BYTES_MAX;
use crate::reports::Reports;
use crate::session::crashes::CrashDetector;
use crate::session::registry::StreamRegistry;
use crate::status;

/// Starts the background tasks of the coordinator API, and adds its services to `routes`. All of those routes
/// then report an undecodable request in this API's format, so add APIs with other formats afterwards.
pub fn start(
    replica: Replica,
    authorizer: Arc<dyn Authorizer>,
    requests: Arc<RequestLog>,
    reports: Arc<Reports>,
    lifecycle: &Lifecycle,
    routes: Routes,
) -> Services {
    macro_rules! with_limit {
        ($module:ident::$server:ident, $service:expr) => {
            v1::$module::$server::new($service).max_decoding_message_size(REQUEST_BYTES_MAX)
        };
    }
    let context = ServiceContext::new(
        replica.clone(),
        Arc::clone(&authorizer),
        lifecycle.stopping.clone(),
    );
    let registry = Arc::new(StreamRegistry::new(Arc::clone(&requests)));
    let crashes = CrashDetector::start(replica.clone(), Arc::clone(&registry), lifecycle);
    let cluster = cluster::Cluster::start(context.clone(), Arc::clone(&crashes), lifecycle);
    lifecycle
        .tasks
        .spawn(Arc::clone(&registry).serve_probes(replica.clone(), lifecycle.abort.clone()));
    lifecycle
        .tasks
        .spawn(Arc::clone(&registry).watch_state(replica, lifecycle.abort.clone()));

    let activity = activity::Activity(context.clone(), requests);
    let fenced = fenced_programs::FencedPrograms(context.clone());
    let ids = ids::Ids(context.clone());
    let priorities = leader_priorities::LeaderPriorities(context.clone());
    let members = members::Members(context.clone());
    let paths = v1::paths_server::PathsServer::new(paths::Paths(Arc::clone(&crashes)));
    let pool_health = pool_health::PoolHealth {
        context: context.clone(),
        registry: Arc::clone(&registry),
    };
    let pool_listings = Arc::new(pool_health.clone());
    let pool_items = pool_items::PoolItems(context.clone());
    let pools = pools::Pools {
        reports,
        context: context.clone(),
        registry: Arc::clone(&registry),
        crashes: Arc::clone(&crashes),
    };
    let roles = roles::Roles(context.clone());
    let sessions = sessions::Sessions {
        context: context.clone(),
        registry: Arc::clone(&registry),
        crashes: Arc::clone(&crashes),
    };
    let snapshots = snapshots::Snapshots::new(context.clone());
    let policies = policies::Policies(context.clone());
    let tables = tables::Tables::new(context.clone());
    let timestamps = timestamps::Timestamps(context.clone());
    let watch = watch::Watch(context.clone());
    let health = worker_health::WorkerHealth(context.clone());
    let workers = workers::Workers {
        context: context.clone(),
        registry: Arc::clone(&registry),
    };
    let writes = writes::Writes(context.clone());
    let routes = routes
        .add_service(with_limit!(activity_server::ActivityServer, activity))
        .add_service(with_limit!(cluster_server::ClusterServer, cluster))
        .add_service(with_limit!(fenced_programs_server::FencedProgramsServer, fenced))
        .add_service(with_limit!(ids_server::IdsServer, ids))
        .add_service(with_limit!(
            leader_priorities_server::LeaderPrioritiesServer,
            priorities
        ))
        .add_service(with_limit!(members_server::MembersServer, members.clone()))
        .add_service(paths.max_decoding_message_size(PROBE_BYTES_MAX))
        .add_service(with_limit!(pending_members_server::PendingMembersServer, members))
        .add_service(with_limit!(pool_health_server::PoolHealthServer, pool_health))
        .add_service(with_limit!(pool_items_server::PoolItemsServer, pool_items))
        .add_service(with_limit!(pools_server::PoolsServer, pools))
        .add_service(with_limit!(roles_server::RolesServer, roles))
        .add_service(with_limit!(pool_policies_server::PoolPoliciesServer, policies))
        .add_service(with_limit!(sessions_server::SessionsServer, sessions))
        .add_service(with_limit!(snapshots_server::SnapshotsServer, snapshots))
        .add_service(with_limit!(tables_server::TablesServer, tables))
        .add_service(with_limit!(timestamps_server::TimestampsServer, timestamps))
        .add_service(with_limit!(watch_server::WatchServer, watch))
        .add_service(with_limit!(worker_health_server::WorkerHealthServer, health))
        .add_service(with_limit!(workers_server::WorkersServer, workers))
        .add_service(with_limit!(writes_server::WritesServer, writes));
    let router = unary::routes(routes.into_axum_router(), &context);
    let router = pool_routes::add(router, context, Arc::clone(&authorizer), lifecycle);
    let router = router.layer((
        MapRequestLayer::new(limit_entries),
        MapResponseLayer::new(status::add_error_detail::<Body>),
    ));
    Services {
        routes: access::add_checks(router, authorizer).into(),
        pool_listings,
        session_stream_lookup: Box::new(move |session| registry.has_stream(LeaseId(session))),
    }
}

fn limit_entries(request: http::Request<Body>) -> http::Request<Body> {
    match EntryLimit::of(request.uri().path(), REQUEST_ENTRIES_MAX) {
        Some(limit) => request.map(|body| Body::new(limit.enforce(body, status::too_many_entries))),
        None => request,
    }
}
