//! Tests logins and tokens, mostly through the Rust client.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Clock, SystemClock};
use quorate_api::authpb::{Permission, permission};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthStatusRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
};
use quorate_api::v1;
use quorate_api::v1::snapshots_client::SnapshotsClient;
use quorate_client::{Client, Credentials, Error, OnCompaction, Worker};
use tokio::time::sleep;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, database, rpc, with_timeout};

pub(crate) const PASSWORD: &str = "secret";

/// A channel, and the token for its calls.
#[derive(Clone)]
pub(crate) struct Admin(pub(crate) Channel, pub(crate) Option<String>);

impl From<Channel> for Admin {
    fn from(channel: Channel) -> Self {
        Self(channel, None)
    }
}

impl Admin {
    pub(crate) fn service(&self) -> InterceptedService<Channel, Self> {
        InterceptedService::new(self.0.clone(), self.clone())
    }
}

impl Interceptor for Admin {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.1 {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        Ok(request)
    }
}

/// Adds the users `root` (with the root role) and `worker` (without a role), and enables authentication.
pub(crate) async fn enable_auth(cluster: &Cluster) {
    cluster.wait_until_idle().await;
    enable_auth_at(cluster.channel(0)).await;
}

pub(crate) async fn enable_auth_at(admin: impl Into<Admin>) {
    let mut auth = AuthClient::new(admin.into().service());
    for name in ["root", "worker"] {
        let add = AuthUserAddRequest {
            name: name.to_owned(),
            password: PASSWORD.to_owned(),
            ..AuthUserAddRequest::default()
        };
        rpc(auth.user_add(add)).await;
    }
    let grant = AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    rpc(auth.user_grant_role(grant)).await;
    rpc(auth.auth_enable(AuthEnableRequest {})).await;
}

/// Adds a user, and a role of the same name with a permission for each key. Authentication must be off.
pub(crate) async fn add_user(admin: impl Into<Admin>, name: &str, access: permission::Type, keys: &[&str]) {
    let (mut auth, name) = (AuthClient::new(admin.into().service()), || name.to_owned());
    let add = AuthUserAddRequest {
        name: name(),
        password: PASSWORD.to_owned(),
        ..AuthUserAddRequest::default()
    };
    rpc(auth.user_add(add)).await;
    rpc(auth.role_add(AuthRoleAddRequest { name: name() })).await;
    for key in keys {
        let perm = Some(Permission {
            perm_type: access.into(),
            key: (*key).to_owned().into(),
            ..Permission::default()
        });
        rpc(auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: name(), perm })).await;
    }
    rpc(auth.user_grant_role(AuthUserGrantRoleRequest {
        user: name(),
        role: name(),
    }))
    .await;
}

pub(crate) async fn log_in(cluster: &Cluster, number: usize, name: &str) -> String {
    let request = AuthenticateRequest {
        name: name.to_owned(),
        password: PASSWORD.to_owned(),
    };
    let response = rpc(AuthClient::new(cluster.channel(number)).authenticate(request)).await;
    response.token
}

pub(crate) fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

pub(crate) fn client_as(cluster: &Cluster, name: &str, password: &str) -> Client {
    let seeds = cluster.members.iter().map(|member| member.client_address.clone());
    let builder = Client::builder(seeds).deadline(LONG_TIMEOUT);
    builder
        .credentials(Credentials::new(name, password))
        .connect()
        .unwrap()
}

pub(crate) fn assert_denied<T>(result: Result<T, Error>, want: &str) {
    match result.map(drop) {
        Err(Error::Denied { message }) => assert!(message.contains(want), "{message}"),
        other => panic!("not denied with {want:?}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_changes_of_members_or_leader_need_the_root_role() {
    let mut cluster = Cluster::configured(3, |_, builder| builder.require_login(false)).await;
    let root = client_as(&cluster, "root", PASSWORD);
    root.snapshots()
        .save()
        .await
        .map(drop)
        .expect("credentials do no harm without authentication");
    let learner = cluster.start_learner().await;
    let node = WAIT
        .until("the learner has joined", || async {
            cluster.replica(learner).identity()
        })
        .await
        .1;
    enable_auth(&cluster).await;
    let removal = v1::ChangeMembersRequest {
        remove: vec![node.0],
        ..Default::default()
    };

    let others = [
        (cluster.client().with_deadline(LONG_TIMEOUT), "needs a login"),
        (
            client_as(&cluster, "root", "guess"),
            "wrong user name or password",
        ),
        (client_as(&cluster, "worker", PASSWORD), "needs the root role"),
    ];
    for (client, want) in others {
        assert_denied(client.snapshots().save().await, want);
        assert_denied(client.cluster().transfer_leadership(None).await, want);
        assert_denied(client.cluster().change_members(removal.clone()).await, want);
        client
            .root()
            .create_database(database(&want.replace(' ', "_")))
            .await
            .unwrap();
        client.close().await;
    }

    root.snapshots().save().await.map(drop).unwrap();
    assert_eq!(root.cluster().change_members(removal).await.unwrap().len(), 3);
    root.cluster().transfer_leadership(None).await.unwrap();
    root.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_logs_in_again_when_its_token_is_rejected() {
    let cluster = Cluster::start(1).await;
    enable_auth(&cluster).await;
    let root = client_as(&cluster, "root", PASSWORD);
    root.snapshots().save().await.map(drop).unwrap();

    // Setting a password invalidates the user's tokens, even if it is the same one.
    let change = AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: PASSWORD.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let token = log_in(&cluster, 0, "root").await;
    let mut auth = AuthClient::new(cluster.channel(0));
    rpc(auth.user_change_password(with_token(&token, change))).await;
    let mut snapshots = SnapshotsClient::new(cluster.channel(0));
    let rejected = with_timeout(snapshots.save(with_token(&token, v1::SaveSnapshotRequest {}))).await;
    assert_eq!(rejected.map(drop).unwrap_err().code(), Code::Unauthenticated);

    root.snapshots().save().await.map(drop).unwrap();
    root.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_require_login_the_client_logs_in_automatically_for_calls_and_streams() {
    let cluster = Cluster::configured(1, |_, builder| builder.require_permissions(false)).await;
    let anonymous = cluster.client().with_deadline(LONG_TIMEOUT);
    anonymous
        .root()
        .create_database(database("before"))
        .await
        .expect("authentication is off");
    enable_auth(&cluster).await;
    assert_denied(
        anonymous.root().create_database(database("after")).await,
        "needs a login",
    );
    assert_denied(anonymous.timestamps().one().await, "needs a login");
    anonymous.close().await;
    let warnings = cluster.replica(0).auth_warnings().join("\n");
    assert!(
        warnings.contains("TLS") && !warnings.contains("require_login"),
        "{warnings}"
    );

    // Each kind of call gets a fresh client, so that each is rejected once and must log in.
    let [unary, timestamps, watcher, node] = std::array::from_fn(|_| client_as(&cluster, "worker", PASSWORD));
    unary.root().create_database(database("after")).await.unwrap();
    timestamps.timestamps().one().await.unwrap();
    let request = v1::WatchRequest {
        with_state: true,
        ..Default::default()
    };
    let mut watch = watcher.watch(request, OnCompaction::End);
    with_timeout(watch.next()).await.unwrap().unwrap();
    let worker = Worker::builder(&node, v1::WorkerKind::QueryNode, "q1", "q1:21123");
    let worker = worker.on_assign(|_, _| async { Ok(()) }).start().await.unwrap();
    worker.close().await.unwrap();
    for client in [unary, timestamps, watcher, node] {
        client.close().await;
    }
    cluster.stop().await;
}

struct TenMinutesAhead;

impl Clock for TenMinutesAhead {
    fn unix_ms(&self) -> u64 {
        SystemClock.unix_ms() + 600_000
    }

    fn monotonic_ns(&self) -> u64 {
        SystemClock.monotonic_ns()
    }
}

async fn use_token(cluster: &Cluster, number: usize, token: &str) -> Result<(), Code> {
    let mut auth = AuthClient::new(cluster.channel(number));
    let response = with_timeout(auth.auth_status(with_token(token, AuthStatusRequest {}))).await;
    response.map(drop).map_err(|status| status.code())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fresh_token_works_everywhere_when_one_clock_is_ahead() {
    let cluster = Cluster::configured(3, |number, builder| match number {
        2 => builder.clock(Arc::new(TenMinutesAhead)),
        _ => builder,
    })
    .await;
    enable_auth(&cluster).await;
    for leader in 0..3 {
        if cluster.leader().await != leader {
            cluster.transfer_leadership_to(leader).await;
        }
        for issuer in 0..3 {
            let token = log_in(&cluster, issuer, "root").await;
            for number in 0..3 {
                let used = use_token(&cluster, number, &token).await;
                assert_eq!(
                    used,
                    Ok(()),
                    "leader {leader}, issued by {issuer}, used at {number}"
                );
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unused_token_expires_after_the_configured_lifetime_on_an_idle_cluster() {
    const TTL: Duration = Duration::from_secs(1);
    let cluster = Cluster::configured(3, |_, builder| builder.auth_token_ttl(TTL)).await;
    enable_auth(&cluster).await;
    let token = log_in(&cluster, 0, "root").await;
    WAIT.until("the token has expired", || async {
        // Each use extends the token's lifetime, so wait longer than that between uses.
        sleep(2 * TTL).await;
        (use_token(&cluster, 1, &token).await == Err(Code::Unauthenticated)).then_some(())
    })
    .await;
    cluster.stop().await;
}
