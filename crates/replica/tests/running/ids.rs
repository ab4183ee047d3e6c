//! Tests that the leader prefetches id ranges, so that only the first allocation waits for a log commit.

use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_machine::{Command, Reply};
use quorate_replica::Replica;

use crate::harness::{TestCluster, in_30s};

/// The size of the range that a request for one id reserves.
const RANGE: u64 = 1_000;

async fn next_id(replica: &Replica) -> u64 {
    replica.take_ids(1, in_30s()).await.unwrap().unwrap()
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn the_next_range_is_prefetched() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let first = next_id(cluster.replica(leader)).await;
    assert_eq!(next_id(cluster.replica(leader)).await, first + 1);
    // Wait for the prefetch: once it is done, an id allocated directly through the log lies beyond both
    // ranges.
    loop {
        let outcome = cluster.propose(leader, Command::from(AllocId { count: 1 })).await;
        let Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated { first: after, .. })) = outcome else {
            panic!("{outcome:?}")
        };
        if after >= first + 2 * RANGE {
            break;
        }
    }
    // Remove the majority, so that the remaining ids can only come from the two ranges already reserved.
    cluster.crash((leader + 1) % 3);
    cluster.crash((leader + 2) % 3);
    let mut last = first + 1;
    for _ in 2..2 * RANGE {
        let id = next_id(cluster.replica(leader)).await;
        assert!(id > last, "{id} after {last}");
        last = id;
    }
}
