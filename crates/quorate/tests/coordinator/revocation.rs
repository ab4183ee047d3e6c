//! Tests that a revocation, or `auth enable`, ends the streams that are open, and no others.

use std::future::pending;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_api::authpb::Permission;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::v3electionpb::LeaderRequest;
use quorate_api::{BytesCodec, etcdserverpb as etcd, v1};
use quorate_client::{Client, Error, PoolWorker, Worker};
use tokio::task::JoinHandle;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, rpc, with_timeout};
use crate::login::{PASSWORD, add_user, client_as, enable_auth, log_in, with_token};

/// Adds a user with a role of the same name, which may read and write every key.
async fn add_user_with_all_keys(cluster: &Cluster, name: &str) {
    add_user(cluster.channel(0), name, Type::Read, &[]).await;
    let grant = all_keys(name, Type::Readwrite);
    rpc(AuthClient::new(cluster.channel(0)).role_grant_permission(grant)).await;
}

fn all_keys(role: &str, access: Type) -> etcd::AuthRoleGrantPermissionRequest {
    etcd::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(Permission {
            perm_type: access.into(),
            key: "\0".into(),
            range_end: "\0".into(),
        }),
    }
}

/// Opens a stream of each kind. Each task returns the status that ends its stream.
async fn open_streams(cluster: &Cluster, name: &str, token: &str) -> Vec<(&'static str, JoinHandle<Status>)> {
    let watch = etcd::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(etcd::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        })),
    };
    let join = v1::JoinPoolRequest {
        kind: Some(v1::join_pool_request::Kind::Open(v1::OpenPoolSession {
            pool: "p".to_owned(),
            name: name.to_owned(),
            ttl_ms: 600_000,
            ..Default::default()
        })),
    };
    let attach = v1::AttachRequest {
        kind: Some(v1::attach_request::Kind::Open(v1::OpenSession {
            worker: Some(v1::Worker {
                kind: v1::WorkerKind::Proxy.into(),
                name: name.to_owned(),
                address: "host:1".to_owned(),
                ..Default::default()
            }),
            ttl_ms: 600_000,
            ..Default::default()
        })),
    };
    let routes = v1::WatchRoutesRequest {
        pool: "p".to_owned(),
        position: Vec::new(),
    };
    let catalog = v1::WatchRequest {
        with_state: true,
        ..Default::default()
    };
    let timestamps = v1::AllocTimestampRequest { count: 1 };
    // The path, the first request, and whether the client sends only that.
    let kinds = [
        ("/etcdserverpb.Watch/Watch", watch.encode_to_vec(), false),
        (
            "/v3electionpb.Election/Observe",
            LeaderRequest { name: "e".into() }.encode_to_vec(),
            true,
        ),
        ("/quorate.v1.Pools/JoinPool", join.encode_to_vec(), false),
        ("/quorate.v1.PoolRoutes/WatchRoutes", routes.encode_to_vec(), true),
        ("/quorate.v1.Sessions/Attach", attach.encode_to_vec(), false),
        (
            "/quorate.v1.Timestamps/AllocTimestampStream",
            timestamps.encode_to_vec(),
            false,
        ),
        ("/quorate.v1.Watch/Watch", catalog.encode_to_vec(), true),
    ];
    let mut streams = Vec::new();
    for (path, first, is_last) in kinds {
        let requests =
            stream::iter([Bytes::from(first)]).chain(stream::pending().take(usize::from(!is_last)));
        let mut client = Grpc::new(cluster.channel(0));
        client.ready().await.unwrap();
        let (request, codec) = (with_token(token, requests), BytesCodec::<Bytes>(Ok));
        let mut responses = rpc(client.streaming(request, path.parse().unwrap(), codec)).await;
        with_timeout(responses.message()).await.expect(path).expect(path);
        let end = async move {
            loop {
                match responses.message().await {
                    Ok(message) => assert!(message.is_some(), "{path} has ended without an error"),
                    Err(status) => return status,
                }
            }
        };
        streams.push((path, tokio::spawn(end)));
    }
    streams
}

async fn assert_ended(streams: Vec<(&str, JoinHandle<Status>)>, cause: &str) {
    for (path, end) in streams {
        let status = with_timeout(end).await.unwrap();
        let is_revoked = status.code() == Code::Unavailable && status.message().contains("was revoked");
        assert!(is_revoked, "{path} after {cause}: {status:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_revocation_ends_every_stream_of_its_user_and_no_other() {
    const CAUSES: [&str; 5] = [
        "delete-user",
        "revoke-role",
        "delete-role",
        "revoke-permission",
        "narrow-permission",
    ];
    let cluster = Cluster::configured(1, |_, builder| builder.require_permissions(true)).await;
    cluster.wait_until_idle().await;
    for name in CAUSES.into_iter().chain(["kept", "spare"]) {
        add_user_with_all_keys(&cluster, name).await;
    }
    crate::gateway::post(
        &cluster.members[0].client_address,
        "kv/put",
        serde_json::json!({"key": "ZS8x"}), // "e/1", the election's leader.
    )
    .await;
    let anonymous = open_streams(&cluster, "anonymous", "").await;
    enable_auth(&cluster).await;
    assert_ended(anonymous, "auth enable").await;

    let (mut auth, root) = (
        AuthClient::new(cluster.channel(0)),
        log_in(&cluster, 0, "root").await,
    );
    let kept = open_streams(&cluster, "kept", &log_in(&cluster, 0, "kept").await).await;
    // This user gets a new password, and its rights move to another role.
    let change = etcd::AuthUserChangePasswordRequest {
        name: "kept".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    rpc(auth.user_change_password(with_token(&root, change))).await;
    let (user, role) = ("kept".to_owned(), "spare".to_owned());
    rpc(auth.user_grant_role(with_token(&root, etcd::AuthUserGrantRoleRequest { user, role }))).await;
    let role = "kept".to_owned();
    rpc(auth.role_delete(with_token(&root, etcd::AuthRoleDeleteRequest { role }))).await;

    // Its observer has to read again, with the token of the old password.
    let mut keys = etcd::kv_client::KvClient::new(cluster.channel(0));
    rpc(keys.put(with_token(&root, crate::etcd::put("e/2", "")))).await;
    let resignation = etcd::DeleteRangeRequest {
        key: "e/1".into(),
        ..Default::default()
    };
    rpc(keys.delete_range(with_token(&root, resignation))).await;

    for cause in CAUSES {
        let streams = open_streams(&cluster, cause, &log_in(&cluster, 0, cause).await).await;
        let (name, role) = (cause.to_owned(), cause.to_owned());
        match cause {
            "delete-user" => {
                rpc(auth.user_delete(with_token(&root, etcd::AuthUserDeleteRequest { name }))).await;
            }
            "revoke-role" => {
                let request = etcd::AuthUserRevokeRoleRequest { name, role };
                rpc(auth.user_revoke_role(with_token(&root, request))).await;
            }
            "delete-role" => {
                rpc(auth.role_delete(with_token(&root, etcd::AuthRoleDeleteRequest { role }))).await;
            }
            "revoke-permission" => {
                let (key, range_end) = ("\0".into(), "\0".into());
                let request = etcd::AuthRoleRevokePermissionRequest { role, key, range_end };
                rpc(auth.role_revoke_permission(with_token(&root, request))).await;
            }
            _ => {
                rpc(auth.role_grant_permission(with_token(&root, all_keys(cause, Type::Write)))).await;
            }
        }
        assert_ended(streams, cause).await;
    }
    for (path, end) in kept {
        assert!(!end.is_finished(), "{path}: {:?}", end.await);
    }
    cluster.stop().await;
}

async fn worker(client: &Client, pool: &str) -> PoolWorker {
    let started = Worker::pool(client, pool, "w")
        .ttl(LONG_TIMEOUT)
        .start(|item| async move {
            item.ready();
            pending().await
        });
    with_timeout(started).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_enable_stops_a_worker_without_a_login_and_costs_one_with_a_login_no_item() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    add_user_with_all_keys(&cluster, "a").await;
    let (anonymous, user) = (cluster.client(), client_as(&cluster, "a", PASSWORD));
    let (mut doomed, _kept) = (worker(&anonymous, "q").await, worker(&user, "p").await);
    user.pool("p").put("k", "", 1).await.unwrap();
    let routes = user.pool("p").routes().await.unwrap();
    let owner = routes.owner("k").await.unwrap();

    enable_auth(&cluster).await;
    let error = with_timeout(doomed.failed()).await;
    assert!(matches!(error, Error::Denied { .. }), "{error:?}");
    // The worker and the router both get a new item, so both have reconnected.
    user.pool("p").put("new", "", 1).await.unwrap();
    WAIT.until("the new item has a route", async || routes.get("new").is_some())
        .await;
    assert_eq!(routes.get("k"), Some(owner));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_in_progress_fails_if_its_caller_loses_the_root_role() {
    let cluster = Cluster::configured(1, |_, builder| builder).await;
    cluster.wait_until_idle().await;
    // More than the buffers between the replica and a reader hold.
    let mut keys = etcd::kv_client::KvClient::new(cluster.channel(0));
    for key in 0..16_u8 {
        rpc(keys.put(crate::etcd::put(&key.to_string(), vec![key; 256 << 10]))).await;
    }
    add_user(cluster.channel(0), "admin", Type::Read, &[]).await;
    let mut auth = AuthClient::new(cluster.channel(0));
    let (user, role) = (|| "admin".to_owned(), || "root".to_owned());
    let grant = etcd::AuthUserGrantRoleRequest {
        user: user(),
        role: role(),
    };
    rpc(auth.user_grant_role(grant)).await;
    enable_auth(&cluster).await;
    let (admin, root) = (
        log_in(&cluster, 0, "admin").await,
        log_in(&cluster, 0, "root").await,
    );

    let endpoint = Channel::from_shared(format!("http://{}", cluster.members[0].client_address)).unwrap();
    let channel = endpoint.initial_stream_window_size(64 << 10).connect_lazy();
    let mut backups = Vec::new();
    for path in ["/quorate.v1.Snapshots/Save", "/etcdserverpb.Maintenance/Snapshot"] {
        for (token, completes) in [(&admin, false), (&root, true)] {
            let mut client = Grpc::new(channel.clone());
            client.ready().await.unwrap();
            let (request, codec) = (with_token(token, Bytes::new()), BytesCodec::<Bytes>(Ok));
            let chunks = rpc(client.server_streaming(request, path.parse().unwrap(), codec)).await;
            backups.push((path, chunks, completes));
        }
    }
    let revoke = etcd::AuthUserRevokeRoleRequest {
        name: user(),
        role: role(),
    };
    rpc(auth.user_revoke_role(with_token(&root, revoke))).await;
    for (path, chunks, completes) in backups {
        let chunks: Vec<_> = with_timeout(chunks.collect()).await;
        assert_eq!(chunks.iter().all(Result::is_ok), completes, "{path}");
    }
    cluster.stop().await;
}
