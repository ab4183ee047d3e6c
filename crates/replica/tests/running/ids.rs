//! Id allocation in whole clusters: after the first request, no request waits for the log.

use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_machine::{Command, Reply};
use quorate_replica::Replica;

use crate::harness::{Group, in_30s};

/// The size of the range that a request for one id reserves.
const RANGE: u64 = 1_000;

async fn take(replica: &Replica) -> u64 {
    replica.take_ids(1, in_30s()).await.unwrap().unwrap()
}

#[tokio::test]
async fn the_next_range_is_prefetched() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let first = take(group.replica(leader)).await;
    assert_eq!(take(group.replica(leader)).await, first + 1);
    // Once the next range is reserved, ids from the log come after it.
    loop {
        let outcome = group.propose(leader, Command::from(AllocId { count: 1 })).await;
        let Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated { first: after, .. })) = outcome else {
            panic!("{outcome:?}")
        };
        if after >= first + 2 * RANGE {
            break;
        }
    }
    // Without a majority, no further range can be reserved.
    group.crash((leader + 1) % 3);
    group.crash((leader + 2) % 3);
    let mut last = first + 1;
    for _ in 2..2 * RANGE {
        let id = take(group.replica(leader)).await;
        assert!(id > last, "{id} after {last}");
        last = id;
    }
}
