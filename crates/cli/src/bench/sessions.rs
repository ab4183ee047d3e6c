//! `quorate bench sessions`: measures the cost of many worker sessions, and their recovery after a failover.

use std::time::Duration;

use clap::Args;
use quorate_bench::SessionOptions;
use quorate_config::value::{millis, seconds};

use super::harness::{ResultFlags, current_exe, progress, run_interruptible};
use crate::exit::Failure;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate bench sessions                                           one session per connection
  quorate bench sessions --sessions 100000 --connections 1000      100 sessions per connection")]
pub(super) struct Arguments {
    /// Number of replicas: 1, 3 or 5
    #[arg(long, default_value_t = 3)]
    replicas: usize,

    /// Number of sessions
    #[arg(long, default_value_t = 10_000)]
    sessions: usize,

    /// Number of connections to each replica, shared by the sessions [default: one per session]
    #[arg(long)]
    connections: Option<usize>,

    /// Keepalive interval; a session expires after three intervals
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = |text: &str| millis(text, 0..=u64::MAX))]
    keep_alive_ms: u64,

    /// How long to measure CPU time
    #[arg(long, value_name = "SECONDS", default_value_t = 20, value_parser = seconds)]
    seconds: u64,

    #[command(flatten)]
    pub(super) result: ResultFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let options = SessionOptions {
        program: current_exe()?,
        replicas: arguments.replicas,
        sessions: arguments.sessions,
        connections: arguments.connections.unwrap_or(arguments.sessions),
        keep_alive: Duration::from_millis(arguments.keep_alive_ms),
        duration: Duration::from_secs(arguments.seconds),
        commit: arguments.result.commit.clone(),
    };
    let report = run_interruptible(Box::pin(quorate_bench::sessions(&options, &progress()))).await?;
    arguments
        .result
        .write_result(report.table(), report.json_line())?;
    match report.lost {
        0 => Ok(()),
        lost => Err(Failure::Failed(format!(
            "{lost} sessions were lost in the failover"
        ))),
    }
}
