//! Tests that the log's size in bytes triggers snapshots and purges, before the entry-count threshold does.

use futures_util::future::join_all;
use quorate_coordinator::AllocId;
use quorate_kv::KvPut;
use quorate_machine::Command;
use quorate_replica::{Profile, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;

use crate::harness::{TestCluster, WAIT, in_30s, put_command};
use crate::paused;

/// A put of 1 MiB under a lease that does not exist, so that the log grows and the state does not.
pub(crate) fn large_entry() -> Command {
    put_command(KvPut {
        key: "k".into(),
        value: vec![7; 1 << 20].into(),
        lease: 1,
        ..KvPut::default()
    })
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn the_log_is_purged_every_64_mib_and_the_last_64_mib_are_kept() {
    let cluster = TestCluster::started(1).await;
    let (replica, command) = (cluster.replica(0), large_entry());
    let write_64_mib = async || {
        for _ in 0..63 {
            replica.propose(&command, None, in_30s()).await.unwrap();
        }
        replica.propose(&command, None, in_30s()).await.unwrap().index
    };

    let first = write_64_mib().await;
    let snapshot = WAIT.until("a snapshot", async || replica.status().snapshot).await;
    assert!(snapshot >= first);
    assert_eq!(replica.status().purged, None);

    let second = write_64_mib().await;
    assert_eq!(
        WAIT.until("a purged log", async || replica.status().purged).await,
        first
    );
    WAIT.until("a second snapshot", async || {
        replica.status().snapshot.filter(|at| *at >= second)
    })
    .await;
}

#[test]
fn a_later_snapshot_does_not_reduce_the_target_index_of_a_delayed_purge() {
    paused::run(async {
        let network = TestNetwork::new();
        let stores = [(); 3].map(|()| paused::store(&MemoryDisk::new()));
        let snapshot = SnapshotEvery {
            entries: 100_000,
            keep: 100,
        };
        let replicas = paused::cluster_with_stores(&network, &[Profile::Zone; 3], &stores, snapshot).await;
        let leader = &replicas[0];
        // The entries in flight to this follower keep the leader from purging.
        let acknowledged = leader.status().applied;
        network.block(|flow| flow.caller == 0 && flow.callee == 2);
        let small = Command::from(AllocId { count: 1 });
        join_all((0..400).map(|_| leader.propose(&small, None, in_30s()))).await;
        let (large, mut indexes) = (large_entry(), Vec::new());
        for _ in 0..128 {
            indexes.push(leader.propose(&large, None, in_30s()).await.unwrap().index);
        }
        WAIT.until("a second snapshot", async || {
            leader.status().snapshot.filter(|at| *at >= indexes[127])
        })
        .await;
        assert!(leader.status().purged <= acknowledged);
        network.unblock_all();
        WAIT.until("the purge of the first 64 MiB", async || {
            leader.status().purged.filter(|upto| *upto == indexes[63])
        })
        .await;
    });
}
