//! [`ServiceContext`], which serves a request on the leader, or redirects the client to the leader.
//!
//! If another replica leads, a call fails at once, unexecuted, with the leader's id, client address and term.
//! If there is no leader, the replica holds the call until one is elected or the deadline passes, so an
//! election causes a slow response instead of an error. A redirect costs one extra hop once, so
//! `quorate-server` forwards only the calls that request it.
//!
//! `docs/internals/client-protocol.md` has the client's side of this protocol.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_api::v1;
use quorate_host::request::{Fact, note};
use quorate_machine::{Reply, StateImage};
use quorate_replica::{Leadership, Replica};
use quorate_types::Term;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::auth::Authorizer;
use crate::convert::read::Read;
use crate::convert::write::{Proposal, Write};
use crate::permission_check::PermissionCheck;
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

    /// Fails unless the caller is logged in, and has the permission that the method's rule requires for `pool`.
    pub(crate) async fn require_pool_user<T: Sync>(
        &self,
        request: &Request<T>,
        pool: &str,
    ) -> Result<(), Status> {
        self.require_user(request.metadata()).await?;
        PermissionCheck::of(request).require(pool).await
    }

    /// Fails unless authentication is off or the caller has the root role.
    pub(crate) async fn require_root(&self, metadata: &MetadataMap, deadline: Instant) -> Result<(), Status> {
        let checked = self.authorizer.require_root(metadata, deadline).await;
        checked.map_err(status::unauthorized)
    }

    /// Resolves when [`Self::require_root`] would no longer admit the caller.
    pub(crate) fn revocation_of_root(&self, metadata: &MetadataMap) -> BoxFuture<'static, ()> {
        self.authorizer.revocation_of_root(metadata)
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

    /// Waits until this replica leads in another term than `term`. Never returns for `None`.
    pub(crate) async fn wait_for_reelection(&self, term: Option<Term>) {
        if let Some(term) = term {
            let mut leadership = self.leadership.clone();
            let is_reelected = |state: &Leadership| state.serving && state.term != term;
            // Without the box, each idle stream would have room for this wait.
            if Box::pin(leadership.wait_for(is_reelected)).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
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
            note(Fact::Writes);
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

    /// Looks in the local state. Only a miss needs a read barrier, because a new leader may lack a recent write.
    pub(crate) async fn find<T>(
        &self,
        lookup: impl Fn(&StateImage) -> Option<T>,
        deadline: Instant,
    ) -> Result<Option<T>, Status> {
        if let Some(found) = self.replica.stale_image().ok().and_then(|image| lookup(&image)) {
            return Ok(Some(found));
        }
        Ok(lookup(&self.image(deadline).await?))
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
