//! A restore leaves a replica with a later term's vote for a member that never asked for it.

use std::time::Duration;

use quorate_replica::{Profile, Replica, SnapshotEvery};
use quorate_store::{MemoryDisk, Vote};
use quorate_test_network::TestNetwork;
use quorate_types::Term;
use tokio::time::sleep;

use crate::harness::{create_database, in_30s};
use crate::paused;

const RESTORED: usize = 2;

/// Replica 0 leads. [`RESTORED`] restarts with a vote for `named`, and the leader cannot reach it.
async fn cluster(network: &TestNetwork, named: usize) -> Vec<Replica> {
    let (profiles, snapshot) = ([Profile::Zone; 3], SnapshotEvery::default());
    let disks = [(); 3].map(|()| MemoryDisk::new());
    let stores = disks.each_ref().map(paused::store);
    let mut replicas = paused::cluster_with_stores(network, &profiles, &stores, snapshot).await;
    let vote = Vote {
        term: Term(1_000),
        node: replicas[named].identity().unwrap().1,
        committed: false,
    };
    replicas.remove(RESTORED).stop().await;
    drop(stores);
    // Like a backup, the replica lacks the latest write, so it cannot win an election itself.
    write(&replicas[0], "later").await;
    let store = paused::store(&disks[RESTORED]);
    store.save_vote(vote, Box::new(Result::unwrap));
    sleep(Duration::from_secs(1)).await;
    network.block(|flow| flow.caller == 0 && flow.callee == RESTORED);
    replicas.push(paused::start(network, &profiles, RESTORED, store, snapshot).await);
    sleep(Duration::from_secs(5)).await;
    replicas
}

async fn write(replica: &Replica, name: &str) {
    let written = replica.propose_anywhere(create_database(name), in_30s()).await;
    written.unwrap().0.unwrap();
}

async fn assert_all_serve(network: &TestNetwork, replicas: &[Replica]) {
    network.unblock_all();
    sleep(Duration::from_secs(5)).await;
    write(&replicas[0], "after").await;
    for replica in replicas {
        let image = replica.read_anywhere(in_30s()).await.unwrap();
        assert!(image.has_database("later") && image.has_database("after"));
    }
}

#[test]
fn a_leader_is_elected_whichever_member_the_vote_names() {
    for named in 0..3 {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = cluster(&network, named).await;
            assert_all_serve(&network, &replicas).await;
        });
    }
}

#[test]
fn a_candidate_does_not_lead_in_a_term_that_it_has_left() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = cluster(&network, 1).await;
        // The rejection reaches the candidate before the old leader's vote.
        network.block(|flow| matches!((flow.caller, flow.callee), (0, RESTORED) | (1, 0)));
        let (leader, (_, candidate)) = (replicas[0].clone(), replicas[1].identity().unwrap());
        tokio::spawn(async move { leader.transfer_leadership(Some(candidate), in_30s()).await });
        sleep(Duration::from_millis(100)).await;
        network.block(|flow| flow.caller == 0 && flow.callee == RESTORED);
        sleep(Duration::from_millis(100)).await;
        assert_all_serve(&network, &replicas).await;
    });
}

quorate_types::if_bugs_are_planted! {
    #[test]
    fn adopting_the_vote_would_be_noticed() {
        use quorate_types::sabotage::{Bug, with_bug};
        let tests: [fn(); 2] = [
            a_leader_is_elected_whichever_member_the_vote_names,
            a_candidate_does_not_lead_in_a_term_that_it_has_left,
        ];
        for test in tests {
            assert!(std::panic::catch_unwind(|| with_bug(Bug::UncastVoteAdopted, test)).is_err());
        }
    }
}
