//! Tests leader election for external services. Candidates compete for an elected role; the winner has a
//! grant, with a fencing token and a deadline that its heartbeats extend. "Leader" means the Raft leader.

use std::time::{Duration, Instant};

use quorate::{Coordinator, MemberName, unstable};
use quorate_api::v1;
use quorate_client::{Candidate, Client, Credentials, Error, Grant, RoleState};
use tokio::time::sleep;

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, with_timeout};
use crate::http::get;
use crate::login::{PASSWORD, enable_auth};

const ROLE: &str = "db";

async fn campaign(client: &Client, name: &str, priority: u32) -> Candidate {
    let builder = client.roles().campaign(ROLE, name).priority(priority);
    builder.start().await.unwrap()
}

async fn wait_for_state(candidate: &Candidate, is_wanted: impl Fn(&RoleState) -> bool) -> RoleState {
    *with_timeout(candidate.state().wait_for(is_wanted)).await.unwrap()
}

async fn wait_active(candidate: &Candidate) -> Grant {
    let state = wait_for_state(candidate, |state| matches!(state, RoleState::Active(_))).await;
    state.grant().unwrap()
}

async fn wait_stopping(candidate: &Candidate) -> Grant {
    let state = wait_for_state(candidate, |state| matches!(state, RoleState::Stopping(_))).await;
    state.grant().unwrap()
}

/// Waits for the result of a heartbeat that is sent from now on, or for the loss of the grant.
async fn next_default_renewal(candidate: &Candidate) -> RoleState {
    next_renewal(candidate, quorate_client::ROLE_TTL_DEFAULT).await
}

async fn next_renewal(candidate: &Candidate, ttl: Duration) -> RoleState {
    let after = Instant::now() + ttl;
    wait_for_state(candidate, |state| match state {
        RoleState::Active(grant) | RoleState::Stopping(grant) => grant.deadline > after,
        RoleState::Standby | RoleState::Lost(_) => true,
    })
    .await
}

fn state(candidate: &Candidate) -> RoleState {
    *candidate.state().borrow()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_role_moves_by_priority_transfer_and_preemption_with_increasing_tokens() {
    let cluster = Cluster::start(1).await;
    let (client, roles) = (cluster.client(), cluster.client().roles());
    let a = campaign(&client, "a", 1).await;
    let first = wait_active(&a).await;
    let (b, c) = (campaign(&client, "b", 2).await, campaign(&client, "c", 3).await);
    let d = roles.campaign(ROLE, "d").priority(4).eligible(false);
    let d = d.preempt_after(Duration::from_millis(100)).start().await.unwrap();

    let metrics = get(cluster.http_address(0), "/metrics").await.body;
    for line in [
        "quorate_roles_vacant 0",
        "quorate_role_standbys{role=\"db\"} 2",
        "quorate_role_token{holder=\"a\",role=\"db\"} ",
    ] {
        assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
    }

    a.release(first.token);
    let second = wait_active(&c).await;

    assert_eq!(roles.transfer(ROLE, Some("b")).await.unwrap().successor, "b");
    wait_stopping(&c).await;
    assert!(matches!(next_default_renewal(&c).await, RoleState::Stopping(_)));
    assert_eq!(state(&b), RoleState::Standby);
    c.release(second.token);
    let third = wait_active(&b).await;

    d.set_eligible(true);
    wait_stopping(&b).await;
    assert_eq!(state(&d), RoleState::Standby);
    b.resign().await.unwrap();
    let fourth = wait_active(&d).await;

    for candidate in [a, c, d] {
        candidate.resign().await.unwrap();
    }
    let is_removed = || async { roles.list().await.unwrap().is_empty().then_some(()) };
    WAIT.until("the role is removed", is_removed).await;
    let fifth = wait_active(&campaign(&client, "a", 1).await).await;
    let tokens = [first, second, third, fourth, fifth].map(|grant| grant.token);
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_change_does_not_move_the_role_and_a_lost_quorum_ends_the_grant() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    // The TTL is long, so that a slow machine does not lose the role.
    let ttl = Duration::from_secs(8);
    let builder = client.roles().campaign(ROLE, "a").priority(1).ttl(ttl);
    let a = builder.start().await.unwrap();
    let token = wait_active(&a).await.token;
    let b = campaign(&client, "b", 2).await;

    cluster.transfer_leadership().await;
    assert!(matches!(next_renewal(&a, ttl).await, RoleState::Active(grant) if grant.token == token));
    let crashed = cluster.detach_replica(cluster.leader().await);
    unstable::replica(&crashed).stop().await;
    drop(crashed);
    assert!(matches!(next_renewal(&a, ttl).await, RoleState::Active(grant) if grant.token == token));

    let follower = cluster.follower().await;
    cluster.stop_replica(follower).await;
    let quorum_lost = Instant::now();
    let lost = wait_for_state(&a, |state| matches!(state, RoleState::Lost(_))).await;
    let deadline = lost.grant().unwrap().deadline;
    assert!(deadline <= quorum_lost + ttl);
    assert_eq!(state(&b), RoleState::Standby);

    cluster.start_replica(follower).await;
    assert!(wait_active(&b).await.token > token);
    assert_eq!(state(&a), lost);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_waits_for_the_deadline_of_a_dead_holder_while_leaders_keep_changing() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let dead = campaign(&client, "a", 1).await;
    wait_active(&dead).await;
    let mut last = dead.state();
    drop(dead);
    let is_lost = |state: &RoleState| matches!(state, RoleState::Lost(_));
    let grant = with_timeout(last.wait_for(is_lost))
        .await
        .unwrap()
        .grant()
        .unwrap();

    let restarted = campaign(&client, "a", 1).await;
    let granted = async { (wait_active(&restarted).await, Instant::now()) };
    let change_leaders = async {
        loop {
            client.cluster().transfer_leadership(None).await.unwrap();
            sleep(Duration::from_millis(300)).await;
        }
    };
    let (next, granted_at) = tokio::select! {
        granted = granted => granted,
        never = change_leaders => never,
    };
    assert!(next.token > grant.token && granted_at > grant.deadline);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_revoke_the_successor_waits_for_the_deadline_of_a_holder_that_does_not_stop() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let a = campaign(&client, "a", 2).await;
    wait_active(&a).await;
    let b = campaign(&client, "b", 1).await;
    let revoked = client.roles().revoke(ROLE, None).await.unwrap();
    assert!(revoked.holder.unwrap().revoked);
    wait_stopping(&a).await;
    let next = wait_active(&b).await;
    let granted_at = Instant::now();
    let lost = wait_for_state(&a, |state| matches!(state, RoleState::Lost(_))).await;
    let grant = lost.grant().unwrap();
    assert!(next.token > grant.token && granted_at > grant.deadline);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_returns_when_the_holder_changes() {
    let cluster = Cluster::start(1).await;
    let a = campaign(&cluster.client(), "a", 1).await;
    let token = wait_active(&a).await.token;
    // Call the replica directly, without the server's timeout, so that only a notification ends the wait.
    let roles = cluster.replica(0).roles().unwrap();
    let mut changed = Box::pin(roles.changed(ROLE, token, false));
    tokio::select! {
        biased;
        () = &mut changed => panic!("a renewal must not end the wait"),
        _ = next_default_renewal(&a) => {}
    }
    a.resign().await.unwrap();
    with_timeout(changed).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_waits_for_the_expiry_of_a_grant_made_after_the_backup() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let directory = tempfile::tempdir().unwrap();
    let (path, data) = (directory.path().join("backup"), directory.path().join("data"));
    let backup = cluster
        .replica(0)
        .backup(tokio::time::Instant::now() + LONG_TIMEOUT);
    std::fs::write(&path, backup.await.unwrap().flatten().collect::<Vec<u8>>()).unwrap();
    let a = campaign(&cluster.client(), "a", 1).await;
    wait_active(&a).await;
    cluster.stop().await;

    let network = std::sync::Arc::new(crate::cluster::ReservedPorts::default());
    let listed = vec![network.member("r0").await];
    let name = MemberName::new("r0").unwrap();
    unstable::backup::restore(&path, &data, &name, &listed, "")
        .await
        .unwrap();
    let client = Client::connect([listed[0].client_address.clone()]).unwrap();
    let builder = Coordinator::builder().name("r0").replicas(listed).data_dir(data);
    let builder = builder.bind("127.0.0.1").http("127.0.0.1:0").network(network);
    let restored = Box::pin(builder.start()).await.unwrap();
    let next = wait_active(&campaign(&client, "b", 1).await).await;
    let grant = state(&a).grant().unwrap();
    assert!(next.token > grant.token && Instant::now() > grant.deadline);
    Box::pin(restored.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_user_may_campaign_and_only_root_may_transfer() {
    let cluster = Cluster::configured(1, |_, builder| builder.require_permissions(false)).await;
    enable_auth(&cluster).await;
    let client_of = |user: &str| {
        let credentials = Credentials::parse(&format!("{user}:{PASSWORD}"), None).unwrap();
        let builder = Client::builder([cluster.members[0].client_address.clone()]);
        builder
            .credentials(credentials)
            .deadline(LONG_TIMEOUT)
            .connect()
            .unwrap()
    };
    let anonymous = cluster.client().roles().campaign(ROLE, "a").start().await;
    assert!(matches!(anonymous, Err(Error::Denied { .. })), "{anonymous:?}");
    let worker = client_of("worker");
    let invalid = worker.roles().campaign(ROLE, "a b").start().await;
    assert_eq!(invalid.unwrap_err().reason(), Some(v1::Reason::InvalidParameter));
    let a = campaign(&worker, "a", 1).await;
    wait_active(&a).await;
    let denied = worker.roles().revoke(ROLE, None).await;
    assert!(matches!(denied, Err(Error::Denied { .. })), "{denied:?}");
    client_of("root").roles().revoke(ROLE, None).await.unwrap();
    wait_stopping(&a).await;
    cluster.stop().await;
}
