//! The `Lease` service.
//!
//! Any replica serves lease requests by asking the leader, which runs the lease timers (`quorate-replica`). A
//! keepalive succeeds only after the leader has confirmed its leadership. As in etcd, `LeaseKeepAlive` and
//! `LeaseTimeToLive` report a missing lease with a TTL of 0 or -1, not with an error. Extensions to etcd's
//! behaviour are off unless the [`LeasePolicy`] enables them.

mod bindings;
mod bursts;
mod holders;
#[cfg(test)]
mod holders_tests;
mod keep_alive;
mod outbox;
pub(crate) mod policy;
#[cfg(test)]
mod tests;

use quorate_api::etcdserverpb::lease_server;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use quorate_host::request::{Fact, note};
use quorate_host::{Connection, entropy};
use quorate_kv::{KvCommand, KvReply, KvRequirement};
use quorate_machine::{Command, Reply};
use quorate_replica::FencedProgram;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Streaming};

use crate::auth::{AuthGuard, Credentials};
use crate::convert::lease as convert;
use crate::error::{self, RpcResult};
use crate::gate::CutOffGate;
use crate::replica_api::ReplicaApi;
use crate::{deadline, require_leader};
use holders::HolderTracker;
use keep_alive::{KeepAliveStream, Renewer};
use policy::LeasePolicy;

pub(crate) struct Lease<R> {
    replica: R,
    guard: AuthGuard,
    /// Ends the keepalive streams, so that their clients move to another replica.
    shutdown: CancellationToken,
    ttl_max_s: Option<u64>,
    /// Reports broken client connections. `None` unless the policy revokes leases early on disconnect.
    tracker: Option<HolderTracker<R>>,
}

impl<R: ReplicaApi> Lease<R> {
    pub(crate) fn new(
        replica: R,
        guard: AuthGuard,
        shutdown: CancellationToken,
        policy: &LeasePolicy,
    ) -> Self {
        Self {
            tracker: HolderTracker::new(replica.clone(), policy),
            ttl_max_s: policy.ttl_max_s,
            replica,
            guard,
            shutdown,
        }
    }

    /// The task that reports lease holders to the leader until shutdown.
    pub(crate) fn background_task(&self) -> impl Future<Output = ()> + Send + use<R> {
        let (tracker, shutdown) = (self.tracker.clone(), self.shutdown.clone());
        async move {
            if let Some(tracker) = tracker {
                tracker.run(shutdown).await;
            }
        }
    }
}

#[tonic::async_trait]
impl<R: ReplicaApi> lease_server::Lease for Lease<R> {
    type LeaseKeepAliveStream = KeepAliveStream;

    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> RpcResult<LeaseGrantResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let (lease, ttl_s, mut command) =
            convert::grant(request.get_ref(), entropy::random_u64(), self.ttl_max_s)
                .map_err(error::invalid)?;
        if let Some(secret_hash) = FencedProgram::of(lease).and(credentials.lease_secret_hash()) {
            command = Command::Kv(KvCommand::GrantFencedLease {
                lease,
                ttl_s,
                secret_hash,
            });
        }
        let result = self.guard.propose(&self.replica, &credentials, command, deadline);
        match result.await? {
            Reply::Kv(KvReply::LeaseGranted { revision }) => {
                let header = self.replica.header(revision);
                Ok(Response::new(convert::granted(header, lease, ttl_s)))
            }
            _ => Err(error::unexpected_reply()),
        }
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> RpcResult<LeaseRevokeResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let lease = request.into_inner().id;
        let command = Command::Kv(KvCommand::RevokeLease { lease });
        // The reply has no count.
        let keys = self.replica.read_stale().map_or(0, |image| {
            let count = image.kv_lease_keys(lease).count();
            if let Some(first) = image.kv_lease_keys(lease).next().filter(|_| count > 1) {
                note(Fact::DeletesFrom(first));
            }
            count
        });
        let result = self.guard.propose(&self.replica, &credentials, command, deadline);
        match result.await? {
            Reply::Kv(KvReply::LeaseRevoked { revision }) => {
                note(Fact::Deleted(keys as u64));
                let header = Some(self.replica.header(revision));
                Ok(Response::new(LeaseRevokeResponse { header }))
            }
            _ => Err(error::unexpected_reply()),
        }
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> RpcResult<KeepAliveStream> {
        let renewer = Renewer {
            replica: self.replica.clone(),
            guard: self.guard.clone(),
            credentials: Credentials::of(request.metadata()),
            requires_leader: require_leader::is_required(request.metadata()),
            gate: CutOffGate::of(&request),
        };
        // An in-process call has no connection that could break.
        let connection = request.extensions().get::<Connection>().cloned();
        let tracked = self.tracker.as_ref().zip(connection);
        let tracked = tracked.map(|(tracker, connection)| tracker.track_stream(connection));
        let (requests, shutdown) = (request.into_inner(), self.shutdown.clone());
        Ok(Response::new(keep_alive::responses(
            renewer, requests, shutdown, tracked,
        )))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> RpcResult<LeaseTimeToLiveResponse> {
        let credentials = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        let lease = request.id;
        let permission = if request.keys {
            KvRequirement::ReadLease(lease)
        } else {
            KvRequirement::Authenticated
        };
        let required = self
            .guard
            .require(&self.replica, &credentials, &permission, deadline);
        required.await.map_err(error::denied)?;
        let time = self.replica.lease_time(lease, deadline).await;
        let time = time.map_err(error::unavailable)?;
        let image = self.replica.read(deadline).await.map_err(error::unavailable)?;
        // Authorise again, against the state from which the keys are read.
        let image = self
            .guard
            .check_read(&self.replica, image, &credentials, &permission, deadline)
            .await?;
        let keys = if time.is_some() && request.keys {
            image.kv_lease_keys(lease).map(|key| key.to_bytes()).collect()
        } else {
            Vec::new()
        };
        let header = self.replica.header(image.kv_revision());
        Ok(Response::new(convert::time_to_live(header, lease, time, keys)))
    }

    async fn lease_leases(&self, request: Request<LeaseLeasesRequest>) -> RpcResult<LeaseLeasesResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let image = self.replica.read(deadline).await.map_err(error::unavailable)?;
        let permission = KvRequirement::ReadLeases;
        let image = self
            .guard
            .check_read(&self.replica, image, &credentials, &permission, deadline)
            .await?;
        let header = self.replica.header(image.kv_revision());
        Ok(Response::new(convert::leases(header, &image.kv_leases())))
    }
}
