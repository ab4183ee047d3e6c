//! gRPC health checking and reflection. A service is `SERVING` while the replica is ready, as in `/readyz`.
//!
//! Do not use it as a liveness check, which would restart a replica that is merely not ready. Use `/livez`.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use quorate_api::DESCRIPTORS;
use quorate_replica::{Readiness, Replica};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Readiness has no change notification, so a watch polls it. Failover does not depend on this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The service names that a client can check. The empty name stands for the whole server.
const SERVICES: &[&str] = &[
    "",
    "etcdserverpb.Auth",
    "etcdserverpb.Cluster",
    "etcdserverpb.KV",
    "etcdserverpb.Lease",
    "etcdserverpb.Maintenance",
    "etcdserverpb.Watch",
    "quorate.v1.Activity",
    "quorate.v1.Clients",
    "quorate.v1.Cluster",
    "quorate.v1.Data",
    "quorate.v1.FencedPrograms",
    "quorate.v1.Fencing",
    "quorate.v1.Garbage",
    "quorate.v1.Ids",
    "quorate.v1.Index",
    "quorate.v1.LeaderPriorities",
    "quorate.v1.Members",
    "quorate.v1.Paths",
    "quorate.v1.PendingMembers",
    "quorate.v1.PoolHealth",
    "quorate.v1.PoolItems",
    "quorate.v1.PoolPolicies",
    "quorate.v1.Pools",
    "quorate.v1.PoolRoutes",
    "quorate.v1.Query",
    "quorate.v1.Roles",
    "quorate.v1.Root",
    "quorate.v1.SegmentIndexes",
    "quorate.v1.Sessions",
    "quorate.v1.Snapshots",
    "quorate.v1.StaleRoot",
    "quorate.v1.Tables",
    "quorate.v1.Timestamps",
    "quorate.v1.Watch",
    "quorate.v1.WorkerHealth",
    "quorate.v1.Workers",
    "quorate.v1.Writes",
    "v3electionpb.Election",
    "v3lockpb.Lock",
];

pub(crate) fn routes(replica: Replica, stopping: CancellationToken, program_descriptors: &[&[u8]]) -> Routes {
    let reflection = tonic_reflection::server::Builder::configure();
    let reflection = program_descriptors
        .iter()
        .fold(reflection, |reflection, set| {
            reflection.register_encoded_file_descriptor_set(set)
        })
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the compiled protos are valid");
    Routes::new(HealthServer::new(ReplicaHealth { replica, stopping })).add_service(reflection)
}

struct ReplicaHealth {
    replica: Replica,
    stopping: CancellationToken,
}

fn serving(replica: &Replica) -> ServingStatus {
    match replica.readiness() {
        Readiness::Ready => ServingStatus::Serving,
        Readiness::NotReady { .. } => ServingStatus::NotServing,
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[tonic::async_trait]
impl Health for ReplicaHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if SERVICES.contains(&request.get_ref().service.as_str()) {
            Ok(Response::new(response(serving(&self.replica))))
        } else {
            Err(Status::not_found("unknown service"))
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let known = SERVICES.contains(&request.get_ref().service.as_str());
        let (replica, stopping) = (self.replica.clone(), self.stopping.clone());
        let last_sent: Option<ServingStatus> = None;
        let messages = stream::unfold(
            (replica, stopping, last_sent),
            move |(replica, stopping, last_sent)| async move {
                loop {
                    // The protocol requires a watch on an unknown service to stay open.
                    let current = if known {
                        serving(&replica)
                    } else {
                        ServingStatus::ServiceUnknown
                    };
                    if last_sent != Some(current) {
                        return Some((Ok(response(current)), (replica, stopping, Some(current))));
                    }
                    tokio::select! {
                        () = sleep(POLL_INTERVAL) => {}
                        () = stopping.cancelled() => return None,
                    }
                }
            },
        );
        Ok(Response::new(Box::pin(messages)))
    }
}
