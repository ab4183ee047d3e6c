//! Tests of how followers detect and replace an unresponsive leader. The clock is paused, so the measured
//! times depend only on the protocol.

use std::time::Duration;

use quorate_replica::{ChangeReason, Profile, Replica};
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::harness::{create_database, in_30s};
use crate::paused;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn isolate(network: &TestNetwork, host: usize) {
    network.block(move |flow| flow.caller == host || flow.callee == host);
}

fn max_term(replicas: &[Replica]) -> u64 {
    let terms = replicas
        .iter()
        .map(|replica| replica.leadership().borrow().term.0);
    terms.max().unwrap()
}

fn leader_index(replicas: &[Replica]) -> usize {
    let mut replicas = replicas.iter();
    replicas
        .position(|replica| replica.leadership().borrow().serving)
        .unwrap()
}

async fn write(replica: &Replica, name: &str) -> Duration {
    let began = Instant::now();
    let decided = replica.propose_anywhere(create_database(name), in_30s()).await;
    decided.unwrap().0.unwrap();
    began.elapsed()
}

/// Blocks the leader's traffic for `length`. Returns the latency of a write sent to a follower meanwhile.
async fn pause_leader(network: &TestNetwork, replicas: &[Replica], length: Duration, name: &str) -> Duration {
    let leader = leader_index(replicas);
    isolate(network, leader);
    let resume = async {
        sleep(length).await;
        network.unblock_all();
    };
    let (took, ()) = tokio::join!(write(&replicas[(leader + 1) % replicas.len()], name), resume);
    sleep(ms(1_000)).await;
    took
}

#[test]
fn a_silent_leader_is_replaced_long_before_the_election_timeout() {
    for size in [3, 5] {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &vec![Profile::Zone; size]).await;
            let before = max_term(&replicas);
            let took = pause_leader(&network, &replicas, ms(2_000), "a").await;
            assert!((ms(80)..ms(160)).contains(&took), "{size} replicas: {took:?}");
            assert_eq!(max_term(&replicas), before + 1);
            let change = replicas[leader_index(&replicas)].status().last_change.unwrap();
            assert_eq!(change.reason, ChangeReason::Timeout);
        });
    }
}

#[test]
fn a_minority_that_suspects_the_leader_does_not_depose_it() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 5]).await;
        let before = max_term(&replicas);
        network.block(|flow| matches!((flow.caller, flow.callee), (0, 1 | 2) | (1 | 2, 0)));
        sleep(ms(3_000)).await;
        network.unblock_all();
        write(&replicas[1], "a").await;
        assert_eq!((leader_index(&replicas), max_term(&replicas)), (0, before));
    });
}

#[test]
fn a_leader_that_returns_during_the_election_causes_no_long_outage() {
    let mut elections = 0;
    for length in (76..130).step_by(3) {
        elections += paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
            let before = max_term(&replicas);
            let first = pause_leader(&network, &replicas, ms(length), "a");
            let second = async {
                sleep(ms(length + 30)).await;
                write(&replicas[2], "b").await
            };
            let (first, second) = tokio::join!(first, second);
            assert!(
                first.max(second) < ms(250),
                "pause of {length} ms: {first:?}, {second:?}"
            );
            max_term(&replicas) - before
        });
    }
    assert!(
        (1..18).contains(&elections),
        "some of the 18 pause lengths, but not all, must cause an election"
    );
}

#[test]
fn only_one_of_repeated_short_leader_pauses_causes_an_election() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let before = max_term(&replicas);
        for round in 0..8 {
            pause_leader(&network, &replicas, ms(160), &format!("d{round}")).await;
        }
        assert_eq!(max_term(&replicas), before + 1);
    });
}

#[test]
fn retries_of_a_leader_that_gets_no_responses_do_not_prevent_an_election() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        // Each new connection delivers its first request, and then breaks.
        network.break_blocked_after(ms(10));
        network.block(|flow| flow.caller == 0 && flow.is_response);
        let deadline = Instant::now() + ms(100);
        replicas[0]
            .propose(&create_database("lost"), None, deadline)
            .await
            .unwrap_err();
        sleep(ms(2_000)).await;
        assert_ne!(leader_index(&replicas), 0);
    });
}
