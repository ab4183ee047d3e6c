//! One cluster on two processor architectures. The `arm` stage of tests/full builds the other binary, and
//! runs this test where the kernel can start it.

use std::path::Path;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use quorate_client::Client;
use quorate_local::Process;
use quorate_state::feature::FEATURE_LEVEL_MAX;

use crate::support::{
    QUORATE_BIN, TestCluster, WAIT, channel, kill, path_from_env, read_log, status, wait_for_level,
};
use crate::traffic::{Traffic, transfer};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the Arm binary; run tests/full arm"]
async fn an_arm_replica_agrees_with_two_x86_replicas() {
    let cluster = TestCluster::start_with(3, |config| {
        // An emulated replica pauses while its code is translated.
        config
            .profile("region")
            .argument("--snapshot-every=200")
            .argument("--snapshot-keep=0")
    })
    .await;
    let client = cluster.client().unwrap();
    wait_for_level(&client, &cluster, FEATURE_LEVEL_MAX).await;
    let traffic = Traffic::start(&cluster).await;
    traffic.progress().await;
    let (arm, x86) = (cluster.process_by_name("a"), cluster.process_by_name("b"));

    // Arm opens a data directory that x86 has written.
    kill(arm).await;
    arm.start_with(&path_from_env("QUORATE_ARM_BINARY")).unwrap();
    cluster.leader().await;

    for (leader, follower) in [(x86, arm), (arm, x86)] {
        transfer(&client, &traffic, leader).await;
        catch_up_by_snapshot(&cluster, &client, leader, follower).await;
        kill(leader).await;
        traffic.progress().await;
        cluster.restart(leader).await;
    }
    // This also compares the digests.
    let had_kills = true;
    traffic.check(&cluster, had_kills).await;

    kill(arm).await;
    arm.start_with(Path::new(QUORATE_BIN)).unwrap();
    cluster.assert_converged().await;
    cluster.assert_no_crash();
    client.close().await;
}

async fn catch_up_by_snapshot(cluster: &TestCluster, client: &Client, leader: &Process, follower: &Process) {
    let installs = || read_log(follower).matches("installing a snapshot").count();
    kill(follower).await;
    let installs_before = installs();
    // A snapshot alone is not enough, because the leader purges its log only in batches.
    let first_missing = status(client, leader).await.last_log_index + 1;
    WAIT.until("the leader purges what the follower lacks", async || {
        grow_log(leader).await;
        status(client, leader).await.purged_index > first_missing
    })
    .await;
    cluster.restart(follower).await;
    WAIT.until("the follower catches up", async || {
        status(client, follower).await.applied_index > first_missing
    })
    .await;
    assert!(installs() > installs_before, "{}", follower.log_tail());
    assert_eq!(
        cluster.leader().await.name(),
        leader.name(),
        "another replica may have sent the snapshot"
    );
}

/// A snapshot waits until the log is as large as the state, which takes an emulated leader minutes. This put
/// is logged but never runs, so the state does not grow with the log.
async fn grow_log(leader: &Process) {
    let put = PutRequest {
        key: "ballast".into(),
        value: vec![0; 64 * 1024].into(),
        ..PutRequest::default()
    };
    let txn = TxnRequest {
        failure: vec![RequestOp {
            request: Some(Op::RequestPut(put)),
        }],
        ..TxnRequest::default()
    };
    let mut kv = KvClient::new(channel(&leader.client_address()));
    kv.txn(txn).await.unwrap();
}
