//! Generates the load for one measurement of one system.
//!
//! A closed loop keeps exactly one call per client in flight. The warm-up and the calls still in flight at
//! the end are not measured. A call that has not completed long after the end counts as failed.

mod general;
mod keepalive;
mod keys;
mod kv;
mod line;
mod watch;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_bench::BenchError;
use quorate_bench::parts::now_ns;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

use crate::cpu;
use crate::figures::{Measurement, Results, Sample, Window};
use crate::plan::{Op, Workload};
use crate::system::{self, System};
use line::Connection;

pub(crate) use keys::VALUE_BYTES;

/// How long the load runs before a measurement begins.
const WARM_UP: Duration = Duration::from_millis(500);
/// A call that has not completed this long after the measurement counts as failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// A client waits this long after a failed call, so that it does not call a dead server in a busy loop.
const FAILURE_BACKOFF: Duration = Duration::from_millis(10);
/// The number of connections that etcd's benchmark tool is usually run with.
const CONNECTIONS_MAX: usize = 100;

/// The state that is prepared in a system before its first measurement.
pub(crate) struct Fixture {
    leases: Vec<i64>,
    /// Whether to use tonic for all KV requests, even those that the minimal client supports.
    is_general_client: bool,
}

impl Fixture {
    /// Writes all keys, and grants leases when `workloads` need them.
    pub(crate) async fn prepare(
        system: &System,
        workloads: &[Workload],
        is_general_client: bool,
    ) -> Result<Self, BenchError> {
        let channels = connections(system, CONNECTIONS_MAX)?;
        keys::fill(&channels).await?;
        let leases = if workloads.iter().any(|workload| workload.op == Op::KeepAlive) {
            keepalive::grant(&channels).await?
        } else {
            Vec::new()
        };
        Ok(Self {
            leases,
            is_general_client,
        })
    }

    /// Runs `workload` against `system` for `duration`.
    pub(crate) async fn measure(
        &self,
        system: &System,
        workload: Workload,
        duration: Duration,
    ) -> Result<Measurement, BenchError> {
        let clients = workload.clients;
        match workload.op {
            Op::Watch => watch::measure(system, &connections(system, clients)?, clients, duration).await,
            Op::KeepAlive => {
                let channels = connections(system, clients)?;
                let callers = keepalive::callers(&channels, clients, &self.leases).await?;
                Ok(closed_loop(system, callers, duration).await)
            }
            op @ (Op::Put | Op::Txn | Op::Get | Op::GetSerializable) if !self.is_general_client => {
                let (mut raw_connections, mut connection_tasks) = (Vec::new(), JoinSet::new());
                for address in connection_addresses(system, clients) {
                    raw_connections
                        .push(Connection::open(address, kv::method(op), &mut connection_tasks).await?);
                }
                let measurement =
                    closed_loop(system, kv::callers(op, &raw_connections, clients), duration).await;
                connection_tasks.shutdown().await;
                Ok(measurement)
            }
            op => {
                let callers = general::callers(op, &connections(system, clients)?, clients);
                Ok(closed_loop(system, callers, duration).await)
            }
        }
    }
}

/// A client of a closed loop.
trait Caller: Send + 'static {
    /// Makes the client's call number `iteration`.
    fn call(&mut self, iteration: usize) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The address of each connection for this many clients. Connections are spread over all members, at least
/// one to each.
fn connection_addresses(system: &System, clients: usize) -> impl Iterator<Item = &String> {
    let addresses = system.addresses();
    let count = clients.clamp(addresses.len(), CONNECTIONS_MAX);
    addresses.iter().cycle().take(count)
}

fn connections(system: &System, clients: usize) -> Result<Vec<Channel>, BenchError> {
    connection_addresses(system, clients)
        .map(|address| system::channel(address))
        .collect()
}

async fn closed_loop<C: Caller>(system: &System, callers: Vec<C>, duration: Duration) -> Measurement {
    let stop = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for caller in callers {
        tasks.spawn(repeat(caller, Arc::clone(&stop)));
    }
    let window = window(system, duration).await;
    stop.store(true, Ordering::Relaxed);
    let results = join_clients(tasks, "is not answered").await;
    Measurement { window, results }
}

/// Waits for the warm-up, and then measures the processor time used during `duration`.
async fn window(system: &System, duration: Duration) -> Window {
    let (servers, client) = (system.pids(), [std::process::id()]);
    sleep(WARM_UP).await;
    let (begin_ns, servers_before, client_before) = (now_ns(), cpu::used(&servers), cpu::used(&client));
    sleep(duration).await;
    Window {
        end_ns: now_ns(),
        servers: cpu::used(&servers).saturating_sub(servers_before),
        client: cpu::used(&client).saturating_sub(client_before),
        begin_ns,
    }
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
                let at_ns = now_ns();
                let took_ns = at_ns.saturating_sub(sent_ns);
                results.samples.push(Sample { at_ns, took_ns });
            }
            Err(status) => {
                results.fail(format!("{:?}: {}", status.code(), status.message()));
                sleep(FAILURE_BACKOFF).await;
            }
        }
    }
    results
}

/// Joins clients that were asked to stop. Each that is still running after `DRAIN_TIMEOUT` is aborted and
/// counts as one failure.
async fn join_clients(mut tasks: JoinSet<Results>, timeout_reason: &str) -> Results {
    let mut all = Results::default();
    let until = tokio::time::Instant::now() + DRAIN_TIMEOUT;
    loop {
        match timeout_at(until, tasks.join_next()).await {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails its third call, and never completes its fifth.
    struct FlakyCaller;

    impl Caller for FlakyCaller {
        async fn call(&mut self, iteration: usize) -> Result<(), Status> {
            match iteration {
                2 => Err(Status::unavailable("the third")),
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
        let results = join_clients(tasks, "is not answered").await;
        // A hung client's samples are discarded, and it counts as one failure.
        assert_eq!((results.samples.len(), results.failed), (0, 1));
        assert_eq!(results.first_failure.as_deref(), Some("is not answered"));

        let stop = Arc::new(AtomicBool::new(true));
        let mut tasks = JoinSet::new();
        tasks.spawn(repeat(FlakyCaller, stop));
        assert_eq!(join_clients(tasks, "").await.failed, 0);
    }
}
