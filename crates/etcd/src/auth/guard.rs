//! Authorises etcd requests. An `StateImage` is a read-only view of the state.
//!
//! A write is checked here, which keeps most rejected writes out of the log, and again when it is applied.
//! A read is checked against the state that it is served from. Any other request is checked against a state
//! that [`super::freshness`] has confirmed to be recent. A request that an older state denies is checked
//! again on the current state, so a login or a new permission takes effect on all replicas at once.
//!
//! A caller is a stored user or a [built-in login](super::built_in). It needs to be one if authentication is on, or if
//! the port is closed. Stored users count only while authentication is on.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::request::{Fact, note};
use quorate_host::{Clock, entropy};
use quorate_kv::{KV_ROOT, KvAuthError, KvCaller, KvRequirement, KvSigningKey};
use quorate_machine::StateImage;
use quorate_replica::Unavailable;
use quorate_tls::BuiltInLogin;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::built_in::{BuiltInKeys, Proof};
use super::certificate::CertificateTokens;
use super::clock::TokenClock;
use super::credentials::{ADMITTED_HEADER, Credentials};
use super::expiry::TokenUsage;
use super::freshness::{Freshness, RecentState};
use super::token::{self, Token};
use crate::error;
use crate::rejection::Denied;
use crate::replica_api::ReplicaApi;

/// A built-in login needs no leader, so it waits only this long for the leader's clock.
const BUILT_IN_CLOCK_WAIT: Duration = Duration::from_millis(500);

/// Checks the credentials and permissions of requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AuthGuard {
    usage: Arc<TokenUsage>,
    freshness: Arc<Freshness>,
    clock: Arc<TokenClock>,
    pub(super) certificates: Arc<CertificateTokens>,
    /// See [`ADMITTED_HEADER`].
    admission_secret: u128,
    pub(super) built_in_keys: Arc<BuiltInKeys>,
    /// Callers need a login even while authentication is off.
    pub(crate) is_closed: bool,
    /// False for the etcd API. On the others, the server limits the built-in worker to a worker's methods.
    pub(super) admits_worker: bool,
}

impl AuthGuard {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::with_clock(Arc::new(quorate_host::SystemClock), crate::limits::TOKEN_TTL)
    }

    pub(super) fn with_clock(clock: Arc<dyn Clock>, token_ttl: Duration) -> Self {
        Self {
            usage: Arc::new(TokenUsage::new(token_ttl)),
            freshness: Arc::default(),
            clock: Arc::new(TokenClock::new(clock)),
            certificates: Arc::new(CertificateTokens::new()),
            admission_secret: entropy::random_u128(),
            built_in_keys: Arc::default(),
            is_closed: false,
            admits_worker: true,
        }
    }

    pub(crate) fn for_etcd_api(&self) -> Self {
        Self {
            admits_worker: false,
            ..self.clone()
        }
    }

    pub(super) fn needs_login(&self, image: &StateImage) -> bool {
        self.is_closed || image.kv_auth().is_on()
    }

    pub(super) async fn synchronize_clock<R: ReplicaApi>(&self, replica: &R, deadline: Instant) {
        self.clock.synchronize(replica, deadline).await;
    }

    pub(super) fn issue_token(&self, signing_key: &KvSigningKey, caller: &KvCaller) -> String {
        token::issue(signing_key, caller, self.clock.issue_ms())
    }

    pub(super) async fn issue_built_in_token<R: ReplicaApi>(
        &self,
        replica: &R,
        proof: Proof,
        deadline: Instant,
    ) -> String {
        if replica.leadership().borrow().leader.is_some() {
            let deadline = deadline.min(Instant::now() + BUILT_IN_CLOCK_WAIT);
            self.synchronize_clock(replica, deadline).await;
        }
        proof.issue_token(self.clock.issue_ms())
    }

    pub(super) fn built_in_token(&self, user: &str, password: &str) -> Option<String> {
        let proof = self.built_in_keys.verify_password(user, password)?;
        Some(proof.issue_token(self.clock.issue_ms()))
    }

    /// A new token and its lifetime. `None` if the caller has no token that counts.
    pub(crate) async fn renew_token<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        deadline: Instant,
    ) -> Result<Option<(String, Duration)>, Denied> {
        let image = replica.read(deadline).await.map_err(Denied::Unavailable)?;
        let caller = self.check(
            replica,
            &image,
            credentials,
            &KvRequirement::Authenticated,
            deadline,
        );
        let caller = caller.await?;
        // Also while no login is needed, so that the token stays fresh for a replica whose port is closed.
        if let Some(proof) = self.built_in(credentials) {
            let token = self.issue_built_in_token(replica, proof, deadline).await;
            return Ok(Some((token, self.usage.ttl)));
        }
        let (Some(_), Some(old), Some(signing_key)) = (
            caller,
            credentials.verified_token(&image),
            image.kv_auth().signing_key(),
        ) else {
            return Ok(None);
        };
        self.synchronize_clock(replica, deadline).await;
        // The old auth revision is kept, so a password change invalidates both tokens.
        Ok(Some((self.issue_token(signing_key, &old.caller), self.usage.ttl)))
    }

    pub(super) fn certificate_user(&self, credentials: &Credentials) -> Option<KvCaller> {
        self.certificates.caller(credentials.token.as_deref()?)
    }

    pub(super) fn built_in(&self, credentials: &Credentials) -> Option<Proof> {
        let proof = self.built_in_keys.verify_token(credentials.token.as_deref()?)?;
        note(Fact::User(proof.login.name()));
        Some(proof)
    }

    /// The state machine knows only stored users, so a write is logged as one of root, with a login that never gets old.
    /// That user exists whenever authentication is on. The other logins never get to write a key, and the server limits
    /// their other methods.
    pub(super) fn authorize_built_in(
        &self,
        login: BuiltInLogin,
        need: &KvRequirement<'_>,
    ) -> Result<KvCaller, Denied> {
        let user = match (login, need) {
            (BuiltInLogin::Operator, _) => KV_ROOT,
            (_, KvRequirement::Authenticated | KvRequirement::Txn(_)) if self.admits_worker => login.name(),
            _ => return Err(Denied::NotPermitted(KvAuthError::PermissionDenied)),
        };
        Ok(KvCaller {
            user: user.to_owned(),
            revision: u64::MAX,
        })
    }

    /// The metadata for the later steps of a call whose first step was authorized, such as a wait for a lock. Those need
    /// the caller's rights, but neither the age of its token nor a new password counts.
    pub(crate) fn admitted(&self, metadata: &MetadataMap) -> MetadataMap {
        let mut metadata = metadata.clone();
        metadata.insert(ADMITTED_HEADER, self.admission_mark());
        metadata
    }

    /// Like [`Self::admitted`], for the later requests of a stream.
    pub(crate) fn admit(&self, credentials: &mut Credentials) {
        credentials.admitted = Some(self.admission_mark());
    }

    fn admission_mark(&self) -> AsciiMetadataValue {
        let secret = self.admission_secret.to_string().parse();
        secret.expect("digits are a valid header value")
    }

    fn was_admitted(&self, credentials: &Credentials) -> bool {
        let header = credentials.admitted.as_ref();
        header.and_then(|header| header.to_str().ok()?.parse::<u128>().ok()) == Some(self.admission_secret)
    }

    fn is_live(&self, token: &Token) -> bool {
        self.usage
            .check_and_refresh(token, self.clock.check_ms(), Instant::now())
    }

    fn stored_caller(
        &self,
        image: &StateImage,
        credentials: &Credentials,
    ) -> Result<Option<KvCaller>, Denied> {
        if credentials.token.is_none() {
            return Ok(None);
        }
        if let Some(caller) = self.certificate_user(credentials) {
            return match image.kv_auth().user(&caller.user) {
                Some(_) => Ok(Some(caller)),
                None => Err(Denied::NotPermitted(KvAuthError::PermissionDenied)),
            };
        }
        if self.was_admitted(credentials) {
            let caller = credentials.signed_user(image);
            let caller = caller.filter(|caller| image.kv_auth().user(&caller.user).is_some());
            return caller.map(Some).ok_or(Denied::InvalidToken);
        }
        let token = credentials
            .verified_token(image)
            .filter(|token| self.is_live(token));
        token.map(|token| Some(token.caller)).ok_or(Denied::InvalidToken)
    }

    /// Checks the caller's permission in `image`. Returns the caller, or `None` if no login is needed.
    pub(super) fn authorize(
        &self,
        image: &StateImage,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
    ) -> Result<Option<KvCaller>, Denied> {
        if !self.needs_login(image) {
            return Ok(None);
        }
        if let Some(proof) = self.built_in(credentials) {
            return self.authorize_built_in(proof.login, need).map(Some);
        }
        if !image.kv_auth().is_on() {
            return Err(match credentials.token {
                Some(_) => Denied::InvalidToken,
                None => Denied::NotPermitted(KvAuthError::UserEmpty),
            });
        }
        let caller = self.stored_caller(image, credentials)?;
        if let Some(caller) = &caller {
            note(Fact::User(&caller.user));
        }
        image
            .kv_permits(caller.as_ref(), need)
            .map_err(Denied::NotPermitted)?;
        Ok(caller)
    }

    /// Checks a request against `image`, which must be current. A token that seems expired is checked again
    /// by the leader's clock.
    pub(super) async fn check<R: ReplicaApi>(
        &self,
        replica: &R,
        image: &StateImage,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<Option<KvCaller>, Denied> {
        let result = self.authorize(image, credentials, need);
        if result != Err(Denied::InvalidToken) || credentials.verified_token(image).is_none() {
            return result;
        }
        Box::pin(self.clock.synchronize(replica, deadline)).await;
        self.authorize(image, credentials, need)
    }

    /// Checks a request against `image` and, if that denies it, against the current state. Returns the state
    /// that permitted the request, and the caller.
    pub(crate) async fn check_or_recheck<R: ReplicaApi>(
        &self,
        replica: &R,
        image: StateImage,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<(StateImage, Option<KvCaller>), Denied> {
        let denied = match self.authorize(&image, credentials, need) {
            Ok(caller) => return Ok((image, caller)),
            Err(denied) => denied,
        };
        // Without a leader there is no newer state to check.
        let Ok(newer) = replica.read(deadline).await else {
            return Err(denied);
        };
        let caller = self.check(replica, &newer, credentials, need, deadline).await?;
        Ok((newer, caller))
    }

    /// The state for a serializable read or a new watch: a recently confirmed state, or else the local one.
    pub(crate) async fn recent_state<R: ReplicaApi>(
        &self,
        replica: &R,
        deadline: Instant,
    ) -> Result<RecentState, Unavailable> {
        self.freshness.recent_or_local(replica, deadline).await
    }

    /// Checks a request against the current state, after a read barrier (a ReadIndex round).
    pub(crate) async fn require<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.current(replica, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.check(replica, &image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a request against a state that a recent read barrier confirmed. Unlike
    /// [`Self::recent_state`], it never falls back to an unconfirmed state.
    pub(super) async fn require_in_recent_state<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = self.freshness.recent(replica, deadline).await;
        let image = image.map_err(Denied::Unavailable)?;
        self.check_or_recheck(replica, image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a request against the local state, however old, so that status probes work without a leader.
    pub(crate) async fn require_local<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let image = replica.read_stale().map_err(Denied::Unavailable)?;
        self.check_or_recheck(replica, image, credentials, need, deadline)
            .await
            .map(drop)
    }

    /// Checks a keepalive. Once the replica has caught up after its start, this no longer waits for entries
    /// to be applied: a lagging replica must not cost live clients their leases.
    ///
    /// The token may have expired, because some clients never log in again just to renew. It stays expired.
    /// A lease that has ended is no error either, which would end the stream that renews the client's other leases.
    pub(crate) async fn require_for_keepalive<R: ReplicaApi>(
        &self,
        replica: &R,
        credentials: &Credentials,
        lease: i64,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let need = KvRequirement::WriteLease(lease);
        let image = if self.freshness.has_caught_up() {
            replica.read_stale()
        } else {
            self.freshness.current(replica, deadline).await
        };
        let image = image.map_err(Denied::Unavailable)?;
        // `authorize` comes first, because it extends the life of a token that has not expired.
        let is_permitted = self.authorize(&image, credentials, &need).is_ok()
            || credentials.verified_token(&image).is_some_and(|token| {
                note(Fact::User(&token.caller.user));
                image.kv_permits(Some(&token.caller), &need).is_ok()
            });
        if is_permitted {
            return Ok(());
        }
        self.check_or_recheck(replica, image, credentials, &need, deadline)
            .await
            .map(drop)
    }

    /// Checks a read of `image`, which must come from a read barrier or from [`Self::recent_state`].
    /// Returns the state to serve.
    pub(crate) async fn check_read<R: ReplicaApi>(
        &self,
        replica: &R,
        image: StateImage,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<StateImage, Status> {
        if !self.needs_login(&image) {
            return Ok(image);
        }
        let admitted = self
            .check_or_recheck(replica, image, credentials, need, deadline)
            .await;
        admitted.map(|(image, _)| image).map_err(error::denied)
    }
}
