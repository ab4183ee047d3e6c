//! Runs the failover benchmark: starts the systems, fills the catalog, runs the rounds and builds the report.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_types::format_error_chain;

use crate::data_dir::DataDir;
use crate::error::BenchError;
use crate::etcd::{self, EtcdTiming};
use crate::fault::LeaderFault;
use crate::host_stats;
use crate::options::FailoverOptions;
use crate::progress::Progress;
use crate::quorate::{self, measure_restarts};
use crate::report::{FailoverReport, FaultResult, RunEnvironment};
use crate::round::{self, RoundResult};
use crate::stall_monitor::StallMonitor;
use crate::system::SystemUnderTest;

/// How long a system may take to become stable. It grows with the ballast (filler data) to be reloaded.
const STABLE_TIMEOUT: Duration = Duration::from_secs(60);
const STABLE_TIMEOUT_PER_GB: Duration = Duration::from_secs(120);
const MEASURED_RESTARTS: u32 = 5;
const ROUNDS_PER_PROGRESS_LINE: u32 = 10;

/// Runs the failover benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
///
/// It fails only during setup. An error during the rounds is recorded in [`FailoverReport::aborted`].
pub fn failover<'a>(
    options: &'a FailoverOptions,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<FailoverReport, BenchError>> {
    Box::pin(measure_failover(options, progress))
}

async fn measure_failover(
    options: &FailoverOptions,
    progress: &Progress,
) -> Result<FailoverReport, BenchError> {
    options.check()?;
    let data_dir = DataDir::new(options.directory.as_deref())?;
    let mut report = FailoverReport {
        environment: RunEnvironment {
            replicas: options.replicas,
            profile: options.profile.clone(),
            objects: options.objects,
            ballast_mb: options.ballast_mb,
            write_interval_ms: options.write_interval_ms,
            commit: options.commit.clone(),
            cores: host_stats::cores(),
            load_before: host_stats::load_average(),
            file_system: host_stats::file_system(data_dir.path()),
            ..RunEnvironment::default()
        },
        ..FailoverReport::default()
    };
    let cluster = Box::new(
        quorate::QuorateCluster::start(
            &options.program,
            options.replicas,
            options.profile.as_deref(),
            !options.is_open,
            data_dir.path(),
        )
        .await?,
    );
    progress(format!(
        "started {} replicas in {}",
        options.replicas,
        data_dir.path().display()
    ));
    if options.objects > 0 {
        quorate::create_objects(&cluster, options.objects, progress).await?;
    }
    if options.ballast_mb > 0 {
        quorate::create_ballast(&cluster, options.ballast_mb, progress).await?;
    }
    let mut etcd_clusters: Vec<Box<dyn SystemUnderTest>> = Vec::new();
    if let Some(program) = &options.compare_etcd {
        for timing in EtcdTiming::ALL {
            let etcd = etcd::EtcdCluster::start(program, timing, options.replicas, data_dir.path()).await?;
            progress(format!("started {}", etcd.name()));
            etcd_clusters.push(Box::new(etcd));
        }
    }
    let monitor = StallMonitor::start(data_dir.path())
        .map_err(|cause| BenchError::io("monitor the host for stalls", cause))?;
    if let Err(error) = measure(options, &cluster, &etcd_clusters, &monitor, progress, &mut report).await {
        report.aborted = Some(format_error_chain(&error));
    }
    cluster.stop().await;
    for etcd in etcd_clusters {
        etcd.stop().await;
    }
    data_dir.finish(report.is_clean(), progress);
    report.environment.load_after = host_stats::load_average();
    report.environment.at_unix_ms = host_stats::unix_ms();
    Ok(report)
}

async fn measure(
    options: &FailoverOptions,
    cluster: &quorate::QuorateCluster,
    etcd_clusters: &[Box<dyn SystemUnderTest>],
    monitor: &StallMonitor,
    progress: &Progress,
    report: &mut FailoverReport,
) -> Result<(), BenchError> {
    let max_wait = stable_timeout(options.ballast_mb);
    let write_interval = Duration::from_millis(options.write_interval_ms);
    let systems: Vec<&dyn SystemUnderTest> = std::iter::once(cluster as &dyn SystemUnderTest)
        .chain(etcd_clusters.iter().map(|etcd| &**etcd))
        .collect();
    let mut series: Vec<(LeaderFault, &dyn SystemUnderTest, Vec<RoundResult>)> = Vec::new();
    for fault in &options.faults {
        series.extend(systems.iter().map(|system| (*fault, *system, Vec::new())));
    }
    let mut run_rounds = async || {
        for number in 1..=options.rounds {
            for (fault, system, rounds) in &mut series {
                let round = Box::pin(round::run(*system, *fault, write_interval, max_wait, monitor)).await?;
                report_round(*system, fault.name(), number, options.rounds, &round, progress);
                rounds.push(round);
            }
        }
        Ok(())
    };
    let result: Result<(), BenchError> = run_rounds().await;
    for (fault, system, rounds) in &series {
        report
            .results
            .push(FaultResult::of_rounds(system.name(), fault.name(), rounds));
    }
    result?;
    if options.restart_time {
        let durations_ns = measure_restarts(cluster, MEASURED_RESTARTS, max_wait).await?;
        report
            .results
            .push(FaultResult::of_restarts(cluster.name(), durations_ns));
    }
    Ok(())
}

/// Reports progress for the first, the last and every tenth round, and for each round with a failure.
fn report_round(
    system: &dyn SystemUnderTest,
    fault: &str,
    number: u32,
    rounds: u32,
    round: &RoundResult,
    progress: &Progress,
) {
    let is_bad =
        round.outage.is_none() || round.failed + round.anomalies.lost + round.anomalies.duplicated > 0;
    if !is_bad && number != 1 && number != rounds && !number.is_multiple_of(ROUNDS_PER_PROGRESS_LINE) {
        return;
    }
    let outage = round.outage_ns().map_or_else(
        || "no recovery".to_owned(),
        |ns| format!("{:.1} ms", crate::percentile::milliseconds(ns)),
    );
    let (failed, lost, duplicated) = (round.failed, round.anomalies.lost, round.anomalies.duplicated);
    progress(format!(
        "{} {fault} {number} of {rounds}: {outage}, {failed} failed, {lost} lost, {duplicated} duplicated",
        system.name()
    ));
}

fn stable_timeout(ballast_mb: u64) -> Duration {
    let gigabytes = u32::try_from(ballast_mb.div_ceil(1_024)).unwrap_or(u32::MAX);
    STABLE_TIMEOUT.saturating_add(STABLE_TIMEOUT_PER_GB.saturating_mul(gigabytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_timeout_grows_with_ballast() {
        for (ballast_mb, seconds) in [(0, 60), (1, 180), (1_024, 180), (1_025, 300)] {
            assert_eq!(stable_timeout(ballast_mb).as_secs(), seconds);
        }
    }
}
