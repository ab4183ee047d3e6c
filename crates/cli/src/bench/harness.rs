//! Helpers for all benchmark commands: the result flags, progress output and signal handling.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use quorate_bench::{BenchError, Progress};
use quorate_types::format_error_chain;

use crate::about;
use crate::exit::Failure;
use crate::output::write;
use crate::signals::Signals;

/// Options for printing and recording the result.
#[derive(Debug, Args)]
pub(super) struct ResultFlags {
    /// Append the result to this file as JSON lines
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,

    /// Commit to record with the result [default: the commit that `quorate version` prints]
    #[arg(long, value_name = "COMMIT", default_value = about::commit(), hide_default_value = true)]
    pub(super) commit: String,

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

impl ResultFlags {
    pub(super) fn append_json(&self, lines: &str) -> Result<(), Failure> {
        let Some(path) = &self.json else {
            return Ok(());
        };
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
        let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
        written.map_err(|error| Failure::Usage(format!("cannot write --json {}: {error}", path.display())))
    }

    /// Appends the JSON lines to the `--json` file, and prints the result in the chosen format.
    pub(super) fn write_result(&self, table: String, lines: String) -> Result<(), Failure> {
        self.append_json(&lines)?;
        let text = match self.output {
            Output::Table => table,
            Output::Json => lines,
        };
        write(&text)
    }
}

pub(super) async fn run_interruptible<T>(
    benchmark: impl Future<Output = Result<T, BenchError>>,
) -> Result<T, Failure> {
    let mut signals = Signals::new()?;
    tokio::select! {
        report = benchmark => report.map_err(|error| match error {
            BenchError::Usage(line) => Failure::Usage(line),
            error => Failure::Failed(format_error_chain(&error)),
        }),
        // Dropping the benchmark's future stops its cluster.
        _ = signals.next() => Err(Failure::Failed("interrupted; nothing was recorded".to_owned())),
    }
}

pub(super) fn progress() -> Progress {
    Arc::new(|line| crate::log_queue::write_line(&line))
}

pub(super) fn current_exe() -> Result<PathBuf, Failure> {
    let program = std::env::current_exe();
    program.map_err(|error| Failure::Failed(format!("cannot find the path of this executable: {error}")))
}
