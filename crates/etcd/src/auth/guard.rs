//! Authorises requests.
//!
//! A write is checked here, which keeps most rejected ones out of the log, and again when it is applied.
//! Everything else is checked against a state that [`super::freshness`] has confirmed, and a read against the
//! state that it is served from. A rejection by an older state is checked again on a current one, so a login
//! or a grant counts on all replicas at once.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::Clock;
use quorate_replica::Unavailable;
use quorate_replica::machine::{Command, Image, KvAuthRule, KvCaller, KvNeed, KvSecret, Refusal, Reply};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::certificate::CertificateTokens;
use super::clock::TokenClock;
use super::freshness::{Freshness, Recent};
use super::proxied::Proxied;
use super::seen::TokenUsage;
use super::token::{self, Token};
use crate::error;
use crate::node::{self, Node};

/// The maximum number of proposals for one request. A write is proposed again if the caller's credentials
/// were out of date when it was applied.
const ATTEMPTS: usize = 3;
/// The optional prefix of a token in a request header.
const BEARER: &str = "Bearer ";

/// The request's auth token and proxy headers. Never log them.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials(pub(super) Option<Box<str>>, pub(super) Proxied);

impl Credentials {
    /// Reads the credentials from a request's metadata.
    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let token = token::HEADERS.iter().find_map(|key| metadata.get(*key));
        let token = token.and_then(|token| token.to_str().ok());
        let token = token.map(|token| token.strip_prefix(BEARER).unwrap_or(token).into());
        Self(token, Proxied::of(metadata))
    }

    /// The parsed token, if this cluster signed it and its user's password has not changed since. It may have
    /// expired.
    pub(super) fn verified(&self, image: &Image) -> Option<Token> {
        let auth = image.kv_auth();
        let token = token::verify(auth.secret()?, self.0.as_deref()?)?;
        auth.standing(&token.caller).is_some().then_some(token)
    }
}

/// Why a request is not authorised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// Its token is invalid or has expired.
    Token,
    /// It has no token, or its user lacks the permission.
    Rule(KvAuthRule),
    /// There is no current state to check it against.
    Unavailable(Unavailable),
}

/// Checks the credentials and permissions of requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(super) usage: Arc<TokenUsage>,
    freshness: Arc<Freshness>,
    clock: Arc<TokenClock>,
    pub(super) certificates: Arc<CertificateTokens>,
}

impl Guard {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::with(Arc::new(quorate_host::SystemClock), crate::limits::TOKEN_TTL)
    }

    pub(super) fn with(clock: Arc<dyn Clock>, token_ttl: Duration) -> Self {
        Self {
            usage: Arc::new(TokenUsage::new(token_ttl)),
            freshness: Arc::default(),
            clock: Arc::new(TokenClock::new(clock)),
            certificates: Arc::new(CertificateTokens::new()),
        }
    }

    /// Samples the leader's clock, which dates new tokens.
    pub(super) async fn synchronize_clock<N: Node>(&self, node: &N, deadline: Instant) {
        self.clock.synchronize(node, deadline).await;
    }

    /// Issues a token for an authenticated user.
    pub(super) fn issue_token(&self, secret: &KvSecret, caller: &KvCaller) -> String {
        token::issue(secret, caller, self.clock.issue_ms())
    }

    /// The caller, if a client certificate names it.
    pub(super) fn certificate_user(&self, credentials: &Credentials) -> Option<KvCaller> {
        self.certificates.caller(credentials.0.as_deref()?)
    }

    /// The caller, or `None` if the request has no token.
    fn caller(&self, image: &Image, credentials: &Credentials) -> Result<Option<KvCaller>, Denied> {
        if credentials.0.is_none() {
            return Ok(None);
        }
        if let Some(caller) = self.certificate_user(credentials) {
            return match image.kv_auth().user(&caller.user) {
                Some(_) => Ok(Some(caller)),
                None => Err(Denied::Rule(KvAuthRule::PermissionDenied)),
            };
        }
        let is_live = |token: &Token| {
            self.usage
                .check_and_refresh(token, self.clock.check_ms(), Instant::now())
        };
        let token = credentials.verified(image).filter(is_live);
        token.map(|token| Some(token.caller)).ok_or(Denied::Token)
    }

    /// Checks the caller's permission against `image`. Returns the caller, or `None` if authentication is
    /// off.
    fn authorize(
        &self,
        image: &Image,
        credentials: &Credentials,
        need: &KvNeed<'_>,
    ) -> Result<Option<KvCaller>, Denied> {
        if !image.kv_auth().is_on() {
            return Ok(None);
        }
        let caller = self.caller(image, credentials)?;
        image.kv_permits(caller.as_ref(), need).map_err(Denied::Rule)?;
        Ok(caller)
    }

    /// The final decision, on a current state. A token that seems expired is checked again by the leader's
    /// clock.
    pub(super) async fn check<N: Node>(
        &self,
        node: &N,
        image: &Image,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<Option<KvCaller>, Denied> {
        let result = self.authorize(image, credentials, need);
        if result != Err(Denied::Token) || credentials.verified(image).is_none() {
            return result;
        }
        self.clock.synchronize(node, deadline).await;
        self.authorize(image, credentials, need)
    }

    /// Checks a request against `image` and, if that denies it, against the current state. Returns the state
    /// that permitted the request, and the caller.
    pub(crate) async fn admit<N: Node>(
        &self,
        node: &N,
        image: Image,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(Image, Option<KvCaller>), Denied> {
        let denied = match self.authorize(&image, credentials, need) {
            Ok(caller) => return Ok((image, caller)),
            Err(denied) => denied,
        };
        // Without a leader there is no newer state to check.
        let Ok(newer) = node.read(deadline).await else {
            return Err(denied);
        };
        let caller = self.check(node, &newer, credentials, need, deadline).await?;
        Ok((newer, caller))
    }

    /// The state for a serializable read or a new watch.
    pub(crate) async fn recent<N: Node>(&self, node: &N, deadline: Instant) -> Result<Recent, Unavailable> {
        self.freshness.recent_or_local(node, deadline).await
    }

    /// Checks a request against the current state, behind a read barrier.
    pub(crate) async fn require<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.current(node, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.check(node, &image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a request against a state that a recent read barrier confirmed. Unlike [`Self::recent`], it
    /// needs a leader.
    pub(super) async fn require_recent<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.recent(node, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.admit(node, image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a request against the local state, however old. For status probes, which must work without a
    /// leader.
    pub(crate) async fn require_local<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = node.read_stale().map_err(Denied::Unavailable)?;
        self.admit(node, image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a keepalive. Once the replica has caught up after its start, this no longer waits for entries
    /// to be applied: a lagging replica must not cost live clients their leases.
    pub(crate) async fn require_for_keepalive<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        match self.freshness.was_current() {
            true => self.require_local(node, credentials, need, deadline).await,
            false => self.require(node, credentials, need, deadline).await,
        }
    }

    /// Checks a read of `image`, which must come from a read barrier or from [`Self::recent`]. Returns the
    /// state to serve.
    pub(crate) async fn read<N: Node>(
        &self,
        node: &N,
        image: Image,
        credentials: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<Image, Status> {
        if !image.kv_auth().is_on() {
            return Ok(image);
        }
        let admitted = self.admit(node, image, credentials, need, deadline).await;
        admitted.map(|(image, _)| image).map_err(error::denied)
    }

    /// Proposes a command on behalf of the caller, and waits for its result.
    pub(crate) async fn propose<N: Node>(
        &self,
        node: &N,
        credentials: &Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        if credentials.has_request_id() {
            return Box::pin(self.propose_proxied(node, credentials, command, deadline)).await;
        }
        if !node.auth_is_on() {
            if credentials.0.is_none() {
                return node::propose(node, command, deadline).await;
            }
            // Many clients have certificates and no users. They take no image of the state, which would slow
            // down writes.
            if let Some(caller) = self.certificate_user(credentials) {
                return node::propose(node, Command::By(caller, Box::new(command)), deadline).await;
            }
        }
        let unavailable = |unavailable| error::unavailable(&unavailable);
        let mut image = node.read_stale().map_err(unavailable)?;
        for _ in 1..ATTEMPTS {
            let proposal = self
                .build_proposal(node, image, credentials, &command, deadline)
                .await?;
            if proposal.grows_kv() && node.space().is_full() {
                return Err(error::no_space());
            }
            match node.propose(proposal, deadline).await.map_err(unavailable)? {
                Ok(reply) => return Ok(reply),
                Err(Refusal::KvAuth {
                    rule: KvAuthRule::OldRevision | KvAuthRule::UserEmpty,
                }) => image = node.read(deadline).await.map_err(unavailable)?,
                Err(rejection) => return Err(error::rejected(&rejection)),
            }
        }
        let proposal = self
            .build_proposal(node, image, credentials, &command, deadline)
            .await?;
        node::propose(node, proposal, deadline).await
    }

    /// Authorises a command and attaches the caller to it, so that the state machine can check it again.
    pub(super) async fn build_proposal<N: Node>(
        &self,
        node: &N,
        image: Image,
        credentials: &Credentials,
        command: &Command,
        deadline: Instant,
    ) -> Result<Command, Status> {
        let Some(need) = command.need() else {
            return Ok(command.clone());
        };
        let admitted = self.admit(node, image, credentials, &need, deadline).await;
        let (_, caller) = admitted.map_err(error::denied)?;
        Ok(match caller {
            Some(caller) => Command::By(caller, Box::new(command.clone())),
            None => command.clone(),
        })
    }
}
