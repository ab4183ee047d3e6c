//! Tests when the sessions of a large fleet return after a leader change.

use std::time::Duration;

use quorate_client::{Client, Session, SessionState, v1};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::model::address;
use crate::replica::Fault;

const SECOND: Duration = Duration::from_secs(1);
const SESSIONS: u32 = 20;

/// The leader asks for resumes within `window`. Ordinary topology streams name a new leader after a second.
async fn start(ttl: Duration, window: Duration) -> (Cluster, Client, Vec<Session>) {
    let cluster = Cluster::leaderless(3).await;
    cluster.model().holds_forwarded_calls.send_replace(true);
    cluster.model().resume_within_ms = u64::try_from(window.as_millis()).unwrap();
    cluster.elect(1, 1);
    let (client, mut sessions) = (cluster.client(), Vec::new());
    for _ in 0..SESSIONS {
        let opening = client.session(v1::Worker::default(), ttl).open();
        sessions.push(opening.await.expect("opened"));
    }
    sleep(SECOND).await;
    for node in 1..=3 {
        cluster[node].delay_topology_reports(true);
    }
    (cluster, client, sessions)
}

fn resumed(cluster: &Cluster) -> u32 {
    cluster.model().streams_opened - SESSIONS
}

#[tokio::test(start_paused = true)]
async fn sessions_wait_for_the_stagger_and_then_do_not_pause_again() {
    let (cluster, _client, _sessions) = start(60 * SECOND, SECOND * 11 / 10).await;
    cluster.kill(1);
    cluster.elect(2, 2);
    sleep(SECOND * 9 / 10).await;
    assert_eq!(resumed(&cluster), 0);
    sleep(SECOND / 4).await;
    assert_eq!(resumed(&cluster), SESSIONS);
}

#[tokio::test(start_paused = true)]
async fn sessions_spread_their_resumes_after_a_redirect() {
    let (cluster, _client, _sessions) = start(60 * SECOND, SECOND).await;
    cluster.elect(2, 2);
    sleep(SECOND / 25).await;
    assert_eq!(resumed(&cluster), 0);
    sleep(SECOND).await;
    assert_eq!(resumed(&cluster), SESSIONS);
}

#[tokio::test(start_paused = true)]
async fn a_session_with_a_short_ttl_does_not_wait_for_the_stagger_after_a_freeze() {
    let (cluster, _client, sessions) = start(2 * SECOND, SECOND / 10).await;
    cluster.network.freeze(&address(1), true);
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    sleep(SECOND / 5).await;
    assert_eq!(resumed(&cluster), SESSIONS);
    assert_eq!(*sessions[0].state().borrow(), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_not_probed_while_it_resumes_the_sessions() {
    let (cluster, _client, _sessions) = start(12 * SECOND, SECOND).await;
    cluster[2].inject((0..SESSIONS).map(|_| Fault::Hang));
    cluster.elect(2, 2);
    let elected = Instant::now();
    while cluster.model().probes == 0 && elected.elapsed() < 2 * SECOND {
        sleep(SECOND / 100).await;
    }
    let first_probe = elected.elapsed();
    assert!(
        first_probe > SECOND && first_probe < 2 * SECOND,
        "{first_probe:?}"
    );
}
