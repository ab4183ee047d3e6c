//! A small simulated cluster in which each replica writes its own keys, and reads those of all.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate::{
    Coordinator, MemoryDisk, MemoryLatency, Profile, Readiness, Replica, SnapshotEvery, format_error_chain,
};
use quorate_host::entropy;
use quorate_kv::{KvOp, KvPut, KvRange, KvTxn};
use quorate_store::RepairableStore;
use tokio::time::{Instant, sleep};

use crate::bad_links::Impairment;
use crate::clock;
use crate::network::{NetworkFaults, SimNetwork, member_config};
use crate::oracle::Oracle;
use crate::wall_clock::{EPOCH, SimClock};

const NAMES: [&str; 5] = ["r0", "r1", "r2", "r3", "r4"];
const TICK: Duration = Duration::from_millis(2);
const WRITE_PAUSE: Duration = Duration::from_millis(150);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) size: usize,
    pub(crate) snapshot: SnapshotEvery,
    /// Each host writes values of these sizes in turn.
    pub(crate) value_bytes: &'static [usize],
}

#[derive(Default)]
struct Observed {
    acknowledged: Vec<String>,
    /// The host of each write, and whether the write succeeded within [`CALL_TIMEOUT`].
    writes: Vec<(usize, bool)>,
    /// The latest term in which a host has served as the leader, and that host.
    leader: Option<(u64, usize)>,
    /// The hosts that have been ready, among only voters, and have read every acknowledged key.
    healthy: BTreeSet<usize>,
}

#[derive(Clone)]
struct Host {
    index: usize,
    setup: Setup,
    disk: MemoryDisk,
    net_faults: NetworkFaults,
    oracle: Oracle,
    observed: Rc<RefCell<Observed>>,
}

impl Host {
    async fn run(self) -> turmoil::Result {
        let name = NAMES[self.index];
        let store = RepairableStore::simulated(&self.disk, MemoryLatency::default()).await?;
        let network = SimNetwork {
            host: name.to_owned(),
            net_faults: self.net_faults.clone(),
        };
        let coordinator = Coordinator::builder()
            .name(name)
            .replicas(
                NAMES[..self.setup.size]
                    .iter()
                    .map(|host| member_config(host, host)),
            )
            .store(Arc::new(store))
            .network(Arc::new(network))
            .clock(Arc::new(SimClock(Arc::default())))
            .profile(Profile::Zone)
            .snapshot(self.setup.snapshot)
            .start()
            .await?;
        tokio::select! {
            fault = coordinator.fault() => Err(format!("{name} stopped: {}", format_error_chain(&*fault)).into()),
            () = self.write_and_read(coordinator.replica()) => Ok(()),
            () = self.record_leadership(coordinator.replica()) => Ok(()),
        }
    }

    async fn record_leadership(&self, replica: &Replica) {
        let mut leadership = replica.leadership();
        while leadership.changed().await.is_ok() {
            let (now, mut observed) = (leadership.borrow(), self.observed.borrow_mut());
            observed.leader = observed
                .leader
                .max(now.serving.then_some((now.term.0, self.index)));
        }
    }

    async fn write_and_read(&self, replica: &Replica) {
        for bytes in self.setup.value_bytes.iter().cycle() {
            sleep(WRITE_PAUSE.mul_f64(0.5 + entropy::random_fraction())).await;
            let key = entropy::random_u64().to_string();
            let put = KvOp::Put(KvPut {
                key: key.clone().into(),
                value: vec![0; *bytes].into(),
                ..KvPut::default()
            });
            let txn = KvTxn {
                success: vec![put],
                ..KvTxn::default()
            };
            let written = replica.propose_anywhere(txn.into(), Instant::now() + CALL_TIMEOUT);
            let succeeded = matches!(written.await, Ok((Ok(_), _)));
            self.observed.borrow_mut().writes.push((self.index, succeeded));
            if succeeded {
                self.observed.borrow_mut().acknowledged.push(key);
            }
            if !self.observed.borrow().healthy.contains(&self.index) {
                self.check(replica).await;
            }
        }
    }

    async fn check(&self, replica: &Replica) {
        let (name, status) = (NAMES[self.index], replica.status());
        if let Some(index) = status.applied {
            self.oracle.record_applied(name, index.0, status.digest);
        }
        let is_full =
            status.members.len() == self.setup.size && status.members.iter().all(|(_, is_voter)| *is_voter);
        if !is_full || replica.readiness() != Readiness::Ready {
            return;
        }
        let expected = self.observed.borrow().acknowledged.clone();
        let Ok(image) = replica.read_anywhere(Instant::now() + CALL_TIMEOUT).await else {
            return;
        };
        for key in expected {
            let range = KvRange {
                key: key.clone().into(),
                ..KvRange::default()
            };
            if !image.kv_range(&range).is_ok_and(|found| found.count == 1) {
                self.oracle
                    .violation(format!("{name} has lost the acknowledged key {key}"));
            }
        }
        self.observed.borrow_mut().healthy.insert(self.index);
    }
}

pub(crate) struct Cluster {
    pub(crate) disks: Vec<MemoryDisk>,
    sim: turmoil::Sim<'static>,
    net_faults: NetworkFaults,
    oracle: Oracle,
    observed: Rc<RefCell<Observed>>,
}

impl Cluster {
    pub(crate) fn new(seed: u64, setup: Setup, oracle: &Oracle) -> Self {
        entropy::seed(seed);
        clock::set(EPOCH);
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + EPOCH)
            .enable_random_order()
            .tick_duration(TICK)
            .max_message_latency(TICK * 2)
            .tcp_capacity(65_536)
            .build();
        let mut cluster = Self {
            disks: (0..setup.size).map(|_| MemoryDisk::new()).collect(),
            sim,
            net_faults: NetworkFaults::default(),
            oracle: oracle.clone(),
            observed: Rc::default(),
        };
        for (index, disk) in cluster.disks.iter().enumerate() {
            let host = Host {
                index,
                setup,
                disk: disk.clone(),
                net_faults: cluster.net_faults.clone(),
                oracle: oracle.clone(),
                observed: Rc::clone(&cluster.observed),
            };
            cluster.sim.host(NAMES[index], move || host.clone().run());
        }
        cluster
    }

    pub(crate) fn trace(&self, what: &str) {
        self.oracle.trace(self.sim.elapsed(), what);
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.observed.borrow().acknowledged.len() as u64
    }

    /// The host of each write since the last call, and whether the write succeeded within a second.
    pub(crate) fn take_writes(&self) -> Vec<(usize, bool)> {
        std::mem::take(&mut self.observed.borrow_mut().writes)
    }

    /// The latest term in which a host has served as the leader, and that host.
    pub(crate) fn leader(&self) -> Option<(u64, usize)> {
        self.observed.borrow().leader
    }

    pub(crate) fn impair(&self, from: usize, to: usize, impairment: Impairment) {
        self.trace(&format!("from r{from} to r{to}: {impairment:?}"));
        let [from, to] = [from, to].map(|host| self.sim.lookup(NAMES[host]));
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
        self.net_faults.set_running(self.sim.lookup(NAMES[host]), false);
        self.observed.borrow_mut().healthy.remove(&host);
        self.disks[host].crash_torn();
        self.sim.crash(NAMES[host]);
    }

    pub(crate) fn start(&mut self, host: usize) {
        self.trace(&format!("r{host} starts"));
        self.net_faults.set_running(self.sim.lookup(NAMES[host]), true);
        self.sim.bounce(NAMES[host]);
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

    /// Runs until no disk is damaged, every replica votes, and each has read every acknowledged key.
    pub(crate) fn reach_full_strength(&mut self) -> Result<(), String> {
        let deadline = self.sim.elapsed() + REPAIR_TIMEOUT;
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
