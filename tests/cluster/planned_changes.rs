//! Tests that no client call fails during graceful stops, leadership transfers and snapshot catch-up.

use crate::support::{LONG_TIMEOUT, TestCluster, assert_exit_code, kill, terminate};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_of_the_leader_fails_no_call() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("term").await;
    load.progress(150, LONG_TIMEOUT).await.unwrap();
    let leader = cluster.leader().await;
    terminate(leader).await;
    assert_exit_code(leader, 0);
    load.progress(150, LONG_TIMEOUT).await.unwrap();
    cluster.restart(leader).await;
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_call() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("rolling").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    for process in cluster.processes() {
        terminate(process).await;
        assert_exit_code(process, 0);
        cluster.restart(process).await;
        load.progress(50, LONG_TIMEOUT).await.unwrap();
    }
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_reaches_its_target_and_fails_no_call() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("transfer").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let client = cluster.client().unwrap();
    for _ in 0..2 {
        for process in cluster.processes() {
            let leader = client
                .cluster()
                .transfer_leadership(Some(process.node()))
                .await
                .unwrap();
            assert_eq!(leader.node, process.node());
            load.progress(50, LONG_TIMEOUT).await.unwrap();
        }
    }
    let before = cluster.ready(LONG_TIMEOUT).await.unwrap();
    let leader = client.cluster().transfer_leadership(None).await.unwrap();
    assert_ne!(leader.node, before.node, "the leader picks another replica");
    let error = client
        .cluster()
        .transfer_leadership(Some(quorate_types::NodeId(77)))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("77"), "{error}");
    client.close().await;
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_picks_another_replica_when_the_target_hangs() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("hung").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let followers = cluster.followers().await;
    let (hung, other) = (followers[0], followers[1]);
    hung.pause().unwrap();
    let client = cluster.client().unwrap();
    let leader = client.cluster().transfer_leadership(Some(hung.node())).await;
    assert_eq!(leader.unwrap().node, other.node());
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    hung.resume().unwrap();
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    client.close().await;
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_replica_catches_up_from_a_snapshot() {
    let cluster = TestCluster::start_with(3, |config| {
        config
            .argument("--snapshot-every=100")
            .argument("--snapshot-keep=10")
    })
    .await;
    let load = cluster.start_workload("snapshot").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let client = cluster.client().unwrap();
    let lagging = cluster.followers().await[0];
    let last = client
        .cluster()
        .status(lagging.node())
        .await
        .unwrap()
        .last_log_index;
    let leader = cluster.leader().await.node();
    kill(lagging).await;
    loop {
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        // The margin covers entries that the replica may have received just before it was killed.
        if client.cluster().status(leader).await.unwrap().purged_index > last + 200 {
            break;
        }
    }
    cluster.restart(lagging).await;
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload_without_failures(load).await;
    let status = client.cluster().status(lagging.node()).await.unwrap();
    assert!(status.snapshot_index > last, "{status:?}");
    client.close().await;
}
