//! Tests of handshakes over real sockets: which peers are accepted, and which errors both sides see.
#![allow(clippy::unwrap_used, missing_docs)]

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use quorate_host::{Listener, Network, Stream, Tcp};
use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};
use quorate_tls::{
    CertificateRules, ClientFiles, ClientPortSettings, ClientPortTls, ClientTls, ReplicaFiles, ReplicaTls,
    SecretMismatch, SecretTls, Secrets, TlsError,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

struct TestCa {
    authority: Authority,
    directory: TempDir,
}

impl TestCa {
    fn new(name: &str) -> Self {
        Self {
            authority: Authority::new(name),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn paths(&self, options: &CertificateOptions<'_>) -> Paths {
        self.authority
            .write(&self.directory.path().join(options.name), options)
    }

    fn replica(&self, client_ca: Option<&Path>) -> ReplicaTls {
        let paths = self.paths(&CertificateOptions::LOOPBACK);
        let files = ReplicaFiles {
            cert: paths.cert,
            key: paths.key,
            ca: paths.ca,
            client_ca: client_ca.map(Path::to_owned),
        };
        ReplicaTls::load(&files, ["127.0.0.1:1"]).unwrap()
    }

    fn network(&self) -> Arc<dyn Network> {
        self.replica(None).peer_network(Arc::new(Tcp))
    }

    fn client(&self, has_certificate: bool) -> Arc<dyn Network> {
        let paths = self.paths(&CertificateOptions {
            name: "a client",
            ..CertificateOptions::LOOPBACK
        });
        client(&paths.ca, has_certificate.then_some(&paths))
    }
}

fn client(ca: &Path, own: Option<&Paths>) -> Arc<dyn Network> {
    let files = ClientFiles {
        ca: ca.to_owned(),
        identity: own.map(|own| (own.cert.clone(), own.key.clone())),
    };
    ClientTls::load(&files).unwrap().network(Arc::new(Tcp))
}

/// Starts an echo server. Returns its address, and a receiver for the errors of failed connections.
fn echo(mut listener: Listener) -> (String, tokio::sync::mpsc::UnboundedReceiver<io::Error>) {
    let address = listener.local_address().unwrap();
    let (failed, failures) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok(mut stream) = listener.accept().await {
            let failed = failed.clone();
            tokio::spawn(async move {
                let mut bytes = [0; 64];
                loop {
                    match stream.read(&mut bytes).await {
                        Ok(0) => break,
                        Ok(read) => {
                            stream.write_all(&bytes[..read]).await.unwrap();
                            stream.flush().await.unwrap();
                        }
                        // A close without `close_notify` is not a failure.
                        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                        Err(error) => {
                            let _ = failed.send(error);
                            break;
                        }
                    }
                }
            });
        }
    });
    (address, failures)
}

async fn listen(network: &dyn Network) -> Listener {
    network.listen("127.0.0.1:0").await.unwrap()
}

/// Dials the echo server and checks one round trip.
async fn ping(network: &dyn Network, address: &str) -> io::Result<()> {
    let exchange = async {
        let mut stream = network.dial(address).await?;
        stream.write_all(b"ping").await?;
        stream.flush().await?;
        let mut received = [0; 4];
        stream.read_exact(&mut received).await?;
        assert_eq!(&received, b"ping");
        Ok(())
    };
    timeout(TEST_TIMEOUT, exchange)
        .await
        .expect("the round trip finishes in time")
}

async fn rejection_message(network: &dyn Network, address: &str) -> String {
    let error = ping(network, address).await.expect_err("refused");
    assert_ne!(
        error.kind(),
        io::ErrorKind::ConnectionRefused,
        "a refused connection would be evidence that the peer died: {error}"
    );
    error.to_string()
}

#[tokio::test]
async fn only_replicas_of_the_same_ca_can_connect() {
    let (cluster, other) = (TestCa::new("cluster"), TestCa::new("another cluster"));
    let network = cluster.network();
    let (address, mut failures) = echo(listen(&*network).await);
    let mut server_error = async || {
        timeout(TEST_TIMEOUT, failures.recv())
            .await
            .unwrap()
            .unwrap()
            .to_string()
    };
    ping(&*network, &address).await.unwrap();

    let line = rejection_message(&*cluster.client(false), &address).await;
    assert_eq!(line, "the other side asks for a certificate, and none was given");
    assert!(
        server_error().await.contains("no certificates"),
        "the server also reports the missing certificate"
    );

    // A client that has a certificate from another CA, but trusts this one.
    let theirs = other.paths(&CertificateOptions::LOOPBACK);
    let ca = cluster.paths(&CertificateOptions::LOOPBACK).ca;
    let line = rejection_message(&*client(&ca, Some(&theirs)), &address).await;
    assert_eq!(
        line,
        "the other side does not trust the CA of this side's certificate"
    );
    assert!(server_error().await.contains("UnknownIssuer"));

    let line = rejection_message(&*other.network(), &address).await;
    assert!(
        line.starts_with("the other side's certificate is not accepted: UnknownIssuer"),
        "{line}"
    );
    assert!(server_error().await.contains("UnknownCA"));

    ping(&*network, &address).await.unwrap();
}

#[tokio::test]
async fn certificate_must_match_the_dialled_name() {
    let cluster = TestCa::new("cluster");
    let elsewhere = cluster.paths(&CertificateOptions {
        name: "b",
        hosts: &["replica-b.test"],
        ..CertificateOptions::LOOPBACK
    });
    let files = ReplicaFiles {
        cert: elsewhere.cert,
        key: elsewhere.key,
        ca: elsewhere.ca,
        client_ca: None,
    };
    let tls = ReplicaTls::load(&files, ["replica-b.test:1"]).unwrap();
    let (address, _failures) = echo(listen(&*tls.peer_network(Arc::new(Tcp))).await);
    let dialler = cluster.network();
    let line = rejection_message(&*dialler, &address).await;
    assert!(
        line.contains("127.0.0.1") && line.contains("replica-b.test"),
        "{line}"
    );

    // `dial_place` connects to an already resolved address, but verifies the certificate against the name.
    let resolved: SocketAddr = address.parse().unwrap();
    dialler.dial_place(resolved, "replica-b.test:2382").await.unwrap();
    let wrong = dialler
        .dial_place(resolved, "replica-c.test:2382")
        .await
        .map(drop);
    assert!(wrong.unwrap_err().to_string().contains("replica-c.test"));
}

#[tokio::test]
async fn clients_need_a_certificate_only_if_a_client_ca_is_configured() {
    let (cluster, clients) = (TestCa::new("cluster"), TestCa::new("clients"));
    let ca = clients.paths(&CertificateOptions::LOOPBACK).ca;
    let cluster_ca = cluster.paths(&CertificateOptions::LOOPBACK).ca;
    let client_paths = clients.paths(&CertificateOptions {
        name: "worker",
        server: false,
        ..CertificateOptions::LOOPBACK
    });
    let no_client_ca = cluster.replica(None).client_listener(listen(&Tcp).await);
    let (no_client_ca, _failures) = echo(no_client_ca);
    ping(&*client(&cluster_ca, None), &no_client_ca).await.unwrap();
    ping(&*client(&cluster_ca, Some(&client_paths)), &no_client_ca)
        .await
        .unwrap();

    let with_client_ca = cluster.replica(Some(&ca)).client_listener(listen(&Tcp).await);
    let (with_client_ca, _failures) = echo(with_client_ca);
    ping(&*client(&cluster_ca, Some(&client_paths)), &with_client_ca)
        .await
        .unwrap();
    let line = rejection_message(&*client(&cluster_ca, None), &with_client_ca).await;
    assert!(line.contains("asks for a certificate"), "{line}");
    let line = rejection_message(&*cluster.client(true), &with_client_ca).await;
    assert!(
        line.contains("does not trust the CA"),
        "the replicas' CA is not a client CA: {line}"
    );
}

#[tokio::test]
async fn plaintext_peer_gets_a_clear_error_in_both_directions() {
    let cluster = TestCa::new("cluster");
    let (address, mut failures) = echo(listen(&*cluster.network()).await);
    let mut plaintext = Tcp.dial(&address).await.unwrap();
    plaintext
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    plaintext.write_all(&[0; 1_000]).await.unwrap();
    let mut response = Vec::new();
    timeout(TEST_TIMEOUT, plaintext.read_to_end(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        response.first(),
        Some(&0x15),
        "expected a TLS alert, not a reset: {response:?}"
    );
    let why = timeout(TEST_TIMEOUT, failures.recv()).await.unwrap().unwrap();
    assert_eq!(why.kind(), io::ErrorKind::InvalidData);

    let cases: [(&[u8], &str); 3] = [
        (b"", "during the TLS handshake; check that it has TLS enabled"),
        (
            b"HTTP/1.1 400 Bad Request\r\n\r\n",
            "does not speak TLS; turn TLS on there, or off here",
        ),
        (&[0, 0, 18, 4, 0, 0, 0, 0, 0], "does not speak TLS"),
    ];
    for (response, want) in cases {
        let mut listener = listen(&Tcp).await;
        let address = listener.local_address().unwrap();
        tokio::spawn(async move {
            let mut stream = listener.accept().await.unwrap();
            let _ = stream.write_all(response).await;
            // Drain the socket: closing with unread bytes would reset it before the client has read.
            let _ = stream.shutdown().await;
            while !matches!(stream.read(&mut [0; 16]).await, Ok(0) | Err(_)) {}
        });
        let line = rejection_message(&*cluster.network(), &address).await;
        assert!(line.contains(want), "{line}");
    }
}

#[tokio::test]
async fn network_results_pass_through_unchanged() {
    let network = TestCa::new("cluster").network();
    let closed_port = listen(&Tcp).await.local_address().unwrap();
    let error = network.dial(&closed_port).await.map(drop).unwrap_err();
    assert_eq!(
        error.kind(),
        io::ErrorKind::ConnectionRefused,
        "a refused connection keeps its error kind"
    );
    assert_eq!(
        network.resolve("127.0.0.1:7").await.unwrap(),
        ["127.0.0.1:7".parse().unwrap()]
    );
    let client = TestCa::new("cluster").client(false);
    let listening = client.listen("127.0.0.1:0").await.map(drop).unwrap_err();
    assert_eq!(listening.kind(), io::ErrorKind::Unsupported);
}

#[tokio::test]
async fn silent_client_times_out_without_blocking_others() {
    let network = TestCa::new("cluster").network();
    let (address, mut failures) = echo(listen(&*network).await);
    let mut silent = Tcp.dial(&address).await.unwrap();
    ping(&*network, &address).await.unwrap();
    let why = timeout(TEST_TIMEOUT, failures.recv()).await.unwrap().unwrap();
    assert_eq!(why.kind(), io::ErrorKind::TimedOut);
    assert_eq!(
        silent.read(&mut [0; 8]).await.unwrap(),
        0,
        "the server closed the connection"
    );
}

#[tokio::test]
async fn peer_close_is_detected_immediately() {
    let network = TestCa::new("cluster").network();
    let mut listener = listen(&*network).await;
    let address = listener.local_address().unwrap();
    let accepting = async {
        let mut stream = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 4]).await.unwrap();
        // Close without `close_notify`, as the kernel does for a killed process.
        drop(stream);
    };
    let dialling = async {
        let mut stream: Stream = network.dial(&address).await.unwrap();
        stream.write_all(b"ping").await.unwrap();
        stream.flush().await.unwrap();
        stream.read(&mut [0; 4]).await
    };
    let (read, ()) = timeout(TEST_TIMEOUT, async { tokio::join!(dialling, accepting) })
        .await
        .unwrap();
    assert!(!matches!(read, Ok(bytes) if bytes > 0), "{read:?}");
    drop(listener);
    let again = network.dial(&address).await.map(drop).unwrap_err();
    assert_eq!(again.kind(), io::ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn new_connections_use_reloaded_files_and_established_connections_stay_open() {
    let clusters = [TestCa::new("first"), TestCa::new("second"), TestCa::new("third")];
    let paths = clusters[0].paths(&CertificateOptions::LOOPBACK);
    let files = ReplicaFiles {
        cert: paths.cert.clone(),
        key: paths.key.clone(),
        ca: paths.ca.clone(),
        client_ca: None,
    };
    let tls = ReplicaTls::load(&files, ["127.0.0.1:1"]).unwrap();
    let _reload_task = AbortOnDropHandle::new(tokio::spawn(tls.clone().reload_forever()));
    let (address, _failures) = echo(tls.client_listener(listen(&Tcp).await));
    let clients = clusters.each_ref().map(|cluster| cluster.client(false));
    ping(&*clients[0], &address).await.unwrap();
    for (before, now) in [(0, 1), (1, 2)] {
        let mut established = clients[before].dial(&address).await.unwrap();
        let _ = clusters[now]
            .authority
            .write(paths.cert.parent().unwrap(), &CertificateOptions::LOOPBACK);
        let began = Instant::now();
        while ping(&*clients[now], &address).await.is_err() {
            assert!(began.elapsed() < TEST_TIMEOUT, "the new files are never used");
            sleep(Duration::from_millis(50)).await;
        }
        let line = rejection_message(&*clients[before], &address).await;
        assert!(line.contains("UnknownIssuer"), "{line}");
        established.write_all(b"ping").await.unwrap();
        established.flush().await.unwrap();
        established.read_exact(&mut [0; 4]).await.unwrap();
    }
}

/// Lists the serial numbers of these certificates. The list has expired and has another issuer, which etcd
/// does not check.
fn revocation_list(certificates: &[&Path]) -> rcgen::CertificateRevocationList {
    let entry = |path: &&Path| {
        let der = CertificateDer::from_pem_file(path).unwrap();
        // The version, and the tag of the serial number.
        let at = der
            .windows(6)
            .position(|bytes| bytes == [0xa0, 3, 2, 1, 2, 2])
            .unwrap()
            + 6;
        rcgen::RevokedCertParams {
            serial_number: rcgen::SerialNumber::from_slice(&der[at + 1..][..usize::from(der[at])]),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }
    };
    let params = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2020, 1, 2),
        crl_number: rcgen::SerialNumber::from_slice(&[1]),
        issuing_distribution_point: None,
        revoked_certs: certificates.iter().map(entry).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let issuer = rcgen::Issuer::new(
        rcgen::CertificateParams::default(),
        rcgen::KeyPair::generate().unwrap(),
    );
    params.signed_by(&issuer).unwrap()
}

fn restricted(paths: &Paths, rules: &CertificateRules) -> Result<ReplicaTls, TlsError> {
    let Paths { cert, key, ca } = paths.clone();
    let files = ReplicaFiles {
        cert,
        key,
        client_ca: Some(ca.clone()),
        ca,
    };
    ReplicaTls::load_with_rules(&files, ["127.0.0.1:1"], rules, rules)
}

/// Whether `tls` accepts the holder of `other` as a client, as a dialling replica and as a dialled replica.
async fn accepts(tls: &ReplicaTls, other: &Paths) -> [bool; 3] {
    let own = tls.peer_network(Arc::new(Tcp));
    let peer = restricted(other, &CertificateRules::default())
        .unwrap()
        .peer_network(Arc::new(Tcp));
    let (client_port, _failures) = echo(tls.client_listener(listen(&Tcp).await));
    let (own_port, _failures) = echo(listen(&*own).await);
    let (peer_port, _failures) = echo(listen(&*peer).await);
    [
        ping(&*client(&other.ca, Some(other)), &client_port).await.is_ok(),
        ping(&*peer, &own_port).await.is_ok(),
        ping(&*own, &peer_port).await.is_ok(),
    ]
}

#[tokio::test]
async fn a_changed_revocation_list_applies_to_the_next_connection() {
    let ca = TestCa::new("cluster");
    let [own, other, new] = ["own", "other", "new"].map(|name| {
        ca.paths(&CertificateOptions {
            name,
            ..CertificateOptions::LOOPBACK
        })
    });
    fs::write(
        &other.cert,
        fs::read_to_string(&other.cert).unwrap() + &ca.authority.pem(),
    )
    .unwrap();
    let path = ca.directory.path().join("crl");
    let rules = CertificateRules::default().revocation_list(&path);
    let pem = |certificates: &[&Path]| revocation_list(certificates).pem().unwrap().into_bytes();
    fs::write(&path, pem(&[])).unwrap();
    let tls = restricted(&own, &rules).unwrap();
    let der = revocation_list(&[&other.cert]).der().to_vec();
    // The content, and whether it is valid.
    let rejecting = [
        (pem(&[&own.cert, &other.cert]), true),
        (der.clone(), true),
        ([pem(&[]), pem(&[&other.cert])].concat(), true),
        (pem(&[&other.ca]), true),
        (Vec::new(), false),
        (der[..100].to_vec(), false),
        (pem(&[])[..100].to_vec(), false),
        (CertificateDer::from_pem_file(&own.ca).unwrap().to_vec(), false),
    ];
    for (case, (content, is_valid)) in rejecting.into_iter().enumerate() {
        fs::write(&path, content).unwrap();
        // An invalid file does not lock out a replica that was accepted before.
        assert_eq!(
            accepts(&tls, &other).await,
            [false, !is_valid, !is_valid],
            "{case}"
        );
        assert_eq!(restricted(&own, &rules).is_ok(), is_valid, "{case}");
        fs::write(&path, pem(&[&own.cert])).unwrap();
        assert_eq!(accepts(&tls, &other).await, [true; 3], "{case}");
    }
    fs::write(&path, &der).unwrap();
    assert_eq!(accepts(&tls, &other).await, [false; 3]);
    fs::remove_file(&path).unwrap();
    assert_eq!(accepts(&tls, &other).await, [false; 3], "still revoked");
    assert_eq!(accepts(&tls, &new).await, [false; 3]);
    fs::write(&path, &der).unwrap();
    assert_eq!(accepts(&tls, &new).await, [true; 3]);
}

/// The connections of `tls` with the holder of `other`: as a client, as a dialling replica and as a dialled replica.
/// The holder itself checks nothing again.
async fn connections(tls: &ReplicaTls, other: &Paths) -> [Stream; 3] {
    let own = tls.peer_network(Arc::new(Tcp));
    let peer = restricted(other, &CertificateRules::default()).unwrap();
    let peer = peer.peer_network(Arc::new(Tcp));
    let client = client(&other.ca, Some(other));
    let mut streams = [
        client
            .dial(&echo(tls.client_listener(listen(&Tcp).await)).0)
            .await,
        peer.dial(&echo(listen(&*own).await).0).await,
        own.dial(&echo(listen(&*peer).await).0).await,
    ]
    .map(Result::unwrap);
    assert_open(&mut streams).await;
    streams
}

async fn assert_open(streams: &mut [Stream]) {
    for stream in streams {
        stream.write_all(b"ping").await.unwrap();
        stream.flush().await.unwrap();
        stream.read_exact(&mut [0; 4]).await.unwrap();
    }
}

#[tokio::test]
async fn a_revocation_or_a_removed_ca_ends_only_the_affected_idle_connections() {
    let (ca, old_ca) = (TestCa::new("cluster"), TestCa::new("old"));
    let both_cas = ca.authority.pem() + &old_ca.authority.pem();
    let holders = [(&ca, "own"), (&ca, "kept"), (&ca, "revoked"), (&old_ca, "old")];
    let [own, kept, revoked, old] = holders.map(|(ca, name)| {
        let paths = ca.paths(&CertificateOptions {
            name,
            ..CertificateOptions::LOOPBACK
        });
        fs::write(&paths.ca, &both_cas).unwrap();
        paths
    });
    let list = ca.directory.path().join("crl");
    fs::write(&list, revocation_list(&[]).der()).unwrap();
    let tls = restricted(&own, &CertificateRules::default().revocation_list(&list)).unwrap();
    let mut kept = connections(&tls, &kept).await;
    let mut of_old_ca = connections(&tls, &old).await;
    let of_revoked = connections(&tls, &revoked).await;
    let _reload_task = AbortOnDropHandle::new(tokio::spawn(tls.clone().reload_forever()));
    let assert_ended = async |streams: [Stream; 3]| {
        for mut stream in streams {
            let read = timeout(TEST_TIMEOUT, stream.read_u8()).await;
            read.expect("the connection ends").unwrap_err();
        }
    };

    fs::write(&list, revocation_list(&[&revoked.cert]).der()).unwrap();
    assert_ended(of_revoked).await;
    assert_open(&mut of_old_ca).await;

    // Every connection is verified again while the list is missing.
    fs::remove_file(&list).unwrap();
    assert!(!accepts(&tls, &own).await[0]);
    fs::write(&own.ca, ca.authority.pem()).unwrap();
    assert_ended(of_old_ca).await;
    assert_open(&mut kept).await;
}

#[tokio::test]
async fn allowed_names_match_as_in_etcd() {
    let ca = TestCa::new("cluster");
    let own = ca.paths(&CertificateOptions::LOOPBACK);
    let other = ca.paths(&CertificateOptions {
        name: "other",
        hosts: &["127.0.0.1", "::1", "a.test", "*.pods.test"],
        ..CertificateOptions::LOOPBACK
    });
    // Whether it matches as a common name, and as a host.
    let cases = [
        ("other", true, false),
        ("Other", false, false),
        ("othe", false, false),
        ("A.Test.", false, true),
        ("b.a.test", false, false),
        ("*.test", false, false),
        ("x.pods.test", false, true),
        ("*.pods.test", false, true),
        ("x.y.pods.test", false, false),
        ("pods.test", false, false),
        ("127.0.0.1", false, true),
        ("[::1]", false, true),
        ("127.0.0.2", false, false),
    ];
    for (name, as_name, as_host) in cases {
        let names = ["unused", name].map(str::to_owned);
        for (rules, want) in [
            (
                CertificateRules::default().allowed_common_names(names.clone()),
                as_name,
            ),
            (CertificateRules::default().allowed_hostnames(names), as_host),
        ] {
            let tls = restricted(&own, &rules).unwrap();
            assert_eq!(accepts(&tls, &other).await, [want; 3], "{rules:?}");
        }
    }
}

#[tokio::test]
async fn a_clients_certificate_from_the_replicas_ca_does_not_open_the_peer_port() {
    let ca = TestCa::new("cluster");
    let own = ca.paths(&CertificateOptions::LOOPBACK);
    let tls = restricted(&own, &CertificateRules::default()).unwrap();
    let (peer_port, _failures) = echo(listen(&*tls.peer_network(Arc::new(Tcp))).await);
    let (client_port, _failures) = echo(tls.client_listener(listen(&Tcp).await));
    // Whether a server may use the certificate, whether a client may, its hosts, and whether it is a replica's.
    // With neither use, it has no extended key usage, which allows both.
    let cases: [(bool, bool, &[&str], bool); 5] = [
        (false, true, &["worker.test"], false),
        (true, true, &[], false),
        (false, false, &[], false),
        (true, true, &["new-replica.test"], true),
        (false, false, &["10.0.0.4"], true),
    ];
    for (server, is_client, hosts, want) in cases {
        let options = CertificateOptions {
            name: "other",
            server,
            client: is_client,
            hosts,
            ..CertificateOptions::LOOPBACK
        };
        let holder = client(&own.ca, Some(&ca.paths(&options)));
        ping(&*holder, &client_port).await.unwrap();
        assert_eq!(ping(&*holder, &peer_port).await.is_ok(), want, "{options:?}");
    }
}

/// Each letter stands for one secret.
fn with_secrets(letters: &str) -> Arc<dyn Network> {
    let secrets = Vec::from_iter(letters.chars().map(|letter| format!("{letter}0123456").repeat(4)));
    let secrets = Secrets::parse(&secrets.join("\n"), "the test").unwrap();
    SecretTls::new(&secrets).unwrap().peer_network(Arc::new(Tcp))
}

#[tokio::test]
async fn replicas_connect_only_if_each_lists_the_first_secret_of_the_other() {
    let cases = [
        ("a", "a", true),
        ("a", "ab", true),
        ("ab", "ba", true),
        ("ba", "b", true),
        ("a", "b", false),
        ("a", "ba", false),
        ("ac", "bc", false),
    ];
    for (one, other, connects) in cases {
        for (dialling, dialled) in [(one, other), (other, one)] {
            let (address, _failures) = echo(listen(&*with_secrets(dialled)).await);
            let got = ping(&*with_secrets(dialling), &address).await;
            let want = if connects {
                Ok(())
            } else {
                Err(Some(SecretMismatch::OtherSecret))
            };
            let got = got.map_err(|error| SecretMismatch::of(&error));
            assert_eq!(got, want, "{dialling} dials {dialled}");
        }
    }
}

#[tokio::test]
async fn a_replica_with_a_secret_accepts_no_other_kind_of_peer() {
    let own = with_secrets("a");
    let (own_port, _failures) = echo(listen(&*own).await);
    let generated = ReplicaTls::unauthenticated().unwrap().peer_network(Arc::new(Tcp));
    for other in [generated, TestCa::new("cluster").network()] {
        rejection_message(&*other, &own_port).await;
        let (other_port, _failures) = echo(listen(&*other).await);
        assert!(
            rejection_message(&*own, &other_port)
                .await
                .contains("another secret")
        );
    }
}

#[tokio::test]
async fn a_replica_with_a_ca_rejects_one_with_a_generated_certificate() {
    let [a, b] = [(); 2].map(|()| ReplicaTls::unauthenticated().unwrap().peer_network(Arc::new(Tcp)));
    let verified = TestCa::new("cluster").network();
    let (a_port, _failures) = echo(listen(&*a).await);
    let (verified_port, _failures) = echo(listen(&*verified).await);
    ping(&*b, &a_port).await.unwrap();
    assert!(
        rejection_message(&*verified, &a_port)
            .await
            .contains("UnknownIssuer")
    );
    assert!(
        rejection_message(&*a, &verified_port)
            .await
            .contains("asks for a certificate")
    );
}

#[test]
fn a_generated_certificate_is_replaced_only_if_a_file_is_missing() {
    let ca = TestCa::new("cluster");
    let expired = ca.paths(&CertificateOptions {
        until_s: -1,
        ..CertificateOptions::LOOPBACK
    });
    let settings = ClientPortSettings::self_signed(expired.cert.parent().unwrap(), ["h".to_owned()], 1);
    let read = || fs::read(&expired.cert).unwrap();
    let start = || ClientPortTls::load(&settings).unwrap().save_generated().unwrap();
    for missing in [&expired.cert, &expired.key] {
        let before = read();
        start();
        assert_eq!(read(), before);
        fs::remove_file(missing).unwrap();
        ClientPortTls::load(&settings).unwrap();
        assert!(!missing.exists(), "a check of the settings writes nothing");
        start();
        assert_ne!(read(), before);
        assert_eq!(fs::metadata(&expired.key).unwrap().mode() & 0o077, 0);
    }
}
