//! Tests of `quorate role`. An elected role has one active holder. The candidates here use the Rust client.

use std::time::{Duration, Instant};

use quorate_client::{Candidate, Grant, RoleState};
use serde_json::json;
use tokio::time::timeout;

use crate::test_cluster::{TIMEOUT, TestCluster};

async fn wait_for_state(candidate: &Candidate, is_wanted: impl Fn(&RoleState) -> bool) -> RoleState {
    let mut state = candidate.state();
    *timeout(TIMEOUT, state.wait_for(is_wanted))
        .await
        .unwrap()
        .unwrap()
}

async fn wait_for_grant(candidate: &Candidate) -> Grant {
    let state = wait_for_state(candidate, |state| *state != RoleState::Standby).await;
    state.grant().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_are_listed_shown_and_transferred() {
    let cluster = TestCluster::start(1).await;
    assert_eq!(cluster.succeeds(&["role", "list", "--output", "json"]), "");
    for command in ["show", "transfer"] {
        assert!(
            cluster
                .fails(&["role", command, "db"])
                .contains("has no candidates")
        );
    }
    let roles = cluster.local.client().unwrap().roles();
    let a = roles.campaign("db", "a").priority(110).start().await.unwrap();
    let token = wait_for_grant(&a).await.token;
    assert!(
        cluster
            .fails(&["role", "transfer", "db"])
            .contains("no eligible standby")
    );
    let b = roles.campaign("db", "b").preempt_after(Duration::from_secs(5));
    let b = b.start().await.unwrap();

    let role = cluster.json(&["role", "show", "db"]);
    assert_eq!(role, cluster.json(&["role", "list"]));
    assert_eq!(
        (&role["state"], &role["holder"]["token"]),
        (&json!("active"), &json!(token))
    );
    assert_eq!(
        role["candidates"][1],
        json!({"name": "b", "state": "standby", "priority": 100, "ttl_ms": 3000, "preempt_after_ms": 5000})
    );
    let table = cluster.succeeds(&["role", "list"]);
    assert!(
        table.starts_with("ROLE") && table.contains("\ndb    active  a "),
        "{table}"
    );
    let text = cluster.succeeds(&["role", "show", "db"]);
    assert!(
        text.contains("\na          holder ") && text.contains("never"),
        "{text}"
    );
    let unknown = cluster.fails(&["role", "transfer", "db", "--to", "c"]);
    assert!(unknown.contains("no eligible standby"), "{unknown}");

    let holder = tokio::spawn(async move {
        wait_for_state(&a, |state| matches!(state, RoleState::Stopping(_))).await;
        a.release(token);
        a
    });
    let moved = cluster.json(&["role", "transfer", "db", "--to", "b"]);
    assert_eq!(moved["holder"]["name"], "b");
    assert_eq!(moved["holder"]["token"], wait_for_grant(&b).await.token);
    let _a = holder.await.unwrap();

    // This holder never releases the role.
    let arguments = ["role", "transfer", "db", "--deadline-ms", "1000"];
    cluster.run(&arguments).assert_failed(3, &arguments);
    assert_eq!(
        cluster.json(&["role", "transfer", "db", "--force"])["holder"]["name"],
        "a"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_leader_does_not_move_the_role() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.local.client().unwrap();
    // The TTL is long, so that a slow machine does not lose the role.
    let ttl = Duration::from_secs(8);
    let a = client.roles().campaign("db", "a").ttl(ttl).start().await.unwrap();
    let token = wait_for_grant(&a).await.token;
    let _b = client
        .roles()
        .campaign("db", "b")
        .priority(200)
        .start()
        .await
        .unwrap();
    let leader = client.ready().await.unwrap();
    let leader = cluster.local.process_by_node(leader.node).unwrap();
    leader.pause().unwrap();
    // A lease that expires after `cutoff` must have been renewed by a new leader.
    let cutoff = Instant::now() + 2 * ttl;
    let is_early = |state: &RoleState| matches!(state, RoleState::Active(grant) if grant.deadline < cutoff);
    let state = wait_for_state(&a, |state| !is_early(state)).await;
    leader.resume().unwrap();
    assert!(
        matches!(state, RoleState::Active(grant) if grant.token == token),
        "{state:?}"
    );
}
