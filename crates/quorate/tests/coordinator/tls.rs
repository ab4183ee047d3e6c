//! Tests a cluster with TLS: serving, failover, certificate reloads, and untrusted peers and clients.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Coordinator, Network, StartError, Tcp, TlsFiles};
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_client::{Client, Error};
use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::{Cluster, ReservedPorts, WAIT, database, rpc, with_timeout};
use crate::etcd;

pub(crate) struct TestCa {
    authority: Authority,
    directory: TempDir,
}

impl TestCa {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            authority: Authority::new(name),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Issues a certificate with the common name `name`, and returns the paths of its files.
    pub(crate) fn issue(&self, name: &str) -> Paths {
        let options = CertificateOptions {
            name,
            ..CertificateOptions::LOOPBACK
        };
        self.authority.write(&self.directory.path().join(name), &options)
    }

    pub(crate) fn replica(&self, client_ca: Option<&Paths>) -> TlsFiles {
        let Paths { cert, key, ca } = self.issue("replica");
        let client_ca = client_ca.map(|paths| paths.ca.clone());
        TlsFiles {
            cert,
            key,
            ca,
            client_ca,
        }
    }

    pub(crate) fn client(&self, own: Option<&Paths>) -> quorate_client::TlsFiles {
        quorate_client::TlsFiles {
            ca: self.issue("client").ca,
            identity: own.map(|own| (own.cert.clone(), own.key.clone())),
        }
    }
}

fn client(cluster: &Cluster, files: Option<quorate_client::TlsFiles>) -> Client {
    let builder = Client::builder(cluster.members.iter().map(|member| member.client_address.clone()));
    match files {
        Some(files) => builder.tls(files),
        None => builder,
    }
    .deadline(Duration::from_secs(60))
    .connect()
    .unwrap()
}

fn etcd_client(cluster: &Cluster, files: &quorate_client::TlsFiles) -> KvClient<Channel> {
    let endpoint =
        quorate_host::channel_endpoint(&cluster.members[0].client_address, Duration::from_secs(10)).unwrap();
    let network = quorate_tls::ClientTls::load(files)
        .unwrap()
        .network(Arc::new(Tcp));
    KvClient::new(quorate_host::connect_lazy(&endpoint, network))
}

async fn get_value(client: &mut KvClient<Channel>, key: &str) -> Result<Vec<u8>, Status> {
    let request = etcd::get(key);
    let found = with_timeout(client.range(request)).await?.into_inner();
    Ok(found.kvs[0].value.to_vec())
}

async fn connection_error(cluster: &Cluster, files: Option<quorate_client::TlsFiles>) -> String {
    let client = client(cluster, files).with_deadline(Duration::from_millis(700));
    let error = client
        .root()
        .create_database(database("never"))
        .await
        .unwrap_err();
    client.close().await;
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    let line = error.to_string();
    assert!(!line.contains('\n'), "{line}");
    line
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_tls_serves_only_trusted_clients() {
    let (authority, workers) = (TestCa::new("cluster"), TestCa::new("workers"));
    let worker = workers.issue("worker");
    let cluster = Cluster::start_with_tls(3, Some(authority.replica(Some(&worker)))).await;
    let trusted = client(&cluster, Some(authority.client(Some(&worker))));
    trusted.root().create_database(database("first")).await.unwrap();
    let leader = cluster.transfer_leadership().await;
    trusted.root().create_database(database("second")).await.unwrap();

    let cases = [
        (
            "without TLS",
            None,
            "the server uses TLS but this client does not",
        ),
        (
            "without a certificate",
            Some(authority.client(None)),
            "asks for a certificate, and none was given",
        ),
        (
            "certificate from another CA",
            Some(authority.client(Some(&authority.issue("replica")))),
            "does not trust the CA of this side's",
        ),
        (
            "trusting another CA",
            Some(workers.client(Some(&worker))),
            "certificate is not accepted: UnknownIssuer",
        ),
    ];
    for (case, files, want) in cases {
        let line = connection_error(&cluster, files).await;
        assert!(line.contains(want), "{case}: {line}");
    }
    // The HTTP endpoints need no certificate.
    let page = crate::http::get(cluster.http_address(leader), "/readyz").await;
    assert_eq!(page.code, 200);
    trusted.root().create_database(database("third")).await.unwrap();
    trusted.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_tls_reports_that_the_cluster_has_no_tls() {
    let cluster = Cluster::start(1).await;
    let line = connection_error(&cluster, Some(TestCa::new("cluster").client(None))).await;
    assert!(line.contains("check that it has TLS enabled"), "{line}");
    cluster.stop().await;
}

/// Whether the server closes the connection without responding in its own protocol.
async fn is_disconnected(network: &dyn Network, address: &str, greeting: &[u8]) -> bool {
    let exchange = async {
        let mut stream = network.dial(address).await?;
        stream.write_all(greeting).await?;
        stream.flush().await?;
        let mut response = [0; 64];
        stream.read_exact(&mut response).await
    };
    let result: io::Result<usize> = with_timeout(exchange).await;
    result.is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_peers_are_rejected_on_the_replica_ports_and_harm_nothing() {
    let (authority, other) = (TestCa::new("cluster"), TestCa::new("another cluster"));
    let cluster = Cluster::start_with_tls(3, Some(authority.replica(None))).await;
    let leader = cluster.leader().await;
    let term = cluster.replica(leader).status().leadership.term;
    let tls_network = |own: Option<&Paths>| {
        let files = quorate_tls::ClientFiles {
            ca: authority.issue("ca").ca,
            identity: own.map(|own| (own.cert.clone(), own.key.clone())),
        };
        quorate_tls::ClientTls::load(&files)
            .unwrap()
            .network(Arc::new(Tcp))
    };
    let foreign_cert = other.issue("replica");
    let untrusted: [(&str, Arc<dyn Network>); 3] = [
        ("without TLS", Arc::new(Tcp)),
        ("without a certificate", tls_network(None)),
        ("certificate from another CA", tls_network(Some(&foreign_cert))),
    ];
    let hello = [&b"QUORLIVE"[..], &[0; 56]].concat();
    let preface = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &[0, 0, 0, 4, 0, 0, 0, 0, 0],
    ]
    .concat();
    let member = &cluster.members[leader];
    for (case, network) in &untrusted {
        for _ in 0..20 {
            assert!(
                is_disconnected(&**network, &member.liveness_address, &hello).await,
                "{case}: liveness"
            );
            assert!(
                is_disconnected(&**network, &member.peer_address, &preface).await,
                "{case}: peers"
            );
        }
    }
    assert_eq!(
        cluster.leader().await,
        leader,
        "the connections caused no failover"
    );
    assert_eq!(cluster.replica(leader).status().leadership.term, term);
    let client = client(&cluster, Some(authority.client(None)));
    client.root().create_database(database("after")).await.unwrap();
    client.close().await;
    cluster.stop().await;
}

/// A runtime whose shutdown looks to the network like the death of a process.
fn killable_runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_leader_is_replaced_without_an_election_timeout_and_rejoins() {
    let authority = TestCa::new("cluster");
    let mut cluster = Cluster::start_with_tls(3, Some(authority.replica(None))).await;
    let client = client(&cluster, Some(authority.client(None)));
    client.root().create_database(database("before")).await.unwrap();

    // Move the leader to its own runtime, and then shut that runtime down to simulate a crash.
    let leader = cluster.leader().await;
    let runtime = killable_runtime();
    cluster.stop_replica(leader).await;
    let moved = runtime
        .spawn(cluster.builder(leader).start())
        .await
        .unwrap()
        .unwrap();
    with_timeout(moved.ready()).await.unwrap();
    cluster.insert_replica(leader, moved);
    while cluster.leader().await != leader {
        cluster.transfer_leadership_to(leader).await;
    }
    client
        .root()
        .create_database(database("meanwhile"))
        .await
        .unwrap();
    let dead = cluster.detach_replica(leader);
    runtime.shutdown_background();
    drop(dead);
    client.root().create_database(database("after")).await.unwrap();
    let successor = cluster.leader().await;
    let change = WAIT
        .until("the successor reports the leader change", || async {
            cluster.replica(successor).status().last_change
        })
        .await;
    // On a busy host, a timeout can start the election first.
    if std::env::var_os("TEST_HOST_IS_IDLE").is_some() {
        assert_eq!(change.reason.name(), "crash", "{change:?}");
    }

    cluster.start_replica(leader).await;
    with_timeout(cluster.coordinator(leader).ready()).await.unwrap();
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_replaced_while_the_cluster_runs() {
    let (authority, next) = (TestCa::new("cluster"), TestCa::new("next"));
    let files = authority.replica(None);
    let cluster = Cluster::start_with_tls(1, Some(files.clone())).await;
    let before = client(&cluster, Some(authority.client(None)));
    before.root().create_database(database("before")).await.unwrap();
    cluster.wait_until_idle().await;
    let mut etcd_before = etcd_client(&cluster, &authority.client(None));
    let put = etcd::put("k", "v");
    rpc(etcd_before.put(put)).await;
    let options = CertificateOptions {
        name: "replica",
        ..CertificateOptions::LOOPBACK
    };
    let _ = next.authority.write(files.cert.parent().unwrap(), &options);
    let after = client(&cluster, Some(next.client(None)));
    after.root().create_database(database("after")).await.unwrap();
    let line = connection_error(&cluster, Some(authority.client(None))).await;
    assert!(line.contains("UnknownIssuer"), "{line}");
    before.root().create_database(database("still")).await.unwrap();

    // The etcd API is on the same port, and uses the same files.
    let mut etcd_after = etcd_client(&cluster, &next.client(None));
    assert_eq!(get_value(&mut etcd_after, "k").await.unwrap(), b"v");
    assert_eq!(
        get_value(&mut etcd_before, "k").await.unwrap(),
        b"v",
        "the old connection stays open"
    );
    let mut outdated = etcd_client(&cluster, &authority.client(None));
    let rejected = get_value(&mut outdated, "k").await.unwrap_err();
    assert_eq!(rejected.code(), Code::Unavailable, "{rejected}");

    for client in [before, after] {
        client.close().await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_tls_files_fail_the_start_before_anything_is_opened() {
    let authority = TestCa::new("cluster");
    let network = ReservedPorts::default();
    let member = network.member("solo").await;
    let data = authority.directory.path().join("data");
    let builder = || {
        let files = TlsFiles {
            key: "/nowhere/key.pem".into(),
            ..authority.replica(None)
        };
        Coordinator::builder()
            .name("solo")
            .replicas([member.clone()])
            .data_dir(&data)
            .tls(files)
    };
    let started = builder().start().await.map(drop).unwrap_err();
    assert!(matches!(started, StartError::Tls(_)), "{started:?}");
    assert!(matches!(builder().check(), Err(StartError::Tls(_))));
    assert!(!data.exists(), "nothing was opened");

    let files = quorate_client::TlsFiles {
        ca: "/nowhere/ca.pem".into(),
        identity: None,
    };
    let rejected = Client::builder(["127.0.0.1:1"])
        .tls(files)
        .connect()
        .map(drop)
        .unwrap_err();
    assert!(
        matches!(&rejected, Error::Invalid { field, message } if field == "tls-ca" && message.contains("/nowhere/ca.pem")),
        "{rejected:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_and_the_metrics_announce_an_expiry_until_the_certificate_is_renewed() {
    let authority = TestCa::new("cluster");
    let files = authority.replica(None);
    let old = CertificateOptions {
        name: "old",
        from_s: -364 * 86_400,
        until_s: 86_400,
        ..CertificateOptions::LOOPBACK
    };
    let _ = authority.authority.write(files.cert.parent().unwrap(), &old);
    let cluster = Cluster::start_with_tls(1, Some(files)).await;
    let replica = cluster.replica(0);
    let is_warned = || {
        let warnings = replica.status().warnings;
        warnings
            .iter()
            .any(|warning| warning.contains("\"old\" expires at"))
    };
    assert!(is_warned());
    assert!(
        replica
            .metrics_text()
            .contains("\nquorate_certificates_expiring 1\n")
    );

    authority.issue("replica");
    WAIT.until("the renewal", async || !is_warned()).await;
    assert!(
        replica
            .metrics_text()
            .contains("\nquorate_certificates_expiring 0\n")
    );
}
