//! Runs a closed loop, which keeps exactly one call per client in flight.
//!
//! The warm-up and the calls still in flight at the end are not measured. A call that has not completed long
//! after the end counts as failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_bench::parts::now_ns;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};
use tonic::Status;

use crate::cpu;
use crate::figures::{Measurement, Results, Sample, Window};
use crate::proc_status::ContextSwitches;
use crate::system::System;

/// How long the load runs before a measurement begins.
const WARM_UP: Duration = Duration::from_millis(500);
/// A call that has not completed this long after the measurement counts as failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// A client waits this long after a failed call, so that it does not call a dead server in a busy loop.
const FAILURE_BACKOFF: Duration = Duration::from_millis(10);

/// One client, which makes its next call when the previous one completes.
pub(super) trait Caller: Send + 'static {
    /// Makes the client's call number `iteration`.
    fn call(&mut self, iteration: usize) -> impl Future<Output = Result<(), Status>> + Send;
}

pub(super) async fn closed_loop<C: Caller>(
    system: &System,
    callers: Vec<C>,
    duration: Duration,
) -> Measurement {
    let stop = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for caller in callers {
        tasks.spawn(repeat(caller, Arc::clone(&stop)));
    }
    let window = measure_window(system, duration).await;
    stop.store(true, Ordering::Relaxed);
    let results = join_clients(tasks, "no response").await;
    Measurement { window, results }
}

/// Waits for the warm-up, and then measures the processor time and context switches during `duration`.
pub(super) async fn measure_window(system: &System, duration: Duration) -> Window {
    let (servers, client) = (system.pids(), [std::process::id()]);
    sleep(WARM_UP).await;
    let switches_before = ContextSwitches::read(&servers);
    let (begin_ns, servers_before, client_before) = (now_ns(), cpu::used(&servers), cpu::used(&client));
    sleep(duration).await;
    Window {
        end_ns: now_ns(),
        servers_cpu: cpu::used(&servers).saturating_sub(servers_before),
        client_cpu: cpu::used(&client).saturating_sub(client_before),
        server_switches: ContextSwitches::read(&servers).since(&switches_before),
        begin_ns,
    }
}

/// Joins clients that were asked to stop. Each that is still running after `DRAIN_TIMEOUT` is aborted and
/// counts as one failure.
pub(super) async fn join_clients(mut tasks: JoinSet<Results>, timeout_reason: &str) -> Results {
    let mut all = Results::default();
    let deadline = tokio::time::Instant::now() + DRAIN_TIMEOUT;
    loop {
        match timeout_at(deadline, tasks.join_next()).await {
            Ok(Some(Ok(results))) => all.add(results),
            Ok(Some(Err(error))) => all.fail(error.to_string()),
            Ok(None) => return all,
            Err(_) => break,
        }
    }
    for _ in 0..tasks.len() {
        all.fail(timeout_reason);
    }
    tasks.shutdown().await;
    all
}

async fn repeat<C: Caller>(mut caller: C, stop: Arc<AtomicBool>) -> Results {
    let mut results = Results::default();
    for iteration in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let sent_ns = now_ns();
        match caller.call(iteration).await {
            Ok(()) => {
                let completed_ns = now_ns();
                let latency_ns = completed_ns.saturating_sub(sent_ns);
                results.samples.push(Sample {
                    completed_ns,
                    latency_ns,
                });
            }
            Err(status) => {
                results.fail(format!("{:?}: {}", status.code(), status.message()));
                sleep(FAILURE_BACKOFF).await;
            }
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails its third call, and never completes its fifth.
    struct FlakyCaller;

    impl Caller for FlakyCaller {
        async fn call(&mut self, iteration: usize) -> Result<(), Status> {
            match iteration {
                2 => Err(Status::unavailable("the third call fails")),
                4 => std::future::pending().await,
                _ => Ok(()),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_client_counts_as_one_failure() {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        tasks.spawn(repeat(FlakyCaller, stop));
        let results = join_clients(tasks, "no response").await;
        // A hung client's samples are discarded, and it counts as one failure.
        assert_eq!((results.samples.len(), results.failed), (0, 1));
        assert_eq!(results.first_failure.as_deref(), Some("no response"));

        let stop = Arc::new(AtomicBool::new(true));
        let mut tasks = JoinSet::new();
        tasks.spawn(repeat(FlakyCaller, stop));
        assert_eq!(join_clients(tasks, "").await.failed, 0);
    }
}
