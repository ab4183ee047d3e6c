//! Checks etcd's auth tokens for the coordinator API, which shares the client port.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_host::{BoxFuture, CertificateName, Clock};
use quorate_kv::{KV_ROOT, KvAuthError, KvOp, KvPut, KvRange, KvRequirement, KvTxn};
use quorate_machine::StateImage;
use quorate_replica::{Readiness, Replica};
use quorate_tls::{BuiltInLogin, Secrets};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tower::util::MapRequestLayer;

use super::credentials::Credentials;
use super::freshness::{BARRIER_VALID_FOR, has_root};
use super::guard::AuthGuard;
use crate::rejection::Denied;

/// What an open stream needs, besides a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Right {
    /// This role, or the root role.
    Role(String),
    /// The permission for one key.
    Key {
        /// The key.
        key: String,
        /// Whether it is the permission to write the key, and not to read it.
        is_write: bool,
    },
}

/// Checks requests against etcd's users and the built-in logins. Unless it is closed, it permits everything while
/// authentication is off. Cheap to clone.
#[derive(Clone)]
pub struct TokenChecker {
    replica: Replica,
    pub(crate) guard: AuthGuard,
    client_cert_auth_enabled: bool,
    has_caught_up: Arc<AtomicBool>,
}

impl TokenChecker {
    /// Creates a checker. Give the same checker to [`crate::routes`], so that using a token on either API
    /// extends its lifetime.
    #[must_use]
    pub fn new(replica: Replica, clock: Arc<dyn Clock>, token_ttl: Duration) -> Self {
        Self {
            replica,
            guard: AuthGuard::with_clock(clock, token_ttl),
            client_cert_auth_enabled: false,
            has_caught_up: Arc::default(),
        }
    }

    /// Accepts the built-in logins of these secrets from now on, and ends the streams of any other.
    pub fn set_secrets(&self, secrets: &Secrets) {
        self.guard.built_in_keys.replace(secrets);
        self.replica.announce_auth_change();
    }

    /// If true, callers need a login even while authentication is off. The default is false.
    #[must_use]
    pub fn closed(mut self, is_closed: bool) -> Self {
        self.guard.is_closed = is_closed;
        self
    }

    /// Tells [`Self::is_exempt`] when the replica has caught up after its start, even if no call comes until a failover.
    pub async fn note_start(self) {
        if self.replica.started().await.is_ok() {
            self.has_caught_up.store(true, Relaxed);
        }
    }

    /// Whether a call needs no check against a recent state: it has a built-in login, or the port is open and the
    /// cluster has no user root, without whom authentication is off. Such a call thus needs no leader.
    pub fn is_exempt(&self, metadata: &MetadataMap, deadline: Instant) -> BoxFuture<'_, bool> {
        let is_built_in = self.guard.built_in(&Credentials::of(metadata)).is_some();
        Box::pin(async move { is_built_in || !self.guard.is_closed && self.lacks_root(deadline).await })
    }

    /// The state of a replica that is joining or restarting can be of any age, so it needs a confirmation first.
    async fn lacks_root(&self, deadline: Instant) -> bool {
        if self.has_caught_up.load(Relaxed) || self.replica.readiness() == Readiness::Ready {
            return self.replica.stale_image().is_ok_and(|image| !has_root(&image));
        }
        let recent = self.guard.recent_state(&self.replica, deadline).await;
        recent.is_ok_and(|recent| !has_root(&recent.image))
    }

    /// The built-in login of the caller's token.
    #[must_use]
    pub fn built_in_login(&self, metadata: &MetadataMap) -> Option<BuiltInLogin> {
        Some(self.guard.built_in(&Credentials::of(metadata))?.login)
    }

    /// A token for a built-in login, if this is its password.
    #[must_use]
    pub fn built_in_token(&self, user: &str, password: &str) -> Option<String> {
        self.guard.built_in_token(user, password)
    }

    /// Whether the caller has sent a token, valid or not. The one that stands for its certificate does not count.
    #[must_use]
    pub fn has_sent_token(&self, metadata: &MetadataMap) -> bool {
        let credentials = Credentials::of(metadata);
        credentials.token.is_some() && self.guard.certificate_user(&credentials).is_none()
    }

    /// Like [`Self::require_login`], but never waits for a leader.
    pub fn require_local_login(
        &self,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let (credentials, need) = (Credentials::of(metadata), KvRequirement::Authenticated);
        Box::pin(async move {
            if credentials.token.is_some() && self.replica.readiness() == Readiness::Ready {
                return self
                    .guard
                    .require_local(&self.replica, &credentials, &need, deadline)
                    .await;
            }
            let image = self.replica.stale_image().map_err(Denied::Unavailable)?;
            self.guard.authorize(&image, &credentials, &need).map(drop)
        })
    }

    /// Enables authentication by client certificate in [`Self::with_certificate_users`]. Off by default.
    #[must_use]
    pub fn client_cert_user(mut self, enabled: bool) -> Self {
        self.client_cert_auth_enabled = enabled;
        self
    }

    /// If certificate authentication is enabled, adds a layer to `routes`: a request without a token runs as
    /// the user named by its verified certificate's common name.
    #[must_use]
    pub fn with_certificate_users(&self, routes: Routes) -> Routes {
        if !self.client_cert_auth_enabled {
            return routes;
        }
        let certificates = Arc::clone(&self.guard.certificates);
        let attach = MapRequestLayer::new(move |mut request: axum::extract::Request| {
            certificates.attach(&mut request);
            request
        });
        Routes::from(routes.into_axum_router().layer(attach))
    }

    /// The metadata that [`Self::with_certificate_users`] will give a call, for a check that comes before that layer.
    /// `None` if the certificate does not identify the caller. The result must not leave this process.
    #[must_use]
    pub fn certificate_login(
        &self,
        metadata: &MetadataMap,
        certificate: CertificateName,
    ) -> Option<MetadataMap> {
        if !self.client_cert_auth_enabled {
            return None;
        }
        let mut request = http::Request::new(());
        *request.headers_mut() = metadata.clone().into_headers();
        request.extensions_mut().insert(certificate);
        self.guard.certificates.attach(&mut request);
        let metadata = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
        self.guard.certificate_user(&Credentials::of(&metadata))?;
        Some(metadata)
    }

    /// If a user authenticated by certificate is denied, returns `UserEmpty` instead, because Quorate's
    /// clients log in with their password only after that error.
    fn prompt_for_login(&self, credentials: &Credentials, denied: Denied) -> Denied {
        match denied {
            Denied::NotPermitted(_) if self.guard.certificate_user(credentials).is_some() => {
                Denied::NotPermitted(KvAuthError::UserEmpty)
            }
            other => other,
        }
    }

    /// Checks that the caller is logged in as any user. Usually checks against recently confirmed state,
    /// without a new ReadIndex round. Also fails if no leader confirms the state before `deadline`.
    pub fn require_login(
        &self,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let credentials = Credentials::of(metadata);
        Box::pin(async move {
            self.require_recently(&credentials, &KvRequirement::Authenticated, deadline)
                .await
        })
    }

    /// Checks that the caller may write `key`, or else read it, in a state as recent as for [`Self::require_login`].
    pub fn require_key(
        &self,
        metadata: &MetadataMap,
        key: &str,
        is_write: bool,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let (credentials, txn) = (Credentials::of(metadata), txn_on(key, is_write));
        Box::pin(async move {
            self.require_recently(&credentials, &KvRequirement::Txn(&txn), deadline)
                .await
        })
    }

    /// Whether the caller may write `key`, or else read it, in the local state.
    pub fn permits_key(&self, metadata: &MetadataMap, key: &str, is_write: bool) -> Result<bool, Denied> {
        let image = self.replica.stale_image().map_err(Denied::Unavailable)?;
        let (credentials, txn) = (Credentials::of(metadata), txn_on(key, is_write));
        match self
            .guard
            .authorize(&image, &credentials, &KvRequirement::Txn(&txn))
        {
            Ok(_) => Ok(true),
            Err(Denied::NotPermitted(KvAuthError::PermissionDenied)) => Ok(false),
            Err(denied) => Err(denied),
        }
    }

    /// Resolves when the caller of an admitted stream has lost its user, or one of the `rights` that the stream needs
    /// by then.
    pub fn revocation(
        &self,
        metadata: &MetadataMap,
        rights: impl Fn() -> Vec<Right> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let (replica, guard) = (self.replica.clone(), self.guard.clone());
        let credentials = Credentials::of(metadata);
        let is_revoked = move |image: StateImage| {
            let permits = guard.remaining_rights(&image, &credentials);
            let has = |right: &Right| match right {
                Right::Role(role) => permits(&KvRequirement::Role(role)),
                Right::Key { key, is_write } => permits(&KvRequirement::Txn(&txn_on(key, *is_write))),
            };
            !(permits(&KvRequirement::Authenticated) && rights().iter().all(has))
        };
        Box::pin(async move {
            // A replica without a state has admitted nobody, and one that has stopped ends its streams itself.
            if let Ok(mut changes) = replica.kv_auth_changes() {
                loop {
                    if replica.stale_image().is_ok_and(&is_revoked) {
                        return;
                    }
                    if changes.changed().await.is_err() {
                        break;
                    }
                }
            }
            std::future::pending().await
        })
    }

    async fn require_recently(
        &self,
        credentials: &Credentials,
        need: &KvRequirement<'_>,
        deadline: Instant,
    ) -> Result<(), Denied> {
        let replica = &self.replica;
        // A new leader's first commit confirms its state a round trip before a barrier would.
        let checked = tokio::select! {
            biased;
            Some(()) = replica.wait_for_recent_lead(BARRIER_VALID_FOR) => {
                self.guard.require_local(replica, credentials, need, deadline).await
            }
            checked = self.guard.require_in_recent_state(replica, credentials, need, deadline) => checked,
        };
        checked.map_err(|denied| self.prompt_for_login(credentials, denied))
    }

    /// The caller's user name and roles in `image`, or `None` if it has no valid login and needs none.
    pub fn user(
        &self,
        image: &StateImage,
        metadata: &MetadataMap,
    ) -> Result<Option<(String, Vec<String>)>, Denied> {
        let credentials = Credentials::of(metadata);
        if let Some(proof) = self.guard.built_in(&credentials) {
            let root = (proof.login == BuiltInLogin::Operator).then(|| KV_ROOT.to_owned());
            return Ok(Some((proof.login.name().to_owned(), Vec::from_iter(root))));
        }
        let caller = self
            .guard
            .authorize(image, &credentials, &KvRequirement::Authenticated)?;
        Ok(caller.map(|caller| {
            let roles = image.kv_auth().user(&caller.user).map(|user| user.roles.clone());
            (caller.user, roles.unwrap_or_default())
        }))
    }

    /// Checks that the caller has the root role now. Fails if no leader confirms the state by `deadline`.
    pub fn require_root(
        &self,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let credentials = Credentials::of(metadata);
        Box::pin(async move {
            self.guard
                .require(&self.replica, &credentials, &KvRequirement::Root, deadline)
                .await
                .map_err(|denied| self.prompt_for_login(&credentials, denied))
        })
    }
}

/// A transaction that needs exactly the permission to write or to read `key`. It is only checked, and never runs.
fn txn_on(key: &str, is_write: bool) -> KvTxn {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let op = if is_write {
        KvOp::Put(KvPut {
            key,
            ..KvPut::default()
        })
    } else {
        KvOp::Range(KvRange {
            key,
            ..KvRange::default()
        })
    };
    KvTxn {
        success: vec![op],
        ..KvTxn::default()
    }
}
