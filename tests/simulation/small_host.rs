//! A replica of the [small cluster](crate::small_cluster), which writes its own keys and reads those of all.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::unstable::Replica;
use quorate::{
    Coordinator, MemoryDisk, MemoryLatency, Profile, Readiness, SnapshotEvery, format_error_chain, unstable,
};
use quorate_coordinator::AllocId;
use quorate_host::entropy;
use quorate_kv::{KvOp, KvPut, KvRange, KvTxn};
use quorate_store::RepairableStore;
use tokio::time::{Instant, sleep};

use crate::keyed_calls::{self, KeyedCalls};
use crate::network::{NetworkFaults, SimNetwork, member_config};
use crate::oracle::Oracle;
use crate::wall_clock::SimClock;

/// The names of the replicas, and of the machines on which they first run.
pub(crate) const NAMES: [&str; 6] = ["r0", "r1", "r2", "r3", "r4", "r5"];
const WRITE_PAUSE: Duration = Duration::from_millis(150);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const ORDER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a scenario asks of the leader.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    TransferTo(usize),
    /// Append entries for this many snapshots, and never keep more than `entries_max` in the log.
    FillLog {
        snapshots: u64,
        entries_max: u64,
    },
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Setup {
    pub(crate) size: usize,
    pub(crate) snapshot: SnapshotEvery,
    /// Each host writes values of these sizes in turn.
    pub(crate) value_bytes: &'static [usize],
    pub(crate) profile: Profile,
    pub(crate) priorities: [i32; 5],
    pub(crate) calls_commands: bool,
    /// There is one more machine, on which [another installation](run_other_installation) runs.
    pub(crate) has_spare_machine: bool,
}

#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) keyed_calls: Rc<RefCell<KeyedCalls>>,
    pub(crate) acknowledged: Vec<String>,
    /// The host of each write, and whether the write succeeded within [`CALL_TIMEOUT`].
    pub(crate) writes: Vec<(usize, bool)>,
    /// The latest term in which a host has served as the leader, and that host.
    pub(crate) leader: Option<(u64, usize)>,
    /// The hosts that have been ready, among only voters, and have read every acknowledged key.
    pub(crate) healthy: BTreeSet<usize>,
    /// How often a host has begun to serve as the leader. Two can do so in one term.
    pub(crate) elections: u64,
    /// An order and its host, until that host has carried it out.
    pub(crate) order: Option<(usize, Order)>,
}

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) index: usize,
    pub(crate) machine: usize,
    pub(crate) setup: Setup,
    pub(crate) disk: MemoryDisk,
    pub(crate) net_faults: NetworkFaults,
    pub(crate) oracle: Oracle,
    pub(crate) observed: Rc<RefCell<Observed>>,
}

/// Runs a replica that belongs to a cluster of its own, or an empty one that waits for a peer.
pub(crate) async fn run_other_installation(machine: usize, net_faults: NetworkFaults) -> turmoil::Result {
    let host = NAMES[machine];
    let mut replicas = vec![member_config("other", &turmoil::lookup(host).to_string())];
    if entropy::random_fraction() < 0.5 {
        replicas.push(member_config("absent", "nowhere"));
        replicas.push(member_config("gone", "nowhere-else"));
    }
    let store = RepairableStore::simulated(&MemoryDisk::new(), MemoryLatency::default()).await?;
    let host = host.to_owned();
    let _coordinator = Coordinator::builder()
        .name("other")
        .open_peer_port(true)
        .open_client_port(true)
        .replicas(replicas)
        .store(Arc::new(store))
        .network(Arc::new(SimNetwork { host, net_faults }))
        .clock(Arc::new(SimClock(Arc::default())))
        .start()
        .await?;
    std::future::pending().await
}

impl Host {
    pub(crate) async fn run(self) -> turmoil::Result {
        let name = NAMES[self.index];
        let store = RepairableStore::simulated(&self.disk, MemoryLatency::default()).await?;
        let network = SimNetwork {
            host: NAMES[self.machine].to_owned(),
            net_faults: self.net_faults.clone(),
        };
        let (mut builder, calls) = (
            Coordinator::builder(),
            Rc::clone(&self.observed.borrow().keyed_calls),
        );
        if self.setup.calls_commands {
            builder = keyed_calls::configure(builder);
        }
        let coordinator = builder
            .name(name)
            .open_peer_port(true)
            .open_client_port(true)
            .replicas(
                NAMES[..self.setup.size]
                    .iter()
                    .map(|host| member_config(host, host)),
            )
            .store(Arc::new(store))
            .network(Arc::new(network))
            .clock(Arc::new(SimClock(Arc::default())))
            .profile(self.setup.profile)
            .leader_priority(self.setup.priorities[self.index])
            .snapshot(self.setup.snapshot)
            .start()
            .await?;
        tokio::select! {
            fault = coordinator.fault() => Err(format!("{name} stopped: {}", format_error_chain(&*fault)).into()),
            () = self.write_and_read(unstable::replica(&coordinator)) => Ok(()),
            () = self.record_leadership(unstable::replica(&coordinator)) => Ok(()),
            () = keyed_calls::keep_calling(coordinator.handle(), &calls, &self.oracle), if self.setup.calls_commands => Ok(()),
            result = self.follow_orders(unstable::replica(&coordinator)) => result,
        }
    }

    async fn follow_orders(&self, replica: &Replica) -> turmoil::Result {
        loop {
            sleep(ORDER_POLL_INTERVAL).await;
            let order = self
                .observed
                .borrow()
                .order
                .filter(|(host, _)| *host == self.index);
            match order.map(|(_, order)| order) {
                None => continue,
                Some(Order::TransferTo(host)) => {
                    let members = replica.members().borrow().clone();
                    let to = members.iter().find(|member| member.name.as_str() == NAMES[host]);
                    let deadline = Instant::now() + 5 * CALL_TIMEOUT;
                    replica
                        .transfer_leadership(to.map(|member| member.node), deadline)
                        .await?;
                }
                Some(Order::FillLog {
                    snapshots,
                    entries_max,
                }) => self.fill_log(replica, snapshots, entries_max).await?,
            }
            self.observed.borrow_mut().order = None;
        }
    }

    async fn fill_log(&self, replica: &Replica, snapshots: u64, entries_max: u64) -> turmoil::Result {
        let command = AllocId { count: 1 }.into();
        for _ in 0..snapshots {
            let propose = |_| replica.propose(&command, None, Instant::now() + CALL_TIMEOUT);
            let proposals = join_all((0..self.setup.snapshot.entries).map(propose));
            let (results, ()) = tokio::join!(proposals, sleep(ORDER_POLL_INTERVAL));
            for result in results {
                result?;
            }
            let status = replica.status();
            let [applied, purged] = [status.applied, status.purged].map(|index| index.unwrap_or_default().0);
            if applied - purged > entries_max {
                return Err(
                    format!("the leader's log exceeds its bound: it keeps {purged} to {applied}").into(),
                );
            }
        }
        Ok(())
    }

    async fn record_leadership(&self, replica: &Replica) {
        let mut leadership = replica.leadership();
        while leadership.changed().await.is_ok() {
            let (now, mut observed) = (leadership.borrow(), self.observed.borrow_mut());
            observed.elections += u64::from(now.serving);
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
