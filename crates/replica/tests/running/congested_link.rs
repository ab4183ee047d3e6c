//! Tests that the leader keeps serving while a follower catches up over the leader's slow uplink.

use std::time::Duration;

use quorate_replica::{Profile, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, in_30s, put};
use crate::paused;

const PROFILES: [Profile; 3] = [Profile::Zone; 3];
const LAGGING: usize = 2;
/// The total size of the values that the follower misses.
const BYTES: usize = 6_000_000;
/// At this bandwidth, a heartbeat queues for up to 130 ms, which is more than two heartbeat intervals.
const BYTES_PER_SECOND: f64 = 500_000.0;

/// Lets a follower miss `values` writes and catch up. Returns whether it received a snapshot.
fn catch_up(values: usize, snapshot: SnapshotEvery) -> bool {
    paused::run(async {
        let (network, disks) = (TestNetwork::new(), [(); 3].map(|()| MemoryDisk::new()));
        let stores = disks.each_ref().map(paused::store);
        let replicas = paused::cluster_with_stores(&network, &PROFILES, &stores, snapshot).await;
        let leader = &replicas[0];
        replicas[LAGGING].stop().await;
        let mut last = None;
        for key in 0..values {
            let written = leader.propose(&put(key, BYTES / values), None, in_30s()).await;
            last = Some(written.unwrap().index);
        }
        sleep(Duration::from_secs(1)).await;
        let term = leader.leadership().borrow().term;

        network.limit_bandwidth(0, BYTES_PER_SECOND);
        let (begun, store) = (Instant::now(), paused::store(&disks[LAGGING]));
        let defaults = SnapshotEvery::default();
        let follower = paused::start(&network, &PROFILES, LAGGING, store.clone(), defaults).await;
        WAIT.until("the follower's Raft runs", async || follower.identity())
            .await;
        let transfer = Duration::from_secs_f64(BYTES as f64 / BYTES_PER_SECOND);
        while follower.status().applied < last {
            assert!(begun.elapsed() < 2 * transfer, "the follower makes no progress");
            let deadline = Instant::now() + Duration::from_secs(1);
            leader.read(deadline).await.expect("the leader serves reads");
            let written = leader.propose(&put(values, 1), None, deadline).await;
            written.expect("the leader serves writes");
            // Sleep long enough for the leader's lease to depend on heartbeats alone.
            sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(
            replicas[1].leadership().borrow().term,
            term,
            "there was an election"
        );
        assert!(begun.elapsed() > transfer / 2, "the link was not slow");
        follower.read_anywhere(in_30s()).await.unwrap();
        store.snapshot().is_some()
    })
}

#[test]
fn large_entries_cross_a_slow_link_without_an_election() {
    assert!(!catch_up(6, SnapshotEvery::default()));
}

#[test]
fn a_snapshot_crosses_a_slow_link_without_an_election() {
    assert!(catch_up(
        300,
        SnapshotEvery {
            entries: 290,
            keep: 0
        }
    ));
}
