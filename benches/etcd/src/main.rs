//! Benchmarks the etcd API on three Quorate replicas and on three real etcd members, in one run.
//!
//! This process generates the same load for both systems, and alternates between them after each measurement.
//! Both run with fsync enabled. Processor time is reported for the three server processes, and for the load
//! generator, which shares the machine.
//!
//! There are no pass or fail thresholds, because figures from a shared machine are too noisy to fail a build.
//! Other tests check correctness.

mod bulk;
mod cpu;
mod elections;
mod figures;
mod fill;
mod footprint;
mod load;
mod new_clusters;
mod options;
mod plan;
mod proc_status;
mod report;
mod run;
mod system;

use std::process::ExitCode;

use clap::Parser;
use quorate_types::format_error_chain;

use crate::options::Options;

/// The load generator shares its cores with the servers, and would spend a fifth of its time in glibc's
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let options = Options::parse();
    // Use one thread, because synchronization between threads would take processor time from the servers.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report_failure(&error),
    };
    match runtime.block_on(run::run(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_failure(&error),
    }
}

fn report_failure(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("error: {}", format_error_chain(error));
    ExitCode::FAILURE
}
