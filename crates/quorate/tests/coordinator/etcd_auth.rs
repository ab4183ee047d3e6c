//! Tests that changes to etcd users and roles apply at once on all replicas, and survive a leader change.

use quorate_api::authpb::Permission;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthStatusRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    AuthenticateRequest, RangeRequest, SnapshotRequest, StatusRequest,
};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::{Cluster, WAIT, rpc, with_timeout};
use crate::etcd;
use crate::login::with_token;

struct Clients {
    auth: Vec<AuthClient<Channel>>,
    kv: Vec<KvClient<Channel>>,
}

impl Clients {
    fn connect(cluster: &Cluster, size: usize) -> Self {
        let channels = || (0..size).map(|number| cluster.channel(number));
        Self {
            auth: channels().map(AuthClient::new).collect(),
            kv: channels().map(KvClient::new).collect(),
        }
    }

    async fn add_user(&mut self, replica: usize, name: &str, role: &str) {
        let add = AuthUserAddRequest {
            name: name.to_owned(),
            password: format!("{name}'s"),
            ..AuthUserAddRequest::default()
        };
        rpc(self.auth[replica].user_add(add)).await;
        let grant = AuthUserGrantRoleRequest {
            user: name.to_owned(),
            role: role.to_owned(),
        };
        rpc(self.auth[replica].user_grant_role(grant)).await;
    }

    async fn log_in(&mut self, replica: usize, name: &str, password: &str) -> Result<String, Status> {
        let request = AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let response = with_timeout(self.auth[replica].authenticate(request)).await?;
        Ok(response.into_inner().token)
    }

    async fn put(&mut self, replica: usize, token: &str) -> Result<(), Code> {
        let request = etcd::put("k", "");
        let response = with_timeout(self.kv[replica].put(with_token(token, request))).await;
        response.map(drop).map_err(|status| status.code())
    }

    async fn get(&mut self, replica: usize, token: &str, serializable: bool) -> Result<(), Code> {
        let request = RangeRequest {
            serializable,
            ..etcd::get("k")
        };
        let response = with_timeout(self.kv[replica].range(with_token(token, request))).await;
        response.map(drop).map_err(|status| status.code())
    }

    async fn check_at_all_replicas(&mut self, token: &str, want: Result<(), Code>) {
        for replica in 0..self.kv.len() {
            assert_eq!(self.put(replica, token).await, want, "put at {replica}");
            assert_eq!(self.get(replica, token, false).await, want, "get at {replica}");
            assert_eq!(
                self.get(replica, token, true).await,
                want,
                "stale get at {replica}"
            );
        }
    }
}

/// Enables authentication with the users `root` and `alice`; `alice` may read and write the key `k`.
async fn enable_auth(cluster: &Cluster, size: usize) -> Clients {
    cluster.wait_until_idle().await;
    let mut clients = Clients::connect(cluster, size);
    let role = AuthRoleAddRequest { name: "r".to_owned() };
    rpc(clients.auth[0].role_add(role)).await;
    let permission = AuthRoleGrantPermissionRequest {
        name: "r".to_owned(),
        perm: Some(Permission {
            perm_type: Type::Readwrite.into(),
            key: "k".into(),
            ..Permission::default()
        }),
    };
    rpc(clients.auth[1].role_grant_permission(permission)).await;
    clients.add_user(2, "root", "root").await;
    clients.add_user(0, "alice", "r").await;
    rpc(clients.auth[1].auth_enable(AuthEnableRequest {})).await;
    clients
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_changes_at_one_replica_apply_at_all_replicas() {
    let cluster = Cluster::start(3).await;
    let mut clients = enable_auth(&cluster, 3).await;
    for replica in 0..3 {
        let status = with_timeout(clients.auth[replica].auth_status(AuthStatusRequest {})).await;
        assert!(status.unwrap().into_inner().enabled);
        assert_eq!(clients.put(replica, "00").await, Err(Code::Unauthenticated));
    }
    let root = clients.log_in(0, "root", "root's").await.unwrap();
    for replica in 0..3 {
        let alice = clients.log_in(replica, "alice", "alice's").await.unwrap();
        clients.check_at_all_replicas(&alice, Ok(())).await;
    }
    let alice = clients.log_in(0, "alice", "alice's").await.unwrap();
    for replica in 0..3 {
        let revoke = AuthUserRevokeRoleRequest {
            name: "alice".to_owned(),
            role: "r".to_owned(),
        };
        let auth = &mut clients.auth[replica];
        rpc(auth.user_revoke_role(with_token(&root, revoke))).await;
        for other in (0..3).rev() {
            assert_eq!(clients.put(other, &alice).await, Err(Code::PermissionDenied));
            assert_eq!(
                clients.get(other, &alice, false).await,
                Err(Code::PermissionDenied)
            );
        }
        let grant = AuthUserGrantRoleRequest {
            user: "alice".to_owned(),
            role: "r".to_owned(),
        };
        let auth = &mut clients.auth[replica];
        rpc(auth.user_grant_role(with_token(&root, grant))).await;
        clients.check_at_all_replicas(&alice, Ok(())).await;
    }
    let change = AuthUserChangePasswordRequest {
        name: "alice".to_owned(),
        password: "new".to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let changed = clients.auth[2].user_change_password(with_token(&root, change));
    with_timeout(changed).await.unwrap();
    for replica in 0..3 {
        assert_eq!(clients.put(replica, &alice).await, Err(Code::Unauthenticated));
        assert!(clients.log_in(replica, "alice", "alice's").await.is_err());
        assert!(clients.log_in(replica, "alice", "new").await.is_ok());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_outlives_the_replica_that_issued_it() {
    let mut cluster = Cluster::start(3).await;
    let mut clients = enable_auth(&cluster, 3).await;
    let leader = cluster.leader().await;
    let alice = clients.log_in(leader, "alice", "alice's").await.unwrap();
    cluster.stop_replica(leader).await;
    let others: Vec<usize> = (0..3).filter(|replica| *replica != leader).collect();
    for &replica in &others {
        assert_eq!(clients.put(replica, &alice).await, Ok(()));
        assert_eq!(clients.get(replica, &alice, false).await, Ok(()));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_replica_serves_nothing_without_a_login() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let number = cluster.reserve_member().await;
    crate::joining::add_member(&cluster, "", number, true).await;
    enable_auth(&cluster, 3).await;
    cluster.start_joining(number).await;
    let channel = cluster.channel(number);
    let read = RangeRequest {
        serializable: true,
        ..etcd::get("k")
    };
    WAIT.until("the replica knows that authentication is on", || async {
        let (mut kv, mut maintenance) = (
            KvClient::new(channel.clone()),
            MaintenanceClient::new(channel.clone()),
        );
        let (range, snapshot) =
            tokio::join!(kv.range(read.clone()), maintenance.snapshot(SnapshotRequest {}));
        let errors = [range.map(drop).unwrap_err(), snapshot.map(drop).unwrap_err()];
        let is_denied = |status: &Status| status.message().ends_with("user name is empty");
        errors.iter().all(is_denied).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_authentication_probes_and_serializable_reads_need_no_leader() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.stop_replica(3 - leader - follower).await; // The other follower.
    cluster.stop_replica(follower).await;
    let channel = cluster.channel(leader);
    rpc(MaintenanceClient::new(channel.clone()).status(StatusRequest {})).await;
    let read = RangeRequest {
        serializable: true,
        ..etcd::get("k")
    };
    rpc(KvClient::new(channel).range(read)).await;
    cluster.stop().await;
}
