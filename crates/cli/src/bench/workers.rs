//! `quorate bench workers`: measures a cluster with many collections, segments and workers.

use clap::Args;
use quorate_bench::WorkerOptions;

use super::harness::{ResultFlags, current_exe, progress, run_interruptible};
use crate::exit::Failure;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Number of replicas: 3 or 5
    #[arg(long, default_value_t = 3)]
    replicas: usize,

    /// Number of collections
    #[arg(long, default_value_t = 10_000)]
    collections: u64,

    /// Total number of flushed segments
    #[arg(long, default_value_t = 1_000_000)]
    segments: u64,

    /// Total number of workers
    #[arg(long, default_value_t = 1_000)]
    workers: usize,

    /// How many of the workers are query nodes
    #[arg(long, default_value_t = 200)]
    query_nodes: usize,

    /// Number of times to kill the leader, first on the empty cluster and again on the full one
    #[arg(long, default_value_t = 5)]
    rounds: u32,

    #[command(flatten)]
    pub(super) result: ResultFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let options = WorkerOptions {
        program: current_exe()?,
        replicas: arguments.replicas,
        collections: arguments.collections,
        segments: arguments.segments,
        workers: arguments.workers,
        query_nodes: arguments.query_nodes,
        rounds: arguments.rounds,
        commit: arguments.result.commit.clone(),
    };
    let report = run_interruptible(Box::pin(quorate_bench::workers(&options, &progress()))).await?;
    arguments
        .result
        .write_result(report.table(), report.json_line())?;
    if !report.is_clean() {
        return Err(Failure::Failed(
            "requests failed, or writes were lost or duplicated, during a failover".to_owned(),
        ));
    }
    Ok(())
}
