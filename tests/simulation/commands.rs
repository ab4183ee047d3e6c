//! The scenario of commands: [keyed calls](crate::keyed_calls) while replicas crash, freeze and are cut off.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Report, print_on_panic};
use crate::oracle::Oracle;
use crate::report::Stats;
use crate::small_cluster::Cluster;
use crate::small_host::Setup;

/// The seeds from this one on run this scenario.
pub(crate) const FIRST_SEED: u64 = 4_000_000;
const KEYS_MIN: usize = 50;

/// Begins or ends a fault of a host.
type Fault = fn(&mut Cluster, usize, bool);

const FAULTS: [(&str, Fault); 3] = [
    ("a caller's host crashes", |cluster, host, begins| match begins {
        true => cluster.crash(host),
        false => cluster.start(host),
    }),
    ("a caller's host is cut off", |cluster, host, begins| {
        cluster.set_silent(host, begins)
    }),
    ("a caller's host freezes", |cluster, host, begins| {
        cluster.set_silent(host, begins);
        cluster.disks[host].stall(begins);
    }),
];

pub(crate) fn run(seed: u64) -> Report {
    let (oracle, mut stats) = (Oracle::default(), Stats::default());
    print_on_panic(&oracle);
    let setup = Setup {
        size: if seed % 4 == 3 { 5 } else { 3 },
        value_bytes: &[10],
        calls_commands: true,
        ..Setup::default()
    };
    let mut cluster = Cluster::new(seed, setup, &oracle);
    let result = inject_faults(&mut cluster, StdRng::seed_from_u64(seed), &mut stats);
    oracle.check(result.and_then(|()| check_numbers(&mut cluster)));
    cluster.report(stats)
}

fn inject_faults(cluster: &mut Cluster, mut rng: StdRng, stats: &mut Stats) -> Result<(), String> {
    for (name, fault) in FAULTS {
        cluster.reach_full_strength()?;
        cluster.run_for(rng.random_range(300..800))?;
        let (_, leader) = cluster.leader().ok_or("there is no leader")?;
        let host = (leader + usize::from(rng.random_bool(0.3))) % cluster.disks.len();
        cluster.trace(&format!("{name}: r{host}"));
        stats.count_fault(name, 1);
        fault(cluster, host, true);
        cluster.run_for(rng.random_range(100..2_500))?;
        fault(cluster, host, false);
    }
    cluster.reach_full_strength()
}

fn check_numbers(cluster: &mut Cluster) -> Result<(), String> {
    let (calls, limit) = (cluster.keyed_calls(), Duration::from_secs(20));
    cluster.run_until("enough calls", limit, |_| {
        calls.borrow().numbers.len() >= KEYS_MIN
    })?;
    calls.borrow_mut().is_closed = true;
    cluster.run_until("the last calls", limit, |_| {
        !calls.borrow().numbers.contains(&None)
    })?;
    let mut numbers = Vec::from_iter(calls.borrow().numbers.iter().flatten().copied());
    cluster.trace(&format!(
        "{} keys, {} unknown outcomes",
        numbers.len(),
        calls.borrow().unknown_outcomes
    ));
    numbers.sort_unstable();
    match numbers.into_iter().zip(1..).find(|(got, want)| got != want) {
        Some((got, want)) => Err(format!(
            "a command did not count once: the number {got} stands in place of {want}"
        )),
        None => Ok(()),
    }
}
