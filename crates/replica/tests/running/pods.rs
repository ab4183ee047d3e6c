//! A StatefulSet in memory, on a paused clock. Pods get a new IP address when they start, and the test
//! controls DNS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::DerefMut;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, SystemClock};
use quorate_replica::{
    Listeners, MemberChange, MemberConfig, NetworkAndClock, Profile, Readiness, Replica, ReplicaConfig,
};
use quorate_store::{MemoryDisk, MemoryLatency, RepairableStore, Store};
use quorate_test_network::{Action, Settings, TestNetwork};
use quorate_types::MemberName;
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, create_database, in_30s};
use crate::paused::store;

pub(crate) const SERVICE: &str = "peers.svc";

pub(crate) fn pod_host(ordinal: usize) -> String {
    format!("q-{ordinal}.{SERVICE}")
}

#[derive(Default)]
pub(crate) struct Pods {
    network: TestNetwork,
    /// If true, the replicas have a static member list instead of `peers_dns`.
    pub(crate) has_static_members: bool,
    /// If true, replicas start on stores that they can repair.
    pub(crate) repairs: bool,
    pub(crate) ips: BTreeMap<usize, IpAddr>,
    allocated: u8,
    pub(crate) disks: BTreeMap<usize, MemoryDisk>,
    replicas: BTreeMap<usize, Replica>,
}

impl Pods {
    pub(crate) fn net(&self) -> impl DerefMut<Target = Settings> {
        self.network.settings()
    }

    pub(crate) fn replica(&self, ordinal: usize) -> &Replica {
        &self.replicas[&ordinal]
    }

    /// Forms a cluster of three, and grows it to `size` voters.
    pub(crate) async fn bootstrap(&mut self, size: usize) {
        for ordinal in 0..size {
            self.start(ordinal).await;
        }
        self.refresh_dns();
        self.wait_ready(&[0, 1, 2]).await;
        let mut change = MemberChange::default();
        for ordinal in 3..size {
            let (_, node) = WAIT
                .until("a learner", async || self.replica(ordinal).identity())
                .await;
            change.promote.insert(node);
        }
        sleep(Duration::from_secs(2)).await;
        if size > 3 {
            self.replica(0)
                .change_members_anywhere(&change, in_30s())
                .await
                .unwrap();
        }
        self.wait_ready(&Vec::from_iter(0..size)).await;
    }

    /// Gives the pod an address if it has none. Nothing listens there yet.
    pub(crate) fn schedule(&mut self, ordinal: usize) -> IpAddr {
        let ip = *self.ips.entry(ordinal).or_insert_with(|| {
            self.allocated += 1;
            IpAddr::from([10, 0, 0, self.allocated])
        });
        self.update_network();
        ip
    }

    /// Listeners see their callers' addresses, and a dial to an address that no pod has now hangs.
    fn update_network(&self) {
        self.net().reports_sources = true;
        self.net().relayed_ports = Some(&[]);
        let live: Vec<IpAddr> = self.ips.values().copied().collect();
        self.network
            .set_fault(move |dial, _| match live.contains(&dial.address.ip()) {
                true => Action::Pass,
                false => Action::Stall,
            });
    }

    /// Starts a pod of a set whose first three pods form the cluster. DNS does not change.
    pub(crate) async fn start(&mut self, ordinal: usize) {
        let listed = BTreeSet::from([0, 1, 2, ordinal]);
        self.start_with(ordinal, &Vec::from_iter(listed), ordinal >= 3)
            .await;
    }

    pub(crate) async fn start_with(&mut self, ordinal: usize, list: &[usize], joins: bool) {
        let config = self.config(ordinal, list, joins, SERVICE);
        self.start_in_slot(ordinal, config).await;
    }

    pub(crate) fn config(&self, ordinal: usize, list: &[usize], joins: bool, domain: &str) -> ReplicaConfig {
        let pod_host = |ordinal: usize| format!("q-{ordinal}.{domain}");
        let listed = |ordinal: usize| MemberConfig {
            name: MemberName::new(format!("q-{ordinal}")).unwrap(),
            client_address: format!("{}:2379", pod_host(ordinal)),
            peer_address: format!("{}:2380", pod_host(ordinal)),
            liveness_address: format!("{}:2382", pod_host(ordinal)),
        };
        ReplicaConfig {
            joins,
            peers_dns: (!self.has_static_members).then(|| domain.to_owned()),
            profile: Profile::Zone,
            session_grace: Duration::from_secs(1),
            version: "test".to_owned(),
            ..ReplicaConfig::new(listed(ordinal).name, list.iter().copied().map(listed).collect())
        }
    }

    /// Starts a replica on the IP address and volume of pod `slot`. `config` may be that of another pod.
    pub(crate) async fn start_in_slot(&mut self, slot: usize, config: ReplicaConfig) {
        let ip = self.schedule(slot);
        let network = Arc::new(self.network.at(ip));
        let listeners = Listeners {
            liveness: network.listen(&format!("{ip}:2382")).await.unwrap(),
            peer: network.listen(&format!("{ip}:2380")).await.unwrap(),
        };
        let disk = self.disks.entry(slot).or_default();
        let store: Arc<dyn Store> = match self.repairs {
            true => Arc::new(
                RepairableStore::simulated(disk, MemoryLatency::default())
                    .await
                    .unwrap(),
            ),
            false => store(disk),
        };
        let clock = Arc::new(SystemClock);
        let environment = NetworkAndClock { network, clock };
        let replica = Replica::start(config.checked().unwrap(), store, listeners, environment).await;
        self.replicas.insert(slot, replica);
    }

    /// Stops the process. The pod keeps its address.
    pub(crate) async fn stop(&mut self, ordinal: usize) {
        self.replicas.remove(&ordinal).unwrap().stop().await;
    }

    /// Stops the process and gives up the address.
    pub(crate) async fn delete(&mut self, ordinal: usize) {
        self.stop(ordinal).await;
        self.ips.remove(&ordinal).unwrap();
        self.update_network();
    }

    pub(crate) fn wipe(&mut self, ordinal: usize) {
        self.disks.remove(&ordinal);
    }

    pub(crate) fn copy_volume(&mut self, from: usize, to: usize) {
        let source = self.disks[&from].clone();
        self.disks.entry(to).or_default().copy_from(&source);
    }

    pub(crate) fn refresh_name(&self, ordinal: usize) {
        self.net().dns.insert(pod_host(ordinal), vec![self.ips[&ordinal]]);
    }

    pub(crate) fn refresh_service(&self) {
        let pods = self.ips.values().copied().collect();
        self.net().dns.insert(SERVICE.to_owned(), pods);
    }

    pub(crate) fn refresh_dns(&self) {
        self.net().dns.clear();
        self.ips.keys().for_each(|ordinal| self.refresh_name(*ordinal));
        self.refresh_service();
    }

    /// Waits until these pods are ready, and returns how long that took.
    pub(crate) async fn wait_ready(&self, ordinals: &[usize]) -> Duration {
        let began = Instant::now();
        let is_ready = |ordinal: &usize| self.replica(*ordinal).readiness() == Readiness::Ready;
        WAIT.until("ready pods", async || ordinals.iter().all(is_ready))
            .await;
        began.elapsed()
    }

    pub(crate) async fn write(&self, ordinal: usize, name: &str) {
        let written = self
            .replica(ordinal)
            .propose_anywhere(create_database(name), in_30s())
            .await;
        written.unwrap().0.unwrap();
    }
}
