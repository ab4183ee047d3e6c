//! Tests that a write with a request id is executed once, however often it is sent. An id's `floor` is the
//! lowest sequence number whose result the client still awaits.

use quorate_api::v1;
use quorate_api::v1::clients_client::ClientsClient;
use quorate_api::v1::root_client::RootClient;
use tonic::{Code, Status};

use crate::cluster::{Cluster, database, malformed_field, rpc, trailer};

const CLIENT_ID: [u8; 16] = [42; 16];

fn request_id(sequence: u64, floor: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId {
        client_id: CLIENT_ID.to_vec(),
        sequence,
        floor,
    })
}

fn register(client_id: &[u8]) -> v1::RegisterRequest {
    let client_id = client_id.to_vec();
    v1::RegisterRequest { client_id }
}

fn with_id(name: &str, sequence: u64, floor: u64) -> v1::CreateDatabaseRequest {
    v1::CreateDatabaseRequest {
        request: request_id(sequence, floor),
        ..database(name)
    }
}

fn reason(status: &Status) -> (Code, Option<&str>) {
    (status.code(), trailer(status, "quorate-reason"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_cached_result_even_from_the_next_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut root = RootClient::new(cluster.channel(leader));
    let status = root
        .create_database(with_id("a", 1, 1))
        .await
        .expect_err("not registered");
    assert_eq!(reason(&status), (Code::Aborted, Some("CLIENT_UNKNOWN")));

    let mut clients = ClientsClient::new(cluster.channel(leader));
    for _ in 0..2 {
        let registered = rpc(clients.register(register(&CLIENT_ID))).await;
        // `answers_max` is the number of results that the cluster caches for a client.
        assert_eq!((registered.answers_max, registered.idle_ms), (1_024, 3_600_000));
    }
    let first = rpc(root.create_database(with_id("a", 1, 1))).await;
    let again = rpc(root.create_database(with_id("a", 1, 1))).await;
    assert_eq!(first, again);
    // A rejection is cached too: it stays the same after its cause has gone.
    let status = root
        .create_database(with_id("a", 2, 1))
        .await
        .expect_err("the database exists");
    assert_eq!(reason(&status), (Code::AlreadyExists, Some("DATABASE_EXISTS")));
    root.drop_database(v1::DropDatabaseRequest {
        name: "a".to_owned(),
        request: None,
    })
    .await
    .unwrap();

    let leader = cluster.transfer_leadership().await;
    let mut root = RootClient::new(cluster.channel(leader));
    let again = rpc(root.create_database(with_id("a", 1, 1))).await;
    assert_eq!(
        first, again,
        "the result is cached, although the database was dropped since"
    );
    let status = root
        .create_database(with_id("a", 2, 1))
        .await
        .expect_err("the rejection is cached");
    assert_eq!(reason(&status), (Code::AlreadyExists, Some("DATABASE_EXISTS")));
    let describe = v1::DescribeDatabaseRequest { name: "a".to_owned() };
    assert!(root.describe_database(describe).await.is_err());

    // Reusing a sequence number for another write is a client error, and is reported as one.
    let request = request_id(1, 1);
    let drop = v1::DropDatabaseRequest {
        name: "default".to_owned(),
        request,
    };
    let status = root.drop_database(drop).await.unwrap_err();
    assert_eq!(malformed_field(&status), "request.sequence");

    // Results below the floor are evicted.
    root.create_database(with_id("b", 3, 3)).await.unwrap();
    let status = root.create_database(with_id("a", 1, 1)).await.unwrap_err();
    assert_eq!(reason(&status), (Code::Aborted, Some("REQUEST_FORGOTTEN")));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_request_ids_are_malformed() {
    let cluster = Cluster::start(1).await;
    let mut root = RootClient::new(cluster.channel(0));
    let mut clients = ClientsClient::new(cluster.channel(0));
    for length in [0, 15, 17, 10_000] {
        let status = clients.register(register(&vec![1; length])).await.unwrap_err();
        assert_eq!(malformed_field(&status), "client_id");
        let request = Some(v1::RequestId {
            client_id: vec![1; length],
            sequence: 1,
            floor: 0,
        });
        let status = root
            .create_database(v1::CreateDatabaseRequest {
                request,
                ..database("a")
            })
            .await;
        assert_eq!(malformed_field(&status.unwrap_err()), "request.client_id");
    }
    let status = root.create_database(with_id("a", 0, 0)).await.unwrap_err();
    assert_eq!(malformed_field(&status), "request.sequence");
    clients.register(register(&CLIENT_ID)).await.unwrap();
    let status = root
        .create_database(with_id("a", 1, 2))
        .await
        .expect_err("the floor is above the sequence number");
    assert_eq!(
        reason(&status),
        (Code::InvalidArgument, Some("INVALID_PARAMETER"))
    );
    cluster.stop().await;
}
