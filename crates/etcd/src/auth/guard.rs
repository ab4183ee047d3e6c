//! Authorises requests.
//!
//! A write is checked here, which keeps most rejected ones out of the log, and again when it is applied. Everything else is
//! checked against a state that [`super::freshness`] has confirmed, and a read against the state that it is served from. A
//! rejection by an older state is checked again on a current one, so a login or a grant counts on all replicas at once.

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
use super::seen::Seen;
use super::token::{self, Token};
use crate::error;
use crate::node::{self, Node};

/// Proposals of one call: a further one follows when what the user had proved was out of date where it was applied.
const ATTEMPTS: usize = 3;
/// Whatever stands before a token in such a head.
const BEARER: &str = "Bearer ";

/// What a call shows of its caller. It is shown to nobody.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials(Option<Box<str>>);

impl Credentials {
    /// Out of the head of a call.
    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let token = token::HEADERS.iter().find_map(|key| metadata.get(*key));
        let token = token.and_then(|token| token.to_str().ok());
        Self(token.map(|token| token.strip_prefix(BEARER).unwrap_or(token).into()))
    }

    /// Its token, if this cluster signed it and its user's password has not changed since. It may have expired.
    fn verified(&self, image: &Image) -> Option<Token> {
        let auth = image.kv_auth();
        let token = token::read(auth.secret()?, self.0.as_deref()?)?;
        auth.standing(&token.by).is_some().then_some(token)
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
    seen: Arc<Seen>,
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
            seen: Arc::new(Seen::new(token_ttl)),
            freshness: Arc::default(),
            clock: Arc::new(TokenClock::new(clock)),
            certificates: Arc::new(CertificateTokens::new()),
        }
    }

    /// Samples the leader's clock, which dates new tokens.
    pub(super) async fn synchronize_clock<N: Node>(&self, node: &N, deadline: Instant) {
        self.clock.synchronize(node, deadline).await;
    }

    /// A token for a user that has proved to be one.
    pub(super) fn token(&self, secret: &KvSecret, by: &KvCaller) -> String {
        token::give(secret, by, self.clock.issue_ms())
    }

    /// The caller, if a client certificate names it.
    pub(super) fn certified(&self, shown: &Credentials) -> Option<KvCaller> {
        self.certificates.caller(shown.0.as_deref()?)
    }

    /// The caller, or `None` if the request has no token.
    fn caller(&self, image: &Image, shown: &Credentials) -> Result<Option<KvCaller>, Denied> {
        if shown.0.is_none() {
            return Ok(None);
        }
        if let Some(by) = self.certified(shown) {
            return match image.kv_auth().user(&by.user) {
                Some(_) => Ok(Some(by)),
                None => Err(Denied::Rule(KvAuthRule::PermissionDenied)),
            };
        }
        let is_live = |token: &Token| self.seen.is_good(token, self.clock.check_ms(), Instant::now());
        let token = shown.verified(image).filter(is_live);
        token.map(|token| Some(token.by)).ok_or(Denied::Token)
    }

    /// Whether a call may do something, judged on this state; and who calls.
    fn judge(
        &self,
        image: &Image,
        shown: &Credentials,
        need: &KvNeed<'_>,
    ) -> Result<Option<KvCaller>, Denied> {
        if !image.kv_auth().is_on() {
            return Ok(None);
        }
        let by = self.caller(image, shown)?;
        image.kv_permits(by.as_ref(), need).map_err(Denied::Rule)?;
        Ok(by)
    }

    /// The final decision, on a current state. A token that seems expired is checked again by the leader's clock.
    pub(super) async fn check<N: Node>(
        &self,
        node: &N,
        image: &Image,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<Option<KvCaller>, Denied> {
        let judged = self.judge(image, shown, need);
        if judged != Err(Denied::Token) || shown.verified(image).is_none() {
            return judged;
        }
        self.clock.synchronize(node, deadline).await;
        self.judge(image, shown, need)
    }

    /// Checks against this state, and against a current one if this one says no; gives the state that says yes.
    pub(crate) async fn admit<N: Node>(
        &self,
        node: &N,
        image: Image,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(Image, Option<KvCaller>), Denied> {
        let denied = match self.judge(&image, shown, need) {
            Ok(by) => return Ok((image, by)),
            Err(denied) => denied,
        };
        // Without a leader there is no newer one.
        let Ok(newer) = node.read(deadline).await else {
            return Err(denied);
        };
        let by = self.check(node, &newer, shown, need, deadline).await?;
        Ok((newer, by))
    }

    /// The state for a serializable read or a new watch.
    pub(crate) async fn recent<N: Node>(&self, node: &N, deadline: Instant) -> Result<Recent, Unavailable> {
        self.freshness.recent_or_local(node, deadline).await
    }

    /// Checks a request against the current state, behind a read barrier.
    pub(crate) async fn require<N: Node>(
        &self,
        node: &N,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.current(node, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.check(node, &image, shown, need, deadline).await.map(drop)
    }

    /// Checks a request against a state that a recent read barrier confirmed. Unlike [`Self::recent`], it needs a leader.
    pub(super) async fn require_recent<N: Node>(
        &self,
        node: &N,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.recent(node, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.admit(node, image, shown, need, deadline).await.map(drop)
    }

    /// Checks a request against the local state, however old. For status probes, which must work without a leader.
    pub(crate) async fn require_local<N: Node>(
        &self,
        node: &N,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = node.read_stale().map_err(Denied::Unavailable)?;
        self.admit(node, image, shown, need, deadline).await.map(drop)
    }

    /// Checks a keepalive. Once the replica has caught up after its start, this no longer waits for entries to be applied:
    /// a lagging replica must not cost live clients their leases.
    pub(crate) async fn require_for_keepalive<N: Node>(
        &self,
        node: &N,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        match self.freshness.was_current() {
            true => self.require_local(node, shown, need, deadline).await,
            false => self.require(node, shown, need, deadline).await,
        }
    }

    /// Checks a read of `image`, which must come from a read barrier or from [`Self::recent`]. Returns the state to serve.
    pub(crate) async fn read<N: Node>(
        &self,
        node: &N,
        image: Image,
        shown: &Credentials,
        need: &KvNeed<'_>,
        deadline: Instant,
    ) -> Result<Image, Status> {
        if !image.kv_auth().is_on() {
            return Ok(image);
        }
        let admitted = self.admit(node, image, shown, need, deadline).await;
        admitted.map(|(image, _)| image).map_err(error::denied)
    }

    /// Proposes a command on behalf of whoever calls, and waits for what the cluster decides.
    pub(crate) async fn decide<N: Node>(
        &self,
        node: &N,
        shown: &Credentials,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        if !node.auth_is_on() {
            if shown.0.is_none() {
                return node::decide(node, command, deadline).await;
            }
            // Many clients have certificates and no users. They take no image of the state, which would slow down writes.
            if let Some(by) = self.certified(shown) {
                return node::decide(node, Command::By(by, Box::new(command)), deadline).await;
            }
        }
        let unavailable = |unavailable| error::unavailable(&unavailable);
        let mut image = node.read_stale().map_err(unavailable)?;
        for _ in 1..ATTEMPTS {
            let proposal = self.proposal(node, image, shown, &command, deadline).await?;
            if proposal.grows_kv() && node.space().is_full() {
                return Err(error::no_space());
            }
            match node.propose(proposal, deadline).await.map_err(unavailable)? {
                Ok(reply) => return Ok(reply),
                Err(Refusal::KvAuth {
                    rule: KvAuthRule::OldRevision | KvAuthRule::UserEmpty,
                }) => image = node.read(deadline).await.map_err(unavailable)?,
                Err(refusal) => return Err(error::refused(&refusal)),
            }
        }
        let proposal = self.proposal(node, image, shown, &command, deadline).await?;
        node::decide(node, proposal, deadline).await
    }

    /// A command with whoever calls.
    async fn proposal<N: Node>(
        &self,
        node: &N,
        image: Image,
        shown: &Credentials,
        command: &Command,
        deadline: Instant,
    ) -> Result<Command, Status> {
        let Some(need) = command.need() else {
            return Ok(command.clone());
        };
        let admitted = self.admit(node, image, shown, &need, deadline).await;
        let (_, by) = admitted.map_err(error::denied)?;
        Ok(match by {
            Some(by) => Command::By(by, Box::new(command.clone())),
            None => command.clone(),
        })
    }
}
