//! `quorate bench`: the command line of the benchmarks in `quorate-bench`.
//!
//! Results go to standard output and to `--json FILE`, and progress to standard error. A benchmark fails if a
//! request failed, or a write was lost or duplicated.

mod failover;
mod sessions;
mod timestamps;
mod workers;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand, ValueEnum};
use quorate_bench::{BenchError, Progress};
use quorate_types::chain;

use crate::exit::Failure;
use crate::serve::raise_open_files_limit;

/// The commit that the binary was built from. It is recorded at build time, because the benchmark may run in
/// another checkout.
const BUILD_COMMIT: &str = match option_env!("QUORATE_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};

/// Arguments of `quorate bench`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Fail the leader of a local cluster repeatedly and measure how long a client waits
    Failover(failover::Arguments),
    /// Measure timestamp and id throughput on a local cluster, and the outage when the leader is killed
    Timestamps(timestamps::Arguments),
    /// Open thousands of worker sessions and measure their cost and their recovery after the leader is killed
    Sessions(sessions::Arguments),
    /// Fill a local cluster with collections, segments and workers, and measure it at that scale
    Workers(workers::Arguments),
}

/// Options for printing and recording the result.
#[derive(Debug, Args)]
struct Record {
    /// Append the result to this file as JSON lines
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,

    /// Commit to record with the result [default: the value of QUORATE_COMMIT at build time]
    #[arg(long, value_name = "COMMIT", default_value = BUILD_COMMIT, hide_default_value = true)]
    commit: String,

    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Human-readable table
    Table,
    /// JSON lines, the same as --json appends
    Json,
}

/// Runs the command.
pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    let record = match &arguments.what {
        What::Failover(arguments) => &arguments.record,
        What::Timestamps(arguments) => &arguments.record,
        What::Sessions(arguments) => &arguments.record,
        What::Workers(arguments) => &arguments.record,
    };
    // Check that the file is writable before the long run.
    record.append("")?;
    // The replicas and the workers inherit the limit.
    raise_open_files_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    match arguments.what {
        What::Failover(arguments) => runtime.block_on(failover::run(arguments)),
        What::Timestamps(arguments) => runtime.block_on(timestamps::run(arguments)),
        What::Sessions(arguments) => runtime.block_on(sessions::run(arguments)),
        What::Workers(arguments) => runtime.block_on(workers::run(arguments)),
    }
}

impl Record {
    fn append(&self, lines: &str) -> Result<(), Failure> {
        let Some(path) = &self.json else {
            return Ok(());
        };
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
        let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
        written.map_err(|error| Failure::Usage(format!("cannot write --json {}: {error}", path.display())))
    }

    /// Appends the JSON lines to the `--json` file, and prints the result in the chosen format.
    fn write_result(&self, table: String, lines: String) -> Result<(), Failure> {
        self.append(&lines)?;
        let text = match self.output {
            Output::Table => table,
            Output::Json => lines,
        };
        // Ignore errors, such as a closed pipe.
        let _ = std::io::stdout().write_all(text.as_bytes());
        Ok(())
    }
}

/// Runs a benchmark, unless Ctrl-C interrupts it.
async fn run_interruptible<T>(benchmark: impl Future<Output = Result<T, BenchError>>) -> Result<T, Failure> {
    tokio::select! {
        report = benchmark => report.map_err(|error| match error {
            BenchError::Usage(line) => Failure::Usage(line),
            error => Failure::Failed(chain(&error)),
        }),
        // Dropping the benchmark's future stops its cluster.
        _ = tokio::signal::ctrl_c() => Err(Failure::Failed("interrupted; nothing was recorded".to_owned())),
    }
}

fn progress() -> Progress {
    Arc::new(|line| eprintln!("{line}"))
}

fn program() -> Result<PathBuf, Failure> {
    let program = std::env::current_exe();
    program.map_err(|error| Failure::Failed(format!("cannot find the path of this executable: {error}")))
}
