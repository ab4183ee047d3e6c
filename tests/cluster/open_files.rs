//! Idle clients cannot use up the file descriptors that a replica needs for its log, or the connections of operators.

use std::process::Command;

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_local::{ClusterConfig, ProcessState};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

use crate::support::{QUORATE_BIN, TestCluster, WAIT, test_dir};

const OPEN_FILES: usize = 256;
const HTTP2_PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Opens an HTTP/2 connection. Returns `None` if the replica closes it instead of responding.
async fn connect(address: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(HTTP2_PREFACE_AND_SETTINGS).await.ok()?;
    stream.read_u8().await.ok()?;
    Some(stream)
}

/// One replica that may open [`OPEN_FILES`] files.
async fn start_limited(configure: impl Fn(ClusterConfig) -> ClusterConfig) -> TestCluster {
    let directory = test_dir();
    let (data, program) = (directory.path().to_owned(), directory.path().join("limited"));
    // A child writes the wrapper script, so that no concurrent fork inherits its descriptor (ETXTBSY).
    let written = Command::new("sh")
        .args(["-c", r#"printf %s "$1" > "$0" && chmod +x "$0""#])
        .arg(&program)
        .arg(format!(
            "#!/bin/sh\nulimit -n {OPEN_FILES} && exec '{QUORATE_BIN}' \"$@\"\n"
        ))
        .status();
    assert!(written.unwrap().success());
    TestCluster::start_in_dir(directory, 1, |_| {
        configure(ClusterConfig::new(program, data).replicas(1))
    })
    .await
}

/// Opens connections until one is refused.
async fn exhaust(address: &str) -> Vec<TcpStream> {
    let mut idle = Vec::new();
    while let Some(stream) = connect(address).await {
        idle.push(stream);
        assert!(idle.len() < OPEN_FILES, "no connection was refused");
    }
    idle
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_cannot_use_up_the_connections_of_operators() {
    let operators = format!("127.0.0.1:{}", quorate_local::free_ports(1).unwrap()[0]);
    let cluster = start_limited(|config| config.argument(format!("--operator-address={operators}"))).await;
    let workers = cluster.processes()[0].client_address();
    let leaked = exhaust(&workers).await;
    let reserved = exhaust(&operators).await.len();
    assert!(
        reserved >= 10 && leaked.len() > 5 * reserved,
        "{reserved} and {}",
        leaked.len()
    );

    // The reserve is no limit: etcd's clients use this address too.
    let taken = leaked.len();
    drop(leaked);
    WAIT.until("operators get them all", async || {
        exhaust(&operators).await.len() > taken
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_beyond_the_open_file_limit_are_refused_and_writes_go_on() {
    let cluster = start_limited(|config| config).await;
    let replica = cluster.leader().await;
    let address = replica.client_address();
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut keys = KvClient::new(endpoint.connect().await.unwrap());

    let idle = exhaust(&address).await;
    // Write more than one log file holds, so that the replica has to open another.
    for _ in 0..10 {
        let put = PutRequest {
            key: "k".into(),
            value: vec![b'v'; 1_000_000].into(),
            ..PutRequest::default()
        };
        keys.put(put).await.unwrap();
    }
    assert!(matches!(replica.state(), ProcessState::Running));

    drop(idle);
    WAIT.until("a connection", async || connect(&address).await.is_some())
        .await;
}
