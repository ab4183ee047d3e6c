//! What goes wrong, and when: drawn from the seed, one thing at a time or a few.

mod cuts;
mod draw;
mod power;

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

/// The first fault: by then the group has formed.
const FIRST_AT: Duration = Duration::from_secs(2);
/// How long a message takes at most while the network is slow.
const SLOW: Duration = Duration::from_millis(90);
/// The bandwidth of a congested link.
const CONGESTED_BYTES_PER_SECOND: u32 = 300_000;
/// Clocks that are right are this far apart at most, either way, milliseconds.
const SKEW_MS: i64 = 300;

/// Everybody without power at once, which is [`Broken::PowerLost`] for each.
const BLACKOUT: &str = "power cut of all replicas at once";
/// Comes with [`Broken::Killed`].
const WIPED: &str = "volume lost";

/// What the faults are done to.
pub(crate) struct Victims {
    pub(crate) hosts: Vec<Victim>,
    /// The last one only reads.
    pub(crate) clients: Vec<String>,
    pub(crate) rules: Rules,
    pub(crate) oracle: Oracle,
    /// How long a message takes at most when nothing is wrong.
    pub(crate) latency_max: Duration,
    /// Nothing happens to the network in this run.
    pub(crate) network_is_safe: bool,
    /// Nothing happens in this run but to liveness links.
    pub(crate) spares_leaders: bool,
    /// Large values are written in this run, so links can get congested.
    pub(crate) is_bulky: bool,
}

/// One replica.
pub(crate) struct Victim {
    pub(crate) name: &'static str,
    pub(crate) disk: MemoryDisk,
    /// Set to true, it asks the replica to stop in order.
    pub(crate) stop: watch::Sender<bool>,
    /// How far the machine's time of day is ahead, milliseconds.
    pub(crate) clock_ahead_ms: Arc<AtomicI64>,
    /// Why the replica ended by itself, once it has.
    pub(crate) ended: Arc<Mutex<Option<Ended>>>,
}

/// Why a replica's process ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Its disk failed it.
    DiskFailed,
    /// The group goes on without it.
    Removed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Broken {
    /// The process is gone, its machine answers for it.
    Killed(usize),
    /// The machine is gone.
    PowerLost(usize),
    /// Asked to stop in order.
    Stopping(usize),
    /// Messages between replicas, and perhaps clients, are lost.
    Cut,
    /// Messages between replicas arrive when this is over.
    Held(usize),
    /// Messages take long.
    Slow,
    /// One replica's calls to its peers share a link with little bandwidth.
    Congested,
    /// Liveness links are cut or lied to.
    Links,
    /// The disk answers when this is over.
    Stalled(usize),
    /// The process stands still, as far as others can tell: nothing comes or goes, and nothing reaches its disk.
    Paused(usize),
    /// Writes to the disk fail.
    DiskFails(usize),
    /// The time of day is wrong.
    Clock(usize),
    /// All disks stall, and when this is over everybody loses power: what was not on disk must not have been promised.
    Doomed,
}

impl Broken {
    /// What it is, for people.
    fn words(self) -> &'static str {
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
            Self::Paused(_) => "process stands still",
            Self::DiskFails(_) => "disk fails writes",
            Self::Clock(_) => "clock jumps",
            Self::Doomed => "all disks stall, then all lose power",
        }
    }

    fn down(self) -> Option<usize> {
        match self {
            Self::Killed(host) | Self::PowerLost(host) | Self::Stopping(host) => Some(host),
            _ => None,
        }
    }

    fn is_of_disk(self) -> bool {
        matches!(self, Self::Stalled(_) | Self::Paused(_) | Self::DiskFails(_))
    }

    fn is_of_network(self) -> bool {
        matches!(
            self,
            Self::PowerLost(_) | Self::Cut | Self::Held(_) | Self::Slow | Self::Congested | Self::Paused(_)
        )
    }
}

/// Draws and carries out.
pub(crate) struct Faults {
    victims: Victims,
    rng: StdRng,
    next: Duration,
    /// What is broken now, and when it is mended.
    broken: Vec<(Duration, Broken)>,
    /// How often each kind of fault came.
    pub(crate) injected: BTreeMap<&'static str, u64>,
    /// A volume is lost once in a run at most: with the next one the group may have lost what it acknowledged.
    may_wipe: bool,
}

impl Faults {
    /// `may_wipe`: nothing else in the run takes a member away for good.
    pub(crate) fn new(seed: u64, victims: Victims, may_wipe: bool) -> Self {
        let mut faults = Self {
            victims,
            rng: StdRng::seed_from_u64(seed),
            next: FIRST_AT,
            broken: Vec::new(),
            injected: BTreeMap::new(),
            may_wipe,
        };
        (0..faults.victims.hosts.len()).for_each(|host| faults.set_clock(host));
        faults
    }

    /// Called between the steps of the simulation.
    pub(crate) fn step(&mut self, sim: &mut turmoil::Sim<'_>) {
        let now = sim.elapsed();
        let is_calm = now >= phases::calm_from();
        let (mend, keep) = std::mem::take(&mut self.broken)
            .into_iter()
            .partition(|(until, _)| is_calm || *until <= now);
        self.broken = keep;
        for (_, broken) in mend {
            self.mend(sim, broken);
        }
        for host in 0..self.victims.hosts.len() {
            self.bury(sim, host);
        }
        if self.broken.iter().any(|(_, broken)| broken.is_of_network()) {
            self.victims.oracle.books(|books| books.sessions.deaf(now));
        }
        if now >= self.next && !is_calm {
            self.break_something(sim, now);
            self.next = now + Duration::from_millis(self.rng.random_range(200..1_800));
        }
    }

    /// Everybody's.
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

    /// Everybody but `host`; without the clients if only replicas are meant.
    fn others(&self, host: usize, with_clients: bool) -> Vec<String> {
        let hosts = self.victims.hosts.iter().map(|victim| victim.name.to_owned());
        let others = hosts.filter(|other| other != self.name(host));
        others
            .chain(self.victims.clients.iter().filter(|_| with_clients).cloned())
            .collect()
    }

    fn pick(&mut self) -> usize {
        let leader = self.victims.oracle.leader();
        let leader = self
            .victims
            .hosts
            .iter()
            .position(|victim| Some(victim.name) == leader.as_deref());
        let any = self.rng.random_range(0..self.victims.hosts.len());
        match leader {
            Some(leader) if self.rng.random_range(0..2) == 0 => leader,
            _ => any,
        }
    }

    /// Sets a machine's clock right, or what passes for it.
    fn set_clock(&mut self, host: usize) {
        let ahead_ms = self.rng.random_range(-SKEW_MS..SKEW_MS);
        self.victims.hosts[host]
            .clock_ahead_ms
            .store(ahead_ms, Ordering::Relaxed);
    }

    fn mend(&mut self, sim: &mut turmoil::Sim<'_>, broken: Broken) {
        match broken {
            Broken::Killed(host) => self.restart(sim, host),
            Broken::PowerLost(host) => {
                for other in self.others(host, true) {
                    // Two machines without power: the second one mends the cut between them.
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
            Broken::Doomed => {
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
