//! `quorate load`, `release`, `loaded`, `resource-group` and `balance`.

use std::process::{Child, Stdio};
use std::time::Duration;

use quorate_client::v1;
use serde_json::{Value, json};

use crate::house::{House, PATIENCE};

fn lines(listed: &str) -> Vec<Value> {
    let rows = listed.lines().map(|line| serde_json::from_str(line).unwrap());
    rows.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_loaded_in_groups_and_released() {
    let house = House::of(1).await;
    let fields = ["--field", "id:int64,primary", "--field", "v:float_vector,dim=8"];
    house.works(
        &[
            &["catalog", "collection", "create", "books", "--shards", "2"][..],
            &fields,
        ]
        .concat(),
    );
    assert_eq!(house.works(&["loaded", "state", "books"]), "not_loaded\n");
    assert_eq!(
        house.refused(&["loaded", "replicas", "books"]),
        "quorate: the collection \"books\" is not loaded; load it first (REASON_COLLECTION_NOT_LOADED)\n"
    );
    assert!(
        house
            .refused(&["load", "films"])
            .contains("there is no collection \"films\"")
    );

    let client = house.cluster.client().unwrap();
    let mut node = v1::Worker {
        name: "q1".to_owned(),
        address: "127.0.0.1:1".to_owned(),
        ..Default::default()
    };
    node.set_kind(v1::WorkerKind::QueryNode);
    let session = client
        .session(node, Duration::from_secs(60))
        .open()
        .await
        .unwrap();
    house.works(&["resource-group", "create", "fast"]);
    assert_eq!(
        house.works(&["resource-group", "transfer-node", "q1", "--to", "fast"]),
        "query node q1 is in resource group fast\n"
    );
    let group = house.json(&["resource-group", "describe", "fast"]);
    assert_eq!(
        (&group["name"], &group["nodes"][0]["name"]),
        (&json!("fast"), &json!("q1"))
    );
    assert!(
        house
            .refused(&["resource-group", "drop", "fast"])
            .contains("still has nodes or replicas")
    );

    assert_eq!(
        house.works(&["load", "books", "--replicas", "2", "--resource-group", "fast"]),
        "collection books is being loaded in 2 replicas\n"
    );
    // The query node never reports its assignments as loaded.
    let state = house.json(&["loaded", "state", "books"]);
    assert_eq!(
        (&state["state"], &state["percent"], &state["shards"]),
        (&json!("loading"), &json!(0), &json!(4))
    );
    let waited = house.say(&["load", "books", "--wait", "--deadline-ms", "900"]);
    assert_eq!(waited.code, Some(1), "{waited:?}");
    assert!(waited.err.contains("0 % loaded; loading continues"), "{waited:?}");
    let listed = lines(&house.works(&["loaded", "list", "--output", "json"]));
    assert_eq!(
        (listed.len(), &listed[0]["name"], &listed[0]["partly"]),
        (1, &json!("books"), &json!(false))
    );
    assert!(
        house
            .works(&["loaded", "partitions", "books"])
            .contains("_default")
    );
    house.works(&["resource-group", "transfer-replica", "books", "--from", "fast"]);
    let replicas = lines(&house.works(&["loaded", "replicas", "books", "--output", "json"]));
    let groups: Vec<_> = replicas
        .iter()
        .map(|replica| &replica["resource_group"])
        .collect();
    assert_eq!(groups, ["__default_resource_group", "fast"]);
    let leaders = lines(&house.works(&["loaded", "leaders", "books", "--output", "json"]));
    assert!(leaders.len() == 2 && leaders.iter().all(|leader| leader["node"].is_null()));
    let replica = replicas[0]["replica_id"].to_string();
    assert_eq!(
        house.works(&[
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
        house.works(&["release", "books"]),
        "collection books is being released\n"
    );
    assert_eq!(
        house.works(&["release", "books"]),
        "collection books was not loaded\n"
    );
    assert_eq!(house.json(&["balance", "status"])["paused"], false);
    assert!(
        house
            .works(&["balance", "pause"])
            .starts_with("balancing is paused (since 20")
    );
    assert_eq!(house.json(&["balance", "resume"])["paused"], false);
    session.close().await.unwrap();
    house.works(&["resource-group", "drop", "fast"]);
    client.close().await;
}

/// A process of simulated workers that ends with the test.
struct Workers(Child);

impl Drop for Workers {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_segment_is_served_in_each_collection_replica() {
    let house = House::of(1).await;
    let fields = ["--field", "id:int64,primary", "--field", "v:float_vector,dim=8"];
    let created = house.json(&[&["catalog", "collection", "create", "books"], &fields[..]].concat());
    let collection_id = created["collection_id"].as_u64().unwrap();
    let mut nodes = house.command(&["worker", "--kind", "query", "--count", "2", "--speed", "100"]);
    let nodes = nodes.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let nodes = Workers(nodes.unwrap());
    assert_eq!(
        house.works(&["load", "books", "--replicas", "2", "--wait"]),
        "collection books is loaded in 2 replicas\n"
    );

    let client = house.cluster.client().unwrap();
    let mut writer = v1::Worker {
        name: "d1".to_owned(),
        address: "127.0.0.1:1".to_owned(),
        ..Default::default()
    };
    writer.set_kind(v1::WorkerKind::DataNode);
    let writer = client
        .session(writer, Duration::from_secs(60))
        .open()
        .await
        .unwrap();
    let partition = house.json(&["loaded", "partitions", "books"]);
    let wanted = v1::WantedRows {
        collection_id,
        partition_id: partition["partition_id"].as_u64().unwrap(),
        shard: 0,
        rows: 10,
    };
    let data = client.data();
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: vec![wanted],
    });
    let segment_id = assigned.await.unwrap().assigned[0].segment_id;
    let mut binlog = v1::Binlog {
        id: 1,
        rows: 10,
        files: vec![v1::BinlogFile {
            field_id: 100,
            bytes: 80,
            ..Default::default()
        }],
        ..Default::default()
    };
    binlog.set_kind(v1::BinlogKind::Insert);
    let mut saved = v1::SavedSegment {
        segment_id,
        checkpoint: 1,
        binlogs: vec![binlog],
        ..Default::default()
    };
    saved.set_state(v1::SegmentState::Flushed);
    let save = v1::SaveBinlogPathsRequest {
        request: None,
        session_id: writer.id(),
        epoch: writer.epoch().0,
        collection_id,
        shard: 0,
        segments: vec![saved],
    };
    house.works(&["segment", "flush", "--collection", "books"]);
    let served = async {
        // Retry until the channel is assigned to the writer, and the segment's row reservation has expired.
        while data.save_binlog_paths(save.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let replicas = lines(&house.works(&["loaded", "replicas", "books", "--output", "json"]));
        for replica in replicas {
            let id = replica["replica_id"].to_string();
            while house.json(&["loaded", "segments", "books", "--replica", &id])["state"] != "served" {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tokio::time::timeout(PATIENCE, served).await.unwrap();
    let state = house.json(&["loaded", "state", "books"]);
    assert_eq!(
        (&state["state"], &state["segments"], &state["segments_served"]),
        (&json!("loaded"), &json!(2), &json!(2))
    );
    writer.close().await.unwrap();
    client.close().await;
    drop(nodes);
}
