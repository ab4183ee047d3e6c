//! A transfer of leadership to a replica that lags, as one does after a restart.

use std::time::Duration;

use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{Profile, Replica, SnapshotEvery, TransferError};
use quorate_store::MemoryDisk;
use quorate_test_network::TestNetwork;
use quorate_types::NodeId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::harness::{in_30s, put};
use crate::paused;

const TARGET: usize = 1;

fn node(replica: &Replica) -> NodeId {
    replica.identity().unwrap().1
}

async fn write_promptly(leader: &Replica) {
    let (write, deadline) = (
        Command::from(AllocId { count: 1 }),
        Instant::now() + Duration::from_millis(50),
    );
    leader.propose(&write, None, deadline).await.unwrap();
}

async fn transfer_to_lagging_target(
    network: &TestNetwork,
    replicas: &[Replica],
    timeout: Duration,
) -> JoinHandle<NodeId> {
    network.block(|flow| (flow.caller, flow.callee) == (0, TARGET));
    write_promptly(&replicas[0]).await;
    let (leader, target) = (replicas[0].clone(), node(&replicas[TARGET]));
    tokio::spawn(async move {
        let leadership = leader
            .transfer_leadership(Some(target), Instant::now() + timeout)
            .await;
        leadership.unwrap().leader.unwrap().node
    })
}

#[test]
fn the_leader_serves_until_the_target_has_caught_up() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let transfer = transfer_to_lagging_target(&network, &replicas, Duration::from_secs(30)).await;
        for _ in 0..10 {
            sleep(Duration::from_millis(80)).await;
            write_promptly(&replicas[0]).await;
        }
        network.unblock_all();
        assert_eq!(transfer.await.unwrap(), node(&replicas[TARGET]));
    });
}

#[test]
fn another_voter_takes_over_in_time_if_the_target_never_catches_up() {
    for timeout_ms in [300, 1_500, 30_000] {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
            let began = Instant::now();
            let transfer =
                transfer_to_lagging_target(&network, &replicas, Duration::from_millis(timeout_ms)).await;
            assert_eq!(transfer.await.unwrap(), node(&replicas[2]));
            assert!(began.elapsed() < Duration::from_secs(3));
        });
    }
}

#[test]
fn a_waiting_transfer_does_not_delay_an_urgent_one() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let _waiting = transfer_to_lagging_target(&network, &replicas, Duration::from_secs(30)).await;
        sleep(Duration::from_millis(100)).await;
        let urgent = replicas[0].transfer_leadership(None, Instant::now() + Duration::from_millis(100));
        assert_eq!(urgent.await.unwrap().leader.unwrap().node, node(&replicas[2]));
    });
}

#[test]
fn no_election_interrupts_the_catch_up_of_the_only_follower() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let leader = &replicas[0];
        network.block(|flow| flow.caller == 0 && flow.callee == TARGET);
        for key in 0..20 {
            leader.propose(&put(key, 500_000), None, in_30s()).await.unwrap();
        }
        // The target needs five seconds to catch up.
        network.limit_bandwidth(0, 2e6);
        network.crash(2);
        network.unblock_all();
        sleep(Duration::from_millis(100)).await;

        let term = leader.leadership().borrow().term;
        let new = leader.transfer_leadership(None, in_30s()).await.unwrap();
        assert_eq!(new.leader.unwrap().node, node(&replicas[TARGET]));
        assert_eq!(new.term.0, term.0 + 1);
    });
}

#[test]
fn a_transfer_ends_when_the_old_leader_is_elected_again() {
    paused::run(async {
        let network = TestNetwork::new();
        let disks = [(); 3].map(|()| MemoryDisk::new());
        let stores = disks.each_ref().map(paused::store);
        // The target has longer timeouts, so that the old leader campaigns first.
        let profiles = [Profile::Zone, Profile::Region, Profile::Zone];
        let replicas =
            paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        let leader = &replicas[0];
        disks[TARGET].stall(true);
        write_promptly(leader).await;
        network.crash(2);
        sleep(Duration::from_millis(100)).await;

        let (transfer, ()) = tokio::join!(leader.transfer_leadership(None, in_30s()), async {
            sleep(Duration::from_millis(2_800)).await;
            disks[TARGET].stall(false);
        });
        assert_eq!(transfer.unwrap_err(), TransferError::TimedOut);
        let term = leader.leadership().borrow().term;
        leader.propose(&put(0, 1), None, in_30s()).await.unwrap();
        assert_eq!(leader.leadership().borrow().term, term, "no further election");

        let repeated = leader.transfer_leadership(None, in_30s()).await;
        assert_eq!(repeated.unwrap().leader.unwrap().node, node(&replicas[TARGET]));
    });
}
