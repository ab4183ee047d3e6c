//! Tests the `Writes` service, which carries many writes on one stream and matches responses by `tag`.

use quorate_api::v1::write_request::Write;
use quorate_api::v1::write_response::Answer;
use quorate_api::v1::writes_client::WritesClient;
use quorate_api::{decode_status, v1};
use tokio::sync::mpsc;
use tonic::{Code, Streaming};

use crate::cluster::{
    Cluster, collection, malformed_field, receive, request_stream, rpc, trailer, with_timeout,
};

const QUEUE_CAPACITY: usize = 4_096;

async fn open_stream(
    cluster: &Cluster,
    number: usize,
) -> (mpsc::Sender<v1::WriteRequest>, Streaming<v1::WriteResponse>) {
    let mut client = WritesClient::new(cluster.channel(number));
    let (requests, outgoing) = request_stream(QUEUE_CAPACITY);
    (requests, rpc(client.write(outgoing)).await)
}

fn allocate(count: u64) -> Option<Write> {
    Some(Write::AllocId(v1::AllocIdRequest { request: None, count }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_writes_of_the_client_are_each_executed_once() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let writes = client.writes();
    let mut responses = Vec::new();
    for number in 0..10_000 {
        let request = v1::AllocIdRequest {
            request: None,
            count: 1,
        };
        responses.push(tokio::spawn(writes.send(request).await.unwrap()));
        if number == 5_000 {
            cluster.transfer_leadership().await;
        }
    }
    let mut ids = Vec::new();
    for response in responses {
        ids.push(with_timeout(response).await.unwrap().unwrap().first);
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 10_000);
    // A gap in the ids would mean that a write was executed twice.
    assert_eq!(ids[9_999] - ids[0], 9_999);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_applied_in_order_and_the_stream_ends_after_the_last_response() {
    let cluster = Cluster::start(1).await;
    let (requests, mut responses) = open_stream(&cluster, 0).await;
    for tag in 0..3_000 {
        requests
            .send(v1::WriteRequest {
                tag,
                write: allocate(1),
            })
            .await
            .unwrap();
    }
    drop(requests);
    let mut first_ids = Vec::new();
    while let Some(response) = with_timeout(responses.message()).await.unwrap() {
        let Some(Answer::AllocId(ids)) = response.answer else {
            panic!("{response:?}");
        };
        first_ids.push((response.tag, ids.first));
    }
    assert_eq!(first_ids.len(), 3_000);
    first_ids.sort_unstable();
    assert!(
        first_ids.windows(2).all(|pair| pair[0].1 + 1 == pair[1].1),
        "ids must increase in the order of the requests"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_write_does_not_affect_the_others_in_its_stream() {
    let cluster = Cluster::start(1).await;
    let (requests, mut responses) = open_stream(&cluster, 0).await;
    let bad_enum = v1::CreateCollectionRequest {
        consistency_level: 99,
        ..collection("x")
    };
    let unregistered = v1::RequestId {
        client_id: vec![1; 16],
        sequence: 1,
        floor: 1,
    };
    let unregistered = v1::AllocIdRequest {
        request: Some(unregistered),
        count: 1,
    };
    let name_too_long = v1::DropDatabaseRequest {
        name: "n".repeat(300),
        request: None,
    };
    let writes = [
        allocate(1),
        None,
        Some(Write::CreateCollection(bad_enum)),
        allocate(0),
        Some(Write::AllocId(unregistered)),
        Some(Write::DropDatabase(name_too_long)),
        Some(Write::CreateCollection(collection("fine"))),
    ];
    for (tag, write) in (0..).zip(writes) {
        requests.send(v1::WriteRequest { tag, write }).await.unwrap();
    }
    let mut got = Vec::new();
    while got.len() < 7 {
        let response = receive(&mut responses).await;
        got.push((response.tag, response.answer.unwrap()));
    }
    got.sort_by_key(|(tag, _)| *tag);
    let outcomes: Vec<String> = got
        .iter()
        .map(|(_, response)| match response {
            Answer::Error(bytes) => {
                let status = decode_status(bytes).unwrap();
                match trailer(&status, "quorate-reason") {
                    Some(reason) => reason.to_owned(),
                    None => malformed_field(&status),
                }
            }
            Answer::AllocId(_) => "ids".to_owned(),
            Answer::CreateCollection(created) => format!("{} shard", created.shards.len()),
            other => panic!("{other:?}"),
        })
        .collect();
    // For each write: its result, or the invalid field, or the reason for its rejection.
    let want = [
        "ids",
        "write",
        "create_collection.consistency_level",
        "INVALID_PARAMETER",
        "CLIENT_UNKNOWN",
        "drop_database.name",
        "1 shard",
    ];
    assert_eq!(outcomes, want);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_with_a_redirect_when_its_replica_loses_leadership() {
    let cluster = Cluster::start(3).await;
    let (requests, mut responses) = open_stream(&cluster, cluster.leader().await).await;
    requests
        .send(v1::WriteRequest {
            tag: 1,
            write: allocate(1),
        })
        .await
        .unwrap();
    assert_eq!(receive(&mut responses).await.tag, 1);
    let leader = cluster.transfer_leadership().await;
    let status = loop {
        match with_timeout(responses.message()).await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without a redirect"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::FailedPrecondition);
    let address = trailer(&status, "quorate-leader-address");
    assert_eq!(address, Some(cluster.members[leader].client_address.as_str()));
    cluster.stop().await;
}
