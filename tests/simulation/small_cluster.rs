//! A small simulated cluster, which a scenario controls step by step.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use quorate::MemoryDisk;
use quorate_host::entropy;
use tokio::sync::oneshot;

use crate::bad_links::Impairment;
use crate::clock;
use crate::cluster::Report;
use crate::keyed_calls::KeyedCalls;
use crate::load::{ClientContext, etcd};
use crate::network::{NetworkFaults, SimNetwork, member_config};
use crate::oracle::Oracle;
use crate::report::{self, Stats};
use crate::small_host::{Host, NAMES, Observed, Order, Setup, run_other_installation};
use crate::wall_clock::EPOCH;

const TICK: Duration = Duration::from_millis(2);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(40);
const RUN_TIME_MAX: Duration = Duration::from_secs(600);

/// etcd clients whose history is checked when they finish.
pub(crate) struct CheckedClients {
    stop: oneshot::Sender<()>,
    checked: oneshot::Receiver<()>,
}

pub(crate) struct Cluster {
    pub(crate) disks: Vec<MemoryDisk>,
    sim: turmoil::Sim<'static>,
    net_faults: NetworkFaults,
    oracle: Oracle,
    observed: Rc<RefCell<Observed>>,
    /// The machine of each replica, and then the spare one.
    machines: Rc<RefCell<Vec<usize>>>,
}

impl Cluster {
    pub(crate) fn new(seed: u64, setup: Setup, oracle: &Oracle) -> Self {
        entropy::seed(seed);
        clock::set(EPOCH);
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + EPOCH)
            .enable_random_order()
            .simulation_duration(RUN_TIME_MAX)
            .tick_duration(TICK)
            .max_message_latency(TICK * 2)
            .tcp_capacity(65_536)
            .build();
        let machine_count = setup.size + usize::from(setup.has_spare_machine);
        let mut cluster = Self {
            machines: Rc::new(RefCell::new(Vec::from_iter(0..machine_count))),
            disks: (0..setup.size).map(|_| MemoryDisk::new()).collect(),
            sim,
            net_faults: NetworkFaults::default(),
            oracle: oracle.clone(),
            observed: Rc::default(),
        };
        let hosts = cluster.disks.iter().enumerate().map(|(index, disk)| Host {
            index,
            machine: index,
            setup,
            disk: disk.clone(),
            net_faults: cluster.net_faults.clone(),
            oracle: oracle.clone(),
            observed: Rc::clone(&cluster.observed),
        });
        let hosts = Vec::from_iter(hosts);
        for (machine, name) in NAMES[..machine_count].iter().enumerate() {
            let (hosts, machines) = (hosts.clone(), Rc::clone(&cluster.machines));
            let net_faults = cluster.net_faults.clone();
            cluster.sim.host(*name, move || {
                match hosts.iter().find(|host| machines.borrow()[host.index] == machine) {
                    Some(host) => Host {
                        machine,
                        ..host.clone()
                    }
                    .run()
                    .boxed_local(),
                    None => run_other_installation(machine, net_faults.clone()).boxed_local(),
                }
            });
        }
        cluster
    }

    fn machine(&self, host: usize) -> &'static str {
        NAMES[self.machines.borrow()[host]]
    }

    /// Both replicas must be down. Their names still lead to their old machines.
    pub(crate) fn swap_machines(&self, one: usize, other: usize) {
        self.machines.borrow_mut().swap(one, other);
    }

    /// Swaps the machines of `host`, which must be down, and of the other installation, which restarts at once.
    pub(crate) fn move_to_spare_machine(&mut self, host: usize) {
        let spare = self.disks.len();
        self.net_faults
            .set_running(self.sim.lookup(self.machine(spare)), false);
        self.sim.crash(self.machine(spare));
        self.swap_machines(host, spare);
        self.start(spare);
    }

    /// Lets the name of `host` lead to its present machine.
    pub(crate) fn update_name(&self, host: usize) {
        self.trace(&format!(
            "the name r{host} leads to the machine {}",
            self.machine(host)
        ));
        self.net_faults
            .set_name(NAMES[host], self.sim.lookup(self.machine(host)));
    }

    pub(crate) fn trace(&self, what: &str) {
        self.oracle.trace(self.sim.elapsed(), what);
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.observed.borrow().acknowledged.len() as u64
    }

    pub(crate) fn report(&self, mut stats: Stats) -> Report {
        let results = self.oracle.finish();
        stats.count(report::WRITES, self.acknowledged());
        stats.count(report::TERMS, self.elections());
        stats.count(report::ETCD_CALLS, results.etcd_calls);
        stats.add(&results.searches);
        Report {
            trace: results.trace,
            stats,
            violations: results.violations,
        }
    }

    /// The host of each write since the last call, and whether the write succeeded within a second.
    pub(crate) fn take_writes(&self) -> Vec<(usize, bool)> {
        std::mem::take(&mut self.observed.borrow_mut().writes)
    }

    /// The latest term in which a host has served as the leader, and that host.
    pub(crate) fn leader(&self) -> Option<(u64, usize)> {
        self.observed.borrow().leader
    }

    pub(crate) fn keyed_calls(&self) -> Rc<RefCell<KeyedCalls>> {
        Rc::clone(&self.observed.borrow().keyed_calls)
    }

    pub(crate) fn elections(&self) -> u64 {
        self.observed.borrow().elections
    }

    /// Starts one client at each replica.
    pub(crate) fn start_clients(&mut self) -> CheckedClients {
        let names = NAMES[..self.disks.len()].iter();
        let context = ClientContext {
            seeds: names
                .map(|name| member_config(name, name).client_address)
                .collect(),
            network: Arc::new(SimNetwork {
                host: "clients".to_owned(),
                net_faults: self.net_faults.clone(),
            }),
            oracle: self.oracle.clone(),
        };
        let size = etcd::Size {
            clients: self.disks.len(),
            watchers: 1,
            leases: 0,
            pause: Duration::from_millis(300),
            succeeded_min: 20,
        };
        let ((stop, stopped), (report_checked, checked)) = (oneshot::channel(), oneshot::channel());
        self.sim.client("clients", async move {
            etcd::run_until(&context, size, async { _ = stopped.await }).await;
            let _ = report_checked.send(());
            Ok(())
        });
        CheckedClients { stop, checked }
    }

    /// Stops the clients, and checks that their history is linearizable.
    pub(crate) fn check_clients(&mut self, clients: CheckedClients) -> Result<(), String> {
        drop(clients.stop);
        self.run_until("the clients' check", REPAIR_TIMEOUT, |_| {
            !clients.checked.is_empty()
        })
    }

    /// Runs until `host` has carried out `order`.
    pub(crate) fn order(&mut self, host: usize, order: Order) -> Result<(), String> {
        self.observed.borrow_mut().order = Some((host, order));
        self.run_until("the leader's order", REPAIR_TIMEOUT, |cluster| {
            cluster.observed.borrow().order.is_none()
        })
    }

    pub(crate) fn set_round_trip(&self, one: usize, other: usize, round_trip: Duration) {
        self.trace(&format!("r{one} and r{other} are {round_trip:?} apart"));
        let [one, other] = [one, other].map(|host| self.sim.lookup(self.machine(host)));
        self.sim.set_link_latency(one, other, round_trip / 2);
        self.net_faults.set_round_trip(one, other, round_trip);
    }

    /// Holds back, or releases, all that `host` and the other replicas send each other.
    pub(crate) fn set_silent(&self, host: usize, is_silent: bool) {
        for peer in (0..self.disks.len()).filter(|peer| *peer != host) {
            match is_silent {
                true => self.sim.hold(self.machine(host), self.machine(peer)),
                false => self.sim.release(self.machine(host), self.machine(peer)),
            }
        }
    }

    pub(crate) fn impair(&self, from: usize, to: usize, impairment: Impairment) {
        self.trace(&format!("from r{from} to r{to}: {impairment:?}"));
        let [from, to] = [from, to].map(|host| self.sim.lookup(self.machine(host)));
        self.net_faults.bad_links().impair(from, to, impairment);
    }

    /// Ends the faults of all links, and the delays of all disks.
    pub(crate) fn repair(&self) {
        self.net_faults.bad_links().repair_all();
        for disk in &self.disks {
            disk.stall(false);
            disk.slow_down(Duration::ZERO);
        }
    }

    pub(crate) fn crash(&mut self, host: usize) {
        self.trace(&format!("r{host} crashes"));
        self.net_faults
            .set_running(self.sim.lookup(self.machine(host)), false);
        self.observed.borrow_mut().healthy.remove(&host);
        self.disks[host].crash_torn();
        self.sim.crash(self.machine(host));
    }

    pub(crate) fn start(&mut self, host: usize) {
        self.trace(&format!("r{host} starts"));
        self.net_faults
            .set_running(self.sim.lookup(self.machine(host)), true);
        self.sim.bounce(self.machine(host));
    }

    pub(crate) fn run_for(&mut self, ms: u64) -> Result<(), String> {
        let end = self.sim.elapsed() + Duration::from_millis(ms);
        while self.sim.elapsed() < end {
            clock::set(self.sim.since_epoch());
            self.sim.step().map_err(|error| error.to_string())?;
            if self.oracle.has_violations() {
                return Err("the run ends at its first violation".to_owned());
            }
        }
        Ok(())
    }

    pub(crate) fn run_until(
        &mut self,
        what: &str,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = self.sim.elapsed() + limit;
        while !is_done(self) {
            if self.sim.elapsed() > deadline {
                return Err(format!("{what} took over {limit:?}"));
            }
            self.run_for(10)?;
        }
        Ok(())
    }

    /// Runs until no disk is damaged, every replica votes, and each has read every acknowledged key.
    pub(crate) fn reach_full_strength(&mut self) -> Result<(), String> {
        self.reach_full_strength_within(REPAIR_TIMEOUT)
    }

    pub(crate) fn reach_full_strength_within(&mut self, limit: Duration) -> Result<(), String> {
        let deadline = self.sim.elapsed() + limit;
        self.observed.borrow_mut().healthy.clear();
        loop {
            self.run_for(10)?;
            let damaged: Vec<bool> = self.disks.iter().map(MemoryDisk::is_damaged).collect();
            let healthy = &self.observed.borrow().healthy;
            if healthy.len() == self.disks.len() && !damaged.contains(&true) {
                return Ok(());
            }
            if self.sim.elapsed() > deadline {
                return Err(format!(
                    "no return to full strength: healthy {healthy:?}, damaged {damaged:?}"
                ));
            }
        }
    }
}
