//! The workers benchmark: the coordinator of a large vector database, with many collections, segments and
//! workers.
//!
//! The write outage of a failover is measured as in `quorate bench failover`, on the same cluster when it is
//! empty and when it is full. The workers follow the real protocol and run in separate processes; the query
//! node that is killed has a process to itself. A segment counts as reassigned once a linearizable read shows
//! its new owner. Rows, files and searches are not simulated.

mod fill;
mod idle;
mod leader;
mod options;
mod report;

use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::LocalBoxFuture;
use quorate_client::{Client, v1};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::data_dir::DataDir;
use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::host_stats;
use crate::percentile::{Percentiles, milliseconds};
use crate::progress::Progress;
use crate::quorate::QuorateCluster;
use crate::round::{self, RoundResult};
use crate::stall_monitor::StallMonitor;
use crate::system::SystemUnderTest;
use crate::worker_pool::{WorkerPool, WorkerSpec};

use idle::{IdleCpu, wait_until_assigned};
use leader::{STABLE_TIMEOUT, leader_memory_bytes, leader_metrics};
pub use options::WorkerOptions;
pub use report::WorkerReport;

const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
const PLANNER_SAMPLE_TIME: Duration = Duration::from_secs(5);
/// The interval between changes when a busy planner is measured.
const CHANGE_INTERVAL: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a replica waits by default before it ends the session of a worker whose stream has broken.
const GRACE_MS: f64 = 1_000.0;
/// The TTL of the workers' sessions. During the failover rounds, workers run only when the machine is
/// otherwise idle, and can wait for minutes while a replica reloads a million segments. With a TTL such as 30
/// s, they would lose their sessions, and each new leader would reassign all segments.
const TTL: Duration = Duration::from_secs(600);
const KILLED_NODE_NAME: &str = "victim";

/// Runs the workers benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
pub fn workers<'a>(
    options: &'a WorkerOptions,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<WorkerReport, BenchError>> {
    Box::pin(measure_workers(options, progress))
}

async fn measure_workers(options: &WorkerOptions, progress: &Progress) -> Result<WorkerReport, BenchError> {
    options.check()?;
    let data_dir = DataDir::new(None)?;
    let load_before = host_stats::load_average();
    let cluster = Box::new(
        QuorateCluster::start(&options.program, options.replicas, None, false, data_dir.path()).await?,
    );
    let monitor = StallMonitor::start(data_dir.path())
        .map_err(|cause| BenchError::io("monitor the host for stalls", cause))?;
    progress(format!("started {} replicas", options.replicas));
    let mut pool = WorkerPool::new(options.program.clone(), &cluster.seeds());
    let empty_rounds = kill_rounds(&cluster, &pool, options.rounds, &monitor, progress).await?;

    let started = Instant::now();
    let without_workers = leader_memory_bytes(&cluster).await?;
    spawn_workers(options, &mut pool)?;
    pool.wait_for_sessions(options.workers, JOIN_TIMEOUT).await?;
    let with_workers = leader_memory_bytes(&cluster).await?;
    progress(format!("{} workers have joined", options.workers));
    let client = cluster.control_client();
    Box::pin(fill::fill(
        client,
        options.collections,
        options.segments,
        progress,
    ))
    .await?;
    wait_until_assigned(&cluster, options.segments).await?;
    let fill_s = started.elapsed().as_secs();
    let (victim_segments, others) = segments_served(client).await?;
    if victim_segments + others != options.segments {
        let segments_served = victim_segments + others;
        return Err(BenchError::Internal(format!(
            "{segments_served} segments are served, which is not the number created"
        )));
    }
    let with_segments = leader_memory_bytes(&cluster).await?;
    progress(format!("all segments are indexed and served after {fill_s} s"));

    let idle = planner_cpu(&cluster, None).await?;
    let busy = planner_cpu(&cluster, Some(client)).await?;
    progress(format!("planning takes {:.1} % of a core", 100.0 * busy));

    let killed = Instant::now();
    pool.kill_last().await?;
    while segments_served(client).await?.1 < options.segments {
        sleep(POLL_INTERVAL).await;
    }
    let reassigned = killed.elapsed();
    progress(format!(
        "{victim_segments} segments were reassigned after {reassigned:.1?}"
    ));
    wait_until_assigned(&cluster, options.segments).await?;

    pool.lower_priority().await?;
    let full_rounds = kill_rounds(&cluster, &pool, options.rounds, &monitor, progress).await?;
    drop(pool);
    cluster.stop().await;
    let failures = empty_rounds.iter().chain(&full_rounds).map(failure_count).sum();
    data_dir.finish(failures == 0, progress);
    Ok(WorkerReport {
        empty_outage_ms: outages(&empty_rounds),
        full_outage_ms: outages(&full_rounds),
        failures,
        fill_s,
        bytes_per_segment: with_segments.saturating_sub(with_workers) / options.segments,
        bytes_per_worker: with_workers.saturating_sub(without_workers) / options.workers as u64,
        planner_cpu: [idle, busy],
        victim_segments,
        reassigned_ms: milliseconds(crate::clock::to_ns(reassigned)),
        grace_ms: GRACE_MS,
        options: options.clone(),
        load_averages: [load_before, host_stats::load_average()],
        at_unix_ms: host_stats::unix_ms(),
    })
}

/// Kills the leader repeatedly, each time after the cluster and its workers have become idle again. They must
/// be idle when this is called.
async fn kill_rounds(
    cluster: &QuorateCluster,
    pool: &WorkerPool,
    rounds: u32,
    monitor: &StallMonitor,
    progress: &Progress,
) -> Result<Vec<RoundResult>, BenchError> {
    let (mut done, idle_cpu) = (Vec::new(), IdleCpu::measure(cluster, pool).await);
    for number in 1..=rounds {
        idle_cpu.wait_until_idle(cluster, pool, STABLE_TIMEOUT).await?;
        let round = Box::pin(round::run(
            cluster,
            LeaderFault::Sigkill,
            round::WRITE_INTERVAL,
            STABLE_TIMEOUT,
            monitor,
        ))
        .await?;
        let outage = round.outage_ns().map_or(0.0, milliseconds);
        let phases = round.phases.iter();
        let phases: Vec<String> = phases
            .map(|(name, ns)| format!("{name} {:.1}", milliseconds(*ns)))
            .collect();
        let stall_note = match round.longest_stall_ns {
            0 => String::new(),
            ns => format!("; the host stalled for {:.1} ms", milliseconds(ns)),
        };
        progress(format!(
            "kill {number} of {rounds}: {outage:.1} ms ({}){stall_note}",
            phases.join(", ")
        ));
        done.push(round);
    }
    Ok(done)
}

fn outages(rounds: &[RoundResult]) -> Option<Percentiles> {
    let outages: Vec<u64> = rounds.iter().filter_map(RoundResult::outage_ns).collect();
    Percentiles::of_ns(&outages)
}

fn failure_count(round: &RoundResult) -> u64 {
    round.failed + round.anomalies.lost + round.anomalies.duplicated + u64::from(round.outage.is_none())
}

/// The numbers of segments assigned to the victim and to the other live query nodes.
async fn segments_served(client: &Client) -> Result<(u64, u64), BenchError> {
    let workers = client.workers().list_all(); // `worker.loads` counts its assignments by kind.
    let counted = workers.try_fold((0, 0), |(victim, others), worker| async move {
        let loads = worker.loads.iter();
        let segments = loads.filter(|load| load.kind() == v1::WorkKind::QuerySegment);
        let segments: u64 = segments.map(|load| load.count).sum();
        let session = worker.session.and_then(|session| session.worker);
        Ok(match session {
            Some(worker) if worker.name.starts_with(KILLED_NODE_NAME) => (victim + segments, others),
            Some(_) => (victim, others + segments),
            None => (victim, others),
        })
    });
    counted.await.map_err(BenchError::call("list the workers"))
}

/// The fraction of a core that the leader's planner uses. If `writer` is given, that client alters a
/// collection continuously.
async fn planner_cpu(cluster: &QuorateCluster, writer: Option<&Client>) -> Result<f64, BenchError> {
    const NAME: &str = "quorate_planning_seconds_sum";
    let (started, before) = (Instant::now(), leader_metrics(cluster).await?.sum(NAME));
    match writer {
        None => sleep(PLANNER_SAMPLE_TIME).await,
        Some(client) => {
            let mut ticks = interval(CHANGE_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for iteration in 0.. {
                ticks.tick().await;
                if started.elapsed() > PLANNER_SAMPLE_TIME {
                    break;
                }
                fill::alter_property(client, iteration).await?;
            }
        }
    }
    let after = leader_metrics(cluster).await?.sum(NAME);
    Ok((after - before) / started.elapsed().as_secs_f64())
}

/// Starts the query nodes, and divides the remaining workers evenly among proxies, data nodes and index
/// nodes. The victim starts last, so that `kill_last` kills it.
fn spawn_workers(options: &WorkerOptions, pool: &mut WorkerPool) -> Result<(), BenchError> {
    let others = options.workers - options.query_nodes;
    let (data, index) = (others.div_ceil(3), (others - others.div_ceil(3)).div_ceil(2));
    let proxies = others - data - index;
    let fast_worker_flags = ["--speed", "1000000", "--slots", "16"];
    let kinds = [
        ("proxy", "proxy", proxies),
        ("data", "data", data),
        ("index", "index", index),
        ("query", "query", options.query_nodes - 1),
        ("query", KILLED_NODE_NAME, 1),
    ];
    for (kind, name, count) in kinds.into_iter().filter(|(_, _, count)| *count > 0) {
        let spec = WorkerSpec {
            kind,
            name,
            count,
            connections: count,
            ttl: TTL,
            arguments: &fast_worker_flags,
        };
        pool.spawn(&spec, options.replicas)?;
    }
    Ok(())
}
