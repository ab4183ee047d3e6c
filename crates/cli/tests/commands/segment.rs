//! Tests of `quorate segment` and `quorate channel`, from a segment's allocation to its drop.

use std::time::Duration;

use quorate_client::v1;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::mock_worker::{flush_report, open_session};
use crate::test_cluster::{TestCluster, words};

#[tokio::test(flavor = "multi_thread")]
async fn segments_and_channels() {
    let cluster = TestCluster::start(1).await;
    let collection_id = cluster.create_collection("books", &["--shards", "2"]);
    let of_books = |line: &str| format!("{line} --collection books");
    let stdout_of = |line: &str| cluster.succeeds(&words(&of_books(line)));
    let json = |line: &str| cluster.json(&words(&of_books(line)));

    assert_eq!(stdout_of("segment list --output json"), "");
    let flushed = stdout_of("segment flush --wait");
    assert_eq!(flushed, "the flush is complete\n");

    let client = cluster.local.client().unwrap();
    let (root, data) = (client.root(), client.data());
    let partitions = root.list_partitions(v1::ListPartitionsRequest {
        collection: "books".to_owned(),
        ..Default::default()
    });
    let partition_id = partitions.await.unwrap().partitions[0].id;
    let row_request = [0, 1].map(|shard| v1::WantedRows {
        collection_id,
        partition_id,
        shard,
        rows: 10,
    });
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: row_request.to_vec(),
    });
    let assigned = assigned.await.unwrap().assigned;
    client.close().await;
    let id = assigned[0].segment_id;

    let listed = stdout_of("segment list --state growing --shard 0 --output json");
    let segment: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(
        (&segment["segment_id"], &segment["rows_assigned"]),
        (&json!(id), &json!(10))
    );
    let described = json(&format!("segment describe {id}"));
    assert_eq!(
        (&described["state"], &described["binlogs"]),
        (&json!("growing"), &json!([]))
    );
    assert_eq!(stdout_of("segment flush"), "the flush is in progress\n");
    // The wait times out, because there is no data node to flush the segment.
    let waited = cluster.fails(&words(&of_books("segment flush --wait --deadline-ms 900")));
    let explain_command = format!("quorate explain books --segment {id}");
    assert!(
        waited.contains(&format!("segment {id} is not flushed yet")) && waited.contains(&explain_command),
        "{waited}"
    );
    let explained = cluster.succeeds(&words(&explain_command)[1..]);
    assert_eq!(
        explained.split_whitespace().collect::<Vec<_>>().join(" "),
        format!(
            "query_segment {id} The segment is sealed and is waiting for the next data node assigned to \
             shard 0 to flush it. It is not served because its collection is not loaded; run `quorate \
             load` to load it."
        )
    );
    let table = stdout_of("segment list");
    assert_eq!(table.matches(" sealed ").count(), 2, "{table}");

    let channels = cluster.succeeds(&["channel", "list"]);
    assert_eq!(channels.lines().count(), 3, "{channels}");
    let described = json("channel describe 1");
    assert_eq!(described["open_segments"].as_array().unwrap().len(), 1);
    assert_eq!(stdout_of(&format!("segment drop {id}")), "segments dropped: 1\n");
    let all = cluster.json(&["segment", "flush", "--all"]);
    assert_eq!(all["flushed"], false);

    for (arguments, want) in [
        (
            "segment describe 99999 --collection books",
            "REASON_SEGMENT_NOT_FOUND",
        ),
        (
            "segment drop 99999 --collection books",
            "REASON_SEGMENT_NOT_FOUND",
        ),
        ("segment list --collection none", "REASON_COLLECTION_NOT_FOUND"),
        (
            "channel describe 2 --collection books",
            "REASON_CHANNEL_NOT_FOUND",
        ),
    ] {
        let rejected = cluster.fails(&words(arguments));
        assert!(rejected.contains(want), "{arguments}: {rejected}");
    }
}

/// The test acts as the data node, but writes no files.
#[tokio::test(flavor = "multi_thread")]
async fn flush_completes_when_the_data_node_saves_its_binlogs() {
    let cluster = TestCluster::start(1).await;
    let collection_id = cluster.create_collection("books", &[]);
    let client = cluster.local.client().unwrap();
    let session = open_session(&client, v1::WorkerKind::DataNode, "d1").await;
    while !cluster.succeeds(&["channel", "list"]).contains(" d1 ") {
        sleep(Duration::from_millis(50)).await;
    }

    let (root, data) = (client.root(), client.data());
    let partitions = root.list_partitions(v1::ListPartitionsRequest {
        collection: "books".to_owned(),
        ..Default::default()
    });
    let row_request = v1::WantedRows {
        collection_id,
        partition_id: partitions.await.unwrap().partitions[0].id,
        shard: 0,
        rows: 10,
    };
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: vec![row_request],
    });
    let segment_id = assigned.await.unwrap().assigned[0].segment_id;
    let flush = ["segment", "flush", "--collection", "books"];
    assert_eq!(cluster.succeeds(&flush), "the flush is in progress\n");

    let report = flush_report(&session, collection_id, segment_id);
    // The flush is rejected until the segment's row reservation, made by `assign_segment`, has expired.
    let early = data.save_binlog_paths(report.clone()).await.unwrap_err();
    assert!(early.to_string().contains("REASON_SEGMENT_ASSIGNED"), "{early}");
    while data.save_binlog_paths(report.clone()).await.is_err() {
        sleep(Duration::from_millis(200)).await;
    }
    data.save_binlog_paths(report).await.unwrap();
    assert_eq!(
        cluster.succeeds(&[&flush[..], &["--wait"]].concat()),
        "the flush is complete\n"
    );
    let listed = cluster.json(&["segment", "list", "--collection", "books"]);
    assert_eq!(
        (&listed["state"], &listed["rows"]),
        (&json!("flushed"), &json!(10))
    );
    session.close().await.unwrap();
    client.close().await;
}
