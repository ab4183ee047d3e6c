//! Tests that a client certificate's common name is used as the user name, on every API.

use std::sync::Arc;

use quorate::{Builder, Tcp};
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, PutRequest};
use quorate_api::v3lockpb::LockRequest;
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_client::{Client, Credentials, TlsFiles};
use quorate_host::Network;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::closed::on_network;
use crate::cluster::{Cluster, LONG_TIMEOUT, database, rpc, with_timeout};
use crate::etcd;
use crate::login::{PASSWORD, assert_denied, enable_auth_at, with_token};
use crate::tls::TestCa;

/// One replica with TLS and the users `root` and `worker`.
struct TlsCluster {
    cluster: Cluster,
    replica_ca: TestCa,
    client_ca: TestCa,
}

impl TlsCluster {
    async fn start(has_client_ca: bool, configure: fn(usize, Builder) -> Builder) -> Self {
        let (replica_ca, client_ca) = (TestCa::new("replicas"), TestCa::new("clients"));
        let ca_files = has_client_ca.then(|| client_ca.issue("any"));
        let cluster = Cluster::launch(1, Some(replica_ca.replica(ca_files.as_ref())), configure).await;
        cluster.wait_until_idle().await;
        let secured = Self {
            cluster,
            replica_ca,
            client_ca,
        };
        assert_eq!(
            secured.put("unknown", Request::new).await,
            None,
            "authentication is still off"
        );
        enable_auth_at(secured.channel("unknown")).await;
        secured
    }

    /// Restarts the replica on a network, with one more address that has no TLS.
    async fn restart_with_plaintext(&mut self, address: &str) {
        self.cluster.stop_replica(0).await;
        let builder = on_network(self.cluster.builder(0), self.address());
        let builder = builder.listen_clients_without_tls([address.to_owned()]);
        let coordinator = builder.start().await.unwrap();
        with_timeout(coordinator.ready()).await.unwrap();
        self.cluster.insert_replica(0, coordinator);
    }

    fn address(&self) -> &str {
        &self.cluster.members[0].client_address
    }

    fn files(&self, name: &str) -> TlsFiles {
        self.replica_ca.client(Some(&self.client_ca.issue(name)))
    }

    fn network(&self, name: &str) -> Arc<dyn Network> {
        quorate_tls::ClientTls::load(&self.files(name))
            .unwrap()
            .network(Arc::new(Tcp))
    }

    fn channel(&self, name: &str) -> Channel {
        let endpoint = quorate_host::channel_endpoint(self.address(), LONG_TIMEOUT).unwrap();
        quorate_host::connect_lazy(&endpoint, self.network(name))
    }

    fn client(&self, name: &str) -> quorate_client::Builder {
        Client::builder([self.address().to_owned()])
            .tls(self.files(name))
            .deadline(LONG_TIMEOUT)
    }

    /// The error code of a put with a certificate whose common name is `name`; `None` on success.
    async fn put(&self, name: &str, request: impl FnOnce(PutRequest) -> Request<PutRequest>) -> Option<Code> {
        let put = request(etcd::put("k", ""));
        let result = with_timeout(KvClient::new(self.channel(name)).put(put)).await;
        result.err().map(|status| status.code())
    }

    async fn http_range_status(&self, name: &str) -> String {
        let mut stream = self.network(name).dial(self.address()).await.unwrap();
        let request = "POST /v3/kv/range HTTP/1.1\r\nhost: a\r\ncontent-length: 14\r\n\r\n{\"key\":\"aw==\"}";
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut start = [0; "HTTP/1.1 200".len()];
        with_timeout(stream.read_exact(&mut start)).await.unwrap();
        String::from_utf8_lossy(&start[9..]).into_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_common_name_is_the_user_on_every_api() {
    let secured = TlsCluster::start(true, |_, builder| {
        builder.client_cert_user(true).require_permissions(false)
    })
    .await;
    assert_eq!(secured.put("root", Request::new).await, None);
    assert_eq!(secured.http_range_status("root").await, "200");
    for name in ["worker", "unknown"] {
        assert_eq!(
            secured.put(name, Request::new).await,
            Some(Code::PermissionDenied),
            "{name}"
        );
        assert_eq!(secured.http_range_status(name).await, "403", "{name}");
    }
    let with_bad_token = secured.put("root", |put| with_token("bad", put)).await;
    assert_eq!(
        with_bad_token,
        Some(Code::Unauthenticated),
        "a token takes precedence"
    );

    let grant = LeaseGrantRequest { id: 7, ttl: 600 };
    rpc(LeaseClient::new(secured.channel("root")).lease_grant(grant)).await;
    let lock = LockRequest {
        name: "l".into(),
        lease: 7,
    };
    rpc(LockClient::new(secured.channel("root")).lock(lock)).await;

    let [root, worker, unknown] =
        ["root", "worker", "unknown"].map(|name| secured.client(name).connect().unwrap());
    root.cluster().pending_members().await.unwrap();
    assert_denied(worker.cluster().pending_members().await, "needs a login");
    worker.root().create_database(database("books")).await.unwrap();
    assert_denied(
        unknown.root().create_database(database("films")).await,
        "needs a login",
    );
    let with_password = secured
        .client("worker")
        .credentials(Credentials::new("root", PASSWORD));
    with_password
        .connect()
        .unwrap()
        .cluster()
        .pending_members()
        .await
        .unwrap();
    secured.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_certificate_needs_permissions_too() {
    let secured = TlsCluster::start(true, |_, builder| {
        builder.client_cert_user(true).require_permissions(true)
    })
    .await;
    let [root, worker] = ["root", "worker"].map(|name| secured.client(name).connect().unwrap());
    root.pool("p").put("k", "", 1).await.unwrap();
    assert_denied(worker.pool("p").delete("k").await, "readwrite /quorate/pools/p");
    assert_eq!(worker.pools().await.unwrap(), []);
    let with_password = secured
        .client("worker")
        .credentials(Credentials::new("root", PASSWORD));
    with_password
        .connect()
        .unwrap()
        .pool("p")
        .delete("k")
        .await
        .unwrap();
    secured.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_auth_needs_client_cert_user_and_a_client_ca() {
    let by_default = TlsCluster::start(true, |_, builder| builder).await;
    let unverified = TlsCluster::start(false, |_, builder| builder.client_cert_user(true)).await;
    for secured in [by_default, unverified] {
        assert_eq!(
            secured.put("root", Request::new).await,
            Some(Code::InvalidArgument)
        );
        let client = secured.client("root").connect().unwrap();
        assert_denied(client.cluster().pending_members().await, "needs a login");
        secured.cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_certificate_is_a_login_at_a_closed_replica() {
    let mut secured = TlsCluster::start(true, |_, builder| builder.client_cert_user(true)).await;
    secured.restart_with_plaintext("0.0.0.0:0").await;
    let [root, unknown] = ["root", "unknown"].map(|name| secured.client(name).connect().unwrap());
    root.root().create_database(database("books")).await.unwrap();
    assert_denied(
        unknown.root().create_database(database("films")).await,
        "needs a login",
    );
    secured.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_on_loopback_does_not_close_a_port_that_needs_certificates() {
    let (replica_ca, client_ca) = (TestCa::new("replicas"), TestCa::new("clients"));
    let ca_files = client_ca.issue("any");
    let cluster = Cluster::start_with_tls(1, Some(replica_ca.replica(Some(&ca_files)))).await;
    let mut secured = TlsCluster {
        cluster,
        replica_ca,
        client_ca,
    };
    secured.restart_with_plaintext("127.0.0.1:0").await;
    assert_eq!(secured.put("unknown", Request::new).await, None);

    secured.cluster.stop_replica(0).await;
    let builder = on_network(secured.cluster.builder(0), secured.address());
    let started = builder
        .listen_clients_without_tls(["0.0.0.0:0".to_owned()])
        .start()
        .await;
    let why = started.map(drop).unwrap_err().to_string();
    assert!(why.contains("no client could log in"), "{why}");
}
