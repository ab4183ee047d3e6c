//! Tests that list and watch the sessions of workers.

use quorate_client::v1;
use serde_json::Value;

use crate::mock_worker::open_session;
use crate::test_cluster::TestCluster;

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_listed_by_kind() {
    let cluster = TestCluster::start(1).await;
    assert_eq!(cluster.succeeds(&["sessions", "list", "--output", "json"]), "");
    let client = cluster.local.client().unwrap();
    let mut sessions = Vec::new();
    for (kind, name) in [(v1::WorkerKind::Proxy, "p1"), (v1::WorkerKind::QueryNode, "q1")] {
        sessions.push(open_session(&client, kind, name).await);
    }
    let names = |arguments: &[&str]| -> Vec<Value> {
        let rows = cluster.json_rows(&[&["sessions", "list"], arguments].concat());
        rows.iter().map(|row| row["worker"]["name"].clone()).collect()
    };
    let mut all = names(&[]);
    all.sort_by_key(Value::to_string);
    assert_eq!(all, ["p1", "q1"]);
    assert_eq!(names(&["--kind", "query-node"]), ["q1"]);
    assert_eq!(names(&["--kind", "index-node"]), [""; 0]);
    let table = cluster.succeeds(&["sessions", "list", "--kind", "proxy"]);
    assert!(
        table.starts_with("WORKER") && table.contains("\np1      proxy"),
        "{table}"
    );
    let status = cluster.json(&["status"]);
    assert_eq!(status["replicas"][0]["status"]["sessions"], 2);
    let watched = cluster.succeeds(&["watch", "--with-state", "--kind", "session", "--limit", "2"]);
    assert_eq!(watched.matches("present   session").count(), 2, "{watched}");
    for session in sessions {
        session.close().await.unwrap();
    }
    client.close().await;
}
