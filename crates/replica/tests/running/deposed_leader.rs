//! A leader that was replaced without noticing serves no stale read, whatever reaches it afterwards.
//!
//! Three whole replicas run on a paused clock. The old leader has longer timeouts than its followers, which
//! stands for a process that was frozen: it still believes that it leads when its successor has acknowledged
//! a write.

use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Profile, Replica};
use tokio::time::{Instant, sleep};

use crate::harness::{database, in_30s, until};
use crate::held_network::{Flow, HeldNetwork};
use crate::paused;

/// The replica that leads at first.
const OLD: usize = 0;
/// The database that only the new leader has created.
const NEW_DATABASE: &str = "after";
/// Long enough to deliver all messages in flight, and too short for any timeout to fire.
const SETTLE: Duration = Duration::from_millis(10);

fn touches_old(flow: Flow) -> bool {
    flow.caller == OLD || flow.callee == OLD
}

/// Cuts [`OLD`] off while the acknowledgements of its last entry are in flight, and lets its successor commit
/// a write.
async fn depose(network: &Arc<HeldNetwork>) -> Vec<Replica> {
    let replicas = paused::cluster(network, &[Profile::Zone, Profile::Lan, Profile::Lan]).await;
    let serves = |index: &usize| replicas[*index].leadership().borrow().serving;
    let old = replicas[OLD].clone();
    old.propose(&database("before"), None, in_30s()).await.unwrap();
    sleep(SETTLE).await;

    network.hold(|flow| flow.caller == OLD && flow.is_response);
    tokio::spawn(async move { old.propose(&database("in_flight"), None, in_30s()).await });
    sleep(SETTLE).await;
    network.hold(touches_old);

    let new = until("a new leader", || (1..3).find(serves)).await;
    let create = database(NEW_DATABASE);
    let created = replicas[new].propose(&create, None, in_30s()).await;
    created.unwrap().outcome.unwrap();
    assert!(serves(&OLD), "the old leader must not have noticed");
    replicas
}

/// Whether a read at the deposed leader misses the new leader's write, while `meanwhile` opens parts of the
/// network.
fn reads_stale(meanwhile: impl AsyncFnOnce(&HeldNetwork)) -> bool {
    paused::run(async {
        let network = HeldNetwork::new();
        let replicas = depose(&network).await;
        let read = replicas[OLD].read(Instant::now() + Duration::from_secs(1));
        let (read, ()) = tokio::join!(read, meanwhile(&network));
        read.is_ok_and(|image| !image.has_database(NEW_DATABASE))
    })
}

/// The followers respond to the old leader again, with their new votes. The new leader's entries do not reach
/// it.
async fn followers_respond(network: &HeldNetwork) {
    sleep(SETTLE).await;
    network.hold(|flow| flow.callee == OLD);
}

/// The old acknowledgements arrive one after the other. The first commits the entry, so the old leader sends
/// its commit index to the other follower. The second must not count as the response to that later request.
async fn old_acknowledgements_arrive(network: &HeldNetwork) {
    sleep(SETTLE).await;
    for last in [1, 2] {
        network.hold(move |flow| {
            let is_released = flow.caller == OLD && flow.is_response && flow.callee <= last;
            touches_old(flow) && !is_released
        });
        sleep(SETTLE).await;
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

quorate_types::when_sabotage! {
    use quorate_types::sabotage::{Bug, with};

    #[test]
    fn counting_a_response_for_later_requests_would_be_noticed() {
        assert!(with(Bug::AnswerForLater, || reads_stale(old_acknowledgements_arrive)));
    }
}
