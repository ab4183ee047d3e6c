//! Measures the time from the start of a replica's process until it reports that it is ready.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::cluster::QuorateCluster;
use crate::clock::now_ns;
use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::http::get;
use crate::system::SystemUnderTest;

/// The interval between readiness checks, which limits the resolution of the result.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Gracefully restarts a follower `count` times, and returns the nanoseconds from each start until it was
/// ready.
pub(crate) async fn measure_restarts(
    cluster: &QuorateCluster,
    count: u32,
    max_wait: Duration,
) -> Result<Vec<u64>, BenchError> {
    let mut durations_ns = Vec::new();
    for _ in 0..count {
        let leadership = cluster.wait_until_stable(max_wait).await?;
        let follower = usize::from(leadership.leader == 0); // Any member other than the leader.
        cluster.inject(LeaderFault::Sigterm, follower).await?;
        cluster.wait_for_exit(LeaderFault::Sigterm, follower).await?;
        let started_ns = now_ns();
        cluster.restore(LeaderFault::Sigterm, follower)?; // Starts the process again.
        wait_ready(cluster, follower, max_wait).await?;
        durations_ns.push(now_ns() - started_ns);
    }
    cluster.wait_until_stable(max_wait).await?;
    Ok(durations_ns)
}

async fn wait_ready(cluster: &QuorateCluster, member: usize, max_wait: Duration) -> Result<(), BenchError> {
    let process = cluster.process(member)?;
    let (address, started) = (process.http_address(), Instant::now());
    loop {
        let reason = match timeout(REQUEST_TIMEOUT, readyz_status_line(&address)).await {
            Ok(Ok(first_line)) if is_ok(&first_line) => return Ok(()),
            Ok(Ok(first_line)) => first_line,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        if started.elapsed() > max_wait {
            return Err(BenchError::not_ready(
                cluster.name(),
                max_wait,
                format!("replica {} is not ready: {reason}", process.name()),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn readyz_status_line(address: &str) -> std::io::Result<String> {
    let response = get(address, "/readyz").await?;
    Ok(response.lines().next().unwrap_or_default().to_owned())
}

fn is_ok(first_line: &str) -> bool {
    first_line.split(' ').nth(1) == Some("200")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_200_is_ready() {
        let cases = [
            ("HTTP/1.1 200 OK", true),
            ("HTTP/1.1 200", true),
            ("HTTP/1.1 503 Service Unavailable", false),
            ("200 OK", false),
            ("", false),
        ];
        for (line, want) in cases {
            assert_eq!(is_ok(line), want, "{line}");
        }
    }
}
