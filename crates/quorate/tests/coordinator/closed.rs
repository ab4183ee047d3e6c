//! Tests a closed replica and its built-in logins, beyond admitting a method, which `access` tests.

use std::future::pending;
use std::time::Duration;

use quorate::Builder;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    AuthDisableRequest, AuthUserAddRequest, AuthenticateRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use quorate_api::v1;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::root_client::RootClient;
use quorate_client::{Client, Worker};
use quorate_tls::Secrets;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, database, receive, rpc, trailer, with_timeout};
use crate::etcd;
use crate::gateway::{post, post_raw};
use crate::http::get;
use crate::login::{Admin, PASSWORD, assert_denied, client_as, enable_auth_at, log_in, with_token};

pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
const NEW_SECRET: &str = "fedcba9876543210fedcba9876543210";
pub(crate) const WORKER: &str = "quorate-worker";
pub(crate) const OPERATOR: &str = "quorate-operator";
pub(crate) const VIEWER: &str = "quorate-viewer";

pub(crate) fn secret_file(secrets: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, secrets).unwrap();
    file
}

/// The replica also listens for clients on all interfaces, at a port that nothing uses.
pub(crate) fn on_network(builder: Builder, client_address: &str) -> Builder {
    builder.listen_clients([client_address.to_owned(), "0.0.0.0:0".to_owned()])
}

pub(crate) fn password(secret: &str, name: &str) -> String {
    Secrets::parse(secret, "").unwrap().first().password(name)
}

async fn authenticate(channel: Channel, name: &str, password: String) -> Result<String, Status> {
    let name = name.to_owned();
    let response =
        with_timeout(AuthClient::new(channel).authenticate(AuthenticateRequest { name, password })).await;
    Ok(response?.into_inner().token)
}

pub(crate) async fn built_in_token(channel: Channel, name: &str) -> String {
    authenticate(channel, name, password(SECRET, name)).await.unwrap()
}

pub(crate) fn built_in_client(cluster: &Cluster, name: &str) -> Client {
    client_as(cluster, name, &password(SECRET, name))
}

async fn start_replica(
    cluster: &mut Cluster,
    number: usize,
    secrets: &str,
    configure: impl Fn(Builder) -> Builder,
) {
    let file = secret_file(secrets);
    let builder = on_network(cluster.builder(number), &cluster.members[number].client_address);
    let coordinator = configure(builder.secret_file(file.path())).start().await.unwrap();
    cluster.insert_replica(number, coordinator);
}

pub(crate) async fn start(size: usize, configure: impl Fn(Builder) -> Builder) -> Cluster {
    let mut cluster = Cluster::unstarted(size).await;
    for number in 0..size {
        start_replica(&mut cluster, number, SECRET, &configure).await;
    }
    cluster.wait_until_idle().await;
    cluster
}

async fn put(cluster: &Cluster, token: &str) -> Result<(), Code> {
    let mut kv = KvClient::new(cluster.channel(0));
    let response = with_timeout(kv.put(with_token(token, etcd::put("k", "v")))).await;
    response.map(drop).map_err(|status| status.code())
}

async fn renew(cluster: &Cluster, token: &str) -> String {
    let mut client = tonic::client::Grpc::new(cluster.channel(0));
    client.ready().await.unwrap();
    let (path, codec) = (
        "/quorate.proxy.v1.Proxy/RenewToken",
        quorate_api::BytesCodec::<bytes::Bytes>(Ok),
    );
    let call = client.server_streaming(
        with_token(token, bytes::Bytes::new()),
        path.parse().unwrap(),
        codec,
    );
    let response = with_timeout(call).await.unwrap();
    response
        .metadata()
        .get("quorate-token")
        .unwrap()
        .to_str()
        .unwrap()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_log_in_by_themselves_and_the_pages_show_no_names() {
    let cluster = start(1, |builder| builder).await;
    let (operator, worker) = (
        built_in_client(&cluster, OPERATOR),
        built_in_client(&cluster, WORKER),
    );
    operator.pool("hidden-pool").put("k", "", 1).await.unwrap();
    let builder = Worker::pool(&worker, "hidden-pool", "hidden-worker").ttl(LONG_TIMEOUT);
    let started = builder.start(|item| async move {
        item.ready();
        pending().await
    });
    let _worker = started.await.unwrap();
    let _candidate = worker
        .roles()
        .campaign("hidden-role", "hidden-host")
        .start()
        .await
        .unwrap();
    worker
        .pool("hidden-pool")
        .routes()
        .await
        .unwrap()
        .owner("k")
        .await
        .unwrap();

    let anonymous = cluster.client().with_deadline(LONG_TIMEOUT);
    assert_denied(
        anonymous.pool("hidden-pool").routes().await,
        "set QUORATE_USER to the NAME:PASSWORD that `quorate secret login worker` prints",
    );
    assert_denied(
        worker.pool("hidden-pool").delete("k").await,
        "`quorate secret login operator`",
    );
    for (name, password) in [
        (OPERATOR, password(SECRET, WORKER)),
        ("root", PASSWORD.to_owned()),
    ] {
        assert_denied(
            client_as(&cluster, name, &password).pools().await,
            "wrong user name or password",
        );
    }
    for page in ["/console.json", "/metrics", "/status.json"] {
        let page = get(cluster.http_address(0), page).await;
        assert!(
            page.code == 200 && !page.body.contains("hidden-"),
            "{}",
            page.body
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn built_in_tokens_outlast_auth_enable_and_stored_users_end_with_auth_disable() {
    let cluster = start(1, |builder| builder).await;
    let token = built_in_token(cluster.channel(0), OPERATOR).await;
    let admin = Admin(cluster.channel(0), Some(token.clone()));
    enable_auth_at(admin.clone()).await;
    let root = log_in(&cluster, 0, "root").await;
    assert_eq!(
        (put(&cluster, &token).await, put(&cluster, &root).await),
        (Ok(()), Ok(()))
    );

    let mut auth = AuthClient::new(admin.service());
    let add = AuthUserAddRequest {
        name: WORKER.to_owned(),
        ..Default::default()
    };
    let rejection = with_timeout(auth.user_add(add)).await.unwrap_err();
    assert!(rejection.message().contains("built-in login"), "{rejection}");

    rpc(auth.auth_disable(AuthDisableRequest {})).await;
    assert_eq!(put(&cluster, &token).await, Ok(()));
    assert_eq!(put(&cluster, &root).await, Err(Code::Unauthenticated));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_secret_from_the_file_revokes_its_password_tokens_and_streams() {
    let (mut cluster, file) = (Cluster::unstarted(1).await, secret_file(SECRET));
    let coordinator = cluster.builder(0).secret_file(file.path()).start().await;
    cluster.insert_replica(0, coordinator.unwrap());
    cluster.wait_until_idle().await;
    assert_eq!(put(&cluster, "").await, Err(Code::Unauthenticated));
    let old = built_in_token(cluster.channel(0), OPERATOR).await;
    let mut old_watch = WatchStream::open(&cluster, &old).await;

    std::fs::write(&file, format!("{NEW_SECRET} {SECRET}")).unwrap();
    let log_in = async || {
        authenticate(cluster.channel(0), OPERATOR, password(NEW_SECRET, OPERATOR))
            .await
            .ok()
    };
    let new = WAIT.until("the new secret is accepted", log_in).await;
    let (renewed, mut new_watch) = (
        renew(&cluster, &old).await,
        WatchStream::open(&cluster, &new).await,
    );
    let status = async || {
        let mut client = ClusterClient::new(cluster.channel(0));
        rpc(client.status(with_token(&new, v1::StatusRequest::default()))).await
    };

    std::fs::write(&file, &NEW_SECRET[..9]).unwrap();
    let is_reported = async || {
        status()
            .await
            .warnings
            .join("")
            .contains("the previous secrets stay in use")
    };
    WAIT.until("the damaged file is reported", is_reported).await;
    assert_eq!(status().await.secrets.len(), 2);
    for token in [&old, &renewed, &new] {
        assert_eq!(put(&cluster, token).await, Ok(()));
    }
    assert_eq!(old_watch.add().await, "");

    std::fs::write(&file, NEW_SECRET).unwrap();
    let ended = with_timeout(old_watch.responses.message()).await;
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
    assert_eq!(new_watch.add().await, "");
    assert_eq!(put(&cluster, &new).await, Ok(()));
    for token in [&old, &renewed] {
        assert_eq!(put(&cluster, token).await, Err(Code::Unauthenticated));
    }
    let login = authenticate(cluster.channel(0), OPERATOR, password(SECRET, OPERATOR)).await;
    assert_eq!(login.unwrap_err().code(), Code::InvalidArgument);
    WAIT.until("the warning has ended", async || !is_reported().await)
        .await;
    cluster.stop().await;
}

/// A stream of etcd's watches of a key that never changes.
struct WatchStream {
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl WatchStream {
    async fn open(cluster: &Cluster, token: &str) -> Self {
        let (requests, mut sent) = mpsc::unbounded_channel();
        let sent = futures_util::stream::poll_fn(move |context| sent.poll_recv(context));
        let responses = rpc(WatchClient::new(cluster.channel(0)).watch(with_token(token, sent))).await;
        let mut stream = Self { requests, responses };
        assert_eq!(stream.add().await, "");
        stream
    }

    /// Returns why the new watch is refused.
    async fn add(&mut self) -> String {
        let create = WatchCreateRequest {
            key: "idle".into(),
            ..Default::default()
        };
        let request_union = Some(RequestUnion::CreateRequest(create));
        self.requests.send(WatchRequest { request_union }).unwrap();
        receive(&mut self.responses).await.cancel_reason
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_built_in_token_does_not_expire_and_an_expired_one_still_adds_watches_to_its_stream() {
    const TTL: Duration = Duration::from_secs(3);
    let cluster = start(1, |builder| builder.auth_token_ttl(TTL)).await;
    let built_in = built_in_token(cluster.channel(0), OPERATOR).await;
    enable_auth_at(Admin(cluster.channel(0), Some(built_in.clone()))).await;
    let stored = log_in(&cluster, 0, "root").await;
    let mut watches = WatchStream::open(&cluster, &stored).await;
    WAIT.until("the stored user's token has expired", async || {
        // Each use extends the token's lifetime.
        tokio::time::sleep(TTL + TTL / 4).await;
        put(&cluster, &stored).await == Err(Code::Unauthenticated)
    })
    .await;
    assert_eq!(put(&cluster, &built_in).await, Ok(()));
    assert_eq!(watches.add().await, "");
    assert_eq!(put(&cluster, &stored).await, Err(Code::Unauthenticated));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_replica_forwards_no_stranger_to_an_open_one_and_logs_in_without_a_leader() {
    let mut cluster = Cluster::unstarted(3).await;
    for number in 0..3 {
        start_replica(&mut cluster, number, SECRET, |builder| {
            builder.open_client_port(number != 0)
        })
        .await;
    }
    cluster.wait_until_idle().await;
    let create = async |at: usize, name: &str, token: Option<&str>| {
        let request = database(name);
        let mut request = match token {
            Some(token) => with_token(token, request),
            None => Request::new(request),
        };
        request
            .metadata_mut()
            .insert("quorate-forward", cluster.node_id(1).into());
        match with_timeout(RootClient::new(cluster.channel(at)).create_database(request)).await {
            Err(status) if trailer(&status, "quorate-leader-id").is_none() => Err(status.code()),
            // The open replica has admitted the call, whether it leads or not.
            _ => Ok(()),
        }
    };
    // An open replica issues these tokens too.
    let (worker, operator) = (
        built_in_token(cluster.channel(2), WORKER).await,
        built_in_token(cluster.channel(2), OPERATOR).await,
    );
    assert_eq!(create(0, "a", None).await, Err(Code::Unauthenticated));
    assert_eq!(create(0, "b", Some(&worker)).await, Err(Code::PermissionDenied));
    assert_eq!(create(0, "c", Some(&operator)).await, Ok(()));
    assert_eq!(create(2, "d", None).await, Ok(()));

    let node = quorate_types::NodeId(cluster.node_id(0));
    cluster.stop_replica(1).await;
    cluster.stop_replica(2).await;
    let client = built_in_client(&cluster, OPERATOR);
    client.cluster().status(node).await.unwrap();
    // This replica may be the one with the wrong secret, so the client must be free to try another.
    let login = authenticate(cluster.channel(0), OPERATOR, password(NEW_SECRET, OPERATOR)).await;
    let error = login.unwrap_err();
    assert!(
        error.code() == Code::Unavailable && error.message().contains("another secret"),
        "{error}"
    );
    let client = built_in_client(&cluster, WORKER);
    client
        .stale_root()
        .list_databases(v1::ListDatabasesRequest::default())
        .await
        .unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_json_gateway_names_the_remedy_beside_the_text_of_etcd() {
    let cluster = start(1, |builder| builder).await;
    let address = &cluster.members[0].client_address;
    let header_of = async |name: &str| {
        let login = json!({ "name": name, "password": password(SECRET, name) });
        let response = post(address, "auth/authenticate", login).await;
        format!("Authorization: {}\r\n", response["token"].as_str().unwrap())
    };
    let (worker, operator) = (header_of(WORKER).await, header_of(OPERATOR).await);
    let body = json!({ "key": "aw==", "name": OPERATOR, "password": "wrong" }).to_string();
    for (path, header, error, remedy) in [
        ("kv/range", "", "user name is empty", "/v3/auth/authenticate"),
        (
            "kv/range",
            worker.as_str(),
            "permission denied",
            "`quorate secret login operator`",
        ),
        (
            "kv/range",
            "Authorization: x\r\n",
            "invalid auth token",
            "log in again",
        ),
        (
            "auth/authenticate",
            "",
            "authentication failed, invalid user ID or password",
            "`quorate secret password`",
        ),
    ] {
        let (_, denial) = post_raw(address, path, header, &body).await;
        assert_eq!(denial["error"], format!("etcdserver: {error}"));
        assert!(denial["remedy"].as_str().unwrap().contains(remedy), "{denial}");
    }
    assert_eq!(post_raw(address, "kv/range", &operator, &body).await.0, 200);
    cluster.stop().await;
}
