//! [`ServiceContext`], which serves a request on the leader, or redirects the client to the leader.
//!
//! If another replica leads, a call fails at once, unexecuted, with the leader's id, client address and term.
//! If there is no leader, the replica holds the call until one is elected or the deadline passes, so an
//! election causes a slow response instead of an error. Calls are not forwarded: a redirect costs one extra
//! hop once, whereas a forwarded call would have two deadlines and an ambiguous outcome.
//!
//! # For clients in other languages
//!
//! A client can send any request to any replica. To be as robust as `quorate-client`:
//!
//! 1. **Find the leader.** Open `Cluster.WatchTopology` on every known replica. The first message arrives at
//!    once, and another on each change and at least every five seconds. Trust the message with the highest
//!    `term`. An absent `leader` means that the replica knows of none. `members` lists all replicas with
//!    their `client_address`. If a stream breaks or is silent for twelve seconds, reconnect to that replica.
//!    If the leader's connection breaks while a call is waiting, try another replica after a few
//!    milliseconds: with many clients, the topology update can take a second.
//! 2. **Follow redirects.** Every error carries plain trailers (or headers, if the response has no body):
//!
//!    | trailer | meaning |
//!    |---|---|
//!    | `quorate-outcome` | `not-executed`: retry at any replica. `unknown`: it may have been executed; retry only with the same request id |
//!    | `quorate-leader-address` | retry at once at this `host:port` |
//!    | `quorate-leader-id`, `quorate-leader-term` | the leader's node id and term. Ignore a redirect whose term is below the highest you have seen |
//!    | `quorate-reason` | why the cluster rejected the request (`Reason` in `error.proto`); do not retry it unchanged |
//!
//!    `grpc-status-details-bin` has the same information, as a `google.rpc.Status` with one
//!    `quorate.v1.ErrorDetail`. An error without `quorate-outcome` comes from the transport, a proxy or a
//!    dying process, not from a replica's handlers: treat it as `unknown`.
//! 3. **Give writes a request id.** Choose 16 random bytes and call `Clients.Register` once. Give every write
//!    a `RequestId`: your `client_id`, a `sequence` that counts up from 1, and as `floor` the lowest sequence
//!    for which you have no response yet. A write that is sent twice with the same id is executed once, and
//!    both calls get the same response. Without an id, a write whose outcome is `unknown` cannot be retried
//!    safely.
//! 4. **Set a deadline** (`grpc-timeout`). The replica holds the call no longer than that, and at most one
//!    minute. The default is ten seconds.
//! 5. **Back off** after an error without `quorate-leader-address` (10 to 100 milliseconds, with jitter),
//!    then try the next replica. On `RESOURCE_EXHAUSTED` without a `quorate-reason`, wait and retry at the
//!    same replica.
//!
//! ## An example
//!
//! Node 1 was the leader and was stopped for an upgrade; node 2 took over. A client sends a write to node 3:
//!
//! ```text
//! > POST /quorate.v1.Root/CreateDatabase         to 10.0.0.3:2379
//! > grpc-timeout: 2S
//! >   request { client_id: 8f..1c  sequence: 42  floor: 41 }  name: "books"
//! < grpc-status: 9                               FAILED_PRECONDITION
//! < grpc-message: this replica is not the leader; the leader is node 2 at 10.0.0.2:2379
//! < quorate-outcome: not-executed
//! < quorate-leader-id: 2
//! < quorate-leader-address: 10.0.0.2:2379
//! < quorate-leader-term: 7
//!
//! > POST /quorate.v1.Root/CreateDatabase         to 10.0.0.2:2379, the same message
//! (the connection breaks: node 2 died; the outcome is unknown)
//!
//! > POST /quorate.v1.Root/CreateDatabase         to 10.0.0.3:2379, the same message
//! (held for some milliseconds; node 3 is elected)
//! < database_id: 1207
//! < grpc-status: 0
//! ```
//!
//! If node 2 had executed the write before it died, the last response would be the same: sequence 42 is
//! executed once.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_machine::{Reply, StateImage};
use quorate_replica::{Leadership, Replica};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::auth::Authorizer;
use crate::convert::read::Read;
use crate::convert::write::{Proposal, Write};
use crate::{deadline, status};

/// The response header with the milliseconds since the replica last heard from the leader; 0 on the leader.
const LEADER_CONTACT_MS: &str = "quorate-leader-contact-ms";

/// What the services need to serve a request: the replica, its view of the leader, the authorizer and the
/// stop signal. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ServiceContext {
    replica: Replica,
    leadership: watch::Receiver<Leadership>,
    authorizer: Arc<dyn Authorizer>,
    stopping: CancellationToken,
}

impl ServiceContext {
    pub(crate) fn new(
        replica: Replica,
        authorizer: Arc<dyn Authorizer>,
        stopping: CancellationToken,
    ) -> Self {
        Self {
            leadership: replica.leadership(),
            replica,
            authorizer,
            stopping,
        }
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Cancelled when streams must end: the replica is about to stop, or a fault has stopped it.
    pub(crate) fn shutdown_token(&self) -> &CancellationToken {
        &self.stopping
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    /// For a call of the leader that needs a login even without `require_login`, which checks every call itself.
    pub(crate) async fn require_user(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if self.authorizer.is_login_required() {
            return Ok(());
        }
        self.check_leader()?;
        let checked = self
            .authorizer
            .require_login(metadata, deadline::for_call(metadata));
        checked.await.map_err(status::unauthorized)
    }

    /// Fails unless authentication is off or the caller has the root role.
    pub(crate) async fn require_root(&self, metadata: &MetadataMap, deadline: Instant) -> Result<(), Status> {
        let checked = self.authorizer.require_root(metadata, deadline).await;
        checked.map_err(status::unauthorized)
    }

    /// Fails with a redirect if another replica leads. Succeeds if this one leads or no leader is known.
    pub(crate) fn check_leader(&self) -> Result<(), Status> {
        match status::redirect(&self.leadership.borrow()) {
            Some(redirect) => Err(redirect),
            None => Ok(()),
        }
    }

    pub(crate) async fn wait_for_start(&self, deadline: Instant) -> Result<(), Status> {
        let started = self.replica.wait_for_start(deadline).await;
        started.map_err(status::unavailable)
    }

    /// Fails on a follower, and below a feature level: an older replica would stop at a command of that level.
    pub(crate) async fn require_feature_level(&self, level: u32, deadline: Instant) -> Result<(), Status> {
        self.wait_for_start(deadline).await?;
        self.check_leader()?;
        let sessions = self.replica.sessions().map_err(status::unavailable)?;
        let checked = sessions.require_feature_level(level, deadline).await;
        checked.map_err(status::unavailable)?.map_err(status::rejected)
    }

    pub(crate) async fn wait_for_other_leader(&self) -> v1::LeaderHint {
        let mut leadership = self.leadership.clone();
        loop {
            let hint = status::other_leader_hint(&leadership.borrow_and_update());
            if let Some(hint) = hint {
                return hint;
            }
            if leadership.changed().await.is_err() {
                // The replica has shut down, which also ends its streams.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until another replica leads or this one is about to stop. Returns the status that ends a stream.
    pub(crate) async fn wait_for_stream_end(&self) -> Status {
        self.stopping
            .run_until_cancelled(self.wait_for_other_leader())
            .await;
        status::stopping(&self.leadership())
    }

    pub(crate) async fn write<W: Write>(&self, request: Request<W>) -> Result<Response<W::Response>, Status> {
        let deadline = deadline::for_call(request.metadata());
        let proposal = request.into_inner().proposal().map_err(status::malformed)?;
        let reply = self.propose(&proposal, deadline).await?;
        W::response(reply)
            .map(Response::new)
            .ok_or_else(status::sequence_reused)
    }

    pub(crate) fn propose<'a>(
        &'a self,
        proposal: &'a Proposal,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Reply, Status>> {
        // Box the future, so that it is compiled once and not inlined into every RPC method.
        Box::pin(async move {
            self.check_leader()?;
            let proposed = self
                .replica
                .propose(&proposal.command, proposal.request_id, deadline)
                .await;
            proposed
                .map_err(status::unavailable)?
                .outcome
                .map_err(status::rejected)
        })
    }

    /// Returns a read-only view of the state that includes every write committed before this call.
    pub(crate) fn image(&self, deadline: Instant) -> BoxFuture<'_, Result<StateImage, Status>> {
        Box::pin(async move {
            self.check_leader()?;
            let image = self.replica.read(deadline).await;
            image.map_err(status::unavailable)
        })
    }

    /// Serves a linearizable read on the leader.
    pub(crate) async fn read<R: Read>(&self, request: Request<R>) -> Result<Response<R::Response>, Status> {
        let deadline = deadline::for_call(request.metadata());
        let query = request.into_inner();
        query.check().map_err(status::malformed)?;
        let image = self.image(deadline).await?;
        query
            .response(&image)
            .map(Response::new)
            .map_err(status::rejected)
    }

    /// Serves a read from local state. A header reports the time since the last contact with the leader.
    pub(crate) fn read_stale<R: Read>(&self, request: Request<R>) -> Result<Response<R::Response>, Status> {
        let query = request.into_inner();
        query.check().map_err(status::malformed)?;
        let stale = self.replica.read_stale();
        let stale = stale.map_err(status::unavailable)?;
        let message = query.response(&stale.image).map_err(status::rejected)?;
        let mut response = Response::new(message);
        if let Some(contact) = stale.leader_contact {
            let contact_ms = u64::try_from(contact.as_millis()).unwrap_or(u64::MAX);
            response
                .metadata_mut()
                .insert(LEADER_CONTACT_MS, contact_ms.into());
        }
        Ok(response)
    }
}
