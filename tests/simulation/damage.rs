//! The damage scenario: a light load, and two episodes of damaged files. After each, the cluster must return
//! to full strength with every acknowledged write.

use quorate::{MemoryDisk, SnapshotEvery};
use quorate_store::MemoryDamage;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Report, print_on_panic};
use crate::oracle::Oracle;
use crate::report::Stats;
use crate::small_cluster::Cluster;
use crate::small_host::Setup;

/// The million seeds from this one on run this scenario.
pub(crate) const FIRST_SEED: u64 = 1_000_000;

pub(crate) const TORN_WRITES: &str = "last writes torn by a power cut";
pub(crate) const DAMAGED_MAJORITY: &str = "a majority starts damaged";

type Episode = fn(&mut Scenario) -> Result<(), String>;

/// Each run has the first episode, and one of the others.
const EPISODES: [(&str, Episode); 5] = [
    ("files of a minority damaged", Scenario::damage_a_minority),
    (
        "files of a running majority damaged",
        Scenario::damage_running_replicas,
    ),
    (TORN_WRITES, Scenario::tear_last_writes),
    (DAMAGED_MAJORITY, Scenario::start_a_damaged_majority),
    ("a disk reverted to an older copy", Scenario::revert_a_disk),
];

fn other_episode(seed: u64) -> (&'static str, Episode) {
    EPISODES[1 + seed as usize % 4]
}

/// The seeds whose other episode has this name.
pub(crate) fn seeds_with(name: &str) -> impl Iterator<Item = u64> {
    (FIRST_SEED..).filter(move |seed| other_episode(*seed).0 == name)
}

struct Scenario {
    cluster: Cluster,
    rng: StdRng,
}

pub(crate) fn run(seed: u64) -> Report {
    let oracle = Oracle::default();
    print_on_panic(&oracle);
    let setup = Setup {
        size: if seed % 5 == 4 { 5 } else { 3 },
        snapshot: SnapshotEvery { entries: 12, keep: 0 },
        value_bytes: &[0],
        ..Setup::default()
    };
    let mut scenario = Scenario {
        cluster: Cluster::new(seed, setup, &oracle),
        rng: StdRng::seed_from_u64(seed),
    };
    let mut episodes = [EPISODES[0], other_episode(seed)];
    episodes.shuffle(&mut scenario.rng);
    let mut stats = Stats::default();
    let result = scenario.cluster.reach_full_strength().and_then(|()| {
        episodes.into_iter().try_for_each(|(name, episode)| {
            scenario.pause(600)?;
            scenario.cluster.trace(name);
            stats.count_fault(name, 1);
            episode(&mut scenario)?;
            scenario.cluster.reach_full_strength()
        })
    });
    oracle.check(result);
    if scenario.cluster.acknowledged() < 10 {
        oracle.violation("too few writes were acknowledged: the run tested too little");
    }
    scenario.cluster.report(stats)
}

impl Scenario {
    fn pause(&mut self, ms_max: u64) -> Result<(), String> {
        self.cluster.run_for(self.rng.random_range(0..ms_max))
    }

    /// Splits the hosts at random into the largest minority and the rest.
    fn split(&mut self) -> (Vec<usize>, Vec<usize>) {
        let mut hosts: Vec<usize> = (0..self.cluster.disks.len()).collect();
        hosts.shuffle(&mut self.rng);
        let majority = hosts.split_off(hosts.len() / 2);
        (hosts, majority)
    }

    fn damage(&self, host: usize, damage: MemoryDamage) {
        self.cluster.trace(&format!("r{host} is damaged: {damage:?}"));
        self.cluster.disks[host].damage(damage);
    }

    fn damage_any_files(&mut self, host: usize) {
        let mut files = [MemoryDamage::Log, MemoryDamage::Snapshot, MemoryDamage::Metadata];
        files.shuffle(&mut self.rng);
        for file in &files[..self.rng.random_range(1..=files.len())] {
            self.damage(host, *file);
        }
    }

    fn copy_of(&self, host: usize) -> MemoryDisk {
        let copy = MemoryDisk::new();
        copy.copy_from(&self.cluster.disks[host]);
        copy
    }

    fn times_set_aside(&self) -> usize {
        self.cluster.disks.iter().map(MemoryDisk::times_set_aside).sum()
    }

    /// A damaged replica crashes before, during or after its repair from memory. Then any replica crashes.
    fn damage_a_minority(&mut self) -> Result<(), String> {
        for host in self.split().0 {
            self.damage_any_files(host);
            self.pause(700)?;
            self.cluster.crash(host);
            if self.rng.random_range(0..3) == 0 {
                self.damage(host, MemoryDamage::TornWrite(2));
            }
            self.pause(200)?;
            self.cluster.start(host);
        }
        self.pause(700)?;
        let any = self.split().0[0];
        self.cluster.crash(any);
        self.cluster.start(any);
        Ok(())
    }

    /// The replicas that were down then need entries or a snapshot from the damaged files.
    fn damage_running_replicas(&mut self) -> Result<(), String> {
        let (lagging, running) = self.split();
        lagging.iter().for_each(|host| self.cluster.crash(*host));
        self.pause(1_500)?;
        running.iter().for_each(|host| self.damage_any_files(*host));
        if self.rng.random() {
            self.cluster.disks[lagging[0]].wipe();
        }
        lagging.iter().for_each(|host| self.cluster.start(*host));
        Ok(())
    }

    /// Only the longest log keeps the last acknowledged entries, and its replica starts last.
    fn tear_last_writes(&mut self) -> Result<(), String> {
        let (minority, majority) = self.split();
        if self.rng.random() {
            // If this was the leader, the power fails during the election.
            self.cluster.crash(minority[0]);
            self.pause(50)?;
        }
        let mut hosts = [minority, majority].concat();
        hosts.iter().for_each(|host| self.cluster.crash(*host));
        let before: Vec<_> = self.cluster.disks.iter().map(MemoryDisk::durable_log).collect();
        hosts.sort_by_key(|host| before[*host].1.last);
        let longest = hosts.pop().expect("there are hosts");
        for host in hosts {
            let entries = self.rng.random_range(0..4);
            self.damage(host, MemoryDamage::TornWrite(entries));
            self.cluster.start(host);
        }
        self.pause(2_500)?;
        if self.rng.random() {
            self.damage(longest, MemoryDamage::TornWrite(0));
        }
        self.cluster.start(longest);
        for _ in 0..100 {
            self.cluster.run_for(10)?;
            for (disk, (node, log)) in self.cluster.disks.iter().zip(&before) {
                let now = disk.durable_log();
                if !disk.is_damaged() && now.0 == *node && now.1.vote < log.vote {
                    return Err(format!("node {node:?} has lost its vote {:?}", log.vote));
                }
            }
        }
        Ok(())
    }

    /// Nothing may change until an operator has put the intact files of one replica back.
    fn start_a_damaged_majority(&mut self) -> Result<(), String> {
        let (damaged, set_aside) = (self.split().1, self.times_set_aside());
        damaged.iter().for_each(|host| self.cluster.crash(*host));
        let intact = self.copy_of(damaged[0]);
        for host in &damaged {
            self.damage(*host, MemoryDamage::Log);
            self.cluster.start(*host);
        }
        for _ in 0..1_000 {
            self.cluster.run_for(2)?;
            if self.times_set_aside() != set_aside {
                return Err("a replica set its files aside without a healthy majority".to_owned());
            }
        }
        self.cluster.crash(damaged[0]);
        self.cluster.disks[damaged[0]].copy_from(&intact);
        self.cluster.start(damaged[0]);
        Ok(())
    }

    fn revert_a_disk(&mut self) -> Result<(), String> {
        let host = self.split().0[0];
        let older = self.copy_of(host);
        // The peers exchange the stored indexes every second.
        self.cluster.run_for(1_500)?;
        self.cluster.crash(host);
        self.cluster.disks[host].copy_from(&older);
        self.cluster.start(host);
        Ok(())
    }
}
