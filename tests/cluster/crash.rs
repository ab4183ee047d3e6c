//! Tests that clients lose no writes and see no errors when replicas crash or hang under load.

use std::time::Duration;

use quorate_client::{SessionState, v1};
use quorate_local::ProcessState;

use crate::support::{
    LAN_STALL_LIMIT, LONG_TIMEOUT, STALL_LIMIT, TestCluster, kill, run_with_stable_leader, wait_for_exit,
};

#[test]
fn kill_9_of_a_follower_fails_no_call_and_keeps_the_leader() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start(3).await;
        let load = cluster.start_workload("follower").await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let before = cluster.leader_and_term().await;
        for follower in cluster.followers().await {
            kill(follower).await;
            load.progress(100, LONG_TIMEOUT).await.unwrap();
            cluster.restart(follower).await;
        }
        let after = cluster.leader_and_term().await;
        leader_check.unchanged(before, after, "after a follower failed");
        cluster.check_workload_without_failures(load).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn five_replicas_survive_the_loss_of_the_leader_and_a_follower() {
    let cluster = TestCluster::start(5).await;
    let load = cluster.start_workload("five").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let leader = cluster.leader().await;
    let other = cluster.followers().await[0];
    leader.kill().unwrap();
    other.kill().unwrap();
    load.progress(150, LONG_TIMEOUT).await.unwrap();
    for process in [leader, other] {
        wait_for_exit(process).await;
        process.start().unwrap();
    }
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_replica_keeps_acknowledged_writes_across_crashes() {
    let cluster = TestCluster::start(1).await;
    let load = cluster.start_workload("single").await;
    for _ in 0..3 {
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let only = &cluster.processes()[0];
        kill(only).await;
        cluster.restart(only).await;
    }
    cluster.check_workload_without_failures(load).await;
}

/// Calls that hang at the paused leader must be retried elsewhere, and its resumption must do no harm.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_is_replaced_and_resumes_harmlessly() {
    let cluster = TestCluster::start_with(3, |config| config.profile("lan")).await;
    let load = cluster.start_workload("paused").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    for _ in 0..3 {
        let leader = cluster.leader().await;
        leader.pause().unwrap();
        load.progress(150, LONG_TIMEOUT).await.unwrap();
        assert_ne!(cluster.leader().await.node(), leader.node());
        leader.resume().unwrap();
        cluster.ready(LONG_TIMEOUT).await.unwrap();
        load.progress(50, LONG_TIMEOUT).await.unwrap();
    }
    cluster.check_workload_without_failures(load).await;
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn a_follower_that_hangs_fails_no_call_and_keeps_the_leader() {
    run_with_stable_leader(LAN_STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start_with(3, |config| config.profile("lan")).await;
        let load = cluster.start_workload("hanging").await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let before = cluster.leader_and_term().await;
        let follower = cluster.followers().await[0];
        follower.pause().unwrap();
        load.progress(400, LONG_TIMEOUT).await.unwrap();
        assert_eq!(follower.state(), ProcessState::Paused);
        follower.resume().unwrap();
        let after = cluster.leader_and_term().await;
        load.progress(50, LONG_TIMEOUT).await.unwrap();
        leader_check.unchanged(before, after, "after a follower failed");
        cluster.check_workload_without_failures(load).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_outlive_the_leader_that_opened_them() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap();
    let mut sessions = Vec::new();
    for number in 0..20 {
        let mut worker = v1::Worker {
            name: format!("worker{number}"),
            address: format!("10.0.0.9:{}", 9_000 + number),
            ..Default::default()
        };
        worker.set_kind(v1::WorkerKind::QueryNode);
        let session = client.session(worker, Duration::from_secs(30));
        sessions.push(session.open().await.unwrap());
    }
    let session_ids = || async {
        let request = v1::ListSessionsRequest::default();
        let listed = client.sessions().list(request).await.unwrap().sessions;
        let mut session_ids: Vec<_> = listed
            .iter()
            .map(|session| (session.session_id, session.epoch))
            .collect();
        session_ids.sort_unstable();
        session_ids
    };
    let before = session_ids().await;
    let mut opened: Vec<_> = sessions
        .iter()
        .map(|session| (session.id(), session.epoch().0))
        .collect();
    opened.sort_unstable();
    assert_eq!(before, opened);
    for _ in 0..2 {
        let leader = cluster.leader().await;
        leader.kill().unwrap();
        for session in &sessions {
            let mut states = session.state();
            // Most sessions have not noticed the failure yet. Those that have must recover.
            let settled = states.wait_for(|state| !matches!(state, SessionState::Jeopardy { .. }));
            assert_eq!(*settled.await.unwrap(), SessionState::Ready);
        }
        wait_for_exit(leader).await;
        cluster.restart(leader).await;
        assert_eq!(
            session_ids().await,
            before,
            "no session was lost, and none changed its epoch"
        );
    }
    for session in sessions {
        session.close().await.unwrap();
    }
    assert_eq!(session_ids().await, []);
    client.close().await;
}
