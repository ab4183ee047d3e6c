//! A large vector database's coordinator: many collections, segments and workers, and what they change.
//!
//! Promises: the gap after a leader's death is measured with the same cluster when it is empty and when it is full, as
//! `quorate bench failover` does it; workers follow the protocol and are processes of their own, one of them for the query node that is
//! killed; a work counts as given to a new owner when a linearizable read says so. Left out on purpose: rows, files and searches.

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

use crate::crowd::{Crowd, Hired, open_files_max};
use crate::error::BenchError;
use crate::fault::Fault;
use crate::http::Metrics;
use crate::options::Options;
use crate::pauses::Meter;
use crate::percentile::{Percentiles, milliseconds};
use crate::progress::Progress;
use crate::quorate::Group;
use crate::round::{self, Round};
use crate::run::Place;
use crate::surroundings::{self, resident_bytes};
use crate::system::System;

pub use report::WorkerReport;
use rest::{Calm, all_given_out};

/// A replica that comes back has to read everything.
const SETTLE_PATIENCE: Duration = Duration::from_secs(600);
/// Until all workers have a session.
const JOIN_PATIENCE: Duration = Duration::from_secs(120);
/// How long planning is looked at.
const PLANNING_TIME: Duration = Duration::from_secs(5);
/// Between two changes, for a planner that is busy.
const CHANGE_EVERY: Duration = Duration::from_millis(10);
/// Between two looks at who has what.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// What a replica waits for a worker whose stream broke, unless it is told otherwise.
const GRACE_MS: f64 = 1_000.0;
/// Of their sessions. While deaths are measured workers have to wait until everybody else rests, which takes minutes when a replica reads a million
/// segments again. With 30 s they lost their sessions, and the leaders that were measured gave out all work anew.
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
    /// How many segments, in all of them.
    pub segments: u64,
    /// How many workers of all kinds.
    pub workers: usize,
    /// How many of them are query nodes.
    pub query_nodes: usize,
    /// How often the leader is killed, while there is nothing, and again with everything.
    pub rounds: u32,
    /// The commit of the replicas' source, for the record.
    pub commit: String,
}

/// Measures, telling on the way. Dropping the future kills what it started.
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
    let place = Place::new(None)?;
    let load_before = surroundings::load();
    let group = Box::new(Group::start(&options.group(), place.path()).await?);
    let meter =
        Meter::start(place.path()).map_err(|cause| BenchError::io("monitor the host for stalls", cause))?;
    progress(format!("started {} replicas", options.replicas));
    let mut crowd = Crowd::new(options.program.clone(), &group.seeds());
    let empty = rounds(&group, &crowd, options.rounds, &meter, progress).await?;

    let begun = Instant::now();
    let alone = memory(&group).await?;
    options.hire(&mut crowd)?;
    crowd.settled(options.workers, JOIN_PATIENCE).await?;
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
    all_given_out(&group, options.segments).await?;
    let fill_s = begun.elapsed().as_secs();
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
    crowd.kill_last().await?;
    while served(client).await?.1 < options.segments {
        sleep(LOOK_EVERY).await;
    }
    let reassigned = killed.elapsed();
    progress(format!("{left} segments were reassigned after {reassigned:.1?}"));
    all_given_out(&group, options.segments).await?;

    crowd.give_way().await?;
    let filled = rounds(&group, &crowd, options.rounds, &meter, progress).await?;
    drop(crowd);
    group.stop().await;
    let wrong = empty.iter().chain(&filled).map(wrong).sum();
    place.leave(wrong == 0, progress);
    Ok(WorkerReport {
        empty: gaps(&empty),
        filled: gaps(&filled),
        wrong,
        fill_s,
        bytes_per_segment: full.saturating_sub(with_workers) / options.segments,
        bytes_per_worker: with_workers.saturating_sub(alone) / options.workers as u64,
        planning: [idle, busy],
        left,
        reassigned_ms: milliseconds(crate::clock::ns(reassigned)),
        grace_ms: GRACE_MS,
        options: options.clone(),
        load: [load_before, surroundings::load()],
        at_unix_ms: surroundings::unix_ms(),
    })
}

/// Kills the leader again and again, each time when the cluster and its workers have come to rest after the last death. They are at rest
/// when this begins.
async fn rounds(
    group: &Group,
    crowd: &Crowd,
    rounds: u32,
    meter: &Meter,
    progress: &Progress,
) -> Result<Vec<Round>, BenchError> {
    let (mut done, calm) = (Vec::new(), Calm::of(group, crowd).await);
    for number in 1..=rounds {
        calm.returns(group, crowd, SETTLE_PATIENCE).await?;
        let round = Box::pin(round::run(group, Fault::Kill, SETTLE_PATIENCE, meter)).await?;
        let gap = round.gap_ns().map_or(0.0, milliseconds);
        let steps = round.steps.iter();
        let steps: Vec<String> = steps
            .map(|(name, ns)| format!("{name} {:.1}", milliseconds(*ns)))
            .collect();
        let stood_still = match round.paused_ns {
            0 => String::new(),
            ns => format!("; the host stalled for {:.1} ms", milliseconds(ns)),
        };
        progress(format!(
            "kill {number} of {rounds}: {gap:.1} ms ({}){stood_still}",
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

fn wrong(round: &Round) -> u64 {
    round.failed + round.tally.lost + round.tally.doubled + u64::from(round.gap.is_none())
}

/// What the present leader counts.
async fn metrics(group: &Group) -> Result<Metrics, BenchError> {
    let reign = group.settle(SETTLE_PATIENCE).await?;
    Metrics::of(group.process(reign.leader)?).await
}

/// Memory of the present leader, bytes.
async fn memory(group: &Group) -> Result<u64, BenchError> {
    let reign = group.settle(SETTLE_PATIENCE).await?;
    let pid = group.process(reign.leader)?.pid();
    Ok(pid.and_then(resident_bytes).unwrap_or_default())
}

/// How many segments were given to the victim, and to the other live query nodes.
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

/// The part of a core that the leader's planner takes; meanwhile `changing` changes something again and again.
async fn planning(group: &Group, changing: Option<&Client>) -> Result<f64, BenchError> {
    const NAME: &str = "quorate_planning_seconds_sum";
    let (begun, before) = (Instant::now(), metrics(group).await?.sum(NAME));
    match changing {
        None => sleep(PLANNING_TIME).await,
        Some(client) => {
            let mut ticks = interval(CHANGE_EVERY);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for turn in 0.. {
                ticks.tick().await;
                if begun.elapsed() > PLANNING_TIME {
                    break;
                }
                fill::change(client, turn).await?;
            }
        }
    }
    let after = metrics(group).await?.sum(NAME);
    Ok((after - before) / begun.elapsed().as_secs_f64())
}

impl WorkerOptions {
    /// The replicas, as the bench of failovers starts them.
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

    /// Query nodes, and of the others a third each; the victim comes last.
    fn hire(&self, crowd: &mut Crowd) -> Result<(), BenchError> {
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
            let hired = Hired {
                kind,
                name,
                count,
                connections: count,
                ttl: TTL,
                arguments: &fast,
            };
            crowd.hire(&hired, self.replicas)?;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), BenchError> {
        let refuse = |what: String| Err(BenchError::Usage(what));
        let Self {
            replicas,
            collections,
            segments,
            workers,
            query_nodes,
            ..
        } = *self;
        if ![3, 5].contains(&replicas) {
            return refuse(format!("--replicas is {replicas}; a failover needs 3 or 5"));
        }
        // Half of them: the rounds have some of their own.
        let most = COLLECTIONS_MAX as u64 / 2;
        if !(1..=most).contains(&collections) {
            return refuse(format!("--collections is {collections}; use 1 to {most}"));
        }
        let most = collections * SEGMENTS_PER_COMMAND_MAX as u64;
        if !(collections..=most).contains(&segments) {
            return refuse(format!(
                "--segments is {segments}; with {collections} collections, use {collections} to {most}"
            ));
        }
        if !(2..=WORKERS_MAX).contains(&query_nodes) {
            return refuse(format!(
                "--query-nodes is {query_nodes}; use 2 to {WORKERS_MAX}, because one is killed"
            ));
        }
        if !(query_nodes + 2..=WORKERS_MAX).contains(&workers) {
            return refuse(format!(
                "--workers is {workers}; use {} to {WORKERS_MAX}, to allow for a data node and an index \
                 node",
                query_nodes + 2
            ));
        }
        if self.rounds == 0 {
            return refuse("--rounds is 0; use at least 1".to_owned());
        }
        if open_files_max() < 2 * workers {
            return refuse(format!(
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
    fn what_cannot_be_done_is_refused() {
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
