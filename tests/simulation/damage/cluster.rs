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

use crate::clock;
use crate::network::{NetworkFaults, SimNetwork, member_config};
use crate::oracle::Oracle;
use crate::wall_clock::{EPOCH, SimClock};

const NAMES: [&str; 5] = ["r0", "r1", "r2", "r3", "r4"];
const TICK: Duration = Duration::from_millis(2);
const WRITE_PAUSE: Duration = Duration::from_millis(150);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Default)]
struct Observed {
    acknowledged: Vec<String>,
    /// The hosts that have been ready, among only voters, and have read every acknowledged key.
    healthy: BTreeSet<usize>,
}

#[derive(Clone)]
struct Host {
    index: usize,
    size: usize,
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
            .replicas(NAMES[..self.size].iter().map(|host| member_config(host, host)))
            .store(Arc::new(store))
            .network(Arc::new(network))
            .clock(Arc::new(SimClock(Arc::default())))
            .profile(Profile::Zone)
            .snapshot(SnapshotEvery { entries: 12, keep: 0 })
            .start()
            .await?;
        tokio::select! {
            fault = coordinator.fault() => Err(format!("{name} stopped: {}", format_error_chain(&*fault)).into()),
            () = self.write_and_read(coordinator.replica()) => Ok(()),
        }
    }

    async fn write_and_read(&self, replica: &Replica) {
        loop {
            sleep(WRITE_PAUSE.mul_f64(0.5 + entropy::random_fraction())).await;
            let key = entropy::random_u64().to_string();
            let put = KvOp::Put(KvPut {
                key: key.clone().into(),
                ..KvPut::default()
            });
            let txn = KvTxn {
                success: vec![put],
                ..KvTxn::default()
            };
            if let Ok((Ok(_), _)) = replica
                .propose_anywhere(txn.into(), Instant::now() + CALL_TIMEOUT)
                .await
            {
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
            status.members.len() == self.size && status.members.iter().all(|(_, is_voter)| *is_voter);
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

pub(super) struct Cluster {
    pub(super) disks: Vec<MemoryDisk>,
    sim: turmoil::Sim<'static>,
    net_faults: NetworkFaults,
    oracle: Oracle,
    observed: Rc<RefCell<Observed>>,
}

impl Cluster {
    pub(super) fn new(seed: u64, size: usize, oracle: &Oracle) -> Self {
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
            disks: (0..size).map(|_| MemoryDisk::new()).collect(),
            sim,
            net_faults: NetworkFaults::default(),
            oracle: oracle.clone(),
            observed: Rc::default(),
        };
        for (index, disk) in cluster.disks.iter().enumerate() {
            let host = Host {
                index,
                size,
                disk: disk.clone(),
                net_faults: cluster.net_faults.clone(),
                oracle: oracle.clone(),
                observed: Rc::clone(&cluster.observed),
            };
            cluster.sim.host(NAMES[index], move || host.clone().run());
        }
        cluster
    }

    pub(super) fn trace(&self, what: &str) {
        self.oracle.trace(self.sim.elapsed(), what);
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.observed.borrow().acknowledged.len() as u64
    }

    pub(super) fn crash(&mut self, host: usize) {
        self.trace(&format!("r{host} crashes"));
        self.net_faults.set_running(self.sim.lookup(NAMES[host]), false);
        self.observed.borrow_mut().healthy.remove(&host);
        self.disks[host].crash_torn();
        self.sim.crash(NAMES[host]);
    }

    pub(super) fn start(&mut self, host: usize) {
        self.trace(&format!("r{host} starts"));
        self.net_faults.set_running(self.sim.lookup(NAMES[host]), true);
        self.sim.bounce(NAMES[host]);
    }

    pub(super) fn run_for(&mut self, ms: u64) -> Result<(), String> {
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
    pub(super) fn reach_full_strength(&mut self) -> Result<(), String> {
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
