//! Runs the benchmark: starts both systems once, and alternates between them until everything is measured.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use quorate_bench::BenchError;
use quorate_bench::parts::{cores, file_system, load_average, unix_ms};

use crate::bulk;
use crate::cpu;
use crate::elections;
use crate::figures::{Figures, Measurement};
use crate::footprint;
use crate::load::{Fixture, VALUE_BYTES};
use crate::options::Options;
use crate::plan::{SystemKind, Workload, schedule};
use crate::report::{Environment, Report, Row};
use crate::system::System;

/// How long each system's idle processor use is measured.
const IDLE_CPU_DURATION: Duration = Duration::from_secs(3);

/// Runs the benchmark and prints the results, including partial ones if it fails.
pub(crate) async fn run(options: &Options) -> Result<(), BenchError> {
    options.check()?;
    let temp_dir;
    let directory = if let Some(directory) = &options.dir {
        std::fs::create_dir_all(directory).map_err(|cause| BenchError::io("make the directory", cause))?;
        directory.clone()
    } else {
        temp_dir = tempfile::Builder::new().prefix("quorate-speed-").tempdir();
        let temp_dir = temp_dir
            .as_ref()
            .map_err(|error| BenchError::Internal(format!("there is no temporary directory: {error}")));
        temp_dir?.path().to_owned()
    };
    let mut report = Report::new(environment(options, &directory));
    let measured = if let Some(keys) = options.footprint {
        footprint::run(options, &directory, keys, &mut report.footprint).await
    } else if options.elections {
        let counts = elections::run(options, &directory).await;
        counts.map(|counts| report.elections = counts)
    } else if options.bulk.is_empty() {
        start_and_measure(options, &directory, &mut report).await
    } else {
        bulk::run(options, &directory, &mut report.bulk).await
    };
    report.environment.load_after = load_average();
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
    for kind in options.systems() {
        eprintln!("starting {}", kind.name());
        let program = options.program(kind)?;
        let mut system = System::start(kind, program, directory).await?;
        if options.proxy && kind == SystemKind::Quorate {
            system.start_proxy(program).await?;
        }
        systems.push(system);
    }
    let measured = measure(options, &systems, report).await;
    for system in systems {
        system.stop().await;
    }
    measured
}

async fn measure(options: &Options, systems: &[System], report: &mut Report) -> Result<(), BenchError> {
    let workloads = options.workloads();
    for system in systems {
        let idle = cpu::percent_of_core(&system.pids(), IDLE_CPU_DURATION).await;
        report.environment.idle_cpu_percent.push((system.kind, idle));
    }
    let (measurements, result) = run_measurements(options, systems, &workloads).await;
    for workload in workloads {
        for system in systems {
            let is_match = |(measured, kind, _): &&(Workload, SystemKind, Measurement)| {
                (*measured, *kind) == (workload, system.kind)
            };
            let matching = measurements
                .iter()
                .filter(is_match)
                .map(|(_, _, measurement)| measurement.clone());
            let figures = Figures::aggregate(&matching.collect::<Vec<_>>());
            let kind = system.kind;
            report.rows.push(Row {
                workload,
                kind,
                figures,
            });
        }
    }
    result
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
            let index = systems.iter().position(|system| system.kind == run.kind);
            let Some((system, fixture)) = index.map(|index| (&systems[index], &fixtures[index])) else {
                continue;
            };
            let (op, clients, name) = (run.workload.op.name(), run.workload.clients, run.kind.name());
            eprintln!("{} of {}: {op} {clients} {name}", number + 1, runs.len());
            system.wait_until_stable().await?;
            let duration = Duration::from_secs_f64(options.seconds);
            let measurement = fixture.measure(system, run.workload, duration).await?;
            done.push((run.workload, run.kind, measurement));
            system.compact_if_large().await?;
        }
        Ok(())
    }
    .await;
    (done, outcome)
}

fn environment(options: &Options, directory: &Path) -> Environment {
    Environment {
        seconds: options.seconds,
        value_bytes: if options.footprint.is_some() {
            None
        } else if options.bulk.is_empty() {
            Some(VALUE_BYTES)
        } else {
            Some(bulk::VALUE_BYTES)
        },
        cores: cores(),
        load_before: load_average(),
        load_after: None,
        file_system: file_system(directory),
        commit: options.commit.clone(),
        at_unix_ms: unix_ms(),
        idle_cpu_percent: Vec::new(),
        uses_tonic: options.ordinary.is_some(),
    }
}

fn append(path: &Path, lines: &str) -> Result<(), BenchError> {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(lines.as_bytes()))
        .map_err(|cause| BenchError::io("write the record", cause))
}
