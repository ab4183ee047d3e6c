//! Bounds the outage after the leader's process dies, with default settings. The clock is paused and the
//! network has no delay, so the outage consists of disk syncs and of whatever timers the protocol waits for.

use std::time::Duration;

use quorate_replica::{ChangeReason, Profile};
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::harness::{create_database, in_30s};
use crate::paused;

/// A sync takes up to 2 ms. A failover has five in a row: three for votes, the first entry and the write.
const OUTAGE_MAX: Duration = Duration::from_millis(12);

#[test]
fn a_write_succeeds_within_milliseconds_of_the_leaders_crash() {
    for size in [3, 5] {
        // The crash falls on different points between two heartbeats, and the write goes to each follower.
        for follower in 1..size {
            paused::run(async {
                let network = TestNetwork::new();
                let replicas = paused::cluster(&network, &vec![Profile::default(); size]).await;
                sleep(Duration::from_millis(13 * follower as u64)).await;
                let term = replicas[0].leadership().borrow().term;

                network.crash(0);
                let crashed = Instant::now();
                let written = replicas[follower].propose_anywhere(create_database("a"), in_30s());
                written.await.unwrap().0.unwrap();
                let outage = crashed.elapsed();
                println!("{size} replicas: {outage:?}");
                assert!(outage <= OUTAGE_MAX, "{size} replicas: {outage:?}");

                let leader = replicas[1..]
                    .iter()
                    .find(|replica| replica.leadership().borrow().serving);
                let change = leader.unwrap().status().last_change.unwrap();
                assert_eq!((change.reason, change.term.0), (ChangeReason::Crash, term.0 + 1));
                let steps: Vec<_> = change.steps.iter().map(|(step, _)| step.name()).collect();
                assert_eq!(
                    steps,
                    ["detected", "witnessed", "candidate", "elected", "first_commit"]
                );
            });
        }
    }
}

#[test]
fn a_split_election_ends_without_an_election_timeout() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Region; 5]).await;
        let term = replicas[0].leadership().borrow().term;
        // No replica has measured this delay, so the others elect a leader before the last one campaigns.
        network.delay(|flow| Duration::from_millis(if flow.touches(4) { 40 } else { 0 }));
        network.crash(0);
        sleep(Duration::from_millis(400)).await;
        let leadership = replicas[3].leadership().borrow().clone();
        assert_eq!((leadership.serving, leadership.term.0), (true, term.0 + 2));
    });
}
