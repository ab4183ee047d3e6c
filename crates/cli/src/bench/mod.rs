//! `quorate bench`: the command line of the benchmarks in `quorate-bench`.
//!
//! Results go to standard output and to `--json FILE`, and progress to standard error. A benchmark fails if a
//! request failed, or a write was lost or duplicated.

mod failover;
mod harness;
mod sessions;
mod timestamps;
mod workers;

use clap::{Args, Subcommand};

use crate::exit::Failure;
use crate::serve::raise_open_files_limit;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Fail the leader of a local cluster repeatedly and measure how long a client waits
    Failover(failover::Arguments),
    /// Measure timestamp and id throughput on a local cluster, and the outage when the leader is killed
    Timestamps(timestamps::Arguments),
    /// Open thousands of worker sessions and measure their cost and their recovery after the leader is killed
    Sessions(sessions::Arguments),
    /// Fill a local cluster with collections, segments and workers, and measure it at that scale
    Workers(workers::Arguments),
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    let result = match &arguments.benchmark {
        Benchmark::Failover(arguments) => &arguments.result,
        Benchmark::Timestamps(arguments) => &arguments.result,
        Benchmark::Sessions(arguments) => &arguments.result,
        Benchmark::Workers(arguments) => &arguments.result,
    };
    // Check that the `--json` file is writable before the long run.
    result.append_json("")?;
    // The replicas and the workers inherit the limit.
    raise_open_files_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    match arguments.benchmark {
        Benchmark::Failover(arguments) => runtime.block_on(failover::run(arguments)),
        Benchmark::Timestamps(arguments) => runtime.block_on(timestamps::run(arguments)),
        Benchmark::Sessions(arguments) => runtime.block_on(sessions::run(arguments)),
        Benchmark::Workers(arguments) => runtime.block_on(workers::run(arguments)),
    }
}
