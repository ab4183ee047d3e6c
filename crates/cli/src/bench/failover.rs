//! `quorate bench failover`: how long clients wait when the leader fails.

use std::path::PathBuf;

use clap::Args;
use quorate_bench::{FailoverOptions, LeaderFault};
use tracing_subscriber::EnvFilter;

use super::harness::{ResultFlags, current_exe, progress, run_interruptible};
use crate::exit::Failure;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Faults to inject into the leader, comma-separated and run in rotation: kill (SIGKILL), term (SIGTERM),
    /// stop (SIGSTOP), transfer, none (baseline)
    #[arg(
        long = "fault",
        value_name = "FAULT",
        value_delimiter = ',',
        default_value = "kill"
    )]
    faults: Vec<LeaderFault>,

    /// Number of rounds per fault
    #[arg(long, default_value_t = 20)]
    rounds: u32,

    /// Number of replicas: 3 or 5
    #[arg(long, default_value_t = 3)]
    replicas: usize,

    /// Timing profile of the replicas: lan, zone or region
    #[arg(long)]
    profile: Option<String>,

    /// Give the replicas no secret. By default the cluster is closed, and all its connections use TLS
    #[arg(long)]
    open: bool,

    /// Number of catalog objects to create before the first round: half collections, half partitions
    #[arg(long, default_value_t = 0)]
    objects: u64,

    /// Megabytes of data to load into each replica before the first round
    #[arg(long, value_name = "MB", default_value_t = 0)]
    ballast_mb: u64,

    /// Milliseconds between two writes, which is also the precision of an outage. Raise it if the machine cannot keep up
    #[arg(long, value_name = "MS", default_value_t = 1)]
    write_interval_ms: u64,

    /// Also measure how long a restarted replica takes to become ready
    #[arg(long)]
    restart_time: bool,

    /// Path of an etcd binary to compare with; etcd gets the same faults in alternating rounds, both with its
    /// default timing and with heartbeat 10 ms, election 50 ms
    #[arg(long, value_name = "PATH")]
    compare_etcd: Option<PathBuf>,

    /// New directory in which to keep data and logs [default: a temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,

    /// Write the client's log to standard error, using this log filter
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,

    #[command(flatten)]
    pub(super) result: ResultFlags,
}

fn start_logging(filter: &str) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::Usage(format!("--log {filter:?}: {error}"));
    let filter = EnvFilter::try_new(filter).map_err(|error| failed(&error))?;
    let log = crate::log_queue::NonBlockingLog::start(false)?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || log.clone());
    lines.with_ansi(false).try_init().map_err(|error| failed(&error))
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    if let Some(filter) = &arguments.log {
        start_logging(filter)?;
    }
    let options = FailoverOptions {
        program: current_exe()?,
        replicas: arguments.replicas,
        rounds: arguments.rounds,
        faults: arguments.faults,
        profile: arguments.profile,
        is_open: arguments.open,
        directory: arguments.dir,
        objects: arguments.objects,
        ballast_mb: arguments.ballast_mb,
        write_interval_ms: arguments.write_interval_ms,
        compare_etcd: arguments.compare_etcd,
        restart_time: arguments.restart_time,
        commit: arguments.result.commit.clone(),
    };
    let report = run_interruptible(Box::pin(quorate_bench::failover(&options, &progress()))).await?;
    arguments
        .result
        .write_result(report.table(), report.json_lines())?;
    if let Some(why) = &report.aborted {
        return Err(Failure::Failed(format!("the benchmark ended early: {why}")));
    }
    if !report.is_clean() {
        return Err(Failure::Failed(
            "requests failed, or writes were lost or duplicated; see the table".to_owned(),
        ));
    }
    Ok(())
}
