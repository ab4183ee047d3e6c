//! Detects when a cluster and its workers are idle.
//!
//! This is measured instead of assumed after a delay: every work item (such as a segment to serve) has a
//! worker, the revision has stopped changing, and processor use is back at its baseline.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::leader::leader_metrics;
use crate::error::BenchError;
use crate::host_stats::busy_cores;
use crate::quorate::QuorateCluster;
use crate::worker_pool::WorkerPool;

/// Assigning work to workers counts as finished after this long without a new revision.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const ASSIGN_TIMEOUT_PER_1000_SEGMENTS: Duration = Duration::from_secs(5);
const ASSIGN_TIMEOUT_MIN: Duration = Duration::from_secs(300);
const BASELINE_TIME: Duration = Duration::from_secs(5);
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// Samples vary, so a sample counts as idle up to the baseline times this factor, plus `TOLERANCE_CORES`.
const TOLERANCE_FACTOR: f64 = 1.5;
const TOLERANCE_CORES: f64 = 0.05;

/// The cores that the replicas and workers use when there are no requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct IdleCpu(f64);

impl IdleCpu {
    /// Measures the baseline. The cluster and its workers must be idle.
    pub(super) async fn measure(cluster: &QuorateCluster, pool: &WorkerPool) -> Self {
        Self(cores(cluster, pool, BASELINE_TIME).await)
    }

    /// Waits until processor use is back at the baseline. By then the workers have reconnected, and a
    /// restarted replica has loaded its state.
    pub(super) async fn wait_until_idle(
        self,
        cluster: &QuorateCluster,
        pool: &WorkerPool,
        max_wait: Duration,
    ) -> Result<(), BenchError> {
        let started = Instant::now();
        loop {
            let used = cores(cluster, pool, SAMPLE_TIME).await;
            if used <= self.0 * TOLERANCE_FACTOR + TOLERANCE_CORES {
                return Ok(());
            }
            if started.elapsed() > max_wait {
                return Err(BenchError::not_ready(
                    "the cluster with its workers",
                    max_wait,
                    format!("{used:.2} cores are busy, compared with {:.2} when idle", self.0),
                ));
            }
        }
    }
}

async fn cores(cluster: &QuorateCluster, pool: &WorkerPool, time: Duration) -> f64 {
    let pids: Vec<u32> = cluster.pids().chain(pool.pids()).collect();
    busy_cores(&pids, time).await.iter().sum()
}

/// Waits until every work item has a worker and the revision has stopped changing.
pub(super) async fn wait_until_assigned(cluster: &QuorateCluster, segments: u64) -> Result<(), BenchError> {
    let thousands = u32::try_from(segments / 1_000).unwrap_or(u32::MAX);
    let max_wait = ASSIGN_TIMEOUT_MIN.max(ASSIGN_TIMEOUT_PER_1000_SEGMENTS.saturating_mul(thousands));
    let (started, mut last_revision, mut quiet_since) = (Instant::now(), 0.0, Instant::now());
    while quiet_since.elapsed() < QUIET_PERIOD {
        let metrics = leader_metrics(cluster).await?;
        let (unassigned, revision) = (metrics.sum("quorate_free_works"), metrics.sum("quorate_revision"));
        if unassigned > 0.0 || revision > last_revision {
            (last_revision, quiet_since) = (revision, Instant::now());
        }
        if started.elapsed() > max_wait {
            return Err(BenchError::not_ready(
                "the workers",
                max_wait,
                format!("{unassigned} assignments have no worker, and the latest revision is {revision}"),
            ));
        }
        sleep(QUIET_PERIOD / 4).await;
    }
    Ok(())
}
