//! Tests of when leases and sessions expire, on a paused clock. With an orphan grace period, a lease expires
//! that long after its holder's connection broke, and is extended by 30 s if it was renewed through a replica
//! that is now unresponsive.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_coordinator::{Worker, WorkerKind};
use quorate_kv::KvCommand;
use quorate_machine::Command;
use quorate_replica::{HolderEvent, HolderEventKind, Profile, Replica};
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, in_30s};
use crate::paused;

const TTL_S: u64 = 10;
const TTL: Duration = Duration::from_secs(TTL_S);
const GRACE: Option<Duration> = Some(Duration::from_secs(1));
const LEASE: i64 = 7;
const CONNECTION: u64 = 1;

/// Three replicas, of which the first leads at the start, and one etcd lease.
struct Cluster {
    network: TestNetwork,
    replicas: Vec<Replica>,
}

impl Cluster {
    async fn start(orphan_grace: Option<Duration>) -> Self {
        let network = TestNetwork::new();
        let replicas = paused::cluster_with_orphan_grace(&network, &[Profile::Zone; 3], orphan_grace).await;
        let grant = Command::Kv(KvCommand::GrantLease {
            lease: LEASE,
            ttl_s: TTL_S,
        });
        let granted = replicas[0].propose_anywhere(grant, in_30s()).await;
        granted.unwrap().0.unwrap();
        Self { network, replicas }
    }

    async fn renew_at(&self, index: usize) -> bool {
        let renewed = self.replicas[index].renew_kv_lease_by(CONNECTION, LEASE, in_30s());
        renewed.await.unwrap().is_some()
    }

    fn cut_off(&self, index: usize) {
        self.network
            .block(move |flow| flow.caller == index || flow.callee == index);
    }

    /// The leader of the highest term.
    async fn leader(&self) -> usize {
        let view = |index: usize| self.replicas[index].leadership().borrow().clone();
        let newest = || (0..3).max_by_key(|index| (view(*index).term, view(*index).serving));
        WAIT.until("a leader", async || newest().filter(|index| view(*index).serving))
            .await
    }

    /// Moves leadership to the next of the first `among` replicas.
    async fn transfer(&self, among: usize) {
        let leader = self.leader().await;
        let (_, next) = self.replicas[(leader + 1) % among].identity().unwrap();
        self.replicas[leader]
            .transfer_leadership(Some(next), in_30s())
            .await
            .unwrap();
    }

    /// Partitions the leader until another replica is elected.
    async fn depose(&self) {
        let leader = self.leader().await;
        self.cut_off(leader);
        while self.leader().await == leader {
            sleep(Duration::from_millis(10)).await;
        }
        self.network.unblock_all();
    }

    async fn has_lease(&self) -> bool {
        let image = self.replicas[self.leader().await].stale_image().unwrap();
        image.kv_leases().get(LEASE).is_some()
    }

    async fn has_session(&self) -> bool {
        let image = self.replicas[self.leader().await].stale_image().unwrap();
        image.counts().sessions > 0
    }
}

/// Checks after how many seconds `exists` turns false. Runs `disturb` every two seconds meanwhile.
async fn assert_expires(
    name: &str,
    seconds: RangeInclusive<u64>,
    exists: impl AsyncFn() -> bool,
    disturb: impl AsyncFn(),
) {
    let began = Instant::now();
    for step in 1.. {
        sleep(Duration::from_millis(100)).await;
        if !exists().await || began.elapsed().as_secs() > *seconds.end() {
            break;
        }
        if step % 20 == 0 {
            disturb().await;
        }
    }
    let took = began.elapsed();
    assert!(seconds.contains(&took.as_secs()), "{name}: {took:?}");
}

#[test]
fn only_a_lease_kept_through_an_unresponsive_replica_is_extended() {
    // Columns: the name, the orphan grace period, the replica that the holder renews at, the replica that
    // stops responding, and the seconds until the lease expires.
    let cases = [
        ("renewed at a silent follower", GRACE, 2, 2, 40..=40),
        ("renewed at the silent leader", GRACE, 0, 0, 40..=42),
        ("renewed at another follower", GRACE, 1, 2, 10..=10),
        ("renewed at the healthy leader", GRACE, 0, 2, 10..=10),
        ("no orphan grace period", None, 2, 2, 10..=10),
    ];
    for (name, grace, renewed_at, unresponsive, seconds) in cases {
        paused::run(async {
            let cluster = Cluster::start(grace).await;
            assert!(cluster.renew_at(renewed_at).await, "{name}");
            cluster.cut_off(unresponsive);
            assert_expires(name, seconds, async || cluster.has_lease().await, async || {}).await;
        });
    }
}

#[test]
fn a_holder_that_leaves_an_unresponsive_replica_keeps_its_lease_and_loses_the_extension() {
    for unresponsive in [0, 2] {
        paused::run(async {
            let cluster = Cluster::start(GRACE).await;
            assert!(cluster.renew_at(unresponsive).await);
            cluster.cut_off(unresponsive);
            sleep(Duration::from_secs(31)).await;
            assert!(cluster.renew_at(1).await);
            assert_expires("lease", 10..=11, async || cluster.has_lease().await, async || {}).await;
        });
    }
}

#[test]
fn one_renewal_at_a_healthy_replica_does_not_change_the_extended_expiry() {
    for unresponsive in [0, 2] {
        paused::run(async {
            let cluster = Cluster::start(GRACE).await;
            assert!(cluster.renew_at(unresponsive).await);
            cluster.cut_off(unresponsive);
            sleep(TTL).await;
            assert!(cluster.renew_at(1).await);
            assert_expires("lease", 29..=32, async || cluster.has_lease().await, async || {}).await;
        });
    }
}

#[test]
fn a_lease_whose_holder_disconnected_is_not_extended() {
    paused::run(async {
        let cluster = Cluster::start(GRACE).await;
        assert!(cluster.renew_at(1).await);
        cluster.cut_off(0);
        // The new leader has seen no renewal, so it would extend the lease for the unresponsive replica.
        sleep(Duration::from_secs(6)).await;
        let broke = HolderEvent {
            connection: CONNECTION,
            host: 0,
            at: Instant::now(),
            what: HolderEventKind::Disconnected(LEASE),
        };
        cluster.replicas[1]
            .report_holder_event(broke, in_30s())
            .await
            .unwrap();
        assert_expires("lease", 1..=1, async || cluster.has_lease().await, async || {}).await;
    });
}

#[test]
fn a_lease_is_extended_only_once_despite_repeated_elections() {
    paused::run(async {
        let cluster = Cluster::start(GRACE).await;
        assert!(cluster.renew_at(2).await);
        cluster.cut_off(2);
        sleep(Duration::from_secs(4)).await;
        let elect = async || cluster.transfer(2).await;
        assert_expires("lease", 40..=50, async || cluster.has_lease().await, elect).await;
    });
}

#[test]
fn repeated_elections_do_not_keep_a_lease_alive() {
    for (name, is_planned, seconds) in [("transfers", true, 10..=16), ("partitions", false, 10..=24)] {
        paused::run(async {
            let cluster = Cluster::start(None).await;
            let elect = async || match is_planned {
                true => cluster.transfer(3).await,
                false => cluster.depose().await,
            };
            assert_expires(name, seconds, async || cluster.has_lease().await, elect).await;
        });
    }
}

#[test]
fn repeated_elections_do_not_keep_a_session_alive() {
    paused::run(async {
        let cluster = Cluster::start(None).await;
        let worker = Worker {
            kind: WorkerKind::Proxy,
            name: "proxy".to_owned(),
            address: "10.0.0.1:1".to_owned(),
            zone: String::new(),
            resource_group: String::new(),
            capacity: Default::default(),
        };
        let sessions = cluster.replicas[0].sessions().unwrap();
        sessions
            .open(worker, TTL_S * 1_000, in_30s())
            .await
            .unwrap()
            .unwrap();
        let elect = async || cluster.transfer(3).await;
        assert_expires("session", 10..=16, async || cluster.has_session().await, elect).await;
    });
}

#[test]
fn every_renewal_lasts_its_whole_ttl_through_repeated_elections() {
    paused::run(async {
        let cluster = Cluster::start(None).await;
        for round in 0..6 {
            let began = Instant::now();
            assert!(cluster.renew_at(round % 3).await, "round {round}");
            while began.elapsed() < TTL - Duration::from_secs(3) {
                match round % 2 {
                    0 => cluster.transfer(3).await,
                    _ => cluster.depose().await,
                }
                sleep(Duration::from_secs(1)).await;
            }
            tokio::time::sleep_until(began + TTL - Duration::from_millis(50)).await;
        }
        assert!(cluster.renew_at(0).await);
    });
}

#[test]
fn time_without_a_majority_does_not_count_against_the_ttl() {
    paused::run(async {
        let cluster = Cluster::start(None).await;
        cluster.transfer(3).await;
        sleep(Duration::from_secs(2)).await;
        let old = cluster.leader().await;
        cluster.network.block(|_| true);
        sleep(Duration::from_secs(6)).await;
        cluster.cut_off(old);
        assert_ne!(cluster.leader().await, old);
        cluster.network.unblock_all();
        assert_expires("lease", 8..=9, async || cluster.has_lease().await, async || {}).await;
    });
}
