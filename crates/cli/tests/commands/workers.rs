//! Tests of `quorate workers`, `explain` and `move`. In their output, `standing` is the state of an
//! assignment, `holder` is its worker, and "given" means assigned but not yet confirmed by the worker.

use std::time::Duration;

use quorate_client::v1;
use serde_json::Value;

use crate::mock_worker::open_session;
use crate::test_cluster::{TIMEOUT, TestCluster};

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_is_explained_and_moved_and_workers_are_drained_and_resumed() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let mut sessions = Vec::new();
    for name in ["d1", "d2"] {
        sessions.push(open_session(&client, v1::WorkerKind::DataNode, name).await);
    }
    cluster.create_collection("books", &[]);
    let explained = || cluster.json(&["explain", "books", "--shard", "0"]);
    let assigned = async {
        while explained()["standing"] != "given" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, assigned).await.unwrap();
    let holder = explained()["holder"].as_str().unwrap().to_owned();
    let other = if holder == "d1" { "d2" } else { "d1" };

    let listed = cluster.succeeds(&["workers", "list"]);
    assert!(listed.starts_with("WORKER  KIND"), "{listed}");
    let assignments = cluster.json_rows(&["workers", "describe", &holder]);
    assert_eq!(
        (assignments.len(), &assignments[0]["kind"]),
        (1, &Value::from("data_channel"))
    );
    assert_eq!(
        cluster.succeeds(&["workers", "describe", other, "--output", "json"]),
        ""
    );

    let explanation = cluster.succeeds(&["explain", "books"]);
    let footer = "No segment or index task is waiting for a worker; to explain a segment, run: quorate explain \
         books --segment ID\n";
    assert!(
        explanation.starts_with("data_channel 0: given\n") && explanation.ends_with(footer),
        "{explanation}"
    );

    let move_command = [
        &["move", "books", "--shard", "0", "--kind", "data-node", "--to"][..],
        &[other],
    ]
    .concat();
    let moved = cluster.json(&move_command);
    assert_eq!(
        (&moved["standing"], &moved["next"]),
        (&"moving".into(), &other.into())
    );
    let rejected = cluster.fails(&["move", "books", "--shard", "0", "--to", &holder]);
    assert!(rejected.contains("not moved"), "{rejected}");

    // The holder never confirms the release, so the drain times out.
    let timed_out = cluster.fails(&["workers", "drain", &holder, "--wait", "--deadline-ms", "900"]);
    assert!(
        timed_out.contains("has data_channel 0 of collection"),
        "{timed_out}"
    );
    cluster.succeeds(&["workers", "resume", &holder]);
    cluster.succeeds(&["workers", "drain", other]);
    let states = || -> Vec<String> {
        let workers = cluster.json_rows(&["workers", "list"]);
        workers
            .iter()
            .map(|worker| worker["state"].as_str().unwrap().to_owned())
            .collect()
    };
    assert!(
        states().iter().any(|state| state.starts_with("drain")),
        "{:?}",
        states()
    );
    cluster.succeeds(&["workers", "resume", other]);
    assert_eq!(states(), ["working", "working"]);

    let absent = cluster.fails(&["workers", "drain", "nobody"]);
    assert!(
        absent.contains("no live worker that accepts assignments is named nobody"),
        "{absent}"
    );
    let absent = cluster.fails(&["explain", "books", "--segment", "77"]);
    assert!(absent.contains("there is no segment 77"), "{absent}");
    for session in sessions {
        session.close().await.unwrap();
    }
    client.close().await;
}
