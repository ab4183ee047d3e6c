//! Tests how a cluster treats a member whose hello shows an older release.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use quorate_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, WAIT, put};

/// Responds to hellos as `node`, without a release while `is_old`. Records the node that sent each one.
async fn greet(
    listener: TcpListener,
    node: NodeId,
    is_old: Arc<AtomicBool>,
    dialers: watch::Sender<Vec<u8>>,
) {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut hello = [0; 64];
        if stream.read_exact(&mut hello).await.is_err() {
            continue;
        }
        dialers.send_modify(|dialers| dialers.push(hello[39]));
        hello[32..40].copy_from_slice(&node.0.to_be_bytes());
        if is_old.load(SeqCst) {
            hello[56..60].fill(0);
        }
        let sum = crc32fast::hash(&hello[..60]);
        hello[60..].copy_from_slice(&sum.to_be_bytes());
        let _ = stream.write_all(&hello).await;
        tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_too_old_a_release_stays_out_of_raft_until_it_is_upgraded() {
    let mut cluster = TestCluster::started(3).await;
    let (_, node) = cluster.replica(2).identity().unwrap();
    cluster.crash(2);
    let listener = cluster.take_over_liveness_address(2);
    listener.set_nonblocking(true).unwrap();
    let is_old = Arc::new(AtomicBool::new(true));
    let (dialers, mut dialed) = watch::channel(Vec::new());
    let listener = TcpListener::from_std(listener).unwrap();
    tokio::spawn(greet(listener, node, Arc::clone(&is_old), dialers));
    let has_redialed = |dialers: &Vec<u8>, from| dialers.iter().filter(|node| **node == from).count() > 2;
    let refused = dialed.wait_for(|dialers| has_redialed(dialers, 1) && has_redialed(dialers, 2));
    drop(timeout(TIMEOUT, refused).await.unwrap().unwrap());

    cluster.start(2).await;
    cluster.propose(cluster.leader().await, put(1, 1)).await.unwrap();
    let has_key = || {
        cluster
            .replica(2)
            .stale_image()
            .is_ok_and(|image| image.kv_key_count() == 1)
    };
    WAIT.until("the member runs Raft", async || {
        cluster.replica(2).stale_image().is_ok()
    })
    .await;
    // Several times the longest pause between a leader's attempts.
    sleep(Duration::from_secs(1)).await;
    assert!(!has_key());

    is_old.store(false, SeqCst);
    WAIT.until("the member catches up", async || has_key()).await;
}
