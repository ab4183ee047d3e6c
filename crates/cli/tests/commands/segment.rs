//! `quorate segment` and `quorate channel`, from a segment's allocation to its drop.

use std::time::Duration;

use quorate_client::v1;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::house::House;

#[tokio::test(flavor = "multi_thread")]
async fn segments_and_channels() {
    let house = House::of(1).await;
    let create =
        "catalog collection create books --shards 2 --field id:int64,primary --field vec:float_vector,dim=8";
    let created = house.json(&create.split(' ').collect::<Vec<_>>());
    let collection_id = created["collection_id"].as_u64().unwrap();
    let of = |arguments: &str| -> Vec<String> {
        let arguments = format!("{arguments} --collection books");
        arguments.split(' ').map(str::to_owned).collect()
    };
    let stdout_of =
        |arguments: &[String]| house.works(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    let json = |arguments: &[String]| house.json(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(stdout_of(&of("segment list --output json")), "");
    let flushed = stdout_of(&of("segment flush --wait"));
    assert_eq!(flushed, "the flush is complete\n");

    let client = house.cluster.client().unwrap();
    let (root, data) = (client.root(), client.data());
    let partitions = root.list_partitions(v1::ListPartitionsRequest {
        collection: "books".to_owned(),
        ..Default::default()
    });
    let partition_id = partitions.await.unwrap().partitions[0].id;
    let wanted = [0, 1].map(|shard| v1::WantedRows {
        collection_id,
        partition_id,
        shard,
        rows: 10,
    });
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: wanted.to_vec(),
    });
    let assigned = assigned.await.unwrap().assigned;
    client.close().await;
    let id = assigned[0].segment_id;

    let listed = stdout_of(&of("segment list --state growing --shard 0 --output json"));
    let segment: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(
        (&segment["segment_id"], &segment["rows_assigned"]),
        (&json!(id), &json!(10))
    );
    let described = json(&of(&format!("segment describe {id}")));
    assert_eq!(
        (&described["state"], &described["binlogs"]),
        (&json!("growing"), &json!([]))
    );
    assert_eq!(stdout_of(&of("segment flush")), "the flush is in progress\n");
    // There is no data node.
    let waited = of("segment flush --wait --deadline-ms 900");
    let waited = house.refused(&waited.iter().map(String::as_str).collect::<Vec<_>>());
    let why = format!("quorate explain books --segment {id}");
    assert!(
        waited.contains(&format!("segment {id} is not flushed yet")) && waited.contains(&why),
        "{waited}"
    );
    let explained = house.works(&why.split(' ').skip(1).collect::<Vec<_>>());
    assert_eq!(
        explained.split_whitespace().collect::<Vec<_>>().join(" "),
        format!(
            "query_segment {id} The segment is sealed and is waiting for the next data node assigned to \
             shard 0 to flush it. It is not served because its collection is not loaded; run `quorate \
             load` to load it."
        )
    );
    let table = stdout_of(&of("segment list"));
    assert_eq!(table.matches(" sealed ").count(), 2, "{table}");

    let channels = house.works(&["channel", "list"]);
    assert_eq!(channels.lines().count(), 3, "{channels}");
    let described = json(&of("channel describe 1"));
    assert_eq!(described["open_segments"].as_array().unwrap().len(), 1);
    assert_eq!(
        stdout_of(&of(&format!("segment drop {id}"))),
        "segments dropped: 1\n"
    );
    let all = house.json(&["segment", "flush", "--all"]);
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
        let rejected = house.refused(&arguments.split(' ').collect::<Vec<_>>());
        assert!(rejected.contains(want), "{arguments}: {rejected}");
    }
}

/// The test acts as the data node, but writes no files.
#[tokio::test(flavor = "multi_thread")]
async fn flush_completes_when_the_data_node_saves_its_binlogs() {
    let house = House::of(1).await;
    let create = "catalog collection create books --field id:int64,primary --field vec:float_vector,dim=8";
    let created = house.json(&create.split(' ').collect::<Vec<_>>());
    let collection_id = created["collection_id"].as_u64().unwrap();
    let client = house.cluster.client().unwrap();
    let mut worker = v1::Worker {
        name: "d1".to_owned(),
        address: "127.0.0.1:1".to_owned(),
        ..Default::default()
    };
    worker.set_kind(v1::WorkerKind::DataNode);
    let session = client
        .session(worker, Duration::from_secs(60))
        .open()
        .await
        .unwrap();
    while !house.works(&["channel", "list"]).contains(" d1 ") {
        sleep(Duration::from_millis(50)).await;
    }

    let (root, data) = (client.root(), client.data());
    let partitions = root.list_partitions(v1::ListPartitionsRequest {
        collection: "books".to_owned(),
        ..Default::default()
    });
    let wanted = v1::WantedRows {
        collection_id,
        partition_id: partitions.await.unwrap().partitions[0].id,
        shard: 0,
        rows: 10,
    };
    let assigned = data.assign_segment(v1::AssignSegmentRequest {
        request: None,
        wanted: vec![wanted],
    });
    let segment_id = assigned.await.unwrap().assigned[0].segment_id;
    let flush = ["segment", "flush", "--collection", "books"];
    assert_eq!(house.works(&flush), "the flush is in progress\n");

    let mut log = v1::Binlog {
        id: 1 << 40,
        rows: 10,
        files: vec![v1::BinlogFile {
            field_id: 100,
            bytes: 80,
            ..Default::default()
        }],
        ..Default::default()
    };
    log.set_kind(v1::BinlogKind::Insert);
    let mut saved = v1::SavedSegment {
        segment_id,
        checkpoint: 7,
        binlogs: vec![log],
        ..Default::default()
    };
    saved.set_state(v1::SegmentState::Flushed);
    let report = v1::SaveBinlogPathsRequest {
        request: None,
        session_id: session.id(),
        epoch: session.epoch().0,
        collection_id,
        shard: 0,
        segments: vec![saved],
    };
    let early = data.save_binlog_paths(report.clone()).await.unwrap_err();
    assert!(early.to_string().contains("REASON_SEGMENT_ASSIGNED"), "{early}");
    while data.save_binlog_paths(report.clone()).await.is_err() {
        sleep(Duration::from_millis(200)).await;
    }
    data.save_binlog_paths(report).await.unwrap();
    assert_eq!(
        house.works(&[&flush[..], &["--wait"]].concat()),
        "the flush is complete\n"
    );
    let listed = house.json(&["segment", "list", "--collection", "books"]);
    assert_eq!(
        (&listed["state"], &listed["rows"]),
        (&json!("flushed"), &json!(10))
    );
    session.close().await.unwrap();
    client.close().await;
}
