//! Runs the benchmark: starts both systems once, and alternates between them until everything is measured.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_bench::BenchError;
use quorate_bench::parts::{cores, file_system, load, unix_ms};
use tokio::time::sleep;

use crate::bulk;
use crate::cpu;
use crate::figures::{Figures, Measurement};
use crate::kill;
use crate::load::{Fixture, VALUE_BYTES};
use crate::options::Options;
use crate::plan::{Op, SystemKind, Workload, schedule};
use crate::report::{Report, Row, Setting};
use crate::system::System;

/// How long each system's idle processor use is measured.
const IDLE: Duration = Duration::from_secs(3);

/// Runs the benchmark and prints the results, including partial ones if it fails.
pub(crate) async fn run(options: &Options) -> Result<(), BenchError> {
    options.check()?;
    let temporary;
    let directory = if let Some(directory) = &options.dir {
        std::fs::create_dir_all(directory).map_err(|cause| io("make the directory", cause))?;
        directory.clone()
    } else {
        temporary = tempfile::Builder::new().prefix("quorate-speed-").tempdir();
        let temporary = temporary
            .as_ref()
            .map_err(|error| BenchError::Broken(format!("there is no temporary directory: {error}")));
        temporary?.path().to_owned()
    };
    let mut report = Report::new(setting(options, &directory));
    let measured = match options.bulk.is_empty() {
        true => start_and_measure(options, &directory, &mut report).await,
        false => bulk::run(options, &directory, &mut report.bulk).await,
    };
    report.setting.load_after = load();
    println!("{}", report.table());
    if let Some(path) = &options.json {
        append(path, &report.json_lines())?;
    }
    measured
}

async fn start_and_measure(
    options: &Options,
    directory: &Path,
    report: &mut Report,
) -> Result<(), BenchError> {
    let mut systems = Vec::new();
    for which in options.systems() {
        eprintln!("starting {}", which.name());
        systems.push(System::start(which, options.program(which)?, directory).await?);
    }
    let measured = measure(options, &systems, report).await;
    for system in systems {
        system.stop().await;
    }
    measured
}

async fn measure(options: &Options, systems: &[System], report: &mut Report) -> Result<(), BenchError> {
    let workloads = options.workloads();
    if !workloads.is_empty() {
        for system in systems {
            let idle = idle(system).await;
            report.setting.idle.push((system.which, idle));
        }
        let measurements = run_measurements(options, systems, &workloads).await;
        for workload in workloads {
            for system in systems {
                let is_match = |(measured, which, _): &&(Workload, SystemKind, Measurement)| {
                    (*measured, *which) == (workload, system.which)
                };
                let own = measurements
                    .0
                    .iter()
                    .filter(is_match)
                    .map(|(_, _, measurement)| measurement.clone());
                let figures = Figures::of(&own.collect::<Vec<_>>());
                let which = system.which;
                report.rows.push(Row {
                    workload,
                    which,
                    figures,
                });
            }
        }
        measurements.1?;
    }
    if options.ops.contains(&Op::Kill) {
        report.kills = kill::run(systems, options.rounds).await?;
    }
    Ok(())
}

/// Runs the measurements until the first error. Returns those that completed, and that error.
async fn run_measurements(
    options: &Options,
    systems: &[System],
    workloads: &[Workload],
) -> (Vec<(Workload, SystemKind, Measurement)>, Result<(), BenchError>) {
    let mut done = Vec::new();
    let outcome = async {
        let mut fixtures = Vec::new();
        for system in systems {
            fixtures.push(Fixture::prepare(system, workloads, options.ordinary.is_some()).await?);
        }
        let runs = schedule(workloads, options.rounds, &options.systems());
        for (number, run) in runs.iter().enumerate() {
            let index = systems.iter().position(|system| system.which == run.which);
            let Some((system, fixture)) = index.map(|index| (&systems[index], &fixtures[index])) else {
                continue;
            };
            let (op, clients, name) = (run.workload.op.name(), run.workload.clients, run.which.name());
            eprintln!("{} of {}: {op} {clients} {name}", number + 1, runs.len());
            system.settle().await?;
            let duration = Duration::from_secs_f64(options.seconds);
            let measurement = fixture.measure(system, run.workload, duration).await?;
            done.push((run.workload, run.which, measurement));
            system.compact_if_large().await?;
        }
        Ok(())
    }
    .await;
    (done, outcome)
}

/// The percentage of a core that a system uses without requests.
async fn idle(system: &System) -> f64 {
    let pids = system.pids();
    let before = cpu::used(&pids);
    sleep(IDLE).await;
    let used = cpu::used(&pids).saturating_sub(before);
    100.0 * used.as_secs_f64() / IDLE.as_secs_f64()
}

fn setting(options: &Options, directory: &Path) -> Setting {
    Setting {
        seconds: options.seconds,
        value_bytes: if options.bulk.is_empty() {
            VALUE_BYTES
        } else {
            bulk::VALUE_BYTES
        },
        cores: cores(),
        load_before: load(),
        load_after: None,
        file_system: file_system(directory),
        commit: options.commit.clone(),
        at_unix_ms: unix_ms(),
        idle: Vec::new(),
        is_general_client: options.ordinary.is_some(),
    }
}

fn append(path: &PathBuf, lines: &str) -> Result<(), BenchError> {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(lines.as_bytes()))
        .map_err(|cause| io("write the record", cause))
}

fn io(what: &str, cause: std::io::Error) -> BenchError {
    BenchError::Io {
        what: what.to_owned(),
        cause,
    }
}
