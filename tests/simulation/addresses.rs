//! The scenario of addresses: replicas restart on each other's machines, and their names follow only seconds later.
//!
//! There is one spare machine. When a replica has moved there, a replica of another installation takes its old one.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Report, print_on_panic};
use crate::oracle::Oracle;
use crate::report::Stats;
use crate::small_cluster::Cluster;
use crate::small_host::Setup;

/// The seeds from this one on run this scenario.
pub(crate) const FIRST_SEED: u64 = 5_000_000;
/// How long the cluster may need once every name is right.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// Crashes some of `replicas`, which are in random order, and gives them other machines. Returns how many.
type Move = fn(&mut Cluster, replicas: &[usize]) -> usize;

const MOVES: [(&str, Move); 3] = [
    ("all replicas swap addresses", |cluster, replicas| {
        rotate(cluster, replicas)
    }),
    ("two replicas swap addresses", |cluster, replicas| {
        rotate(cluster, &replicas[..2])
    }),
    ("another installation takes an address", |cluster, replicas| {
        cluster.crash(replicas[0]);
        cluster.move_to_spare_machine(replicas[0]);
        1
    }),
];

fn rotate(cluster: &mut Cluster, replicas: &[usize]) -> usize {
    for replica in replicas {
        cluster.crash(*replica);
    }
    for other in &replicas[1..] {
        cluster.swap_machines(replicas[0], *other);
    }
    replicas.len()
}

pub(crate) fn run(seed: u64) -> Report {
    let (oracle, mut stats) = (Oracle::default(), Stats::default());
    print_on_panic(&oracle);
    let setup = Setup {
        size: if seed % 4 == 3 { 5 } else { 3 },
        value_bytes: &[10],
        has_spare_machine: true,
        ..Setup::default()
    };
    let mut cluster = Cluster::new(seed, setup, &oracle);
    oracle.check(inject_moves(
        &mut cluster,
        StdRng::seed_from_u64(seed),
        &mut stats,
    ));
    cluster.report(stats)
}

fn inject_moves(cluster: &mut Cluster, mut rng: StdRng, stats: &mut Stats) -> Result<(), String> {
    cluster.reach_full_strength()?;
    let mut replicas = Vec::from_iter(0..cluster.disks.len());
    let mut moves = MOVES;
    moves.shuffle(&mut rng);
    for (name, relocate) in moves {
        cluster.run_for(rng.random_range(300..800))?;
        cluster.trace(name);
        stats.count_fault(name, 1);
        replicas.shuffle(&mut rng);
        let count = relocate(cluster, &replicas);
        let moved = &mut replicas[..count];
        for replica in &*moved {
            cluster.run_for(rng.random_range(0..1_000))?;
            cluster.start(*replica);
        }
        moved.shuffle(&mut rng);
        for replica in &*moved {
            cluster.run_for(rng.random_range(500..2_500))?;
            cluster.update_name(*replica);
        }
        cluster
            .reach_full_strength_within(RECOVERY_MAX)
            .map_err(|why| format!("every name is right, but there is {why}"))?;
    }
    Ok(())
}
