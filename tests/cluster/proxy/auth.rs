//! Tests logins, TLS and request ids through `quorate proxy`. A request id lets the proxy resend a write
//! safely. Its form is `proxy/sequence/floor`; the results of sequences below `floor` are discarded.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::authpb::Permission;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthenticateRequest, PutRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest,
};
use quorate_api::v1;
use quorate_host::{Tcp, channel_endpoint, connect_lazy};
use quorate_local::{Cluster, ClusterConfig};
use quorate_testkit::certificates::{Authority, CertificateOptions};
use quorate_tls::{ClientFiles, ClientTls};
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::Channel;

use super::process::{Proxy, channel, free_address, send_http};
use super::{get, pause_current_replica, put, range, receive, watch, with_headers};
use crate::support::{LONG_TIMEOUT, QUORATE_BIN, TestCluster, test_dir};

const REQUEST_ID: &str = "quorate-request-id";

/// Adds root, and a user `limited` that may read and write `open` and only write `secret`.
pub(crate) async fn enable_auth(channel: Channel) {
    let mut auth = AuthClient::new(channel);
    for name in ["root", "limited"].map(str::to_owned) {
        let user = AuthUserAddRequest {
            name: name.clone(),
            password: name.clone(),
            ..Default::default()
        };
        auth.user_add(user).await.unwrap();
        auth.role_add(AuthRoleAddRequest { name: name.clone() })
            .await
            .unwrap();
        let (user, role) = (name.clone(), name);
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role })
            .await
            .unwrap();
    }
    for (key, access) in [("open", Type::Readwrite), ("secret", Type::Write)] {
        let permission = Permission {
            perm_type: access.into(),
            key: key.into(),
            ..Default::default()
        };
        let (name, perm) = ("limited".to_owned(), Some(permission));
        auth.role_grant_permission(AuthRoleGrantPermissionRequest { name, perm })
            .await
            .unwrap();
    }
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
}

pub(crate) async fn login(channel: Channel, user: &str) -> String {
    let (name, password) = (user.to_owned(), user.to_owned());
    let response = AuthClient::new(channel)
        .authenticate(AuthenticateRequest { name, password })
        .await;
    response.unwrap().into_inner().token
}

fn put_prev_kv(key: &str, value: &str) -> PutRequest {
    PutRequest {
        value: value.to_owned().into(),
        prev_kv: true,
        ..put(key)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_apply_a_request_id_once_and_the_proxy_ignores_ids_from_its_clients() {
    let cluster = TestCluster::start(3).await;
    for seed in cluster.seeds() {
        let request = with_headers(put("key"), &[(REQUEST_ID, "abc/1/1")]);
        let response = KvClient::new(channel(&seed)).put(request).await.unwrap();
        assert_eq!(response.into_inner().header.unwrap().revision, 2);
    }
    let mut kv = KvClient::new(channel(&cluster.seeds()[0]));
    kv.put(with_headers(put("other"), &[(REQUEST_ID, "abc/2/2")]))
        .await
        .unwrap();
    for (id, code) in [("abc/1/1", Code::Unavailable), ("abc/3", Code::InvalidArgument)] {
        let error = kv
            .put(with_headers(put("key"), &[(REQUEST_ID, id)]))
            .await
            .unwrap_err();
        assert_eq!(error.code(), code, "{id}");
    }
    let proxy = Proxy::start(&cluster.seeds()).await;
    assert_eq!(get(&proxy.channel(), "key").await.unwrap().version, 1);
    let request = with_headers(put("key"), &[(REQUEST_ID, "abc/2/2")]);
    KvClient::new(proxy.channel()).put(request).await.unwrap();
    assert_eq!(get(&proxy.channel(), "key").await.unwrap().version, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_id_reveals_nothing_that_its_user_may_not_read() {
    let cluster = TestCluster::start(1).await;
    let direct = channel(&cluster.seeds()[0]);
    enable_auth(direct.clone()).await;
    let (root, limited) = (
        login(direct.clone(), "root").await,
        login(direct.clone(), "limited").await,
    );
    let mut kv = KvClient::new(direct);
    let first = with_headers(put_prev_kv("secret", "hidden"), &[("token", &root)]);
    kv.put(first).await.unwrap();
    let by_root = with_headers(
        put_prev_kv("secret", "hidden"),
        &[("token", &root), (REQUEST_ID, "abc/1/1")],
    );
    assert!(kv.put(by_root).await.unwrap().into_inner().prev_kv.is_some());

    // Another user's write with the same request id is a separate write, and does not get root's result.
    let large = put_prev_kv("open", &"x".repeat(100_000));
    let same_id = with_headers(large, &[("token", &limited), (REQUEST_ID, "abc/1/1")]);
    assert_eq!(kv.put(same_id).await.unwrap().into_inner().prev_kv, None);

    // A result with that large value is not cached, so a retry rebuilds it from the key history. A different
    // transaction under the same request id must fail instead.
    let txn = |first: PutRequest| {
        let ops = [Op::RequestPut(first), Op::RequestRange(range("open"))];
        let txn = TxnRequest {
            success: ops.map(|op| RequestOp { request: Some(op) }).into(),
            ..TxnRequest::default()
        };
        with_headers(txn, &[("token", &limited), (REQUEST_ID, "abc/2/2")])
    };
    let response = kv.txn(txn(put("secret"))).await.unwrap().into_inner();
    assert!(kv.txn(txn(put("secret"))).await.unwrap().into_inner() == response);
    assert!(kv.txn(txn(put_prev_kv("open", ""))).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_past_its_ttl_stays_valid_while_its_watch_is_open_even_after_a_replica_switch() {
    const TOKEN_TTL: Duration = Duration::from_secs(3);
    let cluster = TestCluster::start_with(3, |config| config.argument("--auth-token-ttl=3")).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    enable_auth(proxy.channel()).await;
    let mut kv = KvClient::new(proxy.channel());
    let idle_token = login(proxy.channel(), "limited").await;
    kv.put(with_headers(put("open"), &[("token", &idle_token)]))
        .await
        .unwrap();
    let token = login(proxy.channel(), "limited").await;
    let mut events = watch(proxy.channel(), "open", &[("token", &token)]).await;
    sleep(TOKEN_TTL * 2).await;

    pause_current_replica(&cluster, &proxy).await;
    kv.put(with_headers(put("open"), &[("token", &token)]))
        .await
        .unwrap();
    assert_eq!(receive(&mut events).await.events.len(), 1);
    let denied = kv
        .range(with_headers(range("secret"), &[("token", &token)]))
        .await;
    assert_eq!(denied.unwrap_err().code(), Code::PermissionDenied);
    let expired = kv.put(with_headers(put("open"), &[("token", &idle_token)])).await;
    assert_eq!(expired.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watch_of_a_deleted_user_ends() {
    let cluster = TestCluster::start_with(1, |config| config).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    enable_auth(proxy.channel()).await;
    let (root, token) = (
        login(proxy.channel(), "root").await,
        login(proxy.channel(), "limited").await,
    );
    let root = [("token", root.as_str())];
    let mut events = watch(proxy.channel(), "open", &[("token", &token)]).await;
    let mut kept = watch(proxy.channel(), "open", &root).await;

    let deletion = with_headers(
        AuthUserDeleteRequest {
            name: "limited".to_owned(),
        },
        &root,
    );
    AuthClient::new(proxy.channel())
        .user_delete(deletion)
        .await
        .unwrap();
    KvClient::new(proxy.channel())
        .put(with_headers(put("open"), &root))
        .await
        .unwrap();
    assert_eq!(receive(&mut kept).await.events.len(), 1);
    let ended = tokio::time::timeout(LONG_TIMEOUT, events.message())
        .await
        .unwrap();
    assert!(ended.unwrap_err().message().contains("cannot resume a watch"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_client_becomes_the_user_of_the_proxys_certificate() {
    let directory = test_dir();
    let wanted = CertificateOptions {
        name: "root",
        ..CertificateOptions::LOOPBACK
    };
    let paths = Authority::new("ca").write(&directory.path().join("tls"), &wanted);
    let flags = [
        ("cert", &paths.cert),
        ("key", &paths.key),
        ("ca", &paths.ca),
        ("client-ca", &paths.ca),
    ];
    let flags = flags.map(|(name, path)| format!("--tls-{name}={}", path.display()));
    let config = ClusterConfig::new(QUORATE_BIN, directory.path())
        .replicas(1)
        .argument("--auth-client-cert-user=true");
    let cluster = Cluster::start(flags.iter().fold(config, ClusterConfig::argument))
        .await
        .unwrap();
    let proxy = Proxy::spawn(
        free_address(),
        &cluster.seeds(),
        &[&flags[0], &flags[1], &flags[2]],
    );
    let proxy = proxy.ready().await;
    enable_auth(proxy.channel()).await;

    let files = ClientFiles {
        ca: paths.ca,
        identity: Some((paths.cert, paths.key)),
    };
    let network = ClientTls::load(&files).unwrap().network(Arc::new(Tcp));
    let cert_channel = connect_lazy(
        &channel_endpoint(&cluster.seeds()[0], LONG_TIMEOUT).unwrap(),
        network,
    );
    KvClient::new(cert_channel)
        .put(put("secret"))
        .await
        .expect("the certificate is root's");

    let mut kv = KvClient::new(proxy.channel());
    const ANONYMOUS: &str = "etcdserver: user name is empty";
    assert_eq!(kv.put(put("secret")).await.unwrap_err().message(), ANONYMOUS);
    assert_eq!(kv.range(range("secret")).await.unwrap_err().message(), ANONYMOUS);
    let response = send_http(&proxy.address, "POST /v3/kv/range", r#"{"key": "c2VjcmV0"}"#).await;
    assert!(response.contains(ANONYMOUS), "{response}");
    let coordinator_call = v1::root_client::RootClient::new(proxy.channel())
        .list_databases(v1::ListDatabasesRequest::default())
        .await;
    assert_eq!(coordinator_call.unwrap_err().code(), Code::Unimplemented);
    let token = login(proxy.channel(), "limited").await;
    kv.put(with_headers(put("open"), &[("token", &token)]))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_older_than_its_token_takes_the_watches_that_its_user_may_open() {
    let cluster = TestCluster::start_with(1, |config| config.argument("--auth-token-ttl=3")).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    enable_auth(proxy.channel()).await;
    let token = login(proxy.channel(), "limited").await;
    let (requests, mut queued) = tokio::sync::mpsc::unbounded_channel();
    let create = |key: &'static str| {
        let request = WatchCreateRequest {
            key: key.into(),
            ..Default::default()
        };
        let request_union = Some(RequestUnion::CreateRequest(request));
        requests.send(WatchRequest { request_union }).is_ok()
    };
    assert!(create("open"));
    let stream = futures_util::stream::poll_fn(move |context| queued.poll_recv(context));
    let opened = WatchClient::new(proxy.channel())
        .watch(with_headers(stream, &[("token", &token)]))
        .await;
    let mut responses = opened.unwrap().into_inner();
    assert!(!receive(&mut responses).await.canceled);
    sleep(Duration::from_secs(7)).await;

    assert!(create("open"));
    assert_eq!(receive(&mut responses).await.cancel_reason, "");
    assert!(create("secret"));
    assert!(
        receive(&mut responses)
            .await
            .cancel_reason
            .contains("permission denied")
    );
    let root = login(proxy.channel(), "root").await;
    KvClient::new(proxy.channel())
        .put(with_headers(put("open"), &[("token", &root)]))
        .await
        .unwrap();
    for _ in 0..2 {
        assert_eq!(receive(&mut responses).await.events.len(), 1);
    }

    let deletion = with_headers(
        AuthUserDeleteRequest {
            name: "limited".to_owned(),
        },
        &[("token", &root)],
    );
    AuthClient::new(proxy.channel())
        .user_delete(deletion)
        .await
        .unwrap();
    // The deletion may already have ended the stream.
    create("open");
    let response = responses.message().await;
    assert!(
        !matches!(&response, Ok(Some(created)) if !created.canceled),
        "{response:?}"
    );
}
