//! The sessions benchmark: the cost of thousands of idle workers, and how fast they resume after the leader
//! dies.
//!
//! The workers use the real `quorate-client`, with its connections, keepalives and backoff. They run in
//! separate processes on the same machine as the replicas. A session counts as resumed once the new leader
//! has confirmed it to its worker.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_local::{Cluster, ClusterConfig, Process};
use quorate_types::limits::SESSIONS_MAX;
use serde_json::json;
use tokio::time::sleep;

use crate::clock::now_ns;
use crate::data_dir::DataDir;
use crate::error::BenchError;
use crate::host_stats::{self, resident_bytes};
use crate::http::Metrics;
use crate::percentile::Percentiles;
use crate::progress::Progress;
use crate::worker_pool::{WorkerPool, WorkerSpec, open_files_max};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(600); // For all sessions to open or resume.
const KEEP_ALIVES_PER_TTL: u32 = 3;
/// A replica's connection limit, minus a few connections for clients other than the workers.
const CONNECTIONS_MAX: usize = 16_000;
/// File descriptors that a replica needs besides the workers' connections.
const OTHER_FILES: usize = 500;
const HISTOGRAM_BUCKET_MS: u64 = 100;

/// The options of the sessions benchmark.
#[derive(Debug, Clone)]
pub struct SessionOptions {
    /// The `quorate` binary that replicas and workers run.
    pub program: PathBuf,
    /// The number of replicas: one, three or five.
    pub replicas: usize,
    /// How many sessions.
    pub sessions: usize,
    /// The number of connections that the sessions share. If it equals `sessions`, each has its own.
    pub connections: usize,
    /// The interval between a session's keepalives.
    pub keep_alive: Duration,
    /// How long processor time is measured.
    pub duration: Duration,
    /// The commit that the replicas were built from, recorded in the report.
    pub commit: String,
}

/// The results of the sessions benchmark.
#[derive(Debug, Clone)]
pub struct SessionReport {
    /// The cores that each replica keeps busy (processor time divided by wall time), leader first.
    pub cores: Vec<f64>,
    /// The cores that all workers together keep busy.
    pub workers_cores: f64,
    /// The leader's memory per session, in bytes.
    pub bytes_per_session: u64,
    /// The time from the leader's death until a session resumed. `None` with a single replica, which is not
    /// killed.
    pub resumed_ms: Option<Percentiles>,
    /// The number of sessions that resumed in each 100 ms after the kill.
    pub resumed_histogram: Vec<usize>,
    /// The number of sessions that did not survive the failover.
    pub lost: usize,
    options: SessionOptions,
    load_averages: [Option<f64>; 2], // Before and after the run.
    at_unix_ms: u64,
}

impl SessionReport {
    /// Formats the report as text.
    #[must_use]
    pub fn table(&self) -> String {
        let SessionOptions {
            sessions,
            connections,
            keep_alive,
            ..
        } = &self.options;
        let (leader, followers) = self.cores.split_first().unwrap_or((&0.0, &[]));
        let followers: Vec<String> = followers.iter().map(|cores| format!("{cores:.2}")).collect();
        let mut text = format!(
            "{sessions:>12} sessions over {connections} connections, one keepalive every {keep_alive:?}\n\
             {leader:>12.2} cores busy on the leader ({} on the followers, {:.2} on the workers)\n\
             {:>12} bytes of leader memory per session\n",
            followers.join(" and "),
            self.workers_cores,
            self.bytes_per_session,
        );
        if let Some(times) = &self.resumed_ms {
            let _ = writeln!(
                text,
                "{:>12.0} ms median time to resume after the leader is killed (p90 {:.0}, max {:.0})\n\
                 {:>12} sessions lost",
                times.p50, times.p90, times.max, self.lost
            );
            let counts: Vec<String> = self.resumed_histogram.iter().map(usize::to_string).collect();
            let _ = writeln!(
                text,
                "sessions resumed in each 100 ms after the kill: {}",
                counts.join(" ")
            );
        }
        text
    }

    /// Formats the report as one newline-terminated line of JSON.
    #[must_use]
    pub fn json_line(&self) -> String {
        let [before, after] = self.load_averages;
        let line = json!({
            "bench": "sessions",
            "sessions": self.options.sessions,
            "connections": self.options.connections,
            "keep_alive_ms": self.options.keep_alive.as_millis(),
            "cores": self.cores,
            "workers_cores": self.workers_cores,
            "bytes_per_session": self.bytes_per_session,
            "resumed_ms": self.resumed_ms.map(Percentiles::json),
            "resumed_per_100_ms": self.resumed_histogram,
            "lost": self.lost,
            "replicas": self.options.replicas,
            "load": { "before": before, "after": after, "cores": host_stats::cores() },
            "commit": self.options.commit,
            "at_unix_ms": self.at_unix_ms,
        });
        line.to_string() + "\n"
    }
}

/// Runs the sessions benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
pub fn sessions<'a>(
    options: &'a SessionOptions,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<SessionReport, BenchError>> {
    Box::pin(measure_sessions(options, progress))
}

async fn measure_sessions(
    options: &SessionOptions,
    progress: &Progress,
) -> Result<SessionReport, BenchError> {
    options.check(open_files_max())?;
    let data_dir = DataDir::new(None)?;
    let load_before = host_stats::load_average();
    let config = ClusterConfig::new(&options.program, data_dir.path()).replicas(options.replicas);
    let cluster = Cluster::start(config).await?;
    let leader = leader(&cluster).await?;
    let bytes_before = memory(leader);
    progress(format!("started {} replicas", options.replicas));

    let mut pool = WorkerPool::new(options.program.clone(), &cluster.seeds());
    let spec = WorkerSpec {
        kind: "proxy",
        name: "p",
        count: options.sessions,
        connections: options.connections,
        ttl: options.keep_alive * KEEP_ALIVES_PER_TTL,
        arguments: &[],
    };
    pool.spawn(&spec, options.replicas)?;
    pool.wait_for_sessions(options.sessions, SESSIONS_TIMEOUT).await?;
    progress(format!("{} sessions are open", options.sessions));

    // Wait one interval, so that the keepalives of sessions that opened together have spread out.
    sleep(options.keep_alive).await;
    let others = cluster
        .processes()
        .iter()
        .filter(|process| process.name() != leader.name());
    let replicas: Vec<u32> = std::iter::once(leader)
        .chain(others)
        .filter_map(Process::pid)
        .collect();
    let workers: Vec<u32> = pool.pids().collect();
    let all: Vec<u32> = replicas.iter().chain(&workers).copied().collect();
    let mut cores = host_stats::busy_cores(&all, options.duration).await;
    let workers_cores = cores.split_off(replicas.len()).iter().sum();
    let bytes = memory(leader).saturating_sub(bytes_before);
    progress(format!("the leader keeps {:.2} cores busy", cores[0]));

    let (mut resumed_ns, mut lost) = (Vec::new(), 0);
    if options.replicas > 1 {
        pool.reset_status();
        let killed_ns = now_ns();
        leader.kill()?;
        let status = pool.wait_for_sessions(options.sessions, SESSIONS_TIMEOUT).await?;
        let remaining = session_count(&cluster).await?;
        // A worker may not learn until its next request that its session has ended, so also count the
        // sessions that are missing on the new leader.
        lost = status.closed.max(options.sessions.saturating_sub(remaining));
        resumed_ns = status
            .ready_ns
            .values()
            .map(|at| at.saturating_sub(killed_ns))
            .collect();
        progress(format!("{} sessions were resumed", resumed_ns.len()));
    }
    drop(pool);
    cluster.stop(READY_TIMEOUT).await;
    data_dir.finish(true, progress);
    Ok(SessionReport {
        cores,
        workers_cores,
        bytes_per_session: bytes / options.sessions as u64,
        resumed_ms: Percentiles::of_ns(&resumed_ns),
        resumed_histogram: histogram(&resumed_ns),
        lost,
        options: options.clone(),
        load_averages: [load_before, host_stats::load_average()],
        at_unix_ms: host_stats::unix_ms(),
    })
}

async fn leader(cluster: &Cluster) -> Result<&Process, BenchError> {
    let leader = cluster.ready(READY_TIMEOUT).await?;
    let process = cluster.process_by_address(&leader.address);
    process
        .ok_or_else(|| BenchError::Internal("the leader is not one of the benchmark's replicas".to_owned()))
}

fn memory(process: &Process) -> u64 {
    process.pid().and_then(resident_bytes).unwrap_or_default()
}

async fn session_count(cluster: &Cluster) -> Result<usize, BenchError> {
    let metrics = Metrics::fetch(leader(cluster).await?).await?;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is a count"
    )]
    Ok(metrics.sum("quorate_sessions") as usize)
}

fn histogram(times_ns: &[u64]) -> Vec<usize> {
    let mut buckets = Vec::new();
    for at_ns in times_ns {
        let bucket = usize::try_from(at_ns / (HISTOGRAM_BUCKET_MS * 1_000_000)).unwrap_or(usize::MAX);
        if buckets.len() <= bucket {
            buckets.resize(bucket + 1, 0);
        }
        buckets[bucket] += 1;
    }
    buckets
}

impl SessionOptions {
    fn check(&self, open_files_max: usize) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        let Self {
            replicas,
            sessions,
            connections,
            ..
        } = *self;
        if ![1, 3, 5].contains(&replicas) {
            return reject(format!("--replicas is {replicas}; use 1, 3 or 5"));
        }
        if !(1..=SESSIONS_MAX).contains(&sessions) {
            return reject(format!("--sessions is {sessions}; use 1 to {SESSIONS_MAX}"));
        }
        let limit = sessions.min(CONNECTIONS_MAX);
        if !(1..=limit).contains(&connections) {
            return reject(format!("--connections is {connections}; use 1 to {limit}"));
        }
        if connections + OTHER_FILES > open_files_max {
            return reject(format!(
                "--connections is {connections}, but this user's processes may open only \
                 {open_files_max} files; raise that limit (`ulimit -Hn`, as root) or use fewer \
                 connections"
            ));
        }
        let keep_alive_ms = self.keep_alive.as_millis();
        if !(334..=60_000).contains(&keep_alive_ms) {
            return reject(format!("--keep-alive-ms is {keep_alive_ms}; use 334 to 60000"));
        }
        if self.duration.is_zero() {
            return reject("--seconds is 0; use at least 1".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> SessionOptions {
        SessionOptions {
            program: "quorate".into(),
            replicas: 3,
            sessions: 100,
            connections: 10,
            keep_alive: Duration::from_secs(5),
            duration: Duration::from_secs(1),
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        let cases: [(&str, fn(&mut SessionOptions)); 8] = [
            ("--replicas", |options| options.replicas = 2),
            ("--sessions", |options| options.sessions = 0),
            ("--sessions", |options| options.sessions = 1_000_000),
            ("--connections", |options| options.connections = 101),
            ("--connections", |options| options.connections = 0),
            ("ulimit -Hn", |options| {
                (options.sessions, options.connections) = (9_000, 9_000);
            }),
            ("--keep-alive-ms", |options| options.keep_alive = Duration::ZERO),
            ("--seconds", |options| options.duration = Duration::ZERO),
        ];
        assert!(options().check(1_024).is_ok());
        for (flag, change) in cases {
            let mut options = options();
            change(&mut options);
            let error = options.check(1_024).expect_err(flag).to_string();
            assert!(error.contains(flag), "{flag}: {error}");
        }
    }

    #[test]
    fn histogram_counts_times_per_bucket() {
        let ms = |ms: u64| ms * 1_000_000;
        assert_eq!(histogram(&[ms(320), ms(99), ms(100), ms(399)]), [1, 1, 0, 2]);
        assert_eq!(histogram(&[]), [0; 0]);
    }

    #[test]
    fn report_is_formatted_as_table_and_json() {
        let report = SessionReport {
            cores: vec![0.42, 0.05, 0.06],
            workers_cores: 0.5,
            bytes_per_session: 4_321,
            resumed_ms: Percentiles::of_ns(&[90_000_000, 120_000_000]),
            resumed_histogram: vec![1, 1],
            lost: 0,
            options: options(),
            load_averages: [Some(0.5), None],
            at_unix_ms: 7,
        };
        let want = "         100 sessions over 10 connections, one keepalive every 5s
        0.42 cores busy on the leader (0.05 and 0.06 on the followers, 0.50 on the workers)
        4321 bytes of leader memory per session
          90 ms median time to resume after the leader is killed (p90 120, max 120)
           0 sessions lost
sessions resumed in each 100 ms after the kill: 1 1
";
        assert_eq!(report.table(), want);
        let line: serde_json::Value = serde_json::from_str(&report.json_line()).expect("JSON");
        assert_eq!(line["resumed_per_100_ms"], json!([1, 1]));
        assert_eq!(line["cores"][0], 0.42);
    }
}
