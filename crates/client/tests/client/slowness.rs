//! Neither a slow leader nor a client that lacks CPU causes more load.

use std::time::Duration;

use quorate_client::{Client, Session, SessionState, v1};
use tokio::time::{advance, sleep};

use crate::cluster::{Cluster, spawn_allocate};
use crate::model::address;
use crate::replica::Fault;

const SECOND: Duration = Duration::from_secs(1);
const BALANCER: u64 = 9;

/// Node 1 leads, and the session has a TTL of three seconds.
async fn start(nodes: u64) -> (Cluster, Client, Session) {
    let cluster = Cluster::leaderless(nodes).await;
    cluster.elect(1, 1);
    let client = cluster.client_with_seeds(&[1]);
    let session = client
        .session(v1::Worker::default(), 3 * SECOND)
        .open()
        .await
        .expect("opened");
    sleep(2 * SECOND).await;
    (cluster, client, session)
}

fn dials(cluster: &Cluster) -> [usize; 3] {
    [1, 2, 3].map(|node| cluster.network.dial_count(&address(node)))
}

async fn pause_leader(cluster: &Cluster, pause: Duration) {
    cluster.network.freeze(&address(1), true);
    cluster.model().holds_forwarded_calls.send_replace(true);
    sleep(pause).await;
    cluster.network.freeze(&address(1), false);
    cluster.model().holds_forwarded_calls.send_replace(false);
    sleep(SECOND / 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_gets_no_new_connection_or_stream() {
    let (cluster, _client, session) = start(3).await;
    for seconds in [1, 2, 6, 3, 6, 6] {
        pause_leader(&cluster, seconds * SECOND).await;
        assert_eq!(*session.state().borrow(), SessionState::Ready);
    }
    assert_eq!(dials(&cluster), [1, 1, 1]);
    let model = cluster.model();
    assert_eq!((model.streams_opened, model.open_streams), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_that_responds_to_other_replicas_is_left_without_a_dial() {
    let (cluster, client, _session) = start(3).await;
    cluster.network.freeze(&address(1), true);
    let _call = spawn_allocate(&client, 1);
    sleep(SECOND * 11 / 10).await;
    let probes = cluster.model().probes;
    assert_eq!(probes, 2);
    assert_eq!(
        dials(&cluster),
        [2, 1, 1],
        "only the closed connection is dialled again"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_without_calls_does_not_dial_while_its_session_has_time() {
    let cluster = Cluster::leaderless(1).await;
    cluster.elect(1, 1);
    let client = cluster.client_with_seeds(&[1]);
    let opening = client.session(v1::Worker::default(), 10 * SECOND).open();
    let _session = opening.await.expect("opened");
    for _ in 0..30 {
        pause_leader(&cluster, 3 * SECOND).await;
    }
    assert_eq!(cluster.network.dial_count(&address(1)), 1);
    assert_eq!(cluster.model().streams_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_behind_a_balancer_dials_soon_if_its_replica_is_cut_off_and_late_if_that_cannot_forward() {
    for is_cut_off in [true, false] {
        let (cluster, client) = start_behind_balancer().await;
        cluster.model().holds_forwarded_calls.send_replace(true);
        cluster[2].inject((0..100).map(|_| Fault::Hang));
        let _call = spawn_allocate(&client, 1);
        sleep(SECOND / 2).await;
        if is_cut_off {
            cluster[2].set_leader(1, None);
        }
        let has_dialled = || cluster.network.dial_count(&address(BALANCER)) > 1;
        sleep(2 * SECOND).await;
        assert_eq!(has_dialled(), is_cut_off);
        sleep(3 * SECOND).await;
        assert!(has_dialled());
    }
}

/// Node 2 is behind the balancer. It names node 1 as the leader.
async fn start_behind_balancer() -> (Cluster, Client) {
    let cluster = Cluster::of_three().await;
    cluster.kill_all();
    cluster[2].serve(&cluster.network, &address(BALANCER)).await;
    let client = cluster.client_with_seeds(&[BALANCER]);
    (cluster, client)
}

#[tokio::test(start_paused = true)]
async fn an_election_does_not_make_a_client_behind_a_balancer_dial_the_members() {
    let (cluster, _client) = start_behind_balancer().await;
    sleep(SECOND / 2).await;
    let before = dials(&cluster);
    cluster.elect(2, 2);
    sleep(2 * SECOND).await;
    assert_eq!(dials(&cluster), before);
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_not_replaced_for_a_delay_that_the_last_renewal_also_had() {
    let (cluster, _client, _session) = start(3).await;
    cluster[1].delay_session_opening(3 * SECOND / 2);
    cluster[1].ignore_keepalives(true);
    sleep(60 * SECOND).await;
    assert_eq!(dials(&cluster), [1, 1, 1]);
    // Without the allowance, there would be 24.
    let opened = cluster.model().streams_opened;
    assert!((12..=16).contains(&opened), "{opened}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_did_not_run_waits_again_before_it_dials() {
    for is_starved in [true, false] {
        let (cluster, client, _session) = start(1).await;
        cluster.network.freeze(&address(1), true);
        let _call = spawn_allocate(&client, 1);
        sleep(SECOND / 3).await;
        match is_starved {
            true => advance(2 * SECOND).await,
            false => sleep(2 * SECOND).await,
        }
        sleep(SECOND / 3).await;
        assert_eq!(cluster.network.dial_count(&address(1)) == 1, is_starved);
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_dialled_once_and_then_left_alone_for_seconds() {
    let (cluster, _client, _session) = start(3).await;
    cluster.kill(1);
    sleep(SECOND / 3).await;
    cluster.elect(2, 2);
    sleep(2 * SECOND).await;
    assert_eq!(dials(&cluster), [2, 1, 1]);
    sleep(4 * SECOND).await;
    assert!(matches!(dials(&cluster), [3 | 4, 1, 1]), "{:?}", dials(&cluster));
}
