//! The gRPC services, one per file, except those in [`unary`]. A handler validates the request, calls the
//! replica and converts the result; anything more complex has its own module.

mod cluster;
mod health;
mod ids;
mod login;
mod members;
mod roles;
mod sessions;
mod snapshots;
mod timestamps;
mod unary;
mod watch;
mod workers;
mod writes;

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use futures_util::Stream;
use quorate_api::{DESCRIPTORS, v1};
use quorate_replica::Leadership;
use quorate_types::limits::REQUEST_BYTES_MAX;
use tokio::sync::watch::Receiver;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Response, Status};
use tower::util::MapResponseLayer;

use crate::leader::ServiceContext;
use crate::session::attachments::Attachments;
use crate::status;

pub(crate) use cluster::publish_settled_leader;

/// The result of a gRPC handler.
type RpcResult<T> = Result<Response<T>, Status>;
/// A stream of response messages.
type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The state that the services share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) context: ServiceContext,
    pub(crate) attachments: Arc<Attachments>,
    /// Cancelled when streams must end: the replica is about to stop, or a fault has stopped it.
    pub(crate) ending: CancellationToken,
    /// The output of [`publish_settled_leader`].
    pub(crate) settled: Receiver<Leadership>,
}

impl Services {
    /// The routes of all services, including health and reflection, merged with `other_routes`.
    pub(crate) fn routes(&self, other_routes: Routes) -> Routes {
        macro_rules! with_limit {
            ($module:ident::$server:ident($service:expr)) => {
                v1::$module::$server::new($service).max_decoding_message_size(REQUEST_BYTES_MAX)
            };
        }
        let (context, ending) = (&self.context, &self.ending);
        let sessions = sessions::Sessions {
            context: context.clone(),
            attachments: Arc::clone(&self.attachments),
            ending: ending.clone(),
        };
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1()
            .expect("the compiled protos are valid");
        let mut routes = Routes::builder();
        routes
            .add_service(with_limit!(cluster_server::ClusterServer(cluster::Cluster {
                context: context.clone(),
                ending: ending.clone(),
                listeners: Arc::default(),
                settled: self.settled.clone(),
            })))
            .add_service(with_limit!(ids_server::IdsServer(ids::Ids(context.clone()))))
            .add_service(with_limit!(members_server::MembersServer(members::Members(
                context.clone()
            ))))
            .add_service(with_limit!(pending_members_server::PendingMembersServer(
                members::Members(context.clone())
            )))
            .add_service(with_limit!(roles_server::RolesServer(roles::Roles {
                context: context.clone(),
                ending: ending.clone(),
            })))
            .add_service(with_limit!(sessions_server::SessionsServer(sessions)))
            .add_service(with_limit!(snapshots_server::SnapshotsServer(
                snapshots::Snapshots::new(context.clone(), ending.clone())
            )))
            .add_service(with_limit!(timestamps_server::TimestampsServer(
                timestamps::Timestamps {
                    context: context.clone(),
                    ending: ending.clone(),
                }
            )))
            .add_service(with_limit!(watch_server::WatchServer(watch::Watch {
                context: context.clone(),
                ending: ending.clone(),
            })))
            .add_service(with_limit!(workers_server::WorkersServer(workers::Workers {
                context: context.clone(),
                attachments: Arc::clone(&self.attachments),
            })))
            .add_service(with_limit!(writes_server::WritesServer(writes::Writes {
                context: context.clone(),
                ending: ending.clone(),
            })))
            .add_service(health::service(context.replica().clone(), ending.clone()))
            .add_service(reflection);
        // Add details to tonic's own errors only on these routes; other crates have their own error formats.
        let router = unary::routes(routes.routes().into_axum_router(), context);
        let router = router.layer(MapResponseLayer::new(status::add_error_detail::<Body>));
        let router = login::protect(router, context.authorizer());
        let all = Routes::from(router.merge(other_routes.into_axum_router().reset_fallback()));
        context.authorizer().with_certificate_users(all).prepare()
    }
}
