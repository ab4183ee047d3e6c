//! Whole clusters in one process, on a simulated network, clock and disk, each run a function of its seed.
//!
//! Each seed runs 30 simulated seconds of three or five replicas under load: clients of the catalog; the owner of a collection, who
//! writes, flushes, compacts, indexes and loads; machines with data, query and index nodes; takers of ids and timestamps; watchers; an
//! operator; and programs that take the cluster for an etcd. Meanwhile processes are killed or stand still, machines lose power in the
//! middle of a write, volumes are lost, replicas stop in order, are removed and come back, the network splits in both directions and in
//! one, loses or holds messages, is slow or congested, disks stall and fail, clocks jump, and liveness links are cut or lied to. Then everything
//! heals. Checked are:
//!
//! - what clients were told: no acknowledged write is lost, none is done twice, no read is stale ([`oracle`]);
//! - what etcd's clients were told of keys, transactions, watches and leases (`quorate_testkit::etcd_load`);
//! - the rules that have books of their own ([`books`], `quorate_testkit::invariant`): the logs on the disks, ids and timestamps, exclusive
//!   works and their fences, rows, watches; and the end of sessions ([`sessions`]);
//! - the replicas: one leads in a term, and is not deposed while only liveness links are broken; the same index has the same digest
//!   everywhere and for ever; each state fits together;
//! - that all is well long after the faults: every call is answered, everything is held, loaded, indexed, and everybody votes.
//!
//! Each run is a process of its own (randomness of libraries outlives a run). One seed in twenty runs twice, and both must leave the same
//! trace, byte for byte. Whether all this finds anything is tested by [`sabotage`].
//!
//! `QUORATE_SIM_SEED=7 cargo test -p quorate-tests --test simulation` shows one seed in full. `QUORATE_SIM_SEEDS=1..200` runs others than
//! the usual ones, `QUORATE_SIM_SECONDS=60` longer ([`phases`]), and `QUORATE_SIM_REPORT=page.md` writes down what they did.
//! `QUORATE_SIM_LOG` takes a filter for the replicas' logs.
//! Left out on purpose: disks that change what they hold, which the store's tests have, and a process that wakes up after it stood
//! still: here its own clock goes on meanwhile.
#![allow(missing_docs)]

mod books;
mod clock;
mod cluster;
mod faults;
mod load;
mod network;
mod oracle;
mod phases;
mod report;
mod sabotage;
mod sessions;
mod shape;

use std::ops::Range;
use std::process::{Command, ExitCode, Output, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use quorate_types::sabotage::{BUG, Bug};
use report::Done;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The product's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Shows one seed.
const SEED: &str = "QUORATE_SIM_SEED";
/// The seeds to run, `first..end`.
const SEEDS: &str = "QUORATE_SIM_SEEDS";
/// A few for the gate, with three replicas and with five; `tests/full simulation` runs twenty.
const SEEDS_DEFAULT: Range<u64> = 1..5;
/// Where to write a page about what all seeds did.
const REPORT: &str = "QUORATE_SIM_REPORT";
/// A filter for logs, which go to standard output with the trace.
const LOG: &str = "QUORATE_SIM_LOG";
/// Seeds that run at the same time.
const THREADS: usize = 2;
/// What `cargo test` can be asked for by name.
const TESTS: [(&str, fn() -> bool); 2] = [("simulation", simulation), ("sabotage", sabotage::run)];

fn main() -> ExitCode {
    if !phases::are_right() {
        eprintln!(
            "{} is no length for a run; give 30 to 3600 seconds",
            phases::SECONDS
        );
        return ExitCode::from(2);
    }
    if let Some(seed) = std::env::var(SEED).ok().filter(|seed| !seed.is_empty()) {
        let Ok(seed) = seed.parse() else {
            eprintln!("{SEED} is {seed:?}; give a number");
            return ExitCode::from(2);
        };
        return run_one(seed);
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--list") {
        TESTS.iter().for_each(|(name, _)| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    let names: Vec<&String> = arguments
        .iter()
        .filter(|argument| !argument.starts_with('-'))
        .collect();
    let is_wanted = |test: &str| names.is_empty() || names.iter().any(|name| test.contains(name.as_str()));
    let wanted = TESTS.iter().filter(|(name, _)| is_wanted(name));
    match wanted.filter(|(_, run)| !run()).count() {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Runs the seeds; whether all is well.
fn simulation() -> bool {
    let mut missed = oracle::missed();
    missed.extend((!report::is_right()).then_some("what a run did"));
    if !missed.is_empty() {
        eprintln!("the judge is wrong about: {}", missed.join("; "));
        return false;
    }
    let Some(seeds) = seeds() else {
        eprintln!("{SEEDS} is no range of numbers; give first..end, for example 1..21");
        return false;
    };
    run_all(seeds)
}

fn seeds() -> Option<Range<u64>> {
    let Some(text) = std::env::var(SEEDS).ok().filter(|text| !text.is_empty()) else {
        return Some(SEEDS_DEFAULT);
    };
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

/// The simulated time, for logs.
struct SimTime;

impl FormatTime for SimTime {
    fn format_time(&self, w: &mut Writer<'_>) -> std::fmt::Result {
        write!(
            w,
            "{:>9.3}",
            turmoil::sim_elapsed().unwrap_or_default().as_secs_f64()
        )
    }
}

/// Runs one seed here; prints its trace and what it did.
fn run_one(seed: u64) -> ExitCode {
    if let Ok(filter) = std::env::var(LOG) {
        let filter = EnvFilter::builder().parse_lossy(filter);
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(SimTime)
            .with_ansi(false)
            .init();
    }
    let report = cluster::run(seed);
    print!("{}{}", report.trace, report.done.line());
    eprintln!("seed {seed}: {}", summary(&report.done));
    for violation in report.violations.iter().take(5) {
        eprintln!("seed {seed}: {violation}");
    }
    if report.violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn summary(done: &Done) -> String {
    format!(
        "{} faults, {} terms ({} after a suspicion), {} writes acknowledged, {} calls without an answer, {} reads and {} of etcd's calls checked",
        done.faults_in_all(),
        done.of(report::TERMS),
        done.of(report::SUSPICIONS),
        done.of(report::WRITES),
        done.of(report::UNKNOWN),
        done.of(report::READS),
        done.of(report::CALLS),
    )
}

/// These of so many seeds run twice: one with three replicas and one with five.
const TWICE: (u64, [u64; 2]) = (40, [1, 20]);

/// Runs every seed, in processes of their own.
fn run_all(seeds: Range<u64>) -> bool {
    let began = Instant::now();
    let count = seeds.end.saturating_sub(seeds.start);
    let queue = Mutex::new(seeds.clone());
    let failed = Mutex::new(Vec::new());
    let all = Mutex::new(Done::default());
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    // Of its own, so that the lock is free while the seed runs.
                    let next = queue.lock().expect("no panic holds it").next();
                    let Some(seed) = next else { return };
                    let (is_good, done) = run_seed(seed);
                    all.lock().expect("no panic holds it").add(&done);
                    if !is_good {
                        failed.lock().expect("no panic holds it").push(seed);
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner().expect("no panic holds it");
    failed.sort_unstable();
    eprintln!(
        "{count} seeds, {} failed, {:.0} s",
        failed.len(),
        began.elapsed().as_secs_f64()
    );
    for seed in &failed {
        eprintln!(
            "to see it again: {}{SEED}={seed} cargo test -p {} --test simulation",
            phases::as_asked(),
            env!("CARGO_PKG_NAME")
        );
    }
    let Some(path) = std::env::var_os(REPORT) else {
        return failed.is_empty();
    };
    let done = all.into_inner().expect("no panic holds it");
    let command = format!(
        "{}{SEEDS}={}..{} cargo test --release -p {} --test simulation simulation",
        phases::as_asked(),
        seeds.start,
        seeds.end,
        env!("CARGO_PKG_NAME")
    );
    let written = std::fs::write(&path, done.page(&seeds, &failed, began.elapsed(), &command));
    if let Err(error) = &written {
        eprintln!("{}: {error}", path.display());
    }
    failed.is_empty() && written.is_ok()
}

/// Whether all is well, and what the run did.
fn run_seed(seed: u64) -> (bool, Done) {
    let one = spawn(seed, None);
    eprint!("{}", String::from_utf8_lossy(&one.stderr));
    let said = String::from_utf8_lossy(&one.stdout);
    let mut done = Done::read(&said);
    let (of, which) = TWICE;
    if !one.status.success() || !which.contains(&(seed % of)) {
        return (one.status.success(), done);
    }
    let two = spawn(seed, None);
    if one.stdout == two.stdout {
        done.count(report::TWICE, 1);
        return (true, done);
    }
    let (one, two) = (said, String::from_utf8_lossy(&two.stdout));
    let differ = one.lines().zip(two.lines()).find(|(one, two)| one != two);
    eprintln!(
        "seed {seed}: two runs differ, first at {differ:?}; {SEEDS}={seed}..{} compares them again",
        seed + 1
    );
    (false, done)
}

fn spawn(seed: u64, bug: Option<Bug>) -> Output {
    let this = std::env::current_exe().expect("this program has a path");
    let mut command = Command::new(this);
    command.env(SEED, seed.to_string()).stdin(Stdio::null());
    if let Some(bug) = bug {
        command.env(BUG, bug.name());
    }
    command.output().expect("this program starts again")
}
