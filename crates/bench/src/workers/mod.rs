//! The workers benchmark: the coordinator of a large vector database, with many collections, segments and
//! workers.
//!
//! The failover gap is measured as in `quorate bench failover`, on the same cluster when it is empty and when
//! it is full. The workers follow the real protocol and run in separate processes; the query node that is
//! killed has a process to itself. An assignment counts as moved once a linearizable read shows its new
//! owner. Rows, files and searches are not simulated.

mod fill;
mod report;
mod rest;

use std::path::PathBuf;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::LocalBoxFuture;
use quorate_client::{Client, v1};
use quorate_types::limits::{COLLECTIONS_MAX, SEGMENTS_PER_COMMAND_MAX};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::error::BenchError;
use crate::fault::Fault;
use crate::http::Metrics;
use crate::options::Options;
use crate::pauses::StallMonitor;
use crate::percentile::{Percentiles, milliseconds};
use crate::progress::Progress;
use crate::quorate::Group;
use crate::round::{self, Round};
use crate::run::DataDir;
use crate::surroundings::{self, resident_bytes};
use crate::system::System;
use crate::worker_pool::{WorkerPool, WorkerSpec, open_files_max};

pub use report::WorkerReport;
use rest::{IdleCpu, wait_until_assigned};

/// Long, because a restarted replica has to load the whole state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long all workers may take to open their sessions.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the planner's processor use is measured.
const PLANNING_TIME: Duration = Duration::from_secs(5);
/// The interval between changes when a busy planner is measured.
const CHANGE_INTERVAL: Duration = Duration::from_millis(10);
/// The interval between checks of the workers' assignments.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A replica's default grace period for a worker whose stream has broken.
const GRACE_MS: f64 = 1_000.0;
/// The TTL of the workers' sessions. During the failover rounds, workers run only when the machine is
/// otherwise idle, and can wait for minutes while a replica reloads a million segments. With a TTL such as 30
/// s, they would lose their sessions, and the measured leaders would reassign everything.
const TTL: Duration = Duration::from_secs(600);
/// The query node that is killed.
const VICTIM: &str = "victim";
const WORKERS_MAX: usize = 10_000;

/// Settings of a run.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// The `quorate` binary that replicas and workers run.
    pub program: PathBuf,
    /// Three or five.
    pub replicas: usize,
    /// How many collections.
    pub collections: u64,
    /// The total number of segments in all collections.
    pub segments: u64,
    /// How many workers of all kinds.
    pub workers: usize,
    /// How many of them are query nodes.
    pub query_nodes: usize,
    /// How many times the leader is killed in the empty cluster, and again in the full one.
    pub rounds: u32,
    /// The commit that the replicas were built from, recorded in the report.
    pub commit: String,
}

/// Runs the workers benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
///
/// # Errors
/// [`BenchError`].
pub fn workers<'a>(
    options: &'a WorkerOptions,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<WorkerReport, BenchError>> {
    Box::pin(measure_workers(options, progress))
}

async fn measure_workers(options: &WorkerOptions, progress: &Progress) -> Result<WorkerReport, BenchError> {
    options.check()?;
    let data_dir = DataDir::new(None)?;
    let load_before = surroundings::load();
    let group = Box::new(Group::start(&options.group(), data_dir.path()).await?);
    let monitor = StallMonitor::start(data_dir.path())
        .map_err(|cause| BenchError::io("monitor the host for stalls", cause))?;
    progress(format!("started {} replicas", options.replicas));
    let mut pool = WorkerPool::new(options.program.clone(), &group.seeds());
    let empty = rounds(&group, &pool, options.rounds, &monitor, progress).await?;

    let started = Instant::now();
    let without_workers = memory(&group).await?;
    options.spawn_workers(&mut pool)?;
    pool.settled(options.workers, JOIN_TIMEOUT).await?;
    let with_workers = memory(&group).await?;
    progress(format!("{} workers have joined", options.workers));
    let client = group.control();
    Box::pin(fill::fill(
        client,
        options.collections,
        options.segments,
        progress,
    ))
    .await?;
    wait_until_assigned(&group, options.segments).await?;
    let fill_s = started.elapsed().as_secs();
    let (left, others) = served(client).await?;
    if left + others != options.segments {
        let served = left + others;
        return Err(BenchError::Broken(format!(
            "{served} segments are served, which is not the number created"
        )));
    }
    let full = memory(&group).await?;
    progress(format!("all segments are indexed and served after {fill_s} s"));

    let idle = planning(&group, None).await?;
    let busy = planning(&group, Some(client)).await?;
    progress(format!("planning takes {:.1} % of a core", 100.0 * busy));

    let killed = Instant::now();
    pool.kill_last().await?;
    while served(client).await?.1 < options.segments {
        sleep(POLL_INTERVAL).await;
    }
    let reassigned = killed.elapsed();
    progress(format!("{left} segments were reassigned after {reassigned:.1?}"));
    wait_until_assigned(&group, options.segments).await?;

    pool.lower_priority().await?;
    let filled = rounds(&group, &pool, options.rounds, &monitor, progress).await?;
    drop(pool);
    group.stop().await;
    let wrong = empty.iter().chain(&filled).map(failure_count).sum();
    data_dir.finish(wrong == 0, progress);
    Ok(WorkerReport {
        empty: gaps(&empty),
        filled: gaps(&filled),
        wrong,
        fill_s,
        bytes_per_segment: full.saturating_sub(with_workers) / options.segments,
        bytes_per_worker: with_workers.saturating_sub(without_workers) / options.workers as u64,
        planning: [idle, busy],
        left,
        reassigned_ms: milliseconds(crate::clock::ns(reassigned)),
        grace_ms: GRACE_MS,
        options: options.clone(),
        load: [load_before, surroundings::load()],
        at_unix_ms: surroundings::unix_ms(),
    })
}

/// Kills the leader repeatedly, each time after the cluster and its workers have become idle again. They must
/// be idle when this is called.
async fn rounds(
    group: &Group,
    pool: &WorkerPool,
    rounds: u32,
    monitor: &StallMonitor,
    progress: &Progress,
) -> Result<Vec<Round>, BenchError> {
    let (mut done, idle_cpu) = (Vec::new(), IdleCpu::of(group, pool).await);
    for number in 1..=rounds {
        idle_cpu.wait_until_idle(group, pool, SETTLE_TIMEOUT).await?;
        let round = Box::pin(round::run(group, Fault::Kill, SETTLE_TIMEOUT, monitor)).await?;
        let gap = round.gap_ns().map_or(0.0, milliseconds);
        let steps = round.steps.iter();
        let steps: Vec<String> = steps
            .map(|(name, ns)| format!("{name} {:.1}", milliseconds(*ns)))
            .collect();
        let stall_note = match round.stalled_ns {
            0 => String::new(),
            ns => format!("; the host stalled for {:.1} ms", milliseconds(ns)),
        };
        progress(format!(
            "kill {number} of {rounds}: {gap:.1} ms ({}){stall_note}",
            steps.join(", ")
        ));
        done.push(round);
    }
    Ok(done)
}

fn gaps(rounds: &[Round]) -> Option<Percentiles> {
    let gaps: Vec<u64> = rounds.iter().filter_map(Round::gap_ns).collect();
    Percentiles::of_ns(&gaps)
}

fn failure_count(round: &Round) -> u64 {
    round.failed + round.anomalies.lost + round.anomalies.duplicated + u64::from(round.gap.is_none())
}

/// The current leader's metrics.
async fn metrics(group: &Group) -> Result<Metrics, BenchError> {
    let leadership = group.settle(SETTLE_TIMEOUT).await?;
    Metrics::of(group.process(leadership.leader)?).await
}

/// The current leader's resident memory, in bytes.
async fn memory(group: &Group) -> Result<u64, BenchError> {
    let leadership = group.settle(SETTLE_TIMEOUT).await?;
    let pid = group.process(leadership.leader)?.pid();
    Ok(pid.and_then(resident_bytes).unwrap_or_default())
}

/// The numbers of segments assigned to the victim and to the other live query nodes.
async fn served(client: &Client) -> Result<(u64, u64), BenchError> {
    let workers = client.workers().list_all();
    let counted = workers.try_fold((0, 0), |(victim, others), worker| async move {
        let loads = worker.loads.iter();
        let segments = loads.filter(|load| load.kind() == v1::WorkKind::QuerySegment);
        let segments: u64 = segments.map(|load| load.count).sum();
        let session = worker.session.and_then(|session| session.worker);
        Ok(match session {
            Some(worker) if worker.name.starts_with(VICTIM) => (victim + segments, others),
            Some(_) => (victim, others + segments),
            None => (victim, others),
        })
    });
    counted.await.map_err(BenchError::call("list the workers"))
}

/// The fraction of a core that the leader's planner uses. If `changing` is given, that client alters a
/// collection continuously.
async fn planning(group: &Group, changing: Option<&Client>) -> Result<f64, BenchError> {
    const NAME: &str = "quorate_planning_seconds_sum";
    let (started, before) = (Instant::now(), metrics(group).await?.sum(NAME));
    match changing {
        None => sleep(PLANNING_TIME).await,
        Some(client) => {
            let mut ticks = interval(CHANGE_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for iteration in 0.. {
                ticks.tick().await;
                if started.elapsed() > PLANNING_TIME {
                    break;
                }
                fill::change(client, iteration).await?;
            }
        }
    }
    let after = metrics(group).await?.sum(NAME);
    Ok((after - before) / started.elapsed().as_secs_f64())
}

impl WorkerOptions {
    /// The failover benchmark's options for starting these replicas.
    fn group(&self) -> Options {
        Options {
            program: self.program.clone(),
            replicas: self.replicas,
            rounds: self.rounds,
            faults: vec![Fault::Kill],
            profile: None,
            directory: None,
            objects: 0,
            ballast_mb: 0,
            compare_etcd: None,
            restart_time: false,
            commit: self.commit.clone(),
        }
    }

    /// Starts the query nodes, and divides the remaining workers evenly among proxies, data nodes and index
    /// nodes. The victim starts last, so that `kill_last` kills it.
    fn spawn_workers(&self, pool: &mut WorkerPool) -> Result<(), BenchError> {
        let others = self.workers - self.query_nodes;
        let (data, index) = (others.div_ceil(3), (others - others.div_ceil(3)).div_ceil(2));
        let proxies = others - data - index;
        let fast = ["--speed", "1000000", "--slots", "16"];
        let kinds = [
            ("proxy", "proxy", proxies),
            ("data", "data", data),
            ("index", "index", index),
            ("query", "query", self.query_nodes - 1),
            ("query", VICTIM, 1),
        ];
        for (kind, name, count) in kinds.into_iter().filter(|(_, _, count)| *count > 0) {
            let spec = WorkerSpec {
                kind,
                name,
                count,
                connections: count,
                ttl: TTL,
                arguments: &fast,
            };
            pool.spawn(&spec, self.replicas)?;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        let Self {
            replicas,
            collections,
            segments,
            workers,
            query_nodes,
            ..
        } = *self;
        if ![3, 5].contains(&replicas) {
            return reject(format!("--replicas is {replicas}; a failover needs 3 or 5"));
        }
        // Half of the limit, because the rounds create collections of their own.
        let limit = COLLECTIONS_MAX as u64 / 2;
        if !(1..=limit).contains(&collections) {
            return reject(format!("--collections is {collections}; use 1 to {limit}"));
        }
        let limit = collections * SEGMENTS_PER_COMMAND_MAX as u64;
        if !(collections..=limit).contains(&segments) {
            return reject(format!(
                "--segments is {segments}; with {collections} collections, use {collections} to {limit}"
            ));
        }
        if !(2..=WORKERS_MAX).contains(&query_nodes) {
            return reject(format!(
                "--query-nodes is {query_nodes}; use 2 to {WORKERS_MAX}, because one is killed"
            ));
        }
        if !(query_nodes + 2..=WORKERS_MAX).contains(&workers) {
            return reject(format!(
                "--workers is {workers}; use {} to {WORKERS_MAX}, to allow for a data node and an index \
                 node",
                query_nodes + 2
            ));
        }
        if self.rounds == 0 {
            return reject("--rounds is 0; use at least 1".to_owned());
        }
        if open_files_max() < 2 * workers {
            return reject(format!(
                "--workers is {workers}, but this user's processes may open only {} files; raise that \
                 limit (`ulimit -Hn`, as root) or use fewer workers",
                open_files_max()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn options() -> WorkerOptions {
        WorkerOptions {
            program: "quorate".into(),
            replicas: 3,
            collections: 10,
            segments: 1_000,
            workers: 12,
            query_nodes: 4,
            rounds: 2,
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        let cases: [(&str, fn(&mut WorkerOptions)); 8] = [
            ("--replicas", |options| options.replicas = 1),
            ("--collections", |options| options.collections = 0),
            ("--segments", |options| options.segments = 9),
            ("--segments", |options| options.segments = 10 * 256 + 1),
            ("--query-nodes", |options| options.query_nodes = 1),
            ("--workers", |options| options.workers = 5),
            ("--workers", |options| options.workers = 100_000),
            ("--rounds", |options| options.rounds = 0),
        ];
        assert!(options().check().is_ok());
        for (flag, change) in cases {
            let mut options = options();
            change(&mut options);
            let error = options.check().expect_err(flag).to_string();
            assert!(error.contains(flag), "{flag}: {error}");
        }
    }
}
