//! The log that a leader keeps for a follower that hangs or is slow.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{Profile, Replica, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;
use tokio::time::sleep;

use crate::harness::{WAIT, in_30s, put};
use crate::log_size::large_entry;
use crate::paused;

const PROFILES: [Profile; 3] = [Profile::Region; 3];

async fn cluster(network: &TestNetwork, snapshot: SnapshotEvery) -> (Vec<Replica>, [MemoryDisk; 3]) {
    let disks = [(); 3].map(|()| MemoryDisk::new());
    let stores = disks.each_ref().map(paused::store);
    (
        paused::cluster_with_stores(network, &PROFILES, &stores, snapshot).await,
        disks,
    )
}

fn entries_kept(replica: &Replica) -> u64 {
    let status = replica.status();
    status.applied.unwrap().0 - status.purged.map_or(0, |purged| purged.0)
}

async fn write_small_entries(leader: &Replica, count: usize) {
    let command = Command::from(AllocId { count: 1 });
    for written in join_all((0..count).map(|_| leader.propose(&command, None, in_30s()))).await {
        written.unwrap();
    }
}

async fn wait_until_caught_up(follower: &Replica, leader: &Replica) {
    let applied = leader.status().applied;
    WAIT.until("a current follower", async || {
        follower.status().applied >= applied
    })
    .await;
}

#[test]
fn a_hung_follower_costs_the_leader_at_most_192_mib_of_log() {
    paused::run(async {
        let (replicas, disks) = cluster(&TestNetwork::new(), SnapshotEvery::default()).await;
        disks[2].stall(true);
        let command = large_entry();
        for _ in 0..220 {
            replicas[0].propose(&command, None, in_30s()).await.unwrap();
            sleep(Duration::from_millis(20)).await;
            assert!(entries_kept(&replicas[0]) <= 200);
        }
        disks[2].stall(false);
        wait_until_caught_up(&replicas[2], &replicas[0]).await;
    });
}

#[test]
fn the_bound_also_holds_during_snapshots_and_for_a_new_leader() {
    paused::run(async {
        let (replicas, disks) = cluster(&TestNetwork::new(), SnapshotEvery { entries: 30, keep: 0 }).await;
        disks[2].stall(true);
        for (leader, next) in [(0, 1), (1, 0)] {
            for _ in 0..40 {
                write_small_entries(&replicas[leader], 30).await;
                sleep(Duration::from_millis(100)).await;
                assert!(entries_kept(&replicas[leader]) <= 13 * 30);
            }
            let (_, node) = replicas[next].identity().unwrap();
            replicas[leader]
                .transfer_leadership(Some(node), in_30s())
                .await
                .unwrap();
        }
        disks[2].stall(false);
        wait_until_caught_up(&replicas[2], &replicas[0]).await;
    });
}

#[test]
fn a_slow_follower_catches_up_although_its_snapshot_is_outdated_on_arrival() {
    paused::run(async {
        let (network, snapshot) = (
            TestNetwork::new(),
            SnapshotEvery {
                entries: 300,
                keep: 0,
            },
        );
        let (replicas, disks) = cluster(&network, snapshot).await;
        let leader = &replicas[0];
        replicas[2].stop().await;
        for key in 0..90 {
            leader.propose(&put(key, 10_000), None, in_30s()).await.unwrap();
        }
        write_small_entries(leader, 300).await;
        WAIT.until("a purge", async || leader.status().purged).await;

        // A transfer takes about nine seconds, and the leader takes a snapshot every three.
        network.limit_bandwidth(0, 130_000.0);
        let follower = paused::start(&network, &PROFILES, 2, paused::store(&disks[2]), snapshot).await;
        for second in 0..30 {
            // No connection lasts long enough for a whole transfer.
            if second % 8 == 7 {
                network.crash(2);
                sleep(Duration::from_millis(600)).await;
                network.reconnect();
            }
            let applied = leader.status().applied;
            tokio::join!(write_small_entries(leader, 100), sleep(Duration::from_secs(1)));
            if follower.status().applied >= applied {
                return;
            }
        }
        panic!("the follower is still at {:?}", follower.status().applied);
    });
}
