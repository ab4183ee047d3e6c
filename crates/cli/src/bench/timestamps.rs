//! `quorate bench timestamps`: measures timestamp and id throughput, and the outage in a failover.

use std::time::Duration;

use clap::Args;
use quorate_bench::TimestampOptions;
use quorate_config::value::seconds;

use super::harness::{ResultFlags, current_exe, progress, run_interruptible};
use crate::exit::Failure;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Number of replicas: 1, 3 or 5
    #[arg(long, default_value_t = 3)]
    replicas: usize,

    /// How long to measure each rate
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = seconds)]
    seconds: u64,

    /// Number of streams, each with one request in flight
    #[arg(long, default_value_t = 64)]
    streams: usize,

    /// Number of times to kill the leader
    #[arg(long, default_value_t = 10)]
    deaths: u32,

    #[command(flatten)]
    pub(super) result: ResultFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let options = TimestampOptions {
        program: current_exe()?,
        replicas: arguments.replicas,
        duration: Duration::from_secs(arguments.seconds),
        streams: arguments.streams,
        kills: arguments.deaths,
        commit: arguments.result.commit.clone(),
    };
    let report = run_interruptible(Box::pin(quorate_bench::timestamps(&options, &progress()))).await?;
    arguments.result.write_result(report.table(), report.json_line())
}
