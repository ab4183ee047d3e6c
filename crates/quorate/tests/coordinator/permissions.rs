//! Tests what `require_permissions` does beyond admitting a method, which `access` tests.

use std::future::pending;

use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{AuthRoleRevokePermissionRequest, LeaseRevokeRequest};
use quorate_api::v1;
use quorate_api::v1::pool_routes_client::PoolRoutesClient;
use quorate_api::v1::pools_client::PoolsClient;
use quorate_api::v1::sessions_client::SessionsClient;
use quorate_client::{Client, Error, PoolWorker, Worker};
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::{Code, Streaming};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, receive, request_stream, rpc, with_timeout};
use crate::login::{PASSWORD, add_user, assert_denied, client_as, enable_auth, log_in, with_token};

/// One replica, and a user for each entry, with a permission for these keys.
async fn start(users: &[(&str, Type, &[&str])]) -> Cluster {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    for (name, access, keys) in users {
        add_user(cluster.channel(0), name, *access, keys).await;
    }
    enable_auth(&cluster).await;
    cluster
}

async fn worker(client: &Client, pool: &str) -> Result<PoolWorker, Error> {
    let builder = Worker::pool(client, pool, "w").ttl(LONG_TIMEOUT);
    let started = builder.start(|item| async move {
        item.ready();
        pending().await
    });
    with_timeout(started).await
}

struct RawWorker {
    requests: mpsc::Sender<v1::JoinPoolRequest>,
    responses: Streaming<v1::JoinPoolResponse>,
}

impl RawWorker {
    async fn open(cluster: &Cluster, token: &str, pool: &str, resumed: v1::SessionOpened) -> Self {
        let (requests, outgoing) = request_stream(8);
        let responses =
            rpc(PoolsClient::new(cluster.channel(0)).join_pool(with_token(token, outgoing))).await;
        let worker = Self { requests, responses };
        worker.send(v1::join_pool_request::Kind::Open(v1::OpenPoolSession {
            pool: pool.to_owned(),
            name: "w".to_owned(),
            ttl_ms: 60_000,
            session_id: resumed.session_id,
            epoch: resumed.epoch,
            ..Default::default()
        }));
        worker
    }

    fn send(&self, kind: v1::join_pool_request::Kind) {
        self.requests
            .try_send(v1::JoinPoolRequest { kind: Some(kind) })
            .unwrap();
    }

    async fn opened(&mut self) -> v1::SessionOpened {
        match receive(&mut self.responses).await.kind {
            Some(v1::join_pool_response::Kind::Opened(opened)) => opened,
            other => panic!("not opened: {other:?}"),
        }
    }

    async fn assert_denied(mut self, want: &str) {
        let status = with_timeout(self.responses.message()).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
        assert!(status.message().ends_with(want), "{status:?}");
    }

    /// A stream that another has displaced ends at its next keepalive.
    async fn assert_alive(&mut self) {
        self.send(v1::join_pool_request::Kind::KeepAlive(v1::KeepAlive {}));
        let response = receive(&mut self.responses).await.kind;
        assert!(
            matches!(response, Some(v1::join_pool_response::Kind::KeptAlive(_))),
            "{response:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_covers_exactly_its_name() {
    let cluster = start(&[("a", Type::Readwrite, &["/quorate/pools/a", "/quorate/roles/b"])]).await;
    let [root, user] = ["root", "a"].map(|name| client_as(&cluster, name, PASSWORD));
    let mut candidates = Vec::new();
    for name in ["a", "ab", "a/", "a/b", "b", "b/../a", "ba"] {
        root.pool(name).put("k", "", 1).await.unwrap();
        let (pool, key) = (user.pool(name), format!("/quorate/pools/{name}"));
        if name == "a" {
            pool.put("new", "", 1).await.unwrap();
        } else {
            assert_denied(
                pool.delete("k").await,
                &format!("grant-permission ROLE readwrite {key}"),
            );
            assert_denied(pool.list().await, &format!("ROLE read {key}"));
            assert_denied(pool.routes().await, &format!("ROLE read {key}"));
            assert_denied(worker(&user, name).await, &format!("ROLE read {key}"));
        }
        candidates.push(root.roles().campaign(name, "c").start().await.unwrap());
        let campaign = user.roles().campaign(name, "d").start().await;
        if name == "b" {
            candidates.push(campaign.unwrap());
        } else {
            assert_denied(campaign, &format!("ROLE read /quorate/roles/{name}"));
        }
    }
    assert_eq!(root.pools().await.unwrap().len(), 7);
    let pools = user.pools().await.unwrap().into_iter().map(|pool| pool.name);
    assert_eq!(Vec::from_iter(pools), ["a"]);
    let pools = user
        .pool_health()
        .await
        .unwrap()
        .into_iter()
        .map(|pool| pool.name);
    assert_eq!(Vec::from_iter(pools), ["a"]);
    let roles = user
        .roles()
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|role| role.name);
    assert_eq!(Vec::from_iter(roles), ["b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_cannot_reach_a_session_of_another_pool() {
    let cluster = start(&[
        ("a", Type::Read, &["/quorate/pools/a"]),
        (
            "b",
            Type::Readwrite,
            &["/quorate/pools/b", "/quorate/vector-database"],
        ),
    ])
    .await;
    let (own_token, token) = (log_in(&cluster, 0, "a").await, log_in(&cluster, 0, "b").await);
    let mut victim = RawWorker::open(&cluster, &own_token, "a", Default::default()).await;
    let session = victim.opened().await;

    for (pool, resumed) in [("a", Default::default()), ("a", session)] {
        let intruder = RawWorker::open(&cluster, &token, pool, resumed).await;
        intruder.assert_denied("read /quorate/pools/a").await;
        victim.assert_alive().await;
    }
    // Under another pool's name, the session cannot be told from one that does not exist.
    let unknown = v1::SessionOpened {
        session_id: session.session_id + 1_000,
        ..session
    };
    for resumed in [session, unknown] {
        let intruder = RawWorker::open(&cluster, &token, "c", resumed).await;
        intruder.assert_denied("read /quorate/pools/c").await;
        for pool in ["b", ""] {
            let mut intruder = RawWorker::open(&cluster, &token, pool, resumed).await;
            let response = receive(&mut intruder.responses).await.kind;
            assert!(
                matches!(response, Some(v1::join_pool_response::Kind::Closed(_))),
                "{response:?}"
            );
        }
        victim.assert_alive().await;
    }

    let (requests, outgoing) = request_stream(1);
    let kind = Some(v1::attach_request::Kind::Open(v1::OpenSession {
        session_id: session.session_id,
        epoch: session.epoch,
        ..Default::default()
    }));
    requests.try_send(v1::AttachRequest { kind }).unwrap();
    let mut sessions = SessionsClient::new(cluster.channel(0));
    let mut attached = rpc(sessions.attach(with_token(&token, outgoing))).await;
    let response = receive(&mut attached).await.kind;
    assert!(
        matches!(response, Some(v1::attach_response::Kind::Closed(_))),
        "{response:?}"
    );
    let listed = rpc(sessions.list_sessions(with_token(&token, Default::default()))).await;
    assert_eq!(listed.sessions, []);
    let id = session.session_id.cast_signed();
    let mut leases = LeaseClient::new(cluster.channel(0));
    let revoked = leases
        .lease_revoke(with_token(&token, LeaseRevokeRequest { id }))
        .await;
    assert_eq!(revoked.unwrap_err().code(), Code::NotFound);
    victim.assert_alive().await;

    let mut successor = RawWorker::open(&cluster, &own_token, "a", session).await;
    assert!(successor.opened().await.resumed);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_revocation_a_router_and_a_worker_learn_which_permission_they_lack() {
    let cluster = start(&[("a", Type::Read, &["/quorate/pools/a"])]).await;
    let (root, token) = (log_in(&cluster, 0, "root").await, log_in(&cluster, 0, "a").await);
    let mut worker = RawWorker::open(&cluster, &token, "a", Default::default()).await;
    let session = worker.opened().await;
    let watch = || {
        let request = v1::WatchRoutesRequest {
            pool: "a".to_owned(),
            position: Vec::new(),
        };
        with_token(&token, request)
    };
    let mut router = PoolRoutesClient::new(cluster.channel(0));
    let mut routes = rpc(router.watch_routes(watch())).await;
    receive(&mut routes).await;

    let revocation = AuthRoleRevokePermissionRequest {
        role: "a".to_owned(),
        key: "/quorate/pools/a".into(),
        ..Default::default()
    };
    rpc(AuthClient::new(cluster.channel(0)).role_revoke_permission(with_token(&root, revocation))).await;

    with_timeout(async { while let Ok(Some(_)) = routes.message().await {} }).await;
    assert_eq!(
        router.watch_routes(watch()).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    let ended = with_timeout(worker.responses.message()).await.unwrap_err();
    assert_eq!(ended.code(), Code::Unavailable);
    let resumed = RawWorker::open(&cluster, &token, "a", session).await;
    resumed.assert_denied("read /quorate/pools/a").await;
    cluster.stop().await;
}

/// A newer client relies on this code to find out what a replica supports.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_service_is_unimplemented_for_any_user() {
    let cluster = start(&[]).await;
    let request = with_token(&log_in(&cluster, 0, "worker").await, ());
    let mut client = Grpc::new(cluster.channel(0));
    client.ready().await.unwrap();
    let (path, codec) = (
        "/quorate.v1.Later/Method",
        tonic_prost::ProstCodec::<(), ()>::default(),
    );
    let result = client.unary(request, path.parse().unwrap(), codec).await;
    assert_eq!(result.unwrap_err().code(), Code::Unimplemented);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_its_item_through_a_rolling_restart_that_turns_the_setting_on() {
    let mut cluster = Cluster::configured(3, |_, builder| builder.require_permissions(false)).await;
    cluster.wait_until_idle().await;
    add_user(cluster.channel(0), "a", Type::Read, &["/quorate/pools/a"]).await;
    enable_auth(&cluster).await;
    let [root, user] = ["root", "a"].map(|name| client_as(&cluster, name, PASSWORD));
    user.pool("a").put("k", "", 1).await.unwrap();
    let _worker = worker(&user, "a").await.unwrap();
    let routes = user.pool("a").routes().await.unwrap();
    let owner = routes.owner("k").await.unwrap();

    for number in 0..3 {
        cluster.stop_replica(number).await;
        let coordinator = cluster
            .builder(number)
            .require_permissions(true)
            .start()
            .await
            .unwrap();
        with_timeout(coordinator.ready()).await.unwrap();
        cluster.insert_replica(number, coordinator);
    }
    cluster.transfer_leadership().await;

    assert_denied(user.pool("a").delete("k").await, "readwrite /quorate/pools/a");
    // The worker and the router both get a new item, so both have reconnected.
    root.pool("a").put("new", "", 1).await.unwrap();
    WAIT.until("the new item has a route", async || routes.get("new").is_some())
        .await;
    assert_eq!(routes.get("k"), Some(owner));
    cluster.stop().await;
}
