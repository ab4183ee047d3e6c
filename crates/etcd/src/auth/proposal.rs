//! Proposes a write for a caller. Its permissions are checked first, and again when the write is applied.
//!
//! A write may carry a proxy's request id ([`crate::proxy`]). The state machine returns a cached result to
//! any caller that repeats such an id. To prevent leaks, the id's `client` is a hash of the proxy's secret
//! and the caller's user name, and the caller is authorised before each attempt. Even with the secret, a user
//! can fetch only its own results, and never those of a replica or of the coordinator API.

use quorate_host::request::{Fact, note};
use quorate_kv::{KvAuthError, KvCommand, KvRejection, KvRequirement};
use quorate_machine::{Command, Rejection, Reply, RequestId, StateImage};
use quorate_types::ClientId;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::AsciiMetadataValue;

use super::credentials::Credentials;
use super::guard::AuthGuard;
use super::token;
use crate::error;
use crate::proxy::{self, REQUEST_ID_HEADER, REQUIRED_LEASES_HEADER, REQUIRED_LEASES_MAX};
use crate::replica_api::{self, ReplicaApi};

/// The maximum number of proposals for one request. A write is proposed again if the caller's credentials
/// were out of date when it was applied.
const ATTEMPTS_MAX: usize = 3;

impl AuthGuard {
    pub(crate) async fn propose<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        note(Fact::Writes);
        if credentials.has_request_id() {
            return Box::pin(self.propose_proxied(replica, credentials, command, deadline)).await;
        }
        // The operator's rights do not depend on the state, so this saves the `StateImage` too.
        if let Some(proof) = self.built_in(credentials)
            && let Ok(root) = self.authorize_built_in(proof.login, &KvRequirement::Root)
        {
            return replica_api::propose(replica, Command::AsUser(root, Box::new(command)), deadline).await;
        }
        if !self.is_closed && !replica.auth_is_on() {
            if credentials.token.is_none() {
                return replica_api::propose(replica, command, deadline).await;
            }
            // Many clusters use client certificates with authentication off. Leave the check to the state
            // machine then, because taking an `StateImage` (a view of the state) here would slow down writes.
            if let Some(caller) = self.certificate_user(credentials) {
                return replica_api::propose(replica, Command::AsUser(caller, Box::new(command)), deadline)
                    .await;
            }
        }
        let mut image = replica.local_image()?;
        for _ in 1..ATTEMPTS_MAX {
            let proposal = self
                .build_proposal(replica, image, credentials, &command, deadline)
                .await?;
            if proposal.as_kv().is_some_and(KvCommand::grows_store) && replica.space().is_full() {
                return Err(error::no_space());
            }
            match replica
                .propose(proposal, deadline)
                .await
                .map_err(error::unavailable)?
            {
                Ok(reply) => return Ok(reply),
                Err(Rejection::Kv(KvRejection::Auth {
                    error: KvAuthError::OldRevision | KvAuthError::UserEmpty,
                })) => image = replica.read(deadline).await.map_err(error::unavailable)?,
                Err(rejection) => return Err(error::rejected(rejection)),
            }
        }
        let proposal = self
            .build_proposal(replica, image, credentials, &command, deadline)
            .await?;
        replica_api::propose(replica, proposal, deadline).await
    }

    /// Authorises a command and attaches the caller to it, so that the state machine can check it again.
    async fn build_proposal<R: ReplicaApi>(
        &self,
        replica: &R,
        image: StateImage,
        credentials: &Credentials,
        command: &Command,
        deadline: Instant,
    ) -> Result<Command, Status> {
        let Some(need) = command.as_kv().and_then(KvCommand::requirement) else {
            return Ok(command.clone());
        };
        let authorised = self
            .check_or_recheck(replica, image, credentials, &need, deadline)
            .await;
        let (_, caller) = authorised.map_err(error::denied)?;
        Ok(match caller {
            Some(caller) => Command::AsUser(caller, Box::new(command.clone())),
            None => command.clone(),
        })
    }

    /// The id under which a proxied write is deduplicated. `None` unless its header has the form
    /// `SECRET/SEQUENCE/FLOOR`. The floor is the lowest sequence number whose result the proxy still needs.
    fn request_id(&self, credentials: &Credentials) -> Option<RequestId> {
        let mut parts = credentials.request_id.as_ref()?.to_str().ok()?.splitn(3, '/');
        let secret = u128::from_str_radix(parts.next()?, 16).ok()?;
        // Use the claimed user, unverified: all attempts must get the same id, even if authentication is
        // turned on between them.
        let user = match self.certificate_user(credentials) {
            Some(caller) => Some(caller.user.into_bytes()),
            None => credentials.token.as_deref().and_then(token::claimed_user),
        };
        let hash = digest(
            &SHA256,
            &[&secret.to_be_bytes()[..], &user.unwrap_or_default()].concat(),
        );
        Some(RequestId {
            client: ClientId(u128::from_be_bytes(*hash.as_ref().first_chunk()?)),
            sequence: parts.next()?.parse().ok()?,
            floor: parts.next()?.parse().ok()?,
        })
    }

    pub(crate) async fn propose_proxied<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        mut command: Command,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        let malformed = || Status::invalid_argument(format!("etcdserver: invalid {REQUEST_ID_HEADER}"));
        let request = self.request_id(credentials).ok_or_else(malformed)?;
        // The state machine returns a retry's cached result without a permission check. So verify the token
        // here, and do not trust a local state in which authentication is off.
        let needs_login = self.is_closed || replica.auth_is_on();
        if credentials.token.is_some() || needs_login {
            let image = if needs_login {
                replica.read_stale()
            } else {
                replica.read(deadline).await
            };
            let image = image.map_err(error::unavailable)?;
            command = self
                .build_proposal(replica, image, credentials, &command, deadline)
                .await?;
        }
        if command.as_kv().is_some_and(KvCommand::grows_store) && replica.space().is_full() {
            return Err(error::no_space());
        }
        if let Some(header) = &credentials.required_leases {
            command = require_leases(header, command)?;
        }
        let result = replica.propose_proxied(command, request, deadline).await;
        let rejection = match result.map_err(error::unavailable)? {
            Ok(reply) => return Ok(reply),
            Err(rejection) => rejection,
        };
        // A response header tells the proxy why the write failed, so that it can decide whether to retry.
        let outcome = match rejection {
            // The proxy could not be registered for deduplication, so report no outcome for the write.
            Rejection::ClientLimit => return Err(error::rejected(rejection)),
            Rejection::ClientUnknown { .. } => proxy::PROXY_EVICTED,
            Rejection::Kv(KvRejection::Auth {
                error: KvAuthError::OldRevision | KvAuthError::UserEmpty,
            }) => proxy::STALE_LOGIN,
            _ => proxy::REJECTED,
        };
        let mut status = error::rejected(rejection);
        let outcome = AsciiMetadataValue::from_static(outcome);
        status.metadata_mut().insert(proxy::OUTCOME_HEADER, outcome);
        Err(status)
    }
}

fn require_leases(header: &AsciiMetadataValue, command: Command) -> Result<Command, Status> {
    let parse = |text: &str| -> Option<Vec<i64>> {
        text.splitn(REQUIRED_LEASES_MAX, ',')
            .map(|id| id.parse().ok())
            .collect()
    };
    let leases = header.to_str().ok().and_then(parse);
    let leases = leases
        .ok_or_else(|| Status::invalid_argument(format!("etcdserver: invalid {REQUIRED_LEASES_HEADER}")))?;
    Ok(Command::RequireLeases(leases, Box::new(command)))
}
