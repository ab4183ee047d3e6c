//! The `Auth` service: users, roles and permissions. As in etcd, authentication is off until it is enabled.
//!
//! The state machine holds the permission rules. A caller is identified by a [`token`] that every replica
//! accepts; JSON web tokens are not supported. A [`password`] is hashed before anything is proposed, and is
//! never stored or logged. A query about users or roles is served from the state that authorised it.
//!
//! As in etcd, a change to users or roles does not advance the keys' revision. Unlike in etcd, a [`revocation`] ends
//! open watches.
//!
//! The other services pass a request's `credentials` to the `guard`, which authorises it. `freshness` chooses
//! the state to check against, `expiry` tracks when tokens expire, and `proposal` adds the caller to a write.

mod built_in;
mod certificate;
mod checker;
mod clock;
mod credentials;
mod expiry;
mod freshness;
mod guard;
mod password;
mod proposal;
mod revocation;
#[cfg(test)]
pub(crate) mod testing;
mod token;

use std::net::{IpAddr, SocketAddr};

use futures_util::TryFutureExt;
use quorate_api::etcdserverpb::auth_server;
use quorate_api::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
    AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
    AuthRoleListRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest,
    AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse,
    ResponseHeader,
};
use quorate_host::{Connection, entropy};
use quorate_kv::{KvAuthChange, KvAuthError, KvCaller, KvPassword, KvReply, KvRequirement, KvSigningKey};
use quorate_machine::{Command, Reply, StateImage};
use quorate_tls::BuiltInLogin;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::convert::auth as convert;
use crate::deadline;
use crate::error::{self, RpcResult};
use crate::replica_api::{self, ReplicaApi};
use crate::rescue;
use password::PasswordHasher;

pub use checker::{Right, TokenChecker};
pub(crate) use credentials::Credentials;
pub(crate) use guard::AuthGuard;

pub(crate) struct Auth<R> {
    replica: R,
    guard: AuthGuard,
    passwords: PasswordHasher,
}

impl<R: ReplicaApi> Auth<R> {
    /// Passwords are hashed on blocking threads of `runtime`, tracked by `tasks`.
    pub(crate) fn new(replica: R, guard: AuthGuard, tasks: TaskTracker, runtime: Handle) -> Self {
        Self {
            replica,
            guard,
            passwords: PasswordHasher::new(tasks, runtime),
        }
    }

    async fn propose_change(
        &self,
        credentials: &Credentials,
        change: KvAuthChange,
        deadline: Instant,
    ) -> Result<Option<ResponseHeader>, Status> {
        let command = Command::from(change);
        let result = self.guard.propose(&self.replica, credentials, command, deadline);
        match result.await? {
            Reply::Kv(KvReply::AuthChanged { revision }) => Ok(Some(self.replica.header(revision))),
            _ => Err(error::unexpected_reply()),
        }
    }

    /// Like [`Self::propose_change`], with the credentials and the deadline taken from `metadata`.
    async fn change_from_metadata(
        &self,
        metadata: &MetadataMap,
        change: KvAuthChange,
    ) -> Result<Option<ResponseHeader>, Status> {
        let (deadline, credentials) = (deadline::of(metadata), Credentials::of(metadata));
        self.propose_change(&credentials, change, deadline).await
    }

    async fn authorized_read(
        &self,
        metadata: &MetadataMap,
        need: &KvRequirement<'_>,
    ) -> Result<(Option<ResponseHeader>, StateImage), Status> {
        let (deadline, credentials) = (deadline::of(metadata), Credentials::of(metadata));
        let image = self.current_image(deadline).await?;
        let checked = self
            .guard
            .check(&self.replica, &image, &credentials, need, deadline);
        checked.await.map_err(error::denied)?;
        Ok((Some(self.header(&image)), image))
    }

    async fn current_image(&self, deadline: Instant) -> Result<StateImage, Status> {
        self.replica.read(deadline).await.map_err(error::unavailable)
    }

    fn header(&self, image: &StateImage) -> ResponseHeader {
        self.replica.header(image.kv_revision())
    }

    /// Hashes a new password. Checks the caller first, so that only root can start a slow hash.
    async fn hash_password(
        &self,
        credentials: &Credentials,
        password: NewPassword,
        deadline: Instant,
    ) -> Result<KvPassword, Status> {
        let required = self
            .guard
            .require(&self.replica, credentials, &KvRequirement::Root, deadline);
        required.await.map_err(error::denied)?;
        match password {
            NewPassword::Plain(password) => {
                let hashed = self.passwords.hash(password, deadline).await;
                hashed.map_err(|_| error::too_many_requests())
            }
            NewPassword::Hashed(hash) => password::parse_hashed(&hash).ok_or_else(error::bad_hashed_password),
        }
    }

    /// The key that signs auth tokens. A cluster imported from etcd gets the key at its first login.
    async fn signing_key(&self, image: &StateImage, deadline: Instant) -> Result<KvSigningKey, Status> {
        if let Some(signing_key) = image.kv_auth().signing_key() {
            return Ok(signing_key.clone());
        }
        let signing_key = random_signing_key();
        let command = Command::from(KvAuthChange::InitSigningKey { signing_key });
        replica_api::propose(&self.replica, command, deadline).await?;
        // A concurrent login may have set a different signing key first.
        let image = self.current_image(deadline).await?;
        image
            .kv_auth()
            .signing_key()
            .cloned()
            .ok_or_else(error::unexpected_reply)
    }
}

enum NewPassword {
    Plain(String),
    /// A bcrypt hash in base64.
    Hashed(String),
}

/// The client's address. The JSON gateway passes only that on, and not the connection.
fn source_of<T>(request: &Request<T>) -> Option<IpAddr> {
    let extensions = request.extensions();
    let address = extensions.get().and_then(Connection::remote);
    Some(address.or_else(|| extensions.get::<SocketAddr>().copied())?.ip())
}

fn random_signing_key() -> KvSigningKey {
    let signing_key = [entropy::random_u128(), entropy::random_u128()].map(u128::to_be_bytes);
    KvSigningKey(signing_key.concat().into())
}

#[tonic::async_trait]
impl<R: ReplicaApi> auth_server::Auth for Auth<R> {
    async fn auth_enable(&self, request: Request<AuthEnableRequest>) -> RpcResult<AuthEnableResponse> {
        let signing_key = random_signing_key();
        let change = KvAuthChange::Enable { signing_key };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(&self, request: Request<AuthDisableRequest>) -> RpcResult<AuthDisableResponse> {
        if self.guard.is_closed && self.guard.built_in_keys.is_empty() {
            let (deadline, credentials) = (
                deadline::of(request.metadata()),
                Credentials::of(request.metadata()),
            );
            let required = self
                .guard
                .require(&self.replica, &credentials, &KvRequirement::Root, deadline);
            required.await.map_err(error::denied)?;
            return Err(error::no_login_would_remain());
        }
        let header = self
            .change_from_metadata(request.metadata(), KvAuthChange::Disable)
            .await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    /// As in etcd 3.7, a client can ask whether it has to log in. A token that it sends must be valid.
    /// A closed port tells a caller without a login nothing.
    async fn auth_status(&self, request: Request<AuthStatusRequest>) -> RpcResult<AuthStatusResponse> {
        let metadata = request.metadata();
        let credentials = Credentials::of(metadata);
        let has_token = credentials.token.is_some() && self.guard.certificate_user(&credentials).is_none();
        let (header, image) = if has_token || self.guard.is_closed {
            self.authorized_read(metadata, &KvRequirement::Authenticated)
                .await?
        } else {
            let image = self.current_image(deadline::of(metadata)).await?;
            (Some(self.header(&image)), image)
        };
        let auth = image.kv_auth();
        Ok(Response::new(AuthStatusResponse {
            header,
            enabled: auth.is_on(),
            auth_revision: auth.revision(),
        }))
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> RpcResult<AuthenticateResponse> {
        let deadline = deadline::of(request.metadata());
        let hash_deadline = deadline::for_password(request.metadata());
        let is_rescue = rescue::is_marked(request.extensions());
        let source = source_of(&request);
        let AuthenticateRequest { name, password } = request.into_inner();
        if let Some(proof) = self.guard.built_in_keys.verify_password(&name, &password) {
            let token = self
                .guard
                .issue_built_in_token(&self.replica, proof, deadline)
                .await;
            let header = Some(self.header(&self.replica.local_image()?));
            return Ok(Response::new(AuthenticateResponse { header, token }));
        }
        // A replica with another secret never finds a leader. It says so, and its error lets the client try elsewhere.
        let is_built_in = BuiltInLogin::named(&name).is_some() && !self.guard.built_in_keys.is_empty();
        let mut leader_lost = self.replica.leader_lost();
        let image = match is_rescue {
            true => self.replica.local_image()?,
            false => tokio::select! {
                biased;
                Ok(()) = leader_lost.wait_for(|is_lost| *is_lost).map_ok(drop), if is_built_in => {
                    return Err(error::other_secret());
                }
                image = self.current_image(deadline) => image?,
            },
        };
        let auth = image.kv_auth();
        if !auth.is_on() {
            // After "not enabled", a client would go on without a token.
            return Err(match self.guard.is_closed {
                true => error::auth_failed(),
                false => error::auth_not_enabled(),
            });
        }
        let user = auth.user(&name).ok_or_else(error::auth_failed)?;
        if user.no_password {
            return Err(error::no_password_user());
        }
        let stored = user.password.clone().ok_or_else(error::auth_failed)?;
        let is_correct = self
            .passwords
            .verify(password, stored, source, hash_deadline)
            .await;
        if !is_correct.map_err(|_| error::too_many_requests())? {
            return Err(error::auth_failed());
        }
        let deadline = hash_deadline.min(Instant::now() + deadline::REQUEST_TIMEOUT_MAX);
        let signing_key = self.signing_key(&image, deadline).await?;
        if !is_rescue {
            self.guard.synchronize_clock(&self.replica, deadline).await;
        }
        // Use the auth revision at which the password was read, so that a concurrent password change
        // invalidates the token.
        let caller = KvCaller {
            revision: auth.revision(),
            user: name,
        };
        Ok(Response::new(AuthenticateResponse {
            header: Some(self.header(&image)),
            token: self.guard.issue_token(&signing_key, &caller),
        }))
    }

    async fn user_add(&self, request: Request<AuthUserAddRequest>) -> RpcResult<AuthUserAddResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let request = request.into_inner();
        if BuiltInLogin::named(&request.name).is_some() {
            return Err(error::built_in_name());
        }
        let no_password = request.options.is_some_and(|options| options.no_password);
        let password = if no_password {
            None
        } else {
            // Given both, etcd's `UserAdd` uses the plain password, but `UserChangePassword` uses the hash.
            let password = if request.password.is_empty() && !request.hashed_password.is_empty() {
                NewPassword::Hashed(request.hashed_password)
            } else {
                NewPassword::Plain(request.password)
            };
            Some(self.hash_password(&credentials, password, deadline).await?)
        };
        let change = KvAuthChange::AddUser {
            name: request.name,
            no_password,
            password,
        };
        let header = self.propose_change(&credentials, change, deadline).await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<AuthUserGetRequest>) -> RpcResult<AuthUserGetResponse> {
        let name = &request.get_ref().name;
        let (header, image) = self
            .authorized_read(request.metadata(), &KvRequirement::User(name))
            .await?;
        let user = image.kv_auth().user(name);
        let user = user.ok_or_else(|| error::auth(KvAuthError::UserNotFound))?;
        let roles = user.roles.clone();
        Ok(Response::new(AuthUserGetResponse { header, roles }))
    }

    async fn user_list(&self, request: Request<AuthUserListRequest>) -> RpcResult<AuthUserListResponse> {
        let (header, image) = self
            .authorized_read(request.metadata(), &KvRequirement::Root)
            .await?;
        let users = image.kv_auth().users().map(|(name, _)| name.to_owned()).collect();
        Ok(Response::new(AuthUserListResponse { header, users }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> RpcResult<AuthUserDeleteResponse> {
        let name = request.get_ref().name.clone();
        let change = KvAuthChange::DeleteUser { name };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> RpcResult<AuthUserChangePasswordResponse> {
        let deadline = deadline::of(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let AuthUserChangePasswordRequest {
            name,
            password,
            hashed_password,
        } = request.into_inner();
        let password = match (password.is_empty(), hashed_password.is_empty()) {
            // As in etcd, no password matches from then on.
            (true, true) => None,
            (false, true) => Some(NewPassword::Plain(password)),
            (_, false) => Some(NewPassword::Hashed(hashed_password)),
        };
        let password = match password {
            Some(password) => Some(self.hash_password(&credentials, password, deadline).await?),
            None => None,
        };
        let change = KvAuthChange::ChangePassword { name, password };
        let header = self.propose_change(&credentials, change, deadline).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> RpcResult<AuthUserGrantRoleResponse> {
        let AuthUserGrantRoleRequest { user, role } = request.get_ref().clone();
        let change = KvAuthChange::GrantRole { user, role };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> RpcResult<AuthUserRevokeRoleResponse> {
        let AuthUserRevokeRoleRequest { name: user, role } = request.get_ref().clone();
        let change = KvAuthChange::RevokeRole { user, role };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<AuthRoleAddRequest>) -> RpcResult<AuthRoleAddResponse> {
        let name = request.get_ref().name.clone();
        let change = KvAuthChange::AddRole { name };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(&self, request: Request<AuthRoleGetRequest>) -> RpcResult<AuthRoleGetResponse> {
        let role = &request.get_ref().role;
        let (header, image) = self
            .authorized_read(request.metadata(), &KvRequirement::Role(role))
            .await?;
        let permissions = image.kv_auth().role(role);
        let permissions = permissions.ok_or_else(|| error::auth(KvAuthError::RoleNotFound))?;
        let perm = convert::permissions(permissions);
        Ok(Response::new(AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(&self, request: Request<AuthRoleListRequest>) -> RpcResult<AuthRoleListResponse> {
        let (header, image) = self
            .authorized_read(request.metadata(), &KvRequirement::Root)
            .await?;
        let roles = image.kv_auth().roles().map(str::to_owned).collect();
        Ok(Response::new(AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> RpcResult<AuthRoleDeleteResponse> {
        let name = request.get_ref().role.clone();
        let change = KvAuthChange::DeleteRole { name };
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> RpcResult<AuthRoleGrantPermissionResponse> {
        let change = convert::grant_permission(request.get_ref()).map_err(error::auth)?;
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> RpcResult<AuthRoleRevokePermissionResponse> {
        let change = convert::revoke_permission(request.get_ref());
        let header = self.change_from_metadata(request.metadata(), change).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}

#[cfg(test)]
mod keepalive_tests;
#[cfg(test)]
mod stale_tests;
#[cfg(test)]
mod tests;
