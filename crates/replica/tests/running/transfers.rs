//! A transfer of leadership to a replica that lags, as one does after a restart.

use std::time::Duration;

use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{Profile, Replica};
use quorate_types::NodeId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::paused;
use crate::test_network::TestNetwork;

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
