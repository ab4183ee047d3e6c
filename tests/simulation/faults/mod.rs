//! The fault injector. The seed determines which faults happen and when, and a few may overlap.

mod copies;
mod inject;
mod partitions;
mod power;
mod slow_disks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::MemoryDisk;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::network::NetworkFaults;
use super::oracle::Oracle;
use super::phases;
use copies::Copies;
use slow_disks::SlowPeriod;

/// The time of the first fault, by which the cluster has formed.
const FIRST_FAULT_AT: Duration = Duration::from_secs(2);
const SLOW_NETWORK_LATENCY: Duration = Duration::from_millis(90);
const CONGESTED_BYTES_PER_SECOND: u32 = 300_000;
/// The maximum skew of a healthy clock, in either direction.
const SKEW_MS: i64 = 300;

/// The name in reports of a power loss of all replicas. Each host also gets a [`FaultKind::PowerLost`].
const BLACKOUT_LABEL: &str = "power cut of all replicas at once";
/// The name under which a wiped volume is counted. It comes with a [`FaultKind::Killed`].
const VOLUME_LOST_LABEL: &str = "volume lost";

/// The targets of the faults, and the run's restrictions on them.
pub(crate) struct FaultTargets {
    pub(crate) hosts: Vec<ReplicaControl>,
    /// The client hosts. The last one only reads.
    pub(crate) clients: Vec<String>,
    pub(crate) net_faults: NetworkFaults,
    pub(crate) oracle: Oracle,
    /// The maximum message latency while the network is healthy.
    pub(crate) latency_max: Duration,
    /// This run has no network faults.
    pub(crate) has_reliable_network: bool,
    /// This run has only liveness link faults.
    pub(crate) breaks_only_liveness: bool,
    /// Large values are written in this run, so links can get congested.
    pub(crate) has_large_values: bool,
    /// The first fault is a [`SlowPeriod`], in which all disks are slow.
    pub(crate) has_slow_period: bool,
}

pub(crate) struct ReplicaControl {
    pub(crate) name: &'static str,
    pub(crate) disk: MemoryDisk,
    /// Setting this to true asks the replica to shut down gracefully.
    pub(crate) stop: watch::Sender<bool>,
    /// How far the host's wall clock is ahead.
    pub(crate) clock_ahead_ms: Arc<AtomicI64>,
    pub(crate) exit_reason: Arc<Mutex<Option<ExitReason>>>,
}

/// Why a replica exited by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExitReason {
    DiskFailed,
    RemovedFromCluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    /// The process is dead, and its host refuses connections.
    Killed(usize),
    /// The host is down and does not respond at all.
    PowerLost(usize),
    Stopping(usize),
    /// Messages between replicas, and perhaps clients, are lost.
    Partition,
    MessagesHeld(usize),
    SlowNetwork,
    /// One replica's calls to its peers share a link with little bandwidth.
    Congested,
    /// Liveness links, over which replicas detect each other's crashes, are silent or are refused.
    LivenessLinks,
    DiskStalled(usize),
    SlowDisks,
    /// The process appears frozen to the others: its messages are held and its disk is stalled.
    Paused(usize),
    DiskFails(usize),
    ClockJump(usize),
    /// All disks stall, and then all hosts lose power. This exposes writes that were acknowledged before they
    /// were synced.
    StallBeforeBlackout,
}

impl FaultKind {
    fn description(self) -> &'static str {
        match self {
            Self::Killed(_) => "process killed",
            Self::PowerLost(_) => "power cut: a write is torn, and unsynced data is lost",
            Self::Stopping(_) => "graceful shutdown",
            Self::Partition => "partition: full, partial or one-way",
            Self::MessagesHeld(_) => "messages held",
            Self::SlowNetwork => "network slow",
            Self::Congested => "link congested",
            Self::LivenessLinks => "liveness links silent, or refused by a live process",
            Self::DiskStalled(_) => "disk stalls",
            Self::SlowDisks => "all disks slow",
            Self::Paused(_) => "process frozen",
            Self::DiskFails(_) => "disk fails writes",
            Self::ClockJump(_) => "clock jumps",
            Self::StallBeforeBlackout => "all disks stall, then all lose power",
        }
    }

    fn affects_disks(self) -> bool {
        matches!(
            self,
            Self::DiskStalled(_) | Self::SlowDisks | Self::Paused(_) | Self::DiskFails(_)
        )
    }

    fn affects_network(self) -> bool {
        matches!(
            self,
            Self::PowerLost(_)
                | Self::Partition
                | Self::MessagesHeld(_)
                | Self::SlowNetwork
                | Self::Congested
                | Self::Paused(_)
        )
    }
}

pub(crate) struct FaultInjector {
    targets: FaultTargets,
    rng: StdRng,
    next_at: Duration,
    /// The active faults, each with the time at which it heals.
    active: Vec<(Duration, FaultKind)>,
    /// The number of injected faults, by description.
    pub(crate) injected: BTreeMap<&'static str, u64>,
    /// At most one volume is wiped in a run, because a second could lose acknowledged writes.
    may_wipe: bool,
    copies: Copies,
    slow_period: Option<SlowPeriod>,
}

impl FaultInjector {
    /// `may_wipe` must be false if anything else in the run removes members permanently.
    pub(crate) fn new(seed: u64, targets: FaultTargets, may_wipe: bool) -> Self {
        targets
            .oracle
            .invariants(|checks| checks.forbids_transfers = targets.has_slow_period);
        let mut faults = Self {
            targets,
            rng: StdRng::seed_from_u64(seed),
            next_at: FIRST_FAULT_AT,
            active: Vec::new(),
            injected: BTreeMap::new(),
            may_wipe,
            copies: Copies::new(seed),
            slow_period: None,
        };
        (0..faults.targets.hosts.len()).for_each(|host| faults.reset_clock(host));
        faults
    }

    /// Called between the steps of the simulation.
    pub(crate) fn step(&mut self, sim: &mut turmoil::Sim<'_>) {
        let now = sim.elapsed();
        let are_faults_over = now >= phases::faults_end();
        let (expired, keep) = std::mem::take(&mut self.active)
            .into_iter()
            .partition(|(ends_at, _)| are_faults_over || *ends_at <= now);
        self.active = keep;
        for (_, fault) in expired {
            self.heal(sim, fault);
        }
        for host in 0..self.targets.hosts.len() {
            self.handle_exit(sim, host);
        }
        if self.active.iter().any(|(_, fault)| fault.affects_network()) {
            self.targets
                .oracle
                .invariants(|checks| checks.sessions.record_network_fault(now));
        }
        self.step_copies(sim);
        if self.step_slow_period(sim) || now < self.next_at || are_faults_over {
            return;
        }
        if self.targets.has_slow_period && self.injected.is_empty() {
            self.begin_slow_period(sim)
        } else {
            self.inject_random_fault(sim, now)
        }
        // A slow period leaves less time for the other faults.
        let pause_max_ms = if self.targets.has_slow_period { 900 } else { 1_800 };
        self.next_at = now + Duration::from_millis(self.rng.random_range(200..pause_max_ms));
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = &MemoryDisk> {
        self.targets.hosts.iter().map(|target| &target.disk)
    }

    fn stopped_hosts(&self) -> impl Iterator<Item = usize> {
        self.active.iter().filter_map(|(_, fault)| match *fault {
            FaultKind::Killed(host) | FaultKind::PowerLost(host) | FaultKind::Stopping(host) => Some(host),
            _ => None,
        })
    }

    fn count(&mut self, what: &'static str) {
        *self.injected.entry(what).or_default() += 1;
    }

    fn trace(&self, sim: &turmoil::Sim<'_>, what: &str) {
        self.targets
            .oracle
            .trace(sim.elapsed(), &format!("fault: {what}"));
    }

    fn name(&self, host: usize) -> &'static str {
        self.targets.hosts[host].name
    }

    fn peers_of(&self, host: usize) -> Vec<String> {
        let hosts = self.targets.hosts.iter().map(|target| target.name.to_owned());
        hosts.filter(|other| other != self.name(host)).collect()
    }

    fn peers_and_clients_of(&self, host: usize) -> Vec<String> {
        [self.peers_of(host), self.targets.clients.clone()].concat()
    }

    fn leader(&self) -> Option<usize> {
        let leader = self.targets.oracle.leader()?;
        self.targets.hosts.iter().position(|target| target.name == leader)
    }

    /// Picks the host for a fault, with a bias towards the leader.
    fn pick_host(&mut self) -> usize {
        let leader = self.leader();
        let any = self.rng.random_range(0..self.targets.hosts.len());
        match leader {
            Some(leader) if self.rng.random_range(0..2) == 0 => leader,
            _ => any,
        }
    }

    fn reset_clock(&mut self, host: usize) {
        let ahead_ms = self.rng.random_range(-SKEW_MS..SKEW_MS);
        self.targets.hosts[host]
            .clock_ahead_ms
            .store(ahead_ms, Ordering::Relaxed);
    }

    fn heal(&mut self, sim: &mut turmoil::Sim<'_>, fault: FaultKind) {
        match fault {
            FaultKind::Killed(host) => self.restart(sim, host),
            FaultKind::PowerLost(host) => {
                for other in self.peers_and_clients_of(host) {
                    // If both hosts are without power, the link between them is repaired when the second one
                    // returns.
                    let is_without_power =
                        |fault| matches!(fault, FaultKind::PowerLost(down) if self.name(down) == other);
                    if !self.active.iter().any(|(_, fault)| is_without_power(*fault)) {
                        self.repair(sim, self.name(host), &other);
                    }
                }
                self.restart(sim, host);
            }
            FaultKind::Stopping(host) => {
                if sim.is_host_running(self.name(host)) {
                    self.trace(sim, &format!("{} has not stopped and is killed", self.name(host)));
                    self.kill(sim, host);
                }
                self.restart(sim, host);
            }
            FaultKind::Partition => {
                self.trace(sim, "the network heals");
                for host in 0..self.targets.hosts.len() {
                    for other in self.peers_and_clients_of(host) {
                        self.repair(sim, self.name(host), &other);
                    }
                }
            }
            FaultKind::MessagesHeld(host) => {
                self.trace(sim, "the delayed messages arrive");
                for other in self.peers_of(host) {
                    sim.release(self.name(host), other);
                }
            }
            FaultKind::SlowNetwork => {
                self.trace(sim, "the network is fast again");
                sim.set_max_message_latency(self.targets.latency_max);
            }
            FaultKind::Congested => {
                self.trace(sim, "the link has its bandwidth again");
                self.targets.net_faults.clear_bandwidth_limit();
            }
            FaultKind::LivenessLinks => {
                self.trace(sim, "liveness links heal");
                self.targets.net_faults.clear_link_faults();
            }
            FaultKind::DiskStalled(host) => {
                self.trace(sim, &format!("the disk of {} resumes", self.name(host)));
                self.targets.hosts[host].disk.stall(false);
            }
            FaultKind::SlowDisks => {
                self.trace(sim, "the disks are fast again");
                self.disks().for_each(|disk| disk.slow_down(Duration::ZERO));
            }
            FaultKind::Paused(host) => {
                self.trace(sim, &format!("{} resumes", self.name(host)));
                self.targets.hosts[host].disk.stall(false);
                for other in self.peers_and_clients_of(host) {
                    sim.release(self.name(host), other);
                }
            }
            FaultKind::DiskFails(host) => {
                self.trace(sim, &format!("the disk of {} works again", self.name(host)));
                self.targets.hosts[host].disk.fail_writes(false);
            }
            FaultKind::ClockJump(host) => {
                self.trace(sim, &format!("the clock of {} is right again", self.name(host)));
                self.reset_clock(host);
            }
            FaultKind::StallBeforeBlackout => {
                if sim.elapsed() < phases::faults_end() {
                    self.all_lose_power(sim);
                }
                for target in &self.targets.hosts {
                    target.disk.stall(false);
                }
            }
        }
    }
}
