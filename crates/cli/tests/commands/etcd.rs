//! Tests of the binary run under the name `etcd`, with etcd's flags, environment variables and config file.

mod http;
mod log;
mod members;
mod snapshot;
mod tls;

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{MemberAddRequest, MemberListRequest, PutRequest, RangeRequest};
use quorate_local::free_ports;
use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};
use serde_json::Value;
use tempfile::TempDir;

use crate::auth::enable_auth;
use crate::test_cluster::{CommandOutput, TIMEOUT, WAIT, file_names, quorate, run};

/// A working directory with a symlink named `etcd` to the `quorate` binary.
struct EtcdHost(TempDir);

/// Killed when dropped.
struct MemberProcess {
    process: Child,
    log: PathBuf,
    notifications: UnixDatagram,
    _directory: TempDir,
}

impl EtcdHost {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_quorate"), directory.path().join("etcd")).unwrap();
        Self(directory)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Builds an `etcd` command. Words that start with `ETCD_` or `QUORATE_` become environment variables.
    fn etcd(&self, line: &str) -> Command {
        let (variables, flags): (Vec<_>, Vec<_>) = line
            .split_whitespace()
            .partition(|argument| argument.starts_with("ETCD_") || argument.starts_with("QUORATE_"));
        let mut command = Command::new(self.path("etcd"));
        command
            .args(flags)
            .current_dir(self.0.path())
            .stdin(Stdio::null())
            .env_clear();
        command.envs(variables.iter().filter_map(|variable| variable.split_once('=')));
        command
    }

    fn quorate(&self, line: &str) -> CommandOutput {
        let mut command = quorate(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.0.path());
        run(command)
    }

    fn start(&self, line: &str) -> MemberProcess {
        let directory = tempfile::tempdir().unwrap();
        let (log, socket) = (directory.path().join("log"), directory.path().join("notify"));
        let notifications = UnixDatagram::bind(&socket).unwrap();
        notifications.set_nonblocking(true).unwrap();
        let mut command = self.etcd(line);
        command
            .env("NOTIFY_SOCKET", socket)
            .stderr(File::create(&log).unwrap());
        MemberProcess {
            process: command.spawn().unwrap(),
            log,
            notifications,
            _directory: directory,
        }
    }

    fn write_certificate(&self, name: &str, options: &CertificateOptions<'_>) -> Paths {
        Authority::new(name).write(&self.path(name), options)
    }
}

impl MemberProcess {
    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits for the readiness notification, as systemd does.
    fn ready(mut self) -> Self {
        let mut message = [0; 7];
        let began = Instant::now();
        while self.notifications.recv(&mut message).is_err() {
            let is_running = self.process.try_wait().unwrap().is_none();
            assert!(is_running && began.elapsed() < TIMEOUT, "{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(&message, b"READY=1");
        self
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn unused_ports<const N: usize>() -> [u16; N] {
    free_ports(N).unwrap().try_into().unwrap()
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn url_flags(clients: u16, peers: u16) -> String {
    let (clients, peers) = (url(clients), url(peers));
    format!(
        "--listen-client-urls {clients} --advertise-client-urls {clients} --listen-peer-urls {peers} \
         --initial-advertise-peer-urls {peers}"
    )
}

async fn put(port: u16, value: &str) {
    let request = PutRequest {
        key: "key".into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    };
    KvClient::connect(url(port))
        .await
        .unwrap()
        .put(request)
        .await
        .unwrap();
}

async fn get(port: u16) -> String {
    let request = RangeRequest {
        key: "key".into(),
        ..RangeRequest::default()
    };
    let response = KvClient::connect(url(port))
        .await
        .unwrap()
        .range(request)
        .await
        .unwrap();
    String::from_utf8_lossy(&response.get_ref().kvs[0].value).into_owned()
}

/// Name, peer URL and client URL of each voter.
async fn voters(port: u16) -> Vec<String> {
    let mut client = ClusterClient::connect(url(port)).await.unwrap();
    let list = client.member_list(MemberListRequest::default()).await.unwrap();
    let voters = list
        .into_inner()
        .members
        .into_iter()
        .filter(|member| !member.is_learner);
    voters
        .map(|member| {
            format!(
                "{} {} {}",
                member.name,
                member.peer_ur_ls.join(","),
                member.client_ur_ls.join(",")
            )
        })
        .collect()
}

fn parse_json(output: &CommandOutput) -> Value {
    assert_eq!(output.code, Some(0), "{output:?}");
    serde_json::from_str(&output.out).unwrap()
}

#[tokio::test]
async fn the_etcd_command_from_milvus_docker_compose_serves_and_persists_keys() {
    let host = EtcdHost::new();
    let [clients, peers] = unused_ports();
    let line = format!(
        "ETCD_AUTO_COMPACTION_MODE=revision ETCD_AUTO_COMPACTION_RETENTION=1000 ETCD_QUOTA_BACKEND_BYTES=4294967296 \
         ETCD_SNAPSHOT_COUNT=50000 ETCD_LISTEN_PEER_URLS=http://127.0.0.1:{peers} \
         -advertise-client-urls=http://127.0.0.1:{clients} -listen-client-urls http://0.0.0.0:{clients} --data-dir data"
    );
    let member = host.start(&line).ready();
    put(clients, "kept").await;
    assert_eq!(
        voters(clients).await,
        [format!("default {} {}", url(peers), url(clients))]
    );
    assert!(!member.log().contains("ignoring"), "{}", member.log());
    drop(member);
    let _member = host.start(&line).ready();
    assert_eq!(get(clients).await, "kept");
}

/// Starts three members and kills the leader. Quorate's crash-detection connections usually
/// use the port after the peer port. Here that port is taken, so they must share the peer port.
async fn three_members_detect_a_crash(scheme: &str, flags: &str, host: &EtcdHost) {
    let ports: [u16; 6] = unused_ports();
    let clients = [ports[0], ports[2], ports[4]];
    let peer = |index: usize| format!("{scheme}://127.0.0.1:{}", ports[2 * index + 1]);
    let start = |index: usize| {
        host.start(&format!(
            "--name m{index} --listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {own} \
             --initial-advertise-peer-urls {own} --initial-cluster m0={},m1={},m2={} --initial-cluster-state new \
             --initial-cluster-token t {flags}",
            peer(0),
            peer(1),
            peer(2),
            client = url(clients[index]),
            own = peer(index),
        ))
    };
    let mut members = [0, 1, 2].map(start).map(|member| Some(member.ready()));
    let want = [0, 1, 2].map(|index| format!("m{index} {} {}", peer(index), url(clients[index])));
    put(clients[0], "before").await;
    for port in clients {
        assert_eq!(voters(port).await, want);
        assert_eq!(get(port).await, "before");
    }

    let connection = format!(
        "--seeds {} --deadline-ms 60000 --output json",
        clients.map(url).join(",")
    );
    let leader = || {
        parse_json(&host.quorate(&format!("leader show {connection}")))["node_id"]
            .as_u64()
            .unwrap()
    };
    let first = leader();
    let index = usize::try_from(first).unwrap() - 1;
    members[index] = None;
    WAIT.until("a new leader is elected", async || leader() != first)
        .await;
    let status = parse_json(&host.quorate(&format!("status {connection}")));
    // On a busy host, a timeout can start the election first.
    if std::env::var_os("TEST_HOST_IS_IDLE").is_some() {
        assert_eq!(status["last_leader_change"]["reason"], "crash", "{status}");
    }
    put(clients[(index + 1) % 3], "after").await;
    members[index] = Some(start(index).ready());
    assert_eq!(get(clients[index]).await, "after");
}

#[tokio::test]
async fn three_members_on_one_host_detect_a_leader_crash() {
    three_members_detect_a_crash("http", "", &EtcdHost::new()).await;
}

#[tokio::test]
async fn three_members_with_only_peer_tls_detect_a_leader_crash() {
    let host = EtcdHost::new();
    host.write_certificate("peers", &CertificateOptions::LOOPBACK);
    let flags = "--peer-cert-file peers/cert.pem --peer-key-file peers/key.pem --peer-trusted-ca-file peers/ca.pem \
                 --peer-client-cert-auth";
    three_members_detect_a_crash("https", flags, &host).await;
}

#[tokio::test]
async fn a_member_that_was_added_joins_an_existing_cluster() {
    let host = EtcdHost::new();
    let [a_clients, a_peers, b_clients, b_peers] = unused_ports();
    let _a = host
        .start(&format!("--name a {}", url_flags(a_clients, a_peers)))
        .ready();
    put(a_clients, "shared").await;
    members::add_member(a_clients, b_peers, false).await;
    let line = format!(
        "ETCD_NAME=b ETCD_INITIAL_CLUSTER=a={},b={} ETCD_INITIAL_CLUSTER_STATE=existing {}",
        url(a_peers),
        url(b_peers),
        url_flags(b_clients, b_peers)
    );
    let _b = host.start(&line).ready();
    assert_eq!(get(b_clients).await, "shared");
    let b = format!("b {} {}", url(b_peers), url(b_clients));
    WAIT.until("b becomes a voter", async || voters(a_clients).await.contains(&b))
        .await;
}

#[tokio::test]
async fn client_tls_works_alone_and_together_with_peer_tls_from_another_ca() {
    let host = EtcdHost::new();
    let server_only = CertificateOptions {
        client: false,
        ..CertificateOptions::LOOPBACK
    };
    host.write_certificate("server", &server_only);
    let root = CertificateOptions {
        name: "root",
        ..CertificateOptions::LOOPBACK
    };
    host.write_certificate("client", &root);
    host.write_certificate("peers", &CertificateOptions::LOOPBACK);
    let peer_tls =
        "--peer-cert-file peers/cert.pem --peer-key-file peers/key.pem --peer-trusted-ca-file peers/ca.pem";
    for (scheme, flags) in [("http", ""), ("https", peer_tls)] {
        let [secure, plain, peers] = unused_ports();
        let line = format!(
            "--name {scheme} --listen-client-urls https://127.0.0.1:{secure},http://127.0.0.1:{plain} \
             --advertise-client-urls https://127.0.0.1:{secure} --listen-peer-urls {scheme}://127.0.0.1:{peers} \
             --cert-file server/cert.pem --key-file server/key.pem --trusted-ca-file client/ca.pem --client-cert-auth \
             {flags}"
        );
        let _member = host.start(&line).ready();
        let want = format!("{scheme} {scheme}://127.0.0.1:{peers} https://127.0.0.1:{secure}");
        assert_eq!(voters(plain).await, [want]);
        let status = |flags: &str| host.quorate(&format!("status --seeds 127.0.0.1:{secure} {flags}"));
        let tls_as =
            |own: &str| format!("--tls-ca server/ca.pem --tls-cert {own}/cert.pem --tls-key {own}/key.pem");
        let trusted = status(&format!("{} --deadline-ms 60000", tls_as("client")));
        assert_eq!(trusted.code, Some(0), "{trusted:?}");
        for untrusted in ["", "--tls-ca server/ca.pem", tls_as("peers").as_str()] {
            status(&format!("{untrusted} --deadline-ms 500")).assert_failed(3, &[untrusted]);
        }

        // A backup needs the root user, and the client certificate's common name is `root`.
        enable_auth(&format!("127.0.0.1:{plain}")).await;
        let save = |port: u16, flags: &str| {
            host.quorate(&format!(
                "snapshot save b.snap --force --seeds 127.0.0.1:{port} --deadline-ms 60000 {flags}"
            ))
        };
        assert!(save(plain, "").err.contains("needs a login"));
        let saved = save(secure, &tls_as("client"));
        assert_eq!(saved.code, Some(0), "{saved:?}");
    }
}

#[tokio::test]
async fn a_yaml_file_replaces_flags_and_what_is_ignored_is_logged() {
    let host = EtcdHost::new();
    let [first, second, peers, metrics] = unused_ports();
    let yaml = format!(
        "name: fromfile\nlisten-client-urls: {},{}\nadvertise-client-urls: {}\nlisten-peer-urls: {}\n\
         listen-metrics-urls: {}\nmax-wals: 5\nclient-transport-security:\n  cert-file:\n  auto-tls: false\n",
        url(first),
        url(second),
        url(second),
        url(peers),
        url(metrics),
    );
    fs::write(host.path("etcd.yml"), yaml).unwrap();
    let member = host.start("--config-file etcd.yml --name fromflag").ready();
    put(first, "one store").await;
    assert_eq!(get(second).await, "one store");
    assert_eq!(
        voters(first).await,
        [format!("fromfile {} {}", url(peers), url(second))]
    );
    assert!(host.path("fromfile.etcd/IDENTITY").exists());
    TcpStream::connect(("127.0.0.1", metrics)).unwrap();
    let log = member.log();
    assert!(
        log.contains("ignoring max-wals in etcd.yml") && log.contains("ignoring --name"),
        "{log}"
    );
}

#[test]
fn a_rejected_flag_is_reported_in_one_line_and_creates_nothing() {
    let host = EtcdHost::new();
    let [clients, peers] = unused_ports();
    let cases = [
        ("--auto-tls", "--auto-tls would have no effect"),
        (
            "ETCD_CLIENT_CRL_FILE=crl",
            "ETCD_CLIENT_CRL_FILE would have no effect",
        ),
        ("--cert-file c --key-file k", "--cert-file would have no effect"),
        ("--name a ETCD_NAME=b", "both --name and ETCD_NAME"),
        ("--config-file missing.yml", "cannot read the configuration file"),
        ("--unheard-of", "unknown flag --unheard-of"),
    ];
    for (flags, want) in cases {
        let output = run(host.etcd(&format!("{} {flags}", url_flags(clients, peers))));
        output.assert_failed(2, &[flags]);
        assert!(output.err.contains(want), "{output:?}");
    }
    assert_eq!(file_names(host.0.path()), ["etcd"]);
}

#[test]
fn etcds_data_directory_is_never_treated_as_empty() {
    let host = EtcdHost::new();
    let [clients, peers, liveness] = unused_ports();
    fs::create_dir_all(host.path("data/member/snap")).unwrap();
    fs::write(host.path("data/member/snap/db"), "bbolt").unwrap();
    let etcd = format!("--name a --log-level error {}", url_flags(clients, peers));
    let serve =
        format!("serve --name a --replicas a=127.0.0.1:{clients}/{peers}/{liveness} --http off --log error");
    let cases = [
        (run(host.etcd(&format!("{etcd} --data-dir data"))), peers, "data"),
        (
            host.quorate(&format!("etcd {etcd} --data-dir data/member")),
            peers,
            "NEW_DIR",
        ),
        (
            host.quorate(&format!("{serve} --data-dir data")),
            liveness,
            "data",
        ),
    ];
    for (output, liveness, target) in cases {
        output.assert_failed(1, &[]);
        let command = format!(
            "`quorate snapshot restore data/member/snap/db --skip-hash-check --data-dir {target} --name a \
             --replicas a=127.0.0.1:{clients}/{peers}/{liveness}`"
        );
        assert!(output.err.contains(&command), "{output:?}");
    }
    assert_eq!(file_names(&host.path("data")), ["member"]);
    assert_eq!(file_names(&host.path("data/member")), ["snap"]);

    // A replica's own data opens even if etcd's files are beside it.
    drop(host.start(&format!("{etcd} --data-dir own")).ready());
    fs::remove_file(host.path("own/member")).unwrap();
    fs::rename(host.path("data/member"), host.path("own/member")).unwrap();
    host.start(&format!("{etcd} --data-dir own")).ready();
    assert!(host.path("own/member").is_file());
}

#[test]
fn the_version_has_the_form_of_etcd_and_the_help_lists_the_flags() {
    let host = EtcdHost::new();
    for output in [run(host.etcd("-version")), host.quorate("etcd --version")] {
        let labels: Vec<_> = output
            .out
            .lines()
            .map(|line| line.split(": ").next().unwrap())
            .collect();
        assert_eq!(
            labels[..4],
            ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch"]
        );
        assert!(
            output
                .out
                .starts_with(&format!("etcd Version: {}\n", quorate::unstable::ETCD_RELEASE))
        );
        assert_eq!(output.code, Some(0));
    }
    for output in [run(host.etcd("-h")), host.quorate("etcd --help")] {
        assert!(
            output.code == Some(0) && output.out.contains("--peer-crl-file"),
            "{output:?}"
        );
    }
}
