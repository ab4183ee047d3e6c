//! The scenario of sites: replicas at unequal distances, with or without leader priorities, and two episodes.
//!
//! One failure must cause one election, well before an election timeout. A hung follower must cause none, and must not
//! keep the leader from purging its log. Afterwards only a higher priority may move the leadership, and it must.

use std::time::Duration;

use quorate::{Profile, SnapshotEvery};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Report, print_on_panic};
use crate::oracle::Oracle;
use crate::report::Stats;
use crate::small_cluster::Cluster;
use crate::small_host::{Order, Setup};

/// The seeds from this one on run this scenario.
pub(crate) const FIRST_SEED: u64 = 3_000_000;
const ROUND_TRIP_MS_MAX: u64 = 150;
/// With the profile `region`, no election timeout ends this soon.
const FAILOVER_MAX: Duration = Duration::from_millis(2_500);
/// The wait after a second lost leadership, and a margin.
const RETURN_MAX: Duration = Duration::from_secs(25);
const SNAPSHOT: SnapshotEvery = SnapshotEvery { entries: 30, keep: 0 };

/// Gets the leader, and returns the number of elections that its fault must cause.
type Episode = fn(&mut Scenario, usize) -> Result<u64, String>;

const EPISODES: [(&str, Episode); 5] = [
    ("the leader crashes", Scenario::crash_leader),
    ("a follower's disk hangs", Scenario::hang_follower),
    ("the leader is silent", Scenario::silence_leader),
    ("the leader's site is silent", Scenario::silence_site),
    ("a transfer by hand", Scenario::transfer),
];

struct Scenario {
    cluster: Cluster,
    /// The site of each host.
    sites: Vec<usize>,
    priorities: Vec<i32>,
    rng: StdRng,
    stats: Stats,
}

pub(crate) fn run(seed: u64) -> Report {
    let oracle = Oracle::default();
    print_on_panic(&oracle);
    let mut rng = StdRng::seed_from_u64(seed);
    let layouts: [&[usize]; 4] = [&[0, 0, 1, 1, 2], &[0, 1, 2], &[0, 0, 1, 1, 2], &[0, 1, 2, 3, 4]];
    let mut sites = layouts[seed as usize % layouts.len()].to_vec();
    sites.shuffle(&mut rng);
    let priority_max = i32::from(seed % 3 == 1);
    let setup = Setup {
        size: sites.len(),
        snapshot: SNAPSHOT,
        value_bytes: &[10],
        profile: Profile::Region,
        priorities: [(); 5].map(|()| rng.random_range(-priority_max..=priority_max)),
        ..Setup::default()
    };
    let episodes = [
        seed as usize % EPISODES.len(),
        rng.random_range(0..EPISODES.len()),
    ];
    let mut scenario = Scenario {
        cluster: Cluster::new(seed, setup, &oracle),
        sites,
        priorities: setup.priorities[..setup.size].to_vec(),
        rng,
        stats: Stats::default(),
    };
    oracle.check(scenario.run(episodes));
    scenario.cluster.report(scenario.stats)
}

impl Scenario {
    fn run(&mut self, episodes: [usize; 2]) -> Result<(), String> {
        self.cluster.trace(&format!("priorities {:?}", self.priorities));
        self.draw_distances();
        self.cluster.reach_full_strength()?;
        self.wait_for_preferred_leader()?;
        let clients = self.cluster.start_clients();
        for index in episodes {
            self.run_episode(EPISODES[index])?;
            self.wait_for_preferred_leader()?;
        }
        self.cluster.check_clients(clients)
    }

    /// Each pair of sites has its own, so a detour can be shorter than the direct route.
    fn draw_distances(&mut self) {
        let round_trips = [[(); 5]; 5].map(|row| row.map(|()| self.rng.random_range(4..=ROUND_TRIP_MS_MAX)));
        for (one, first) in self.sites.iter().enumerate() {
            for (other, second) in self
                .sites
                .iter()
                .enumerate()
                .filter(|(_, second)| *second > first)
            {
                self.cluster
                    .set_round_trip(one, other, Duration::from_millis(round_trips[*first][*second]));
            }
        }
    }

    fn wait_for_preferred_leader(&mut self) -> Result<(), String> {
        let priority_of = |cluster: &Cluster| cluster.leader().map(|(_, host)| self.priorities[host]);
        while let before = priority_of(&self.cluster)
            && before.as_ref() < self.priorities.iter().max()
        {
            self.cluster
                .run_until("the return to a higher priority", RETURN_MAX, |cluster| {
                    priority_of(cluster) > before
                })?;
        }
        Ok(())
    }

    fn run_episode(&mut self, (name, inject): (&'static str, Episode)) -> Result<(), String> {
        let (term, leader) = self.cluster.leader().ok_or("there is no leader")?;
        let elections = self.cluster.elections();
        self.cluster.run_for(self.rng.random_range(1_500..2_500))?;
        self.cluster.trace(&format!("{name}, while r{leader} leads"));
        self.stats.count_fault(name, 1);
        let expected = inject(self, leader)?;
        self.cluster.trace("the fault ends");
        self.cluster.reach_full_strength()?;
        let terms = self.cluster.leader().map_or(0, |(last, _)| last - term);
        let leaders = self.cluster.elections() - elections;
        if (terms, leaders) != (expected, expected) {
            return Err(format!(
                "{name}: {terms} new terms and {leaders} new leaders, instead of {expected}"
            ));
        }
        Ok(())
    }

    /// Runs until a new leader serves, and until a distant rival would have deposed it.
    fn fail_over(&mut self) -> Result<(), String> {
        let before = self.cluster.elections();
        self.cluster.run_until("the failover", FAILOVER_MAX, |cluster| {
            cluster.elections() > before
        })?;
        self.cluster.run_for(4 * ROUND_TRIP_MS_MAX)
    }

    fn random_follower(&mut self, leader: usize) -> usize {
        (leader + self.rng.random_range(1..self.sites.len())) % self.sites.len()
    }

    fn crash_leader(&mut self, leader: usize) -> Result<u64, String> {
        self.cluster.crash(leader);
        self.fail_over()?;
        self.cluster.start(leader);
        Ok(1)
    }

    fn silence_leader(&mut self, leader: usize) -> Result<u64, String> {
        self.silence(&[leader])
    }

    fn silence_site(&mut self, leader: usize) -> Result<u64, String> {
        let hosts = (0..self.sites.len()).filter(|host| self.sites[*host] == self.sites[leader]);
        self.silence(&Vec::from_iter(hosts))
    }

    fn silence(&mut self, hosts: &[usize]) -> Result<u64, String> {
        hosts.iter().for_each(|host| self.cluster.set_silent(*host, true));
        self.fail_over()?;
        // A shorter silence would count as a false suspicion, after which the followers wait longer.
        self.cluster.run_for(2_500)?;
        hosts
            .iter()
            .for_each(|host| self.cluster.set_silent(*host, false));
        Ok(1)
    }

    fn transfer(&mut self, leader: usize) -> Result<u64, String> {
        let target = self.random_follower(leader);
        self.cluster.order(leader, Order::TransferTo(target))?;
        self.cluster.run_until("the transfer", FAILOVER_MAX, |cluster| {
            cluster.leader().is_some_and(|(_, host)| host == target)
        })?;
        Ok(1)
    }

    fn hang_follower(&mut self, leader: usize) -> Result<u64, String> {
        let follower = self.random_follower(leader);
        self.cluster.disks[follower].stall(true);
        // The bound is ten snapshots behind the newest. Those come late by up to one batch of entries.
        let order = Order::FillLog {
            snapshots: 24,
            entries_max: 20 * SNAPSHOT.entries,
        };
        self.cluster.order(leader, order)?;
        self.cluster.repair();
        Ok(0)
    }
}
