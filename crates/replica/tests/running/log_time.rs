//! Log time in whole clusters: it passes at its true rate, whatever the wall clocks do.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_coordinator::{DataCommand, RowRequest, SegmentState};
use quorate_state::PageRequest;
use tokio::time::{Instant, sleep};

use crate::harness::{TestCluster, WAIT, in_30s, put};
use crate::planning::create_collection;

const HOUR_MS: u64 = 3_600_000;

/// Writes at the leader, and returns the resulting log time.
async fn stamp(cluster: &TestCluster) -> u64 {
    let leader = cluster.leader().await;
    cluster.propose(leader, put(0, 1)).await.unwrap();
    cluster.replica(leader).read(in_30s()).await.unwrap().log_time().0
}

async fn assert_true_rate(cluster: &TestCluster, clock_ahead_ms: u64) {
    let (began, before) = (Instant::now(), stamp(cluster).await);
    cluster.clock_ahead_ms.store(clock_ahead_ms, Ordering::Relaxed);
    sleep(Duration::from_millis(100)).await;
    let passed = u128::from(stamp(cluster).await - before);
    let at_most = began.elapsed().as_millis() * 101 / 100 + 3;
    assert!((98..=at_most).contains(&passed), "{passed} ms of {at_most}");
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn log_time_ignores_steps_and_runs_on_after_a_start_with_a_clock_ahead() {
    let mut cluster = TestCluster::new(1);
    cluster.clock_ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    cluster.start(0).await;
    assert_true_rate(&cluster, 2 * HOUR_MS).await;
    assert_true_rate(&cluster, 0).await;
    cluster.crash(0);
    cluster.start(0).await;
    assert_true_rate(&cluster, 0).await;
    assert!(cluster.replica(0).clock_skew_ms().unwrap() < -3_000_000);
    let warnings = cluster.replica(0).status().warnings.concat();
    assert!(warnings.contains("s behind the cluster's log time"), "{warnings}");
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_rolling_restart_onto_wrong_clocks_does_not_move_log_time() {
    let mut cluster = TestCluster::started(3).await;
    let before = stamp(&cluster).await;
    cluster.clock_ahead_ms = Arc::new(AtomicU64::new(HOUR_MS));
    for index in 0..3 {
        cluster.crash(index);
        cluster.leader().await;
        cluster.start(index).await;
        let skew = || {
            cluster
                .replica(index)
                .clock_skew_ms()
                .ok()
                .filter(|ms| *ms > 3_000_000)
        };
        WAIT.until("the leader's time", async || skew()).await;
    }
    assert!(stamp(&cluster).await - before < HOUR_MS / 2);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_start_with_a_clock_ahead_purges_nothing_early() {
    let mut cluster = TestCluster::started(1).await;
    let image = |cluster: &TestCluster| cluster.replica(0).stale_image().unwrap();
    create_collection(&cluster, "a").await;
    let collection = image(&cluster).describe_collection("", "a").unwrap().id;
    let partitions = image(&cluster).list_partitions("", "a", &PageRequest::default());
    let partition = partitions.unwrap().items[0].id;
    let wanted = [0, 1]
        .map(|shard| RowRequest {
            collection,
            partition,
            shard,
            rows: 1,
        })
        .into();
    cluster
        .propose(0, DataCommand::AssignSegment { wanted }.into())
        .await
        .unwrap();
    let [dropped, growing] = [0, 1].map(|shard| {
        image(&cluster)
            .unflushed_segments(collection, shard)
            .next()
            .unwrap()
            .id
    });
    let segments = vec![dropped];
    cluster
        .propose(0, DataCommand::DropSegments { collection, segments }.into())
        .await
        .unwrap();

    cluster.crash(0);
    cluster.clock_ahead_ms.store(48 * HOUR_MS, Ordering::Relaxed);
    cluster.start(0).await;
    cluster.leader().await;
    let state = |id| Some(image(&cluster).segment(collection, id)?.state);
    // The plan that seals the old segment would also purge the dropped one.
    WAIT.until("a plan", async || {
        state(growing).filter(|state| *state != SegmentState::Growing)
    })
    .await;
    stamp(&cluster).await;
    assert_eq!(state(dropped), Some(SegmentState::Dropped));
    cluster.skipped_ms.store(3 * HOUR_MS, Ordering::Relaxed);
    WAIT.until("the purge", async || state(dropped).is_none()).await;
}
