//! A replica can be restarted at once, fails no etcd call while it starts, and logs what it waits for.

use futures_util::future::join_all;
use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, channel, kill, read_log, terminate};

const CONNECTIONS: usize = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_replica_with_many_connections_restarts_at_once() {
    let cluster = TestCluster::start(1).await;
    let replica = &cluster.processes()[0];
    let address = replica.client_address();
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(TcpStream::connect(&address).await.unwrap());
    }
    // Send the HTTP/2 preface on the last connection. A response shows that all have been accepted.
    let last = connections.last_mut().unwrap();
    last.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    last.read_exact(&mut [0; 9]).await.unwrap();

    kill(replica).await;
    cluster.restart(replica).await;
    for mut client in connections {
        // Either a reset or an orderly close is fine.
        let _ = timeout(LONG_TIMEOUT, client.read_to_end(&mut Vec::new()))
            .await
            .expect("the old connection is closed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_waits_while_the_replica_replays_its_log() {
    let cluster = TestCluster::start(1).await;
    let replica = &cluster.processes()[0];
    let address = replica.client_address();
    let put = PutRequest {
        key: "key".into(),
        ..Default::default()
    };
    let kv = KvClient::new(channel(&address));
    for _ in 0..20 {
        join_all((0..100).map(|_| async { kv.clone().put(put.clone()).await.unwrap() })).await;
    }

    // Only an orderly stop saves the commit index, up to which the next start replays.
    terminate(replica).await;
    replica.start().unwrap();
    WAIT.until("the port is open", async || {
        TcpStream::connect(&address).await.is_ok()
    })
    .await;
    let response = KvClient::new(channel(&address)).put(put).await.unwrap();
    assert_eq!(response.into_inner().header.unwrap().revision, 2_002);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_stays_unready_logs_why_it_reaches_no_peer() {
    let cluster = TestCluster::start(3).await;
    for process in cluster.processes() {
        kill(process).await;
    }
    let alone = &cluster.processes()[0];
    alone.start().unwrap();
    let parts = [
        "this replica is not ready",
        "b (node 2) cannot be reached",
        "refused",
    ];
    let is_explained = |line: &str| parts.iter().all(|part| line.contains(part));
    WAIT.until("the reason in the log", async || {
        read_log(alone).lines().any(is_explained)
    })
    .await;
}
