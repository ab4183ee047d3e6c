//! A leader that was replaced without noticing serves no stale read, whatever reaches it afterwards.
//!
//! Three replicas run on a paused clock. The old leader has longer timeouts than its followers, which
//! stands for a process that was frozen: it still believes that it leads when its successor has acknowledged
//! a write.

use std::time::Duration;

use quorate_replica::{Profile, Replica};
use quorate_test_network::{Flow, TestNetwork};
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, create_database, in_30s};
use crate::paused;

const OLD_LEADER: usize = 0;
/// The database that only the new leader has created.
const NEW_DATABASE: &str = "after";
/// Long enough to deliver all messages in flight, and too short for any timeout to fire.
const DELIVERY_TIME: Duration = Duration::from_millis(10);

fn touches_old(flow: Flow) -> bool {
    flow.caller == OLD_LEADER || flow.callee == OLD_LEADER
}

/// Isolates the leader while its last entry's acknowledgements are in flight. Its successor commits a write.
async fn depose(network: &TestNetwork) -> Vec<Replica> {
    let replicas = paused::cluster(network, &[Profile::Zone, Profile::Lan, Profile::Lan]).await;
    let serves = |index: &usize| replicas[*index].leadership().borrow().serving;
    let old = replicas[OLD_LEADER].clone();
    old.propose(&create_database("before"), None, in_30s())
        .await
        .unwrap();
    // Opens the stream on which the leader asks for a follower's vote.
    old.read(in_30s()).await.unwrap();
    sleep(DELIVERY_TIME).await;

    network.block(|flow| flow.caller == OLD_LEADER && flow.is_response);
    tokio::spawn(async move { old.propose(&create_database("in_flight"), None, in_30s()).await });
    sleep(DELIVERY_TIME).await;
    network.block(touches_old);

    let new = WAIT.until("a new leader", async || (1..3).find(serves)).await;
    let create = create_database(NEW_DATABASE);
    let created = replicas[new].propose(&create, None, in_30s()).await;
    created.unwrap().outcome.unwrap();
    assert!(serves(&OLD_LEADER), "the old leader must not have noticed");
    replicas
}

/// Whether a read at the deposed leader misses the new leader's write, while `meanwhile` unblocks some
/// traffic.
fn reads_stale(meanwhile: impl AsyncFnOnce(&TestNetwork)) -> bool {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = depose(&network).await;
        let read = replicas[OLD_LEADER].read(Instant::now() + Duration::from_secs(1));
        let (read, ()) = tokio::join!(read, meanwhile(&network));
        read.is_ok_and(|image| !image.has_database(NEW_DATABASE))
    })
}

/// The followers respond to the old leader again, with their new votes. The new leader's entries do not reach
/// it.
async fn followers_respond(network: &TestNetwork) {
    sleep(DELIVERY_TIME).await;
    network.block(|flow| flow.callee == OLD_LEADER);
}

/// Delivers the followers' delayed acknowledgements one at a time. The first commits the entry, so the old
/// leader sends its commit index to the other follower. The second must not be taken for the response to that
/// newer request, which would confirm the leadership.
async fn old_acknowledgements_arrive(network: &TestNetwork) {
    sleep(DELIVERY_TIME).await;
    for last in [1, 2] {
        network.block(move |flow| {
            let is_released = flow.caller == OLD_LEADER && flow.is_response && flow.callee <= last;
            touches_old(flow) && !is_released
        });
        sleep(DELIVERY_TIME).await;
    }
}

#[test]
fn no_stale_read_when_followers_have_voted_for_another() {
    assert!(!reads_stale(followers_respond));
}

#[test]
fn no_stale_read_when_old_acknowledgements_arrive_late() {
    assert!(!reads_stale(old_acknowledgements_arrive));
}

quorate_types::if_bugs_are_planted! {
    use quorate_types::sabotage::{Bug, with_bug};

    #[test]
    fn ignoring_the_reported_vote_would_be_noticed() {
        assert!(with_bug(Bug::ReportedVoteIgnored, || reads_stale(followers_respond)));
    }
}
