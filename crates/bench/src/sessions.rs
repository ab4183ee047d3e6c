//! Sessions: what thousands of workers cost that do nothing but live, and how they come back when their leader dies.
//!
//! Promises: the workers are real ones of `quorate-client`, in processes of their own, with its connections, its keep-alives and its
//! back-off; they share the machine with the replicas. A session counts as resumed when its worker has the new leader's word for it.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_local::{Cluster, Plan, Process};
use quorate_types::limits::SESSIONS_MAX;
use serde_json::json;
use tokio::time::sleep;

use crate::clock::now_ns;
use crate::crowd::{Crowd, Hired, open_files_max};
use crate::error::BenchError;
use crate::http::Metrics;
use crate::percentile::Percentiles;
use crate::progress::Progress;
use crate::run::Place;
use crate::surroundings::{self, resident_bytes};

/// Until a cluster serves, at first and after a death.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// Until all sessions are open, or open again.
const PATIENCE: Duration = Duration::from_secs(600);
/// Keep-alives are sent so many times in a time to live.
const KEEP_ALIVES_PER_TTL: u32 = 3;
/// Connections that a replica accepts, but for a few that are not workers'.
const CONNECTIONS_MAX: usize = 16_000;
/// Files that a replica opens beside its workers' connections.
const OTHER_FILES: usize = 500;
/// What the rate at which sessions come back is told in, milliseconds.
const STEP_MS: u64 = 100;

/// Settings of a run.
#[derive(Debug, Clone)]
pub struct SessionOptions {
    /// The `quorate` binary that replicas and workers run.
    pub program: PathBuf,
    /// One, three or five.
    pub replicas: usize,
    /// How many sessions.
    pub sessions: usize,
    /// How many connections they share; as many as there are sessions: each has one of its own.
    pub connections: usize,
    /// Between two keep-alives of a session.
    pub keep_alive: Duration,
    /// How long processor time is measured.
    pub time: Duration,
    /// The commit of the replicas' source, for the record.
    pub commit: String,
}

/// What was measured.
#[derive(Debug, Clone)]
pub struct SessionReport {
    /// Processor time of each replica by wall time: the leader first.
    pub cores: Vec<f64>,
    /// The same of all workers together.
    pub workers_cores: f64,
    /// Memory of the leader for each session, bytes.
    pub bytes_per_session: u64,
    /// From the leader's death until a session was resumed; `None`: the only replica does not die.
    pub resumed_ms: Option<Percentiles>,
    /// How many were resumed in each tenth of a second after it.
    pub resumed: Vec<usize>,
    /// Sessions that were over.
    pub lost: usize,
    options: SessionOptions,
    load: [Option<f64>; 2],
    at_unix_ms: u64,
}

impl SessionReport {
    /// For people.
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
        if let Some(of) = &self.resumed_ms {
            let _ = writeln!(
                text,
                "{:>12.0} ms median time to resume after the leader is killed (p90 {:.0}, max {:.0})\n\
                 {:>12} sessions lost",
                of.p50, of.p90, of.max, self.lost
            );
            let counts: Vec<String> = self.resumed.iter().map(usize::to_string).collect();
            let _ = writeln!(
                text,
                "sessions resumed in each 100 ms after the kill: {}",
                counts.join(" ")
            );
        }
        text
    }

    /// One line of JSON, with its newline.
    #[must_use]
    pub fn json_line(&self) -> String {
        let of = self.resumed_ms.as_ref();
        let of = of.map(|of| json!({ "p50": of.p50, "p90": of.p90, "p99": of.p99, "max": of.max }));
        let line = json!({
            "bench": "sessions",
            "sessions": self.options.sessions,
            "connections": self.options.connections,
            "keep_alive_ms": self.options.keep_alive.as_millis(),
            "cores": self.cores,
            "workers_cores": self.workers_cores,
            "bytes_per_session": self.bytes_per_session,
            "resumed_ms": of,
            "resumed_per_100_ms": self.resumed,
            "lost": self.lost,
            "replicas": self.options.replicas,
            "load": { "before": self.load[0], "after": self.load[1], "cores": surroundings::cores() },
            "commit": self.options.commit,
            "at_unix_ms": self.at_unix_ms,
        });
        line.to_string() + "\n"
    }
}

/// Measures, telling on the way. Dropping the future kills what it started.
///
/// # Errors
/// [`BenchError`].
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
    let place = Place::new(None)?;
    let load_before = surroundings::load();
    let plan = Plan::new(&options.program, place.path()).replicas(options.replicas);
    let cluster = Cluster::start(plan).await?;
    let leader = leader(&cluster).await?;
    let bytes_before = memory(leader);
    progress(format!("started {} replicas", options.replicas));

    let mut crowd = Crowd::new(options.program.clone(), &cluster.seeds());
    let hired = Hired {
        kind: "proxy",
        name: "p",
        count: options.sessions,
        connections: options.connections,
        ttl: options.keep_alive * KEEP_ALIVES_PER_TTL,
        arguments: &[],
    };
    crowd.hire(&hired, options.replicas)?;
    crowd.settled(options.sessions, PATIENCE).await?;
    progress(format!("{} sessions are open", options.sessions));

    // Until the keep-alives of those that were opened together are as far apart as they will be.
    sleep(options.keep_alive).await;
    let others = cluster
        .processes()
        .iter()
        .filter(|process| process.name() != leader.name());
    let replicas: Vec<u32> = std::iter::once(leader)
        .chain(others)
        .filter_map(Process::pid)
        .collect();
    let workers: Vec<u32> = crowd.pids().collect();
    let all: Vec<u32> = replicas.iter().chain(&workers).copied().collect();
    let mut cores = surroundings::busy(&all, options.time).await;
    let workers_cores = cores.split_off(replicas.len()).iter().sum();
    let bytes = memory(leader).saturating_sub(bytes_before);
    progress(format!("the leader keeps {:.2} cores busy", cores[0]));

    let (mut resumed_ns, mut lost) = (Vec::new(), 0);
    if options.replicas > 1 {
        crowd.forget();
        let killed_ns = now_ns();
        leader.kill()?;
        let said = crowd.settled(options.sessions, PATIENCE).await?;
        let there = sessions_at(&cluster).await?;
        // Who is over has said so, or will when it asks the next time.
        lost = said.over.max(options.sessions.saturating_sub(there));
        resumed_ns = said
            .ready_ns
            .values()
            .map(|at| at.saturating_sub(killed_ns))
            .collect();
        progress(format!("{} sessions were resumed", resumed_ns.len()));
    }
    drop(crowd);
    cluster.stop(READY_PATIENCE).await;
    place.leave(true, progress);
    Ok(SessionReport {
        cores,
        workers_cores,
        bytes_per_session: bytes / options.sessions as u64,
        resumed_ms: Percentiles::of_ns(&resumed_ns),
        resumed: in_steps(&resumed_ns),
        lost,
        options: options.clone(),
        load: [load_before, surroundings::load()],
        at_unix_ms: surroundings::unix_ms(),
    })
}

async fn leader(cluster: &Cluster) -> Result<&Process, BenchError> {
    let leader = cluster.ready(READY_PATIENCE).await?;
    let process = cluster.process_at(&leader.address);
    process.ok_or_else(|| BenchError::Broken("the leader is not one of the benchmark's replicas".to_owned()))
}

fn memory(process: &Process) -> u64 {
    process.pid().and_then(resident_bytes).unwrap_or_default()
}

/// How many sessions the present leader knows.
async fn sessions_at(cluster: &Cluster) -> Result<usize, BenchError> {
    let metrics = Metrics::of(leader(cluster).await?).await?;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is a count"
    )]
    Ok(metrics.sum("quorate_sessions") as usize)
}

/// How many came in each step of time.
fn in_steps(moments_ns: &[u64]) -> Vec<usize> {
    let mut steps = Vec::new();
    for at_ns in moments_ns {
        let step = usize::try_from(at_ns / (STEP_MS * 1_000_000)).unwrap_or(usize::MAX);
        if steps.len() <= step {
            steps.resize(step + 1, 0);
        }
        steps[step] += 1;
    }
    steps
}

impl SessionOptions {
    fn check(&self, open_files_max: usize) -> Result<(), BenchError> {
        let refuse = |what: String| Err(BenchError::Usage(what));
        let Self {
            replicas,
            sessions,
            connections,
            ..
        } = *self;
        if ![1, 3, 5].contains(&replicas) {
            return refuse(format!("--replicas is {replicas}; use 1, 3 or 5"));
        }
        if !(1..=SESSIONS_MAX).contains(&sessions) {
            return refuse(format!("--sessions is {sessions}; use 1 to {SESSIONS_MAX}"));
        }
        let most = sessions.min(CONNECTIONS_MAX);
        if !(1..=most).contains(&connections) {
            return refuse(format!("--connections is {connections}; use 1 to {most}"));
        }
        if connections + OTHER_FILES > open_files_max {
            return refuse(format!(
                "--connections is {connections}, but this user's processes may open only \
                 {open_files_max} files; raise that limit (`ulimit -Hn`, as root) or use fewer \
                 connections"
            ));
        }
        let keep_alive_ms = self.keep_alive.as_millis();
        if !(334..=60_000).contains(&keep_alive_ms) {
            return refuse(format!("--keep-alive-ms is {keep_alive_ms}; use 334 to 60000"));
        }
        if self.time.is_zero() {
            return refuse("--seconds is 0; use at least 1".to_owned());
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
            time: Duration::from_secs(1),
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn what_cannot_be_done_is_refused() {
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
            ("--seconds", |options| options.time = Duration::ZERO),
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
    fn moments_become_a_rate() {
        let ms = |ms: u64| ms * 1_000_000;
        assert_eq!(in_steps(&[ms(320), ms(99), ms(100), ms(399)]), [1, 1, 0, 2]);
        assert_eq!(in_steps(&[]), [0; 0]);
    }

    #[test]
    fn a_report_is_for_people_and_for_scripts() {
        let report = SessionReport {
            cores: vec![0.42, 0.05, 0.06],
            workers_cores: 0.5,
            bytes_per_session: 4_321,
            resumed_ms: Percentiles::of_ns(&[90_000_000, 120_000_000]),
            resumed: vec![1, 1],
            lost: 0,
            options: options(),
            load: [Some(0.5), None],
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
