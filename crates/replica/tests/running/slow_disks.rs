//! Clusters whose disks are slower than every timeout. The clock is paused.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_replica::{ChangeReason, Profile, Replica, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, create_database, in_30s};
use crate::log_size::large_entry;
use crate::paused;

/// Over ten election timeouts, and long enough that a leader would be replaced by a faster follower.
const SLOW_SYNC: Duration = Duration::from_secs(3);
/// An operation that finishes within this time cannot have waited for a slow sync.
const FAST: Duration = Duration::from_millis(50);

struct Cluster {
    network: TestNetwork,
    disks: Vec<MemoryDisk>,
    replicas: Vec<Replica>,
}

impl Cluster {
    /// Starts a cluster in which the first replica leads.
    async fn start(size: usize) -> Self {
        let network = TestNetwork::new();
        let disks: Vec<_> = (0..size).map(|_| MemoryDisk::new()).collect();
        let stores: Vec<_> = disks.iter().map(paused::store).collect();
        let profiles = vec![Profile::Zone; size];
        let replicas =
            paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        Self {
            network,
            disks,
            replicas,
        }
    }

    fn slow_down_all(&self) {
        self.disks.iter().for_each(|disk| disk.slow_down(SLOW_SYNC));
    }

    /// The highest term on any disk.
    fn term(&self) -> u64 {
        let votes = self.disks.iter().filter_map(|disk| disk.durable_log().1.vote);
        votes.map(|vote| vote.term.0).max().unwrap()
    }

    async fn write(&self, index: usize, name: &str) -> Duration {
        let began = Instant::now();
        let written = self.replicas[index].propose_anywhere(create_database(name), began + SLOW_SYNC * 20);
        written.await.unwrap().0.unwrap();
        began.elapsed()
    }
}

#[test]
fn the_leader_stays_and_reads_are_fast_while_all_disks_are_slow() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let term = cluster.term();
        // The leader's disk slows down first, so the followers seem faster for one write.
        cluster.disks[0].slow_down(SLOW_SYNC);
        cluster.write(0, "first").await;
        cluster.slow_down_all();
        for (index, replica) in cluster.replicas.iter().enumerate() {
            let read = async {
                sleep(SLOW_SYNC / 2).await;
                replica.read_anywhere(Instant::now() + FAST).await.unwrap();
            };
            let name = format!("at{index}");
            let (took, ()) = tokio::join!(cluster.write(index, &name), read);
            assert!(took >= SLOW_SYNC, "acknowledged before a sync, after {took:?}");
        }
        assert_eq!(cluster.term(), term);
    });
}

#[test]
fn the_leader_stays_when_the_queues_of_all_disks_are_full() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let (term, leader, entry) = (cluster.term(), &cluster.replicas[0], large_entry());
        cluster.disks.iter().for_each(|disk| disk.stall(true));
        // Overfill the disk queues: a timed-out proposal frees its admission permit, but its write stays
        // queued.
        for _ in 0..2 {
            let deadline = Instant::now() + FAST;
            join_all((0..40).map(|_| leader.propose(&entry, None, deadline))).await;
        }
        sleep(SLOW_SYNC * 2).await;
        leader.read(Instant::now() + FAST).await.unwrap();
        cluster.disks.iter().for_each(|disk| disk.stall(false));
        cluster.write(0, "after").await;
        assert_eq!(cluster.term(), term);
    });
}

#[test]
fn a_failed_leader_is_replaced_while_all_disks_are_slow() {
    for (size, is_silent) in [(3, false), (3, true), (5, false)] {
        paused::run(async {
            let cluster = Cluster::start(size).await;
            let term = cluster.term();
            cluster.slow_down_all();
            cluster.write(0, "before").await;
            match is_silent {
                true => cluster.network.block(|flow| flow.caller == 0 || flow.callee == 0),
                false => cluster.replicas[0].stop().await,
            }
            cluster.write(1, "after").await;
            let image = cluster.replicas[2].read_anywhere(in_30s()).await.unwrap();
            assert!(image.has_database("before") && image.has_database("after"));
            let elections = cluster.term() - term;
            assert!((1..=2).contains(&elections), "{elections} terms, {size} nodes");
        });
    }
}

#[test]
fn leadership_is_transferred_while_all_disks_are_slow() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let term = cluster.term();
        cluster.slow_down_all();
        cluster.replicas[0]
            .transfer_leadership(None, in_30s())
            .await
            .unwrap();
        cluster.write(0, "after").await;
        assert_eq!(cluster.term(), term + 1);
    });
}

#[test]
fn a_cluster_forms_and_restarts_on_slow_disks_of_different_speeds() {
    paused::run(async {
        let mut cluster = Cluster {
            network: TestNetwork::new(),
            disks: (0..3).map(|_| MemoryDisk::new()).collect(),
            replicas: Vec::new(),
        };
        for (name, term_max) in [("formed", 2), ("restarted", 4)] {
            for (index, sync) in [SLOW_SYNC, SLOW_SYNC / 3, SLOW_SYNC / 2].into_iter().enumerate() {
                cluster.disks[index].slow_down(sync);
                let (store, snapshot) = (paused::store(&cluster.disks[index]), SnapshotEvery::default());
                let replica = paused::start(&cluster.network, &[Profile::Zone; 3], index, store, snapshot);
                cluster.replicas.push(replica.await);
            }
            let serves = |replica: &Replica| replica.leadership().borrow().serving;
            WAIT.until("a leader", async || cluster.replicas.iter().position(serves))
                .await;
            cluster.write(0, name).await;
            assert!(cluster.term() <= term_max, "{name} in term {}", cluster.term());
            join_all(cluster.replicas.iter().map(Replica::stop)).await;
            cluster.replicas.clear();
        }
    });
}

#[test]
fn writes_do_not_wait_for_the_leaders_slow_disk() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let term = cluster.term();
        cluster.disks[0].slow_down(Duration::from_millis(300));
        for round in 0..10 {
            let took = cluster.write(round % 3, &format!("d{round}")).await;
            assert!(took < FAST, "{took:?}");
            sleep(Duration::from_millis(250)).await;
        }
        assert_eq!(cluster.term(), term);
    });
}

#[test]
fn a_leader_with_a_stalled_disk_steps_down_once_the_other_disks_recover() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let term = cluster.term();
        cluster.slow_down_all();
        cluster.disks[0].stall(true);
        cluster.write(0, "slow").await;
        assert_eq!(cluster.term(), term);
        for disk in &cluster.disks[1..] {
            disk.slow_down(Duration::ZERO);
        }
        let followers = cluster.replicas[1..].iter();
        let serves = |replica: &&Replica| replica.leadership().borrow().serving;
        let next = WAIT
            .until("another leader", async || followers.clone().find(serves))
            .await;
        assert_eq!(next.status().last_change.unwrap().reason, ChangeReason::Timeout);
    });
}

#[test]
fn a_deposed_leader_stops_although_its_disk_hangs() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let old = &cluster.replicas[0];
        cluster.disks[0].stall(true);
        let write = old.propose_anywhere(create_database("unsynced"), Instant::now() + SLOW_SYNC);
        let _ = write.await;
        let leads = |replica: &&Replica| replica.leadership().borrow().serving;
        WAIT.until("a new leader", async || cluster.replicas[1..].iter().find(leads))
            .await;
        // The old leader now waits for the disk to save its new vote.
        sleep(SLOW_SYNC).await;
        let stop = async {
            old.prepare_stop().await;
            old.stop().await;
        };
        tokio::time::timeout(Duration::from_secs(20), stop).await.unwrap();
    });
}
