//! Tests how the client finds the leader and follows leader changes.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::Outcome;
use quorate_types::NodeId;
use tokio::time::{Instant, sleep};

use crate::assertions::{IMMEDIATE_MAX, assert_unavailable, assert_within};
use crate::cluster::{Cluster, alloc_ids, has_collection, spawn_allocate, wait_for_leader_loss};
use crate::model::{address, hint, not_leader};
use crate::replica::Fault;

#[tokio::test(start_paused = true)]
async fn any_one_seed_leads_to_the_leader_and_all_members() {
    let cluster = Cluster::of_three().await;
    for seed in 1..=3 {
        let client = cluster.client_with_seeds(&[seed]);
        let leader = client.ready().await.expect("a leader");
        assert_eq!(
            (leader.node, leader.term.0, leader.address),
            (NodeId(1), 1, address(1))
        );
        assert_eq!(client.members().len(), 3);
        client.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_pushed_and_requests_go_there_without_a_redirect() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let mut leader = client.leader();
    cluster.elect(2, 2);
    leader
        .wait_for(|l| l.as_ref().is_some_and(|l| l.node == NodeId(2)))
        .await
        .expect("the new leader is reported");
    let started = Instant::now();
    client.ids().allocate(1).await.expect("allocated");
    assert_within(started, IMMEDIATE_MAX);
    assert_eq!(
        cluster.model().received_ids.len(),
        2,
        "no attempt went to the old leader"
    );
}

#[tokio::test(start_paused = true)]
async fn a_redirect_is_followed_at_once() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    // The old leader redirects to replica 3 before the client has seen a topology report for term 2.
    cluster[1].inject([Fault::Fail(not_leader(Some(hint(3, 2))))]);
    cluster[3].set_leader(2, Some(3));
    let started = Instant::now();
    client.ids().allocate(1).await.expect("allocated");
    assert_within(started, IMMEDIATE_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_redirect_to_an_unknown_replica_is_followed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    let newcomer = cluster.start_unlisted_replica(4).await;
    newcomer.set_leader(2, Some(4));
    cluster[1].inject([Fault::Fail(not_leader(Some(hint(4, 2))))]);
    let started = Instant::now();
    client.ids().allocate(1).await.expect("allocated");
    assert_within(started, IMMEDIATE_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_long_dead_replica_is_dialled_at_once_when_it_becomes_leader() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    for _ in 0..5 {
        // Keep replica 3 down until the client's reconnect delay has grown to its maximum.
        cluster.kill(3);
        sleep(Duration::from_secs(60)).await;
        cluster.restart(3).await;
        cluster.kill(1);
        let term = client
            .leader()
            .borrow()
            .as_ref()
            .map_or(0, |leader| leader.term.0)
            + 1;
        cluster.elect(3, term);
        let started = Instant::now();
        client.ids().allocate(1).await.expect("allocated");
        assert_within(started, IMMEDIATE_MAX);
        cluster.restart(1).await;
        cluster.elect(1, term + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_breaks_every_connection_is_not_dialled_in_a_loop() {
    let cluster = Cluster::leaderless(1).await;
    cluster.elect(1, 1);
    let client = cluster.client_with_seeds(&[1]);
    let until = Instant::now() + Duration::from_secs(20);
    while Instant::now() < until {
        let mut leader = client.leader();
        leader
            .wait_for(Option::is_some)
            .await
            .expect("the client is open");
        cluster.network.disconnect(&address(1));
        wait_for_leader_loss(&client).await;
    }
    let dial_count = cluster.network.dial_count(&address(1));
    assert!(dial_count < 60, "{dial_count} dials in twenty seconds");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_sending_topology_reports_is_disconnected() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    sleep(Duration::from_secs(60)).await;
    assert!(
        client.leader().borrow().is_some(),
        "the replica repeats its report"
    );
    cluster[1].stop_repeating_reports(true);
    let quiet = Instant::now();
    wait_for_leader_loss(&client).await;
    let after = quiet.elapsed();
    assert!(
        after > Duration::from_secs(6) && after < Duration::from_secs(13),
        "{after:?}"
    );
    // The replica responds on a new connection.
    client.ids().allocate(1).await.expect("allocated");
}

#[tokio::test(start_paused = true)]
async fn requests_in_flight_survive_the_leaders_death_and_are_executed_once() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    // Half of the requests are executed without a response; the other half are not executed.
    cluster[1].inject((0..20).map(|n| {
        if n % 2 == 0 {
            Fault::ExecuteThenHang
        } else {
            Fault::Hang
        }
    }));
    let calls: Vec<_> = (0..20).map(|_| spawn_allocate(&client, 1)).collect();
    cluster[1].wait_for_faults().await;
    cluster.kill(1);
    cluster[2].set_leader(1, None);
    cluster[3].set_leader(1, None);
    let started = Instant::now();
    sleep(Duration::from_millis(10)).await;
    cluster.elect(2, 2);
    let mut ids_seen: Vec<u64> = Vec::new();
    for result in join_all(calls).await {
        ids_seen.push(result.expect("no panic").expect("allocated").start);
    }
    assert_within(started, Duration::from_millis(10) + IMMEDIATE_MAX);
    ids_seen.sort_unstable();
    ids_seen.dedup();
    assert_eq!(ids_seen.len(), 20, "no id is allocated twice");
    assert_eq!(cluster.model().executed.len(), 21, "no write is executed twice");
}

#[tokio::test(start_paused = true)]
async fn the_higher_term_is_followed_when_replicas_disagree() {
    let cluster = Cluster::leaderless(3).await;
    cluster[1].set_leader(4, Some(1));
    cluster[2].set_leader(5, Some(3));
    cluster[3].set_leader(5, Some(3));
    // The old leader has the lower term, and would hang any request that it got.
    cluster[1].inject([Fault::Hang, Fault::Hang]);
    let client = cluster.client();
    let mut leader = client.leader();
    leader
        .wait_for(|l| l.as_ref().is_some_and(|l| l.term.0 == 5))
        .await
        .expect("the client learns the new term");
    client.ids().allocate(1).await.expect("allocated");
    assert_eq!(leader.borrow().as_ref().map(|l| l.node), Some(NodeId(3)));
    assert_eq!(cluster[1].faults_left(), 2, "the old leader was not asked");
}

#[tokio::test(start_paused = true)]
async fn an_old_leader_that_keeps_reporting_is_not_followed_again() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    let mut leader = client.leader();
    leader
        .wait_for(|l| l.as_ref().is_some_and(|l| l.term.0 == 2))
        .await
        .expect("the client learns the new term");
    // Cut off from the cluster, the old leader reports every five seconds that it leads in term 1.
    sleep(Duration::from_secs(30)).await;
    assert_eq!(leader.borrow().as_ref().map(|l| l.node), Some(NodeId(2)));
    client.ids().allocate(1).await.expect("allocated");
}

#[tokio::test(start_paused = true)]
async fn a_request_during_an_election_is_held_by_a_replica_and_then_served() {
    let cluster = Cluster::leaderless(3).await;
    let client = cluster.client();
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.root().has_collection(has_collection("books")).await }
    });
    sleep(Duration::from_millis(400)).await;
    assert!(!call.is_finished());
    let started = Instant::now();
    cluster.elect(3, 7);
    assert!(!call.await.expect("no panic").expect("a response").exists);
    assert_within(started, Duration::from_millis(50));
}

#[tokio::test(start_paused = true)]
async fn the_client_switches_from_a_hanging_leader_after_an_election() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster[1].inject([Fault::ExecuteThenHang]);
    let call = spawn_allocate(&client, 5);
    sleep(Duration::from_millis(500)).await;
    cluster.elect(2, 2);
    let started = Instant::now();
    let ids = call.await.expect("no panic").expect("allocated");
    assert_eq!(ids, 2..7, "the retry returns the cached result");
    assert_within(started, Duration::from_millis(50));
    assert_eq!(cluster.model().executed.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_late_response_learns_of_the_new_leader_early() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    client.ids().allocate(1).await.expect("allocated");
    for node in 1..=3 {
        cluster[node].delay_topology_reports(true);
    }
    // Ordinary topology reports now lag by a second, and the dead leader's connection stays open. The late
    // responses must make the client probe another replica for the new leader.
    cluster[1].inject([Fault::Hang, Fault::Hang]);
    let call = spawn_allocate(&client, 1);
    let write = writes.send(alloc_ids(1)).await.expect("sent");
    sleep(Duration::from_millis(8)).await;
    assert_eq!(cluster[1].faults_left(), 0, "both calls hang at the old leader");
    let started = Instant::now();
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    call.await.expect("no panic").expect("allocated");
    write.await.expect("allocated");
    assert_within(started, Duration::from_millis(20));
}

#[tokio::test(start_paused = true)]
async fn late_responses_reveal_each_new_leader_early_across_many_elections() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    for node in 1..=3 {
        cluster[node].delay_topology_reports(true);
    }
    for term in 2..30 {
        let (dead, next) = (1 + (term - 2) % 3, 1 + (term - 1) % 3);
        cluster[dead].inject([Fault::Hang]);
        let call = spawn_allocate(&client, 1);
        sleep(Duration::from_millis(8)).await;
        assert_eq!(cluster[dead].faults_left(), 0, "the call hangs at the old leader");
        let started = Instant::now();
        for node in (1..=3).filter(|node| *node != dead) {
            cluster[node].set_leader(term, Some(next));
        }
        call.await.expect("no panic").expect("allocated");
        let took = started.elapsed();
        assert!(took < Duration::from_millis(20), "{took:?} in term {term}");
        cluster[dead].set_leader(term, Some(next));
        sleep(Duration::from_secs(3)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_client_switches_from_an_unresponsive_leader() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    // The host is gone: no connection breaks, and no request gets a response.
    cluster.network.freeze(&address(1), true);
    let call = spawn_allocate(&client, 1);
    sleep(Duration::from_secs(1)).await;
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    call.await.expect("no panic").expect("allocated");
    // HTTP/2 pings find the dead connection; after that, the dead host is dialled only occasionally.
    sleep(Duration::from_secs(10)).await;
    let leader = client.leader().borrow().clone();
    assert_eq!(leader.map(|l| l.node), Some(NodeId(2)));
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_to_a_living_leader_is_redialled_without_delay() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    for _ in 0..3 {
        cluster.network.disconnect(&address(1));
        let started = Instant::now();
        client.ids().allocate(1).await.expect("allocated");
        assert_within(started, Duration::from_millis(40));
        sleep(Duration::from_secs(2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn circular_redirects_are_retried_with_backoff() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    // The leader keeps redirecting to itself.
    cluster[1].inject((0..1000).map(|_| Fault::Fail(not_leader(Some(hint(1, 1))))));
    let error = client.ids().allocate(1).await.expect_err("always redirected");
    assert_unavailable(&error, Outcome::NotExecuted);
    let attempts = 1000 - cluster[1].faults_left();
    assert!(attempts < 60, "{attempts} attempts in ten seconds");
}
