//! Starts stale copies of the replicas on other hosts, and checks that no copy joins the cluster. Replicas
//! also see false source addresses on their liveness (crash detection) links, which suggest that a peer has
//! moved to a copy's host.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Coordinator, MemberConfig, MemoryDisk, MemoryLatency, MemoryStore, Profile, unstable};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::FaultInjector;
use crate::network::{SimNetwork, member_config};
use crate::wall_clock::SimClock;

const COPY_HOSTS: [&str; 5] = ["copy0", "copy1", "copy2", "copy3", "copy4"];
/// The time between taking the copies and starting them, long enough for peers to recognize them as stale.
const START_DELAY: Duration = Duration::from_secs(3);
const FAKE_SOURCE_INTERVAL: Duration = Duration::from_secs(2);

const NEW_ADDRESSES: &str = "copies of all disks start under other addresses";
const CLONES: &str = "copies of all disks start with the originals' configuration";

/// Takes the copies once, and keeps them running until the end.
pub(super) struct Copies {
    /// A separate generator, so that a seed's other faults do not depend on the copies.
    rng: StdRng,
    stage: Stage,
    next_at: Duration,
}

enum Stage {
    NotTaken,
    Taken(Vec<MemoryDisk>),
    Running,
}

impl Copies {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0xc0b1);
        let next_at = Duration::from_millis(rng.random_range(1_000..8_000));
        let stage = Stage::NotTaken;
        Self { rng, stage, next_at }
    }
}

impl FaultInjector {
    pub(super) fn step_copies(&mut self, sim: &mut turmoil::Sim<'_>) {
        if sim.elapsed() < self.copies.next_at {
            return;
        }
        let mut pause = FAKE_SOURCE_INTERVAL;
        match std::mem::replace(&mut self.copies.stage, Stage::Running) {
            Stage::NotTaken => {
                self.copies.stage = Stage::Taken(self.disks().map(copy_of).collect());
                pause = START_DELAY;
            }
            Stage::Taken(disks) => self.start_copies(sim, disks),
            Stage::Running => self.fake_source_address(sim),
        }
        self.copies.next_at = sim.elapsed() + pause;
    }

    fn start_copies(&mut self, sim: &mut turmoil::Sim<'_>, disks: Vec<MemoryDisk>) {
        // A clone is a copy that is configured with the original's addresses. Only running peers can detect
        // it, so clones are used only in runs whose faults never stop a replica.
        let is_clone = self.targets.breaks_only_liveness;
        let originals: Vec<_> = self.targets.hosts.iter().map(|target| target.name).collect();
        let hosts = if is_clone { &originals[..] } else { &COPY_HOSTS[..] };
        let list: Vec<MemberConfig> = originals
            .iter()
            .zip(hosts)
            .map(|(name, host)| member_config(name, host))
            .collect();
        for ((name, host), disk) in originals.iter().copied().zip(COPY_HOSTS).zip(disks) {
            let (list, oracle) = (list.clone(), self.targets.oracle.clone());
            let net_faults = self.targets.net_faults.clone();
            sim.host(host, move || {
                let (list, oracle, disk) = (list.clone(), oracle.clone(), disk.clone());
                let network = SimNetwork {
                    host: host.to_owned(),
                    net_faults: net_faults.clone(),
                };
                async move {
                    let copy = Coordinator::builder()
                        .name(name)
                        .open_peer_port(true)
                        .open_client_port(true)
                        .replicas(list)
                        .store(Arc::new(MemoryStore::open(&disk, MemoryLatency::default())?))
                        .network(Arc::new(network))
                        .clock(Arc::new(SimClock(Arc::default())))
                        .profile(Profile::Zone)
                        .start()
                        .await?;
                    // A copy of a replica that had not joined yet may start Raft, but knows no peer to dial.
                    while unstable::replica(&copy).members().borrow().is_empty() {
                        sleep(Duration::from_millis(50)).await;
                    }
                    oracle.violation(format!("a copy of {name} takes part in the cluster"));
                    std::future::pending().await
                }
            });
        }
        let what = if is_clone { CLONES } else { NEW_ADDRESSES };
        self.count(what);
        self.trace(sim, what);
    }

    /// Falsifies the source address of liveness links, which peers use as a hint of the sender's address.
    fn fake_source_address(&mut self, sim: &turmoil::Sim<'_>) {
        let index = self.copies.rng.random_range(0..self.targets.hosts.len());
        let source = match self.copies.rng.random_range(0..4) {
            0 => self.name(index),
            _ => COPY_HOSTS[index],
        };
        self.targets.net_faults.fake_source_ip(sim.lookup(source));
        self.trace(sim, &format!("liveness links seem to come from {source}"));
    }
}

fn copy_of(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::new();
    copy.copy_from(disk);
    copy
}
