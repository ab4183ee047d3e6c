//! Deterministic simulation of whole clusters in one process, with a simulated network, clock and disk.
//!
//! Each seed runs three or five replicas for 30 simulated seconds. The load consists of catalog clients, a
//! collection's owner, data, query and index nodes, id and timestamp allocations, watchers, an operator,
//! candidates for an elected role, and etcd clients. These faults are injected, and later healed:
//!
//! - Processes are killed, frozen, stopped gracefully, or removed and added again.
//! - Hosts lose power in the middle of a write, and volumes are lost.
//! - The network is partitioned in one or both directions, loses or delays messages, or is congested.
//! - Disks are slow, stall or fail, and clocks jump.
//! - Liveness links, over which replicas detect crashes, fall silent or falsely suggest a crash.
//! - Replicas run on other hosts from copied disks, and peers learn their addresses. This is never healed.
//!
//! The checks are:
//!
//! - No acknowledged write is lost or duplicated, and no read is stale ([`oracle`]).
//! - etcd clients see correct keys, transactions, watches and leases (`quorate_testkit::etcd_load`).
//! - In about half of the runs they use `quorate proxy`, and no write with a long deadline may fail.
//! - The invariants of stored logs, ids, timestamps, exclusive assignments, rows and watches hold
//!   ([`invariants`], `quorate_testkit::invariant`), as do those of [`sessions`] and of a role's [`grants`].
//! - The tokens of pool items rise, and [`owners`] never overlap by default. No former owner's report or checked
//!   write is accepted.
//! - An embedding program's transactions keep the invariants of its tables, beside plain writes and abandoned
//!   calls. Each call is applied once, and the program's view equals its tables.
//! - Slow, endless and unpolled transactions fail no other, and ids commit in order.
//! - Each term has one leader, which is not deposed while only liveness links are broken.
//! - An index always has the same digest on every replica, and each state is consistent.
//! - A cluster whose disks are all slow keeps serving and does not keep electing.
//! - Long after the faults, every call succeeds, everything is assigned, loaded and indexed, and all replicas
//!   vote.
//!
//! Each run has its own process, because libraries keep random state between runs. One seed in twenty runs
//! twice, and both traces must be identical. [`sabotage`] tests that the checks find planted bugs.
//!
//! `QUORATE_SIM_SEED=7 cargo test -p quorate-tests --test simulation` shows one seed in full.
//! `QUORATE_SIM_SEEDS=1..200` selects the seeds, `QUORATE_SIM_SECONDS=60` makes runs longer ([`phases`]),
//! and `QUORATE_SIM_REPORT=page.md` writes a report. `QUORATE_SIM_LOG` takes a filter for the replicas' logs.
//!
//! The seeds from 1,000,000 on run the short [`damage`] scenario instead, those from 2,000,000 on that of
//! [`partial`] faults, those from 3,000,000 on that of [`sites`], those from 4,000,000 on that of [`commands`],
//! and those from 5,000,000 on that of swapped and reused [`addresses`].
//! A real pause of a process is not simulated: a frozen replica's own clock keeps running.
#![allow(missing_docs)]

mod addresses;
mod bad_links;
mod clock;
mod cluster;
mod commands;
mod config;
mod damage;
mod faults;
mod grants;
mod invariants;
mod keyed_calls;
mod load;
mod network;
mod oracle;
mod owners;
mod partial;
mod phases;
mod report;
mod sabotage;
mod sessions;
mod sites;
mod small_cluster;
mod small_host;
mod wall_clock;

use std::ops::Range;
use std::process::{Command, ExitCode, Output, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use quorate_types::sabotage::{BUG_ENV, Bug, IS_BUILT_IN};
use report::Stats;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The same allocator as in the product.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The variable that selects a single seed and prints its trace.
const SEED_VAR: &str = "QUORATE_SIM_SEED";
/// The variable with the range of seeds to run, as `first..end`. Without it, only the short scenarios run clusters.
const SEEDS_VAR: &str = "QUORATE_SIM_SEEDS";
const REPORT_VAR: &str = "QUORATE_SIM_REPORT";
/// The variable with a filter for the replicas' logs, which go to standard output with the trace.
const LOG_VAR: &str = "QUORATE_SIM_LOG";
/// The tests that `cargo test` can select by name.
const TESTS: [(&str, fn() -> bool); 7] = [
    ("simulation", simulation),
    ("damage", damage),
    ("partial", partial),
    ("sites", sites),
    ("commands", commands),
    ("addresses", addresses),
    ("sabotage", sabotage::run),
];

fn main() -> ExitCode {
    if !phases::is_setting_valid() {
        eprintln!(
            "{} is not a valid length; give 30 to 3600 seconds",
            phases::SECONDS_VAR
        );
        return ExitCode::from(2);
    }
    if let Some(seed) = std::env::var(SEED_VAR).ok().filter(|seed| !seed.is_empty()) {
        let Ok(seed) = seed.parse() else {
            eprintln!("{SEED_VAR} is {seed:?}; give a number");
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

/// Runs the checkers' self-tests and then the seeds. Returns whether all passed.
fn simulation() -> bool {
    let mut missed = oracle::self_test_failures();
    missed.extend((!report::passes_self_test()).then_some("statistics parsing"));
    missed.extend((!report::limits_undecided_searches()).then_some("undecided searches"));
    if !missed.is_empty() {
        eprintln!("the checkers' self-tests failed for: {}", missed.join("; "));
        return false;
    }
    let Some(range) = std::env::var(SEEDS_VAR).ok().filter(|range| !range.is_empty()) else {
        eprintln!(
            "skipped: the seeds of random faults, which the gate runs; set {SEEDS_VAR}=1..3 to run two"
        );
        return true;
    };
    let Some(seeds) = parse_seeds(&range).filter(|seeds| !seeds.is_empty()) else {
        eprintln!("{SEEDS_VAR} selects no seed; give first..end, for example 1..21");
        return false;
    };
    run_all(seeds)
}

/// Runs each episode of the damage scenario at least once. Returns whether all passed.
fn damage() -> bool {
    // In this seed, intact files come back while their replica asks to rejoin.
    let abandoned = damage::FIRST_SEED + 110;
    run_all(damage::FIRST_SEED..damage::FIRST_SEED + 5) && run_all(abandoned..abandoned + 1)
}

/// Runs a fault of the network and one of a disk. Returns whether both passed.
fn partial() -> bool {
    run_all(partial::FIRST_SEED + 2..partial::FIRST_SEED + 4)
}

/// Runs a crash among five replicas, and a hung follower among three with priorities. Returns whether both passed.
fn sites() -> bool {
    run_all(sites::FIRST_SEED..sites::FIRST_SEED + 2)
}

fn commands() -> bool {
    run_all(commands::FIRST_SEED..commands::FIRST_SEED + 2)
}

fn addresses() -> bool {
    run_all(addresses::FIRST_SEED..addresses::FIRST_SEED + 2)
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

struct SimTime;

impl FormatTime for SimTime {
    fn format_time(&self, w: &mut Writer<'_>) -> std::fmt::Result {
        write!(w, "{:>9.3}", phases::now().as_secs_f64())
    }
}

/// Runs one seed in this process, and prints its trace and statistics.
fn run_one(seed: u64) -> ExitCode {
    if let Ok(filter) = std::env::var(LOG_VAR) {
        let filter = EnvFilter::builder().parse_lossy(filter);
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(SimTime)
            .with_ansi(false)
            .init();
    }
    let report = match seed {
        addresses::FIRST_SEED.. => addresses::run(seed),
        commands::FIRST_SEED.. => commands::run(seed),
        sites::FIRST_SEED.. => sites::run(seed),
        partial::FIRST_SEED.. => partial::run(seed),
        damage::FIRST_SEED.. => damage::run(seed),
        _ => cluster::run(seed),
    };
    print!("{}{}", report.trace, report.stats.line());
    eprintln!("seed {seed}: {}", summary(&report.stats));
    for violation in report.violations.iter().take(5) {
        eprintln!("seed {seed}: {violation}");
    }
    if report.violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn summary(stats: &Stats) -> String {
    format!(
        "{} faults, {} terms ({} after a suspicion), {} writes acknowledged, {} calls without a response, {} reads and {} etcd calls checked",
        stats.total_faults(),
        stats.get(report::TERMS),
        stats.get(report::SUSPICIONS),
        stats.get(report::WRITES),
        stats.get(report::UNANSWERED),
        stats.get(report::READS),
        stats.get(report::ETCD_CALLS),
    )
}

/// Seeds that are 1 or 20 modulo 40 run twice to check determinism. They have three and five replicas.
const REPEATED_SEEDS: (u64, [u64; 2]) = (40, [1, 20]);

fn run_all(seeds: Range<u64>) -> bool {
    let began = Instant::now();
    let count = seeds.end.saturating_sub(seeds.start);
    let (mut failed, mut stats) = (Vec::new(), Stats::default());
    for (seed, (passed, seed_stats)) in in_parallel(seeds.clone(), |seed| (seed, run_seed(seed))) {
        stats.add(&seed_stats);
        failed.extend((!passed).then_some(seed));
    }
    failed.sort_unstable();
    eprintln!(
        "{count} seeds, {} failed, {} of {} linearizability searches undecided, {:.0} s",
        failed.len(),
        stats.get(report::UNDECIDED),
        stats.get(report::SEARCHES),
        began.elapsed().as_secs_f64()
    );
    // The flags of `tests/full` reuse its build.
    let flags = match IS_BUILT_IN {
        true => " --profile simulation --features quorate-testkit/sabotage",
        false => "",
    };
    for seed in &failed {
        eprintln!(
            "to reproduce: {}{SEED_VAR}={seed} cargo test -p {} --test simulation{flags}",
            phases::env_prefix(),
            env!("CARGO_PKG_NAME")
        );
    }
    if stats.has_too_many_undecided() {
        eprintln!("too many searches were undecided: the run checked too little");
    }
    let passed = failed.is_empty() && !stats.has_too_many_undecided();
    let Some(path) = std::env::var_os(REPORT_VAR) else {
        return passed;
    };
    let command = format!(
        "{}{SEEDS_VAR}={}..{} cargo test --release -p {} --test simulation simulation",
        phases::env_prefix(),
        seeds.start,
        seeds.end,
        env!("CARGO_PKG_NAME")
    );
    let written = std::fs::write(&path, stats.page(&seeds, &failed, began.elapsed(), &command));
    if let Err(error) = &written {
        eprintln!("{}: {error}", path.display());
    }
    passed && written.is_ok()
}

/// Runs `job` for each input on one thread per core, and returns the results in any order.
fn in_parallel<I, T: Send>(inputs: impl Iterator<Item = I> + Send, job: impl Fn(I) -> T + Sync) -> Vec<T> {
    let queue = Mutex::new(inputs);
    let next = || queue.lock().expect("not poisoned").next();
    let work = || Vec::from_iter(std::iter::from_fn(next).map(&job));
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        let results = threads
            .into_iter()
            .map(|thread| thread.join().expect("no job panics"));
        results.flatten().collect()
    })
}

/// Returns whether the seed passed, and its statistics.
fn run_seed(seed: u64) -> (bool, Stats) {
    let first = run_in_child(seed, None);
    eprint!("{}", String::from_utf8_lossy(&first.stderr));
    let stdout = String::from_utf8_lossy(&first.stdout);
    let mut stats = Stats::read(&stdout);
    let (modulus, remainders) = REPEATED_SEEDS;
    // Without this flag, which `RUSTFLAGS` replaces, tokio takes no seed and two runs differ. So they do
    // outside Linux, where the clocks stay real.
    let is_repeated =
        cfg!(all(tokio_unstable, target_os = "linux")) && remainders.contains(&(seed % modulus));
    if !first.status.success() || !is_repeated {
        return (first.status.success(), stats);
    }
    let second = run_in_child(seed, None);
    if first.stdout == second.stdout {
        stats.count(report::RERUNS, 1);
        return (true, stats);
    }
    let (first, second) = (stdout, String::from_utf8_lossy(&second.stdout));
    let differ = first.lines().zip(second.lines()).find(|(a, b)| a != b);
    eprintln!(
        "seed {seed}: two runs differ, first at {differ:?}; {SEEDS_VAR}={seed}..{} compares them again",
        seed + 1
    );
    (false, stats)
}

fn run_in_child(seed: u64, bug: Option<Bug>) -> Output {
    let this = std::env::current_exe().expect("this program has a path");
    let mut command = Command::new(this);
    command.env(SEED_VAR, seed.to_string()).stdin(Stdio::null());
    if let Some(bug) = bug {
        command.env(BUG_ENV, bug.name());
    }
    if bug == Some(Bug::AckBeforeFsync) {
        // A replica that has lost an acknowledged entry logs that, and then waits without stopping.
        command.env(LOG_VAR, format!("{}=warn", sabotage::COPY_GATE_LOG));
    }
    command.output().expect("this program starts again")
}
