//! Reads the current leader's metrics and memory use.

use std::time::Duration;

use crate::error::BenchError;
use crate::host_stats::resident_bytes;
use crate::http::Metrics;
use crate::quorate::QuorateCluster;
use crate::system::SystemUnderTest;

/// Long, because a restarted replica has to load the whole state.
pub(super) const STABLE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn leader_metrics(cluster: &QuorateCluster) -> Result<Metrics, BenchError> {
    let leadership = cluster.wait_until_stable(STABLE_TIMEOUT).await?;
    Metrics::fetch(cluster.process(leadership.leader)?).await
}

pub(super) async fn leader_memory_bytes(cluster: &QuorateCluster) -> Result<u64, BenchError> {
    let leadership = cluster.wait_until_stable(STABLE_TIMEOUT).await?;
    let pid = cluster.process(leadership.leader)?.pid();
    Ok(pid.and_then(resident_bytes).unwrap_or_default())
}
