//! A soak test that injects faults into real processes, for a minute or for hours.
//!
//! Three or five replicas, each with its own network, disk and clock, are killed, paused, partitioned, run
//! out of disk space, lose power and are replaced. Meanwhile clients write, read and watch through both APIs,
//! and every response is checked; see [`run`]. `cargo test` runs it until every kind of fault has occurred
//! once. To run it for longer, as root:
//!
//! ```text
//! cargo soak --minutes 60 --seed 7 --replicas 3,5 --report soak.md
//! ```
//!
//! The seed determines the faults and the calls, but timing depends on the machine. Without namespaces, a
//! packet filter or mounts, the test is ignored and the reason is printed. `QUORATE_REQUIRE_PRIVILEGED=1`
//! makes it fail instead.
#![allow(missing_docs)]

#[path = "../../crates/store/tests/support/device.rs"]
mod device;
mod injector;
#[path = "../cluster/proxy/process.rs"]
mod proxy;
mod report;
mod run;
mod schedule;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use libtest_mimic::{Failed, Trial};

use run::Options;
use schedule::FaultKind;

/// A timeout that expires only if there is a bug.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-under-test");
/// The first argument that the `cargo soak` alias passes.
const SOAK: &str = "soak";

/// Injects faults into clusters of real processes, and checks every response that their clients get.
#[derive(Debug, Parser)]
#[command(name = "cargo soak")]
struct Arguments {
    /// Duration in minutes; the last round of faults is completed
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Random seed of the faults and the calls
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Cluster sizes, used round-robin
    #[arg(long, value_delimiter = ',', default_value = "3,5", value_parser = ["3", "5"])]
    replicas: Vec<String>,
    /// Inject only these faults (comma-separated): kill, pause, slow and so on; an unknown name lists all
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    only: Vec<FaultKind>,
    /// Put the etcd clients behind `quorate proxy`, keep a majority running, and allow no failed call
    #[arg(long)]
    proxy: bool,
    /// The `quorate` binary to test, instead of the one that was just built
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Where to write the report; it is printed, too
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

fn main() -> ExitCode {
    // Use a private mount namespace, so that the disks' mounts do not leak into others and outlive the test.
    if let Some(code) = device::rerun_in_mount_namespace() {
        return code;
    }
    let mut arguments = std::env::args_os();
    let program = arguments.next();
    let mut rest = arguments.peekable();
    if rest.next_if(|argument| argument == SOAK).is_some() {
        return soak(&Arguments::parse_from(program.into_iter().chain(rest)));
    }
    test()
}

fn skip_reason() -> Option<String> {
    quorate_testkit::netns::unavailable().or_else(device::skip_reason)
}

fn soak(arguments: &Arguments) -> ExitCode {
    if let Some(reason) = skip_reason() {
        eprintln!("this needs root, `ip`, `iptables`, `nsenter`, and ext4 on loop devices, but {reason}");
        return ExitCode::FAILURE;
    }
    let replicas: Vec<usize> = arguments
        .replicas
        .iter()
        .filter_map(|size| size.parse().ok())
        .collect();
    if arguments.proxy && arguments.only.contains(&FaultKind::AllLosePower) {
        eprintln!("--proxy keeps a majority running, so it excludes the fault `blackout`");
        return ExitCode::FAILURE;
    }
    let report = run::run(&Options {
        program: arguments.program.as_deref().unwrap_or(Path::new(PROGRAM)),
        seed: arguments.seed,
        replicas: &replicas,
        duration: Duration::from_secs(arguments.minutes * 60),
        kinds: match arguments.only.as_slice() {
            [] => &FaultKind::ALL,
            only => only,
        },
        through_proxy: arguments.proxy,
    });
    let page = report.markdown();
    println!("{page}");
    if let Some(path) = &arguments.report
        && let Err(error) = std::fs::write(path, page)
    {
        eprintln!("the report cannot be written to {}: {error}", path.display());
        return ExitCode::FAILURE;
    }
    if report.passed() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn test() -> ExitCode {
    let mut arguments = libtest_mimic::Arguments::from_args();
    arguments.test_threads = Some(1);
    let skip_reason = skip_reason();
    let required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
    if let Some(reason) = &skip_reason {
        eprintln!("skipped: the soak needs root, namespaces, a packet filter and mounts, but {reason}");
    }
    let unit_trial = |name: &str, check: fn()| {
        Trial::test(name, move || {
            check();
            Ok(())
        })
    };
    let is_ignored = skip_reason.is_some() && !required;
    let soak_trial = |name: &str, through_proxy: bool| {
        let skip_reason = skip_reason.clone();
        let trial = Trial::test(name, move || match &skip_reason {
            Some(reason) => Err(Failed::from(format!(
                "required, but it cannot run here: {reason}"
            ))),
            None => every_fault_once(required, through_proxy),
        });
        trial.with_ignored_flag(is_ignored)
    };
    let trials = vec![
        unit_trial("a_seed_determines_a_fair_schedule", schedule::self_test),
        unit_trial("a_run_that_did_too_little_fails", report::self_test),
        soak_trial("every_fault_once_and_nothing_is_lost", false),
        soak_trial("no_call_through_a_proxy_fails_while_a_majority_runs", true),
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn every_fault_once(is_required: bool, through_proxy: bool) -> Result<(), Failed> {
    let report = run::run(&Options {
        program: Path::new(PROGRAM),
        seed: 1,
        replicas: &[3],
        duration: Duration::ZERO,
        kinds: &FaultKind::ALL,
        through_proxy,
    });
    println!("{}", report.markdown());
    if is_required && !report.skipped_faults.is_empty() {
        let missing = report.skipped_faults.join("; ");
        return Err(Failed::from(format!(
            "required, but not possible here: {missing}"
        )));
    }
    if report.passed() {
        Ok(())
    } else {
        Err(Failed::from(report.markdown()))
    }
}
