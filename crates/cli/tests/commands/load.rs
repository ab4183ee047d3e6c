//! Tests of `quorate load`, `release`, `loaded`, `resource-group` and `balance`.

use std::process::Stdio;
use std::time::Duration;

use quorate_client::v1;
use serde_json::json;

use crate::mock_worker::{flush_report, open_session};
use crate::test_cluster::{KillOnDrop, TIMEOUT, TestCluster};

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_loaded_in_resource_groups_and_released() {
    let cluster = TestCluster::start(1).await;
    cluster.create_collection("books", &["--shards", "2"]);
    assert_eq!(cluster.succeeds(&["loaded", "state", "books"]), "not_loaded\n");
    assert_eq!(
        cluster.fails(&["loaded", "replicas", "books"]),
        "quorate: the collection \"books\" is not loaded; load it first (REASON_COLLECTION_NOT_LOADED)\n"
    );
    assert!(
        cluster
            .fails(&["load", "films"])
            .contains("there is no collection \"films\"")
    );

    let client = cluster.local.client().unwrap();
    let session = open_session(&client, v1::WorkerKind::QueryNode, "q1").await;

    cluster.succeeds(&["resource-group", "create", "fast"]);
    assert_eq!(
        cluster.succeeds(&["resource-group", "transfer-node", "q1", "--to", "fast"]),
        "query node q1 is in resource group fast\n"
    );
    let group = cluster.json(&["resource-group", "describe", "fast"]);
    assert_eq!(
        (&group["name"], &group["nodes"][0]["name"]),
        (&json!("fast"), &json!("q1"))
    );
    assert!(
        cluster
            .fails(&["resource-group", "drop", "fast"])
            .contains("still has nodes or replicas")
    );

    assert_eq!(
        cluster.succeeds(&["load", "books", "--replicas", "2", "--resource-group", "fast"]),
        "collection books is being loaded in 2 replicas\n"
    );
    // The query node never reports its assignments as loaded.
    let state = cluster.json(&["loaded", "state", "books"]);
    assert_eq!(
        (&state["state"], &state["percent"], &state["shards"]),
        (&json!("loading"), &json!(0), &json!(4))
    );
    let waited = cluster.run(&["load", "books", "--wait", "--deadline-ms", "900"]);
    assert_eq!(waited.code, Some(1), "{waited:?}");
    assert!(waited.err.contains("0 % loaded; loading continues"), "{waited:?}");
    let listed = cluster.json_rows(&["loaded", "list"]);
    assert_eq!(
        (listed.len(), &listed[0]["name"], &listed[0]["partly"]),
        (1, &json!("books"), &json!(false))
    );
    assert!(
        cluster
            .succeeds(&["loaded", "partitions", "books"])
            .contains("_default")
    );
    cluster.succeeds(&["resource-group", "transfer-replica", "books", "--from", "fast"]);
    let replicas = cluster.json_rows(&["loaded", "replicas", "books"]);
    let groups: Vec<_> = replicas
        .iter()
        .map(|replica| &replica["resource_group"])
        .collect();
    assert_eq!(groups, ["__default_resource_group", "fast"]);
    let leaders = cluster.json_rows(&["loaded", "leaders", "books"]);
    assert!(leaders.len() == 2 && leaders.iter().all(|leader| leader["node"].is_null()));
    let replica = replicas[0]["replica_id"].to_string();
    assert_eq!(
        cluster.succeeds(&[
            "loaded",
            "segments",
            "books",
            "--replica",
            &replica,
            "--output",
            "json"
        ]),
        ""
    );

    assert_eq!(
        cluster.succeeds(&["release", "books"]),
        "collection books is being released\n"
    );
    assert_eq!(
        cluster.succeeds(&["release", "books"]),
        "collection books was not loaded\n"
    );
    assert_eq!(cluster.json(&["balance", "status"])["paused"], false);
    assert!(
        cluster
            .succeeds(&["balance", "pause"])
            .starts_with("balancing is paused (since 20")
    );
    assert_eq!(cluster.json(&["balance", "resume"])["paused"], false);
    session.close().await.unwrap();
    cluster.succeeds(&["resource-group", "drop", "fast"]);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_segment_is_served_in_each_collection_replica() {
    let cluster = TestCluster::start(1).await;
    let collection_id = cluster.create_collection("books", &[]);
    let mut nodes = cluster.command(&["worker", "--kind", "query", "--count", "2", "--speed", "100"]);
    let nodes = nodes.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let nodes = KillOnDrop(nodes.unwrap());
    assert_eq!(
        cluster.succeeds(&["load", "books", "--replicas", "2", "--wait"]),
        "collection books is loaded in 2 replicas\n"
    );

    let client = cluster.local.client().unwrap();
    let data_node = open_session(&client, v1::WorkerKind::DataNode, "d1").await;
    let partition = cluster.json(&["loaded", "partitions", "books"]);
    let row_request = v1::WantedRows {
        collection_id,
        partition_id: partition["partition_id"].as_u64().unwrap(),
        shard: 0,
        rows: 10,
    };
    let data = client.data();
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: vec![row_request],
    });
    let segment_id = assigned.await.unwrap().assigned[0].segment_id;
    let report = flush_report(&data_node, collection_id, segment_id);
    cluster.succeeds(&["segment", "flush", "--collection", "books"]);
    let served = async {
        // Retry until the channel is assigned to the data node, and the segment's row reservation has expired.
        while data.save_binlog_paths(report.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let replicas = cluster.json_rows(&["loaded", "replicas", "books"]);
        for replica in replicas {
            let id = replica["replica_id"].to_string();
            while cluster.json(&["loaded", "segments", "books", "--replica", &id])["state"] != "served" {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, served).await.unwrap();
    let state = cluster.json(&["loaded", "state", "books"]);
    assert_eq!(
        (&state["state"], &state["segments"], &state["segments_served"]),
        (&json!("loaded"), &json!(2), &json!(2))
    );
    data_node.close().await.unwrap();
    client.close().await;
    drop(nodes);
}
