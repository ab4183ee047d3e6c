//! Runs the failover benchmark: starts the systems, fills the catalog, runs the rounds and builds the report.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::error::{BenchError, with_causes};
use crate::etcd::{self, Timing};
use crate::fault::Fault;
use crate::options::Options;
use crate::pauses::StallMonitor;
use crate::progress::Progress;
use crate::quorate::{self, ballast, objects, restart_times};
use crate::report::{Outcome, Report, Setting};
use crate::round::{self, Round};
use crate::surroundings;
use crate::system::System;
use futures_util::future::LocalBoxFuture;

/// How long a system may take to settle. Each gigabyte that a restarted member must load adds to it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_TIMEOUT_PER_GB: Duration = Duration::from_secs(120);
/// Restarts that `--restart-time` measures.
const RESTARTS: u32 = 5;
/// Rounds between two lines of progress.
const PROGRESS_EVERY: u32 = 10;

/// Runs the failover benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
///
/// # Errors
/// [`BenchError`] if setup fails. An error during the rounds is recorded in [`Report::aborted`] instead.
pub fn failover<'a>(
    options: &'a Options,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<Report, BenchError>> {
    Box::pin(measure_failover(options, progress))
}

async fn measure_failover(options: &Options, progress: &Progress) -> Result<Report, BenchError> {
    options.check()?;
    let data_dir = DataDir::new(options.directory.as_deref())?;
    let mut report = Report {
        setting: Setting {
            replicas: options.replicas,
            profile: options.profile.clone(),
            objects: options.objects,
            ballast_mb: options.ballast_mb,
            commit: options.commit.clone(),
            cores: surroundings::cores(),
            load_before: surroundings::load(),
            file_system: surroundings::file_system(data_dir.path()),
            ..Setting::default()
        },
        ..Report::default()
    };
    let group = Box::new(quorate::Group::start(options, data_dir.path()).await?);
    progress(format!(
        "started {} replicas in {}",
        options.replicas,
        data_dir.path().display()
    ));
    if options.objects > 0 {
        objects(&group, options.objects, progress).await?;
    }
    if options.ballast_mb > 0 {
        ballast(&group, options.ballast_mb, progress).await?;
    }
    let mut others: Vec<Box<dyn System>> = Vec::new();
    if let Some(program) = &options.compare_etcd {
        for timing in Timing::ALL {
            let etcd = etcd::Group::start(program, timing, options.replicas, data_dir.path()).await?;
            progress(format!("started {}", etcd.name()));
            others.push(Box::new(etcd));
        }
    }
    let monitor = StallMonitor::start(data_dir.path())
        .map_err(|cause| BenchError::io("monitor the host for stalls", cause))?;
    if let Err(error) = measure(options, &group, &others, &monitor, progress, &mut report).await {
        report.aborted = Some(with_causes(&error));
    }
    group.stop().await;
    for other in others {
        other.stop().await;
    }
    data_dir.finish(report.is_clean(), progress);
    report.setting.load_after = surroundings::load();
    report.setting.at_unix_ms = surroundings::unix_ms();
    Ok(report)
}

async fn measure(
    options: &Options,
    group: &quorate::Group,
    others: &[Box<dyn System>],
    monitor: &StallMonitor,
    progress: &Progress,
    report: &mut Report,
) -> Result<(), BenchError> {
    let max_wait = settle_timeout(options.ballast_mb);
    let systems: Vec<&dyn System> = std::iter::once(group as &dyn System)
        .chain(others.iter().map(|other| &**other))
        .collect();
    let mut series: Vec<(Fault, &dyn System, Vec<Round>)> = Vec::new();
    for fault in &options.faults {
        series.extend(systems.iter().map(|system| (*fault, *system, Vec::new())));
    }
    let mut run_rounds = async || {
        for number in 1..=options.rounds {
            for (fault, system, rounds) in &mut series {
                let round = Box::pin(round::run(*system, *fault, max_wait, monitor)).await?;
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
            .push(Outcome::of_rounds(system.name(), fault.name(), rounds));
    }
    result?;
    if options.restart_time {
        let durations_ns = restart_times(group, RESTARTS, max_wait).await?;
        report
            .results
            .push(Outcome::of_restarts(group.name(), durations_ns));
    }
    Ok(())
}

/// Reports progress for the first, the last and every tenth round, and for each round with a failure.
fn report_round(
    system: &dyn System,
    fault: &str,
    number: u32,
    rounds: u32,
    round: &Round,
    progress: &Progress,
) {
    let bad = round.gap.is_none() || round.failed + round.anomalies.lost + round.anomalies.duplicated > 0;
    if !bad && number != 1 && number != rounds && !number.is_multiple_of(PROGRESS_EVERY) {
        return;
    }
    let gap = round.gap_ns().map_or_else(
        || "no recovery".to_owned(),
        |ns| format!("{:.1} ms", crate::percentile::milliseconds(ns)),
    );
    let (failed, lost, duplicated) = (round.failed, round.anomalies.lost, round.anomalies.duplicated);
    progress(format!(
        "{} {fault} {number} of {rounds}: {gap}, {failed} failed, {lost} lost, {duplicated} duplicated",
        system.name()
    ));
}

fn settle_timeout(ballast_mb: u64) -> Duration {
    let gigabytes = u32::try_from(ballast_mb.div_ceil(1_024)).unwrap_or(u32::MAX);
    SETTLE_TIMEOUT.saturating_add(SETTLE_TIMEOUT_PER_GB.saturating_mul(gigabytes))
}

/// The directory for the members' data and logs.
pub(crate) enum DataDir {
    /// Removed at the end, unless the run was not clean.
    Temporary(TempDir),
    /// Named by the user, and always kept.
    Given(PathBuf),
}

impl DataDir {
    pub(crate) fn new(given: Option<&Path>) -> Result<Self, BenchError> {
        let Some(given) = given else {
            let created = TempDir::with_prefix("quorate-bench-");
            return created
                .map(Self::Temporary)
                .map_err(|cause| BenchError::io("make a temporary directory", cause));
        };
        let what = || format!("use the directory {}", given.display());
        std::fs::create_dir_all(given).map_err(|cause| BenchError::io(what(), cause))?;
        let mut entries = std::fs::read_dir(given).map_err(|cause| BenchError::io(what(), cause))?;
        if entries.next().is_some() {
            return Err(BenchError::Usage(format!(
                "--dir {} is not empty; name another directory",
                given.display()
            )));
        }
        Ok(Self::Given(given.to_owned()))
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Temporary(directory) => directory.path(),
            Self::Given(directory) => directory,
        }
    }

    pub(crate) fn finish(self, clean: bool, progress: &Progress) {
        if let Self::Temporary(directory) = self
            && !clean
        {
            progress(format!(
                "data and logs are kept in {}",
                directory.keep().display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_empty_directory_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let new = directory.path().join("new");
        let data_dir = DataDir::new(Some(&new)).expect("is created");
        assert_eq!(data_dir.path(), new);
        let error = DataDir::new(Some(directory.path()))
            .err()
            .expect("is rejected")
            .to_string();
        assert!(error.contains("is not empty"), "{error}");
    }

    #[test]
    fn settle_timeout_grows_with_ballast() {
        for (ballast_mb, seconds) in [(0, 60), (1, 180), (1_024, 180), (1_025, 300)] {
            assert_eq!(settle_timeout(ballast_mb).as_secs(), seconds);
        }
    }
}
