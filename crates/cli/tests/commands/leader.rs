//! Tests of `quorate leader`, on three replicas.

use serde_json::Value;

use crate::test_cluster::{TestCluster, WAIT};

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_shown_and_transferred() {
    let cluster = TestCluster::start(3).await;
    let names = ["a", "b", "c"];
    let first = cluster.json(&["leader", "show"]);
    let name = first["name"].as_str().unwrap();
    let line = cluster.succeeds(&["leader", "show"]);
    assert!(line.starts_with(&format!("{name} (node ")), "{line}");

    // Transfer by name, repeat that to no effect, transfer by id, and then without a target.
    let other = names.iter().find(|other| **other != name).unwrap();
    let second = cluster.json(&["leader", "transfer", "--to", other]);
    assert_eq!(second["name"], **other);
    assert!(second["term"].as_u64() > first["term"].as_u64());
    let again = cluster.json(&["leader", "transfer", "--to", other]);
    assert_eq!(again["name"], **other);
    let third = cluster.json(&["leader", "transfer", "--to", &first["node_id"].to_string()]);
    assert_eq!(third["name"], first["name"]);
    let fourth = cluster.json(&["leader", "transfer"]);
    assert_ne!(fourth["name"], third["name"]);
    assert_eq!(cluster.json(&["leader", "show"])["node_id"], fourth["node_id"]);

    let arguments = ["leader", "transfer", "--to", "nobody\u{7}"];
    let output = cluster.run(&arguments);
    output.assert_failed(2, &arguments);
    assert!(
        output
            .err
            .contains("no replica has this name or node id; the replicas are a (1), b (2), c (3)"),
        "{}",
        output.err
    );

    let status = cluster.json(&["status"]);
    assert_eq!(status["leader"]["name"], fourth["name"]);
    assert_eq!(status["last_leader_change"]["reason"], "transfer");
    assert_ne!(status["last_leader_change"]["took_us"], Value::from(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_dead_replica_fails_whichever_replica_leads_afterwards() {
    let cluster = TestCluster::start(3).await;
    let leader = cluster.json(&["leader", "show"]);
    let mut processes = cluster.local.processes().iter();
    let target = processes
        .find(|process| leader["name"] != process.name())
        .unwrap();
    target.kill().unwrap();
    target.exited().await;

    let arguments = ["leader", "transfer", "--to", target.name()];
    let output = cluster.run(&arguments);
    // The third replica has one election timeout to take over. On a slow machine, the leader is elected again first.
    if output.err.contains("no replica took over in time") {
        output.assert_failed(3, &arguments);
    } else {
        output.assert_failed(1, &arguments);
        assert!(output.err.contains("--to did not take over"), "{}", output.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn priorities_move_the_leadership_and_are_shown() {
    let cluster = TestCluster::with_flags(3, &["--leader-priority", "a=2,c=-1"]).await;
    let status = cluster.succeeds(&["status"]);
    assert!(status.contains("\npriority a=2, b=0, c=-1\n"), "{status}");
    assert_eq!(cluster.json(&["status"])["replicas"][2]["leader_priority"], -1);

    WAIT.until("a leads", async || {
        cluster.json(&["leader", "show"])["name"] == "a"
    })
    .await;
    let output = cluster.run(&["leader", "transfer", "--to", "c"]);
    assert_eq!(output.code, Some(0));
    assert!(output.err.contains("will be undone once a has"), "{}", output.err);
}
