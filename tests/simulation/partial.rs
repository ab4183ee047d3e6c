//! The scenario of partial faults: a light load, and two episodes in which a host fails half-way.
//!
//! The promise is that a healthy majority serves again within seconds. After each episode, the cluster must also return
//! to full strength with every acknowledged write. The history of the etcd clients at all replicas must be linearizable.

use std::time::Duration;

use quorate::SnapshotEvery;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::bad_links::{Impairment, LOSS_DELAY_MAX};
use crate::cluster::{Report, print_on_panic};
use crate::oracle::Oracle;
use crate::report::Stats;
use crate::small_cluster::Cluster;
use crate::small_host::Setup;

/// The seeds from this one on run this scenario.
pub(crate) const FIRST_SEED: u64 = 2_000_000;
/// From this long after a fault began, every write at a healthy host must succeed within a second.
const RECOVERY_MS: u64 = 6_000;
const CHECKED_MS: u64 = 3_000;

/// Injects a fault at the first of the hosts, and returns how many of the first hosts it makes sick.
type Episode = fn(&mut Scenario, &[usize]) -> usize;

const EPISODES: [(&str, Episode); 6] = [
    ("large packets dropped", Scenario::drop_large_packets),
    ("packets lost", Scenario::lose_packets),
    ("a slow link", Scenario::slow_down_link),
    ("a stalled disk", Scenario::stall_disk),
    ("one bad link", Scenario::impair_one_link),
    ("every disk slow", Scenario::slow_down_every_disk),
];

struct Scenario {
    cluster: Cluster,
    rng: StdRng,
    stats: Stats,
    /// How long the current fault can still block a link after its repair.
    lingers_for: Duration,
}

pub(crate) fn run(seed: u64) -> Report {
    let oracle = Oracle::default();
    print_on_panic(&oracle);
    let setup = Setup {
        size: if seed % 5 == 4 { 5 } else { 3 },
        snapshot: SnapshotEvery::default(),
        value_bytes: &[100, 100, 100, 100, 4_000],
        ..Setup::default()
    };
    let mut scenario = Scenario {
        cluster: Cluster::new(seed, setup, &oracle),
        rng: StdRng::seed_from_u64(seed),
        stats: Stats::default(),
        lingers_for: Duration::ZERO,
    };
    let second = scenario.rng.random_range(0..EPISODES.len());
    let episodes = [(seed - FIRST_SEED) as usize % EPISODES.len(), second];
    oracle.check(scenario.run(episodes));
    scenario.cluster.report(scenario.stats)
}

impl Scenario {
    fn run(&mut self, episodes: [usize; 2]) -> Result<(), String> {
        self.cluster.reach_full_strength()?;
        let clients = self.cluster.start_clients();
        for index in episodes {
            self.run_episode(EPISODES[index])?;
        }
        self.cluster.check_clients(clients)
    }

    fn run_episode(&mut self, (name, inject): (&'static str, Episode)) -> Result<(), String> {
        self.cluster.run_for(self.rng.random_range(1_000..2_000))?;
        let (term, leader) = self.cluster.leader().ok_or("there is no leader")?;
        let hosts = self.hosts_in_random_order(leader);
        self.cluster
            .trace(&format!("{name}: r{}, while r{leader} leads", hosts[0]));
        self.stats.count_fault(name, 1);
        let (sick, mut healthy) = hosts.split_at(inject(self, &hosts));
        let mut crashed = None;
        if hosts.len() == 5 && sick.len() == 1 && self.rng.random() {
            (crashed, healthy) = (Some(healthy[0]), &healthy[1..]);
        }
        crashed.iter().for_each(|host| self.cluster.crash(*host));

        self.cluster.run_for(RECOVERY_MS)?;
        self.cluster.take_writes();
        self.cluster.run_for(CHECKED_MS)?;
        self.check_writes(healthy)?;
        let keeps_leader = healthy.contains(&leader);
        if keeps_leader && self.cluster.leader() != Some((term, leader)) {
            return Err(format!("the healthy leader r{leader} was replaced"));
        }

        self.cluster.trace("the fault ends");
        self.cluster.repair();
        crashed.iter().for_each(|host| self.cluster.start(*host));
        // Otherwise the next episode's majority may not be healthy.
        let lingers_for = std::mem::take(&mut self.lingers_for);
        self.cluster.run_for(lingers_for.as_millis() as u64)?;
        self.cluster.reach_full_strength()
    }

    /// In three of four episodes the leader comes first.
    fn hosts_in_random_order(&mut self, leader: usize) -> Vec<usize> {
        let mut hosts: Vec<usize> = (0..self.cluster.disks.len()).collect();
        hosts.shuffle(&mut self.rng);
        if self.rng.random_range(0..4) > 0 {
            hosts.sort_by_key(|host| *host != leader);
        }
        hosts
    }

    fn check_writes(&mut self, healthy: &[usize]) -> Result<(), String> {
        let writes = self.cluster.take_writes();
        for host in healthy {
            let count = |succeeded| {
                writes
                    .iter()
                    .filter(|write| **write == (*host, succeeded))
                    .count()
            };
            let (succeeded, failed) = (count(true), count(false));
            if failed > 0 || succeeded == 0 {
                return Err(format!(
                    "a healthy majority does not serve: at r{host}, {failed} writes failed and {succeeded} succeeded"
                ));
            }
        }
        Ok(())
    }

    /// Impairs what the first host sends, what it receives, or both.
    fn impair_host(&mut self, hosts: &[usize], impairment: Impairment) -> usize {
        let (sends, receives) = [(true, false), (false, true), (true, true)][self.rng.random_range(0..3)];
        for peer in &hosts[1..] {
            if sends {
                self.cluster.impair(hosts[0], *peer, impairment);
            }
            if receives {
                self.cluster.impair(*peer, hosts[0], impairment);
            }
        }
        1
    }

    fn drop_large_packets(&mut self, hosts: &[usize]) -> usize {
        self.impair_host(hosts, Impairment::LargePacketsDropped)
    }

    fn lose_packets(&mut self, hosts: &[usize]) -> usize {
        let percent = self.rng.random_range(25..=50);
        self.lingers_for = LOSS_DELAY_MAX;
        self.impair_host(hosts, Impairment::Loss { percent })
    }

    fn slow_down_link(&mut self, hosts: &[usize]) -> usize {
        let bytes_per_second = self.rng.random_range(5_000..20_000);
        for peer in &hosts[1..] {
            self.cluster
                .impair(hosts[0], *peer, Impairment::Slow { bytes_per_second });
        }
        1
    }

    fn stall_disk(&mut self, hosts: &[usize]) -> usize {
        self.cluster.disks[hosts[0]].stall(true);
        1
    }

    /// Both ends count as sick, although one that leads still has a majority.
    fn impair_one_link(&mut self, hosts: &[usize]) -> usize {
        self.impair_host(&hosts[..2], Impairment::LargePacketsDropped);
        2
    }

    /// A false alarm: no host is worse than the others.
    fn slow_down_every_disk(&mut self, _: &[usize]) -> usize {
        let sync = Duration::from_millis(self.rng.random_range(50..200));
        self.cluster.disks.iter().for_each(|disk| disk.slow_down(sync));
        0
    }
}
