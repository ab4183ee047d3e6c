//! Authenticates coordinator API calls with etcd's users and the built-in logins, and warns if a login or TLS is not required.

use std::time::Duration;

use futures_util::TryFutureExt;
use quorate_coordinator_api::{AuthError, Authorizer, Permission, call_deadline, unauthorized};
use quorate_etcd::{Denied, Right, TokenChecker};
use quorate_host::{BoxFuture, CertificateName, ProvedLogin};
use quorate_kv::{KV_ROOT, KvAuthError};
use quorate_replica::Replica;
use quorate_server::{Logins, Rights};
use quorate_tls::BuiltInLogin;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::codegen::http::HeaderValue;
use tonic::metadata::MetadataMap;

/// There is no notification of `auth enable`, so the task polls for it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `require_login` and `require_permissions`, as far as they are stated.
#[derive(Clone, Copy, Default)]
pub(crate) struct Requirements {
    pub(crate) login: Option<bool>,
    pub(crate) permissions: Option<bool>,
}

impl Requirements {
    pub(crate) fn needs_login(self) -> bool {
        self.login.unwrap_or(true) || self.needs_permissions()
    }

    /// Permissions imply a login, so their default must not override `require_login = false`.
    pub(crate) fn needs_permissions(self) -> bool {
        self.permissions.or(self.login).unwrap_or(true)
    }

    pub(crate) fn needs_permissions_by_default(self) -> bool {
        self.permissions.is_none() && self.needs_permissions()
    }
}

pub(crate) struct PortLogins {
    pub(crate) tokens: TokenChecker,
    pub(crate) is_closed: bool,
}

impl Logins for PortLogins {
    fn identify<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        certificate: Option<CertificateName>,
        needs_leader: bool,
    ) -> BoxFuture<'a, Result<Rights, Status>> {
        Box::pin(async move {
            let login = self.tokens.built_in_login(metadata);
            if self.is_closed && login.is_none() {
                let deadline = call_deadline(metadata);
                let certified = certificate.and_then(|name| self.tokens.certificate_login(metadata, name));
                let metadata = certified.as_ref().unwrap_or(metadata);
                let checked = match needs_leader {
                    true => self.tokens.require_login(metadata, deadline),
                    false => self.tokens.require_local_login(metadata, deadline),
                };
                checked.await.map_err(|denied| {
                    // A client whose certificate names no user sends its password only after this error.
                    let prompts = certified.is_some() && !matches!(denied, Denied::Unavailable(_));
                    unauthorized(if prompts {
                        AuthError::NoToken
                    } else {
                        auth_error(denied)
                    })
                })?;
            }
            Ok(match login {
                Some(BuiltInLogin::Worker) => Rights::Worker,
                Some(BuiltInLogin::Viewer) => Rights::Viewer,
                Some(BuiltInLogin::Operator) | None => Rights::Own,
            })
        })
    }

    fn token_of(&self, login: &ProvedLogin) -> Option<HeaderValue> {
        let token = self.tokens.built_in_token(login.user, &login.password)?;
        let mut token = HeaderValue::try_from(token).ok()?;
        token.set_sensitive(true);
        Some(token)
    }

    fn check_viewer(&self, user: &str, password: &str) -> Option<bool> {
        (user == BuiltInLogin::Viewer.name()).then(|| self.tokens.built_in_token(user, password).is_some())
    }
}

pub(crate) struct EtcdAuthorizer {
    pub(crate) tokens: TokenChecker,
    pub(crate) is_login_required: bool,
    pub(crate) are_permissions_required: bool,
}

impl Authorizer for EtcdAuthorizer {
    fn is_login_required(&self) -> bool {
        self.is_login_required
    }

    fn are_permissions_required(&self) -> bool {
        self.are_permissions_required
    }

    fn is_exempt<'a>(&'a self, metadata: &'a MetadataMap, deadline: Instant) -> BoxFuture<'a, bool> {
        self.tokens.is_exempt(metadata, deadline)
    }

    fn require_login<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>> {
        Box::pin(self.tokens.require_login(metadata, deadline).map_err(auth_error))
    }

    fn require_permission<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        permission: &'a Permission,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>> {
        let (key, is_write) = (permission.key(), permission.is_write());
        Box::pin(
            self.tokens
                .require_key(metadata, key, is_write, deadline)
                .map_err(auth_error),
        )
    }

    fn has_permission(&self, metadata: &MetadataMap, permission: &Permission) -> Result<bool, AuthError> {
        let (key, is_write) = (permission.key(), permission.is_write());
        self.tokens
            .permits_key(metadata, key, is_write)
            .map_err(auth_error)
    }

    fn revocation(
        &self,
        metadata: &MetadataMap,
        needed: Box<dyn Fn() -> Option<Permission> + Send>,
    ) -> BoxFuture<'static, ()> {
        let right = |permission: Permission| Right::Key {
            key: permission.key().to_owned(),
            is_write: permission.is_write(),
        };
        self.tokens
            .revocation(metadata, move || Vec::from_iter(needed().map(right)))
    }

    fn revocation_of_root(&self, metadata: &MetadataMap) -> BoxFuture<'static, ()> {
        self.tokens
            .revocation(metadata, || vec![Right::Role(KV_ROOT.to_owned())])
    }

    fn require_root<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AuthError>> {
        Box::pin(self.tokens.require_root(metadata, deadline).map_err(auth_error))
    }
}

pub(crate) fn auth_error(denied: Denied) -> AuthError {
    match denied {
        Denied::NotPermitted(KvAuthError::UserEmpty) => AuthError::NoToken,
        Denied::InvalidToken | Denied::NotPermitted(KvAuthError::OldRevision) => AuthError::InvalidToken,
        Denied::NotPermitted(_) => AuthError::NotPermitted,
        Denied::Unavailable(why) => AuthError::Unavailable(why),
    }
}

/// Returns a warning for each way in which these settings let a caller bypass authentication.
pub(crate) fn warnings(is_login_required: bool, has_tls: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if !is_login_required {
        warnings.push(
            "authentication is on, but elected roles and the vector database (its catalog and its workers) need no login; \
             set require_login".to_owned(),
        );
    }
    if !has_tls {
        warnings.push(
            "authentication is on, but without mutual TLS anyone who can reach the peer port can read all data; \
             set secret_file without open_peer_port, or tls_cert, tls_key and tls_ca"
                .to_owned(),
        );
    }
    warnings
}

/// Waits until the replica is ready, because only then does it know whether authentication is on.
pub(crate) async fn warn_of_open_tables(replica: Replica) {
    if replica.ready().await.is_ok() && !replica.kv_auth_is_on() {
        tracing::warn!(
            "anyone who can reach the client port can delete this program's tables, take a backup and remove a \
             member; remove open_client_port, set operator_address, for example to 127.0.0.1:2381, or turn on \
             authentication"
        );
    }
}

/// Logs the warnings whenever authentication is turned on. Never returns.
pub(crate) async fn log_warnings(replica: Replica) {
    let mut is_logged = false;
    loop {
        sleep(POLL_INTERVAL).await;
        let warnings = replica.auth_warnings();
        if !is_logged {
            for warning in warnings {
                tracing::warn!("{warning}");
            }
        }
        is_logged = !warnings.is_empty();
    }
}
