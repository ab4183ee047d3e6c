//! The fault injector. The seed determines which faults happen and when, and a few may overlap.

mod copies;
mod cuts;
mod draw;
mod power;
mod slow_disks;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::MemoryDisk;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::network::Rules;
use super::oracle::Oracle;
use super::phases;
use copies::Copies;
use slow_disks::SlowPeriod;

/// The time of the first fault, by which the cluster has formed.
const FIRST_AT: Duration = Duration::from_secs(2);
/// The maximum message latency while the network is slow.
const SLOW: Duration = Duration::from_millis(90);
/// The bandwidth of a congested link.
const CONGESTED_BYTES_PER_SECOND: u32 = 300_000;
/// The maximum skew of a healthy clock, in either direction.
const SKEW_MS: i64 = 300;

/// The name under which a power loss of all replicas is counted. Each replica gets a [`Broken::PowerLost`].
const BLACKOUT: &str = "power cut of all replicas at once";
/// The name under which a wiped volume is counted. It comes with a [`Broken::Killed`].
const WIPED: &str = "volume lost";

/// The targets of the faults, and the run's restrictions on them.
pub(crate) struct Victims {
    pub(crate) hosts: Vec<Victim>,
    /// The client hosts. The last one only reads.
    pub(crate) clients: Vec<String>,
    pub(crate) rules: Rules,
    pub(crate) oracle: Oracle,
    /// The maximum message latency of a healthy network.
    pub(crate) latency_max: Duration,
    /// This run has no network faults.
    pub(crate) network_is_safe: bool,
    /// This run has only liveness link faults.
    pub(crate) spares_leaders: bool,
    /// Large values are written in this run, so links can get congested.
    pub(crate) is_bulky: bool,
    /// The faults begin with a [`SlowPeriod`].
    pub(crate) has_slow_period: bool,
}

/// One replica.
pub(crate) struct Victim {
    pub(crate) name: &'static str,
    pub(crate) disk: MemoryDisk,
    /// Setting this to true asks the replica to shut down gracefully.
    pub(crate) stop: watch::Sender<bool>,
    /// How far the host's wall clock is ahead.
    pub(crate) clock_ahead_ms: Arc<AtomicI64>,
    /// Why the replica exited by itself, if it has.
    pub(crate) ended: Arc<Mutex<Option<Ended>>>,
}

/// Why a replica exited by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Its disk failed.
    DiskFailed,
    /// It was removed from the cluster.
    Removed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Broken {
    /// The process is dead, and its host refuses connections.
    Killed(usize),
    /// The host is down and does not respond at all.
    PowerLost(usize),
    /// The process was asked to shut down gracefully.
    Stopping(usize),
    /// Messages between replicas, and perhaps clients, are lost.
    Cut,
    /// Messages between replicas are delayed until the fault ends.
    Held(usize),
    /// All messages have high latency.
    Slow,
    /// One replica's calls to its peers share a link with little bandwidth.
    Congested,
    /// Liveness links are silent or are refused.
    Links,
    /// The disk does not respond until the fault ends.
    Stalled(usize),
    /// Every sync on every replica is slow.
    SlowDisks,
    /// The process appears frozen to the others: its messages are held and its disk is stalled.
    Paused(usize),
    /// Writes to the disk fail.
    DiskFails(usize),
    /// The wall clock is wrong.
    Clock(usize),
    /// All disks stall, and then all hosts lose power. Nothing that was not synced may have been
    /// acknowledged.
    StallBeforeBlackout,
}

impl Broken {
    /// Returns the fault's name in reports.
    fn description(self) -> &'static str {
        match self {
            Self::Killed(_) => "process killed",
            Self::PowerLost(_) => "power cut: a write is torn, what was not on disk is lost",
            Self::Stopping(_) => "stopped in order",
            Self::Cut => "network cut: whole, in part, or in one direction",
            Self::Held(_) => "messages held",
            Self::Slow => "network slow",
            Self::Congested => "link congested",
            Self::Links => "liveness links cut, or lied to about a process that lives",
            Self::Stalled(_) => "disk stalls",
            Self::SlowDisks => "all disks slow",
            Self::Paused(_) => "process stands still",
            Self::DiskFails(_) => "disk fails writes",
            Self::Clock(_) => "clock jumps",
            Self::StallBeforeBlackout => "all disks stall, then all lose power",
        }
    }

    fn down(self) -> Option<usize> {
        match self {
            Self::Killed(host) | Self::PowerLost(host) | Self::Stopping(host) => Some(host),
            _ => None,
        }
    }

    fn is_of_disk(self) -> bool {
        matches!(
            self,
            Self::Stalled(_) | Self::SlowDisks | Self::Paused(_) | Self::DiskFails(_)
        )
    }

    fn is_of_network(self) -> bool {
        matches!(
            self,
            Self::PowerLost(_) | Self::Cut | Self::Held(_) | Self::Slow | Self::Congested | Self::Paused(_)
        )
    }
}

/// Picks, injects and heals faults.
pub(crate) struct Faults {
    victims: Victims,
    rng: StdRng,
    next: Duration,
    /// The active faults, each with the time at which it heals.
    broken: Vec<(Duration, Broken)>,
    /// The number of injected faults of each kind.
    pub(crate) injected: BTreeMap<&'static str, u64>,
    /// At most one volume is wiped in a run, because a second could lose acknowledged writes.
    may_wipe: bool,
    copies: Copies,
    slow_period: Option<SlowPeriod>,
}

impl Faults {
    /// `may_wipe` must be false if anything else in the run removes members permanently.
    pub(crate) fn new(seed: u64, victims: Victims, may_wipe: bool) -> Self {
        victims
            .oracle
            .invariants(|invariants| invariants.counts_elections = victims.has_slow_period);
        let mut faults = Self {
            victims,
            rng: StdRng::seed_from_u64(seed),
            next: FIRST_AT,
            broken: Vec::new(),
            injected: BTreeMap::new(),
            may_wipe,
            copies: Copies::new(seed),
            slow_period: None,
        };
        (0..faults.victims.hosts.len()).for_each(|host| faults.set_clock(host));
        faults
    }

    /// Called between the steps of the simulation.
    pub(crate) fn step(&mut self, sim: &mut turmoil::Sim<'_>) {
        let now = sim.elapsed();
        let is_calm = now >= phases::calm_from();
        let (expired, keep) = std::mem::take(&mut self.broken)
            .into_iter()
            .partition(|(until, _)| is_calm || *until <= now);
        self.broken = keep;
        for (_, broken) in expired {
            self.heal(sim, broken);
        }
        for host in 0..self.victims.hosts.len() {
            self.handle_exit(sim, host);
        }
        if self.broken.iter().any(|(_, broken)| broken.is_of_network()) {
            self.victims
                .oracle
                .invariants(|invariants| invariants.sessions.network_is_broken(now));
        }
        self.step_copies(sim);
        if self.step_slow_period(sim) || now < self.next || is_calm {
            return;
        }
        match self.victims.has_slow_period && self.injected.is_empty() {
            true => self.begin_slow_period(sim),
            false => self.break_something(sim, now),
        }
        // A slow period leaves less time for the other faults.
        let pause_max_ms = if self.victims.has_slow_period { 900 } else { 1_800 };
        self.next = now + Duration::from_millis(self.rng.random_range(200..pause_max_ms));
    }

    /// Returns all replicas' disks.
    pub(crate) fn disks(&self) -> impl Iterator<Item = &MemoryDisk> {
        self.victims.hosts.iter().map(|victim| &victim.disk)
    }

    fn count(&mut self, what: &'static str) {
        *self.injected.entry(what).or_default() += 1;
    }

    fn note(&self, sim: &turmoil::Sim<'_>, what: &str) {
        self.victims.oracle.note(sim.elapsed(), &format!("fault: {what}"));
    }

    fn name(&self, host: usize) -> &'static str {
        self.victims.hosts[host].name
    }

    /// Returns the names of all replicas except `host`, and optionally those of the clients.
    fn others(&self, host: usize, with_clients: bool) -> Vec<String> {
        let hosts = self.victims.hosts.iter().map(|victim| victim.name.to_owned());
        let others = hosts.filter(|other| other != self.name(host));
        others
            .chain(self.victims.clients.iter().filter(|_| with_clients).cloned())
            .collect()
    }

    /// Returns the host that most recently served as the leader.
    fn leader(&self) -> Option<usize> {
        let leader = self.victims.oracle.leader()?;
        self.victims.hosts.iter().position(|victim| victim.name == leader)
    }

    fn pick(&mut self) -> usize {
        let leader = self.leader();
        let any = self.rng.random_range(0..self.victims.hosts.len());
        match leader {
            Some(leader) if self.rng.random_range(0..2) == 0 => leader,
            _ => any,
        }
    }

    /// Resets a host's clock to a small random skew.
    fn set_clock(&mut self, host: usize) {
        let ahead_ms = self.rng.random_range(-SKEW_MS..SKEW_MS);
        self.victims.hosts[host]
            .clock_ahead_ms
            .store(ahead_ms, Ordering::Relaxed);
    }

    fn heal(&mut self, sim: &mut turmoil::Sim<'_>, broken: Broken) {
        match broken {
            Broken::Killed(host) => self.restart(sim, host),
            Broken::PowerLost(host) => {
                for other in self.others(host, true) {
                    // If both hosts are without power, the link between them is repaired when the second one
                    // returns.
                    let is_down = |name: &str| {
                        let mut down = self.broken.iter().filter_map(|(_, broken)| match broken {
                            Broken::PowerLost(host) => Some(self.name(*host)),
                            _ => None,
                        });
                        down.any(|down| down == name)
                    };
                    if !is_down(&other) {
                        self.repair(sim, self.name(host), &other);
                    }
                }
                self.restart(sim, host);
            }
            Broken::Stopping(host) => {
                if sim.is_host_running(self.name(host)) {
                    self.note(sim, &format!("{} has not stopped and is killed", self.name(host)));
                    self.kill(sim, host);
                }
                self.restart(sim, host);
            }
            Broken::Cut => {
                self.note(sim, "the network heals");
                for host in 0..self.victims.hosts.len() {
                    for other in self.others(host, true) {
                        self.repair(sim, self.name(host), &other);
                    }
                }
            }
            Broken::Held(host) => {
                self.note(sim, "what was held arrives");
                for other in self.others(host, false) {
                    sim.release(self.name(host), other);
                }
            }
            Broken::Slow => {
                self.note(sim, "the network is quick again");
                sim.set_max_message_latency(self.victims.latency_max);
            }
            Broken::Congested => {
                self.note(sim, "the link has its bandwidth again");
                self.victims.rules.clear_limit();
            }
            Broken::Links => {
                self.note(sim, "liveness links heal");
                self.victims.rules.clear_links();
            }
            Broken::Stalled(host) => {
                self.note(sim, &format!("the disk of {} goes on", self.name(host)));
                self.victims.hosts[host].disk.stall(false);
            }
            Broken::SlowDisks => {
                self.note(sim, "the disks are fast again");
                self.disks().for_each(|disk| disk.slow_down(Duration::ZERO));
            }
            Broken::Paused(host) => {
                self.note(sim, &format!("{} goes on", self.name(host)));
                self.victims.hosts[host].disk.stall(false);
                for other in self.others(host, true) {
                    sim.release(self.name(host), other);
                }
            }
            Broken::DiskFails(host) => {
                self.note(sim, &format!("the disk of {} works again", self.name(host)));
                self.victims.hosts[host].disk.fail_writes(false);
            }
            Broken::Clock(host) => {
                self.note(sim, &format!("the clock of {} is right again", self.name(host)));
                self.set_clock(host);
            }
            Broken::StallBeforeBlackout => {
                if sim.elapsed() < phases::calm_from() {
                    self.all_lose_power(sim);
                }
                for victim in &self.victims.hosts {
                    victim.disk.stall(false);
                }
            }
        }
    }
}
