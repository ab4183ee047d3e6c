//! Leader priorities, and what outranks them.

use std::time::Duration;

use quorate_replica::{Profile, Replica, ReplicaConfig};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;
use quorate_types::Term;
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, in_30s, put};
use crate::paused;

/// Longer than a healthy replica waits for the leadership.
const TRANSFER_DELAY: Duration = Duration::from_secs(14);

struct Cluster {
    network: TestNetwork,
    priorities: [i32; 3],
    disks: [MemoryDisk; 3],
    replicas: Vec<Replica>,
}

impl Cluster {
    /// The last replica leads at first.
    async fn new(priorities: [i32; 3]) -> Self {
        let mut cluster = Self {
            network: TestNetwork::new(),
            priorities,
            disks: [(); 3].map(|()| MemoryDisk::new()),
            replicas: Vec::new(),
        };
        for index in 0..3 {
            cluster.replicas.push(cluster.start(index).await);
        }
        cluster.time_until_leader(2).await;
        sleep(Duration::from_secs(1)).await;
        cluster
    }

    async fn start(&self, index: usize) -> Replica {
        let configure = |config: &mut ReplicaConfig| config.leader_priority = self.priorities[index];
        let store = paused::store(&self.disks[index]);
        paused::start_with(&self.network, &[Profile::Region; 3], index, store, configure).await
    }

    async fn time_until_leader(&self, index: usize) -> Duration {
        let (began, leadership) = (Instant::now(), self.replicas[index].leadership());
        WAIT.until("the expected leader", async || leadership.borrow().serving)
            .await;
        began.elapsed()
    }

    fn term(&self) -> Term {
        self.replicas[2].leadership().borrow().term
    }

    async fn assert_no_election(&self) {
        let term = self.term();
        self.replicas[2]
            .propose_anywhere(put(0, 1), in_30s())
            .await
            .unwrap()
            .0
            .unwrap();
        sleep(TRANSFER_DELAY).await;
        assert_eq!(self.term(), term);
    }
}

#[test]
fn equal_priorities_move_nothing() {
    paused::run(async { Cluster::new([5, 0, 5]).await.assert_no_election().await });
}

#[test]
fn a_replica_that_keeps_crashing_is_replaced_at_once_and_returns_ever_later() {
    paused::run(async {
        let mut cluster = Cluster::new([2, 1, 0]).await;
        cluster.time_until_leader(0).await;
        for seconds in [10, 20] {
            sleep(Duration::from_secs(1)).await;
            cluster.replicas[0].stop().await;
            assert!(cluster.time_until_leader(1).await < Duration::from_millis(20));
            cluster.replicas[0] = cluster.start(0).await;
            let took = cluster.time_until_leader(0).await;
            assert!((seconds..seconds + 4).contains(&took.as_secs()), "{took:?}");
        }
    });
}

#[test]
fn a_stopping_leader_hands_over_to_the_next_priority_for_good() {
    paused::run(async {
        let cluster = Cluster::new([1, 0, -1]).await;
        cluster.time_until_leader(0).await;
        cluster.replicas[0].prepare_stop().await;
        assert_eq!(cluster.time_until_leader(1).await, Duration::ZERO);
        cluster.assert_no_election().await;
    });
}

#[test]
fn a_sick_or_declining_replica_leads_only_after_it_has_recovered() {
    let faults: [fn(&Cluster, bool); 4] = [
        |cluster, is_on| cluster.disks[0].stall(is_on),
        |cluster, is_on| {
            cluster
                .network
                .block(move |flow| is_on && flow.touches(0) && flow.bytes > 1_400)
        },
        |cluster, is_on| cluster.replicas[0].decline_leadership(is_on),
        // The preferred replica would cut off the third.
        |cluster, is_on| {
            cluster
                .network
                .block(move |flow| is_on && flow.touches(0) && flow.touches(1))
        },
    ];
    for set_fault in faults {
        paused::run(async {
            let cluster = Cluster::new([1, 0, 0]).await;
            set_fault(&cluster, true);
            cluster.assert_no_election().await;
            set_fault(&cluster, false);
            assert!(cluster.time_until_leader(0).await >= Duration::from_secs(10));
        });
    }
}

#[test]
fn a_replica_that_is_down_for_all_does_not_keep_the_preferred_one_from_leading() {
    paused::run(async {
        let cluster = Cluster::new([1, 0, 0]).await;
        cluster.network.block(|flow| flow.touches(1));
        assert!(cluster.time_until_leader(0).await < 2 * TRANSFER_DELAY);
    });
}

#[test]
fn a_stopping_leader_takes_a_fit_successor_or_else_any() {
    for (declining, successor) in [(&[0][..], 1), (&[0, 1][..], 0)] {
        paused::run(async {
            let cluster = Cluster::new([1, 0, 1]).await;
            for index in declining {
                cluster.replicas[*index].decline_leadership(true);
            }
            sleep(Duration::from_secs(1)).await;
            cluster.replicas[2].prepare_stop().await;
            assert_eq!(cluster.time_until_leader(successor).await, Duration::ZERO);
        });
    }
}

#[test]
fn a_leader_is_elected_although_every_replica_declines() {
    paused::run(async {
        let cluster = Cluster::new([1, 0, 0]).await;
        cluster
            .replicas
            .iter()
            .for_each(|replica| replica.decline_leadership(true));
        cluster.network.crash(2);
        assert!(cluster.time_until_leader(1).await < Duration::from_millis(20));
    });
}

#[test]
fn a_leader_with_a_program_waits_until_the_preferred_replica_has_one() {
    paused::run(async {
        let cluster = Cluster::new([1, 0, 0]).await;
        cluster.replicas[2].decline_leadership(false);
        cluster.assert_no_election().await;
        cluster.replicas[0].decline_leadership(false);
        cluster.time_until_leader(0).await;
    });
}

#[test]
fn a_transfer_does_not_wait_for_a_preferred_replica_that_lags() {
    paused::run(async {
        let cluster = Cluster::new([1, 0, 1]).await;
        let leader = &cluster.replicas[2];
        cluster.network.block(|flow| flow.touches(0));
        leader.propose(&put(0, 1), None, in_30s()).await.unwrap();
        let (transferred, took) = tokio::join!(
            leader.transfer_leadership(None, in_30s()),
            cluster.time_until_leader(1)
        );
        transferred.unwrap();
        assert!(took < Duration::from_millis(20), "{took:?}");
    });
}
