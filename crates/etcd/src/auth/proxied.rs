//! Writes under a proxy's request id, and the renewal of tokens. [`crate::proxy`] lists the headers.
//!
//! The state machine returns a cached result to any caller that repeats its request id. So the client id is a
//! hash of the proxy's secret and the caller's user name, and the caller is authorised before each attempt.
//! Even with the secret, a user reaches only its own results, and never those of a replica or of the
//! coordinator API.

use std::time::Duration;

use quorate_replica::machine::{Command, KvAuthRule, KvNeed, Refusal, Reply, RequestId};
use quorate_types::ClientId;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::guard::{Credentials, Denied, Guard};
use super::token;
use crate::node::Node;
use crate::{error, proxy};

/// The headers that a proxy adds to a call.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Proxied {
    request_id: Option<AsciiMetadataValue>,
    end_marker: Option<i64>,
}

impl Proxied {
    pub(super) fn of(metadata: &MetadataMap) -> Self {
        let end_marker = metadata.get(proxy::END_MARKER);
        Self {
            request_id: metadata.get(proxy::REQUEST_ID).cloned(),
            end_marker: end_marker.and_then(|marker| marker.to_str().ok()?.parse().ok()),
        }
    }
}

impl Credentials {
    pub(crate) fn has_request_id(&self) -> bool {
        self.1.request_id.is_some()
    }

    /// See [`proxy::END_MARKER`].
    pub(crate) fn is_end_marker(&self, lease: i64) -> bool {
        self.1.end_marker == Some(lease)
    }
}

impl Guard {
    /// `None` if the header is malformed.
    fn request_id(&self, credentials: &Credentials) -> Option<RequestId> {
        let mut parts = credentials.1.request_id.as_ref()?.to_str().ok()?.splitn(3, '/');
        let secret = u128::from_str_radix(parts.next()?, 16).ok()?;
        // Not the verified user: all attempts must get the same id, even if authentication is turned on
        // between them.
        let user = match self.certificate_user(credentials) {
            Some(caller) => Some(caller.user.into_bytes()),
            None => credentials.0.as_deref().and_then(token::claimed_user),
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

    /// [`Self::propose`] for a call with a request id.
    pub(crate) async fn propose_proxied<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        mut command: Command,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        let malformed = || Status::invalid_argument(format!("etcdserver: invalid {}", proxy::REQUEST_ID));
        let request = self.request_id(credentials).ok_or_else(malformed)?;
        let unavailable = |unavailable| error::unavailable(&unavailable);
        // A replay skips the check in the state machine, so an old state must not let a token pass
        // unverified.
        if credentials.0.is_some() || node.auth_is_on() {
            let image = match node.auth_is_on() {
                true => node.read_stale(),
                false => node.read(deadline).await,
            };
            let image = image.map_err(unavailable)?;
            command = self
                .build_proposal(node, image, credentials, &command, deadline)
                .await?;
        }
        if command.grows_kv() && node.space().is_full() {
            return Err(error::no_space());
        }
        let result = node.propose_proxied(command, request, deadline).await;
        let rejection = match result.map_err(unavailable)? {
            Ok(reply) => return Ok(reply),
            Err(rejection) => rejection,
        };
        let mut status = error::rejected(&rejection);
        let outcome = match rejection {
            // This rejects the client's registration, and says nothing about the write.
            Refusal::ClientLimit => return Err(status),
            Refusal::ClientUnknown { .. } => proxy::EXPIRED,
            Refusal::KvAuth {
                rule: KvAuthRule::OldRevision | KvAuthRule::UserEmpty,
            } => proxy::REJECTED_STALE,
            _ => proxy::REJECTED,
        };
        let outcome = AsciiMetadataValue::from_static(outcome);
        status.metadata_mut().insert(proxy::OUTCOME, outcome);
        Err(status)
    }

    /// A new token for the caller, and its lifetime. `None` if the caller needs or has no token.
    pub(crate) async fn renew_token<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        deadline: Instant,
    ) -> Result<Option<(String, Duration)>, Denied> {
        let image = node.read(deadline).await.map_err(Denied::Unavailable)?;
        let caller = self.check(node, &image, credentials, &KvNeed::Known, deadline);
        let (Some(_), Some(old), Some(secret)) = (
            caller.await?,
            credentials.verified(&image),
            image.kv_auth().secret(),
        ) else {
            return Ok(None);
        };
        self.synchronize_clock(node, deadline).await;
        // The old auth revision is kept, so a password change invalidates both tokens.
        Ok(Some((self.issue_token(secret, &old.caller), self.usage.ttl)))
    }
}
