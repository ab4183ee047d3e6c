//! Tests that a follower redirects calls to the leader, and makes them wait while there is no leader.

use std::time::Duration;

use futures_util::stream;
use quorate::unstable;
use quorate_api::v1;
use quorate_api::v1::clients_client::ClientsClient;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::ids_client::IdsClient;
use quorate_api::v1::root_client::RootClient;
use quorate_api::v1::sessions_client::SessionsClient;
use quorate_api::v1::writes_client::WritesClient;
use tokio::time::Instant;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, LONG_TIMEOUT, collection, database, receive, rpc, trailer, with_timeout};

const ANY_VOTER: u64 = 0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_names_the_leader_for_every_kind_of_call() {
    let cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let channel = || cluster.channel(follower);
    let mut root = RootClient::new(channel());
    let mut ids = IdsClient::new(channel());
    let mut clients = ClientsClient::new(channel());
    let mut sessions = SessionsClient::new(channel());
    let mut cluster_client = ClusterClient::new(channel());
    let mut writes = WritesClient::new(channel());

    let write = v1::WriteRequest {
        tag: 1,
        write: Some(v1::write_request::Write::CreateDatabase(database("w"))),
    };
    let worker = v1::Worker {
        kind: v1::WorkerKind::Proxy.into(),
        name: "p".to_owned(),
        address: "p:1".to_owned(),
        ..Default::default()
    };
    let open = v1::OpenSession {
        worker: Some(worker),
        ttl_ms: 10_000,
        ..Default::default()
    };
    let open = v1::AttachRequest {
        kind: Some(v1::attach_request::Kind::Open(open)),
    };
    let mut stream = rpc(sessions.attach(stream::iter([open]))).await;

    let registered = clients
        .register(v1::RegisterRequest {
            client_id: vec![7; 16],
        })
        .await;
    let responses: Vec<(&str, Result<(), Status>)> = vec![
        ("a write", root.create_database(database("w")).await.map(drop)),
        (
            "a read",
            root.list_databases(v1::ListDatabasesRequest::default())
                .await
                .map(drop),
        ),
        (
            "an id allocation",
            ids.alloc_id(v1::AllocIdRequest {
                count: 1,
                request: None,
            })
            .await
            .map(drop),
        ),
        ("a registration", registered.map(drop)),
        (
            "a session listing",
            sessions
                .list_sessions(v1::ListSessionsRequest::default())
                .await
                .map(drop),
        ),
        (
            "a transfer",
            cluster_client
                .transfer_leadership(v1::TransferLeadershipRequest { to: ANY_VOTER })
                .await
                .map(drop),
        ),
        (
            "a write stream",
            writes.write(stream::iter([write])).await.map(drop),
        ),
        (
            "a session's stream",
            with_timeout(stream.message()).await.map(drop),
        ),
    ];
    let address = cluster.members[leader].client_address.as_str();
    let node = cluster.node_id(leader).to_string();
    for (call, response) in responses {
        let status = response.expect_err(call);
        assert_eq!(status.code(), Code::FailedPrecondition, "{call}: {status:?}");
        assert_eq!(
            trailer(&status, "quorate-outcome"),
            Some("not-executed"),
            "{call}"
        );
        assert_eq!(
            trailer(&status, "quorate-leader-address"),
            Some(address),
            "{call}"
        );
        assert_eq!(
            trailer(&status, "quorate-leader-id"),
            Some(node.as_str()),
            "{call}"
        );
        let term: u64 = trailer(&status, "quorate-leader-term").unwrap().parse().unwrap();
        assert!(term >= 1, "{call}");
    }
    // None of the writes reached the leader.
    let mut root = RootClient::new(cluster.channel(leader));
    let unknown = root
        .describe_database(v1::DescribeDatabaseRequest { name: "w".to_owned() })
        .await;
    let status = unknown.expect_err("not created");
    assert_eq!(
        (status.code(), trailer(&status, "quorate-reason")),
        (Code::NotFound, Some("DATABASE_NOT_FOUND"))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_pushes_a_change_of_leader() {
    a_change_of_leader_is_pushed(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_leader_is_pushed_to_many_clients() {
    a_change_of_leader_is_pushed(20).await;
}

/// Checks that a transfer reaches this many topology streams at each replica.
async fn a_change_of_leader_is_pushed(streams_per_replica: usize) {
    let cluster = Cluster::start(3).await;
    let mut streams = Vec::new();
    for number in (0..3).flat_map(|number| std::iter::repeat_n(number, streams_per_replica)) {
        let mut stream = cluster.watch_topology(number).await;
        let first = receive(&mut stream).await;
        assert_eq!(first.node_id, cluster.node_id(number));
        assert_eq!((first.cluster_id.len(), first.members.len()), (16, 3));
        assert!(first.members.iter().all(|member| member.voter));
        streams.push((first.term, stream));
    }
    let old = cluster.leader().await;
    let to = cluster.follower().await;
    let mut cluster_client = ClusterClient::new(cluster.channel(old));
    let target = cluster.node_id(to);
    let request = v1::TransferLeadershipRequest { to: target };
    let response = rpc(cluster_client.transfer_leadership(request)).await;
    let leader = response.leader.unwrap();
    assert_eq!(leader.node_id, cluster.node_id(to));
    // A client that lost the response retries at the new leader, which succeeds and changes nothing.
    let mut new_leader = ClusterClient::new(cluster.channel(to));
    let again = rpc(new_leader.transfer_leadership(request)).await;
    assert_eq!(again.leader.as_ref(), Some(&leader));
    for (term, mut stream) in streams {
        let reported = loop {
            let topology = receive(&mut stream).await;
            assert!(topology.term >= term, "terms do not go back");
            if let Some(reported) = topology.leader.filter(|reported| reported.term > term) {
                break reported;
            }
        };
        assert_eq!(reported, leader);
    }
    let unknown_target = v1::TransferLeadershipRequest { to: 99 };
    let mut cluster_client = ClusterClient::new(cluster.channel(cluster.leader().await));
    let status = cluster_client
        .transfer_leadership(unknown_target)
        .await
        .expect_err("no such voter");
    assert_eq!(crate::cluster::malformed_field(&status), "to");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topology_stream_repeats_its_report_as_a_heartbeat() {
    let cluster = Cluster::start(1).await;
    let mut stream = cluster.watch_topology(0).await;
    let first = receive(&mut stream).await;
    let again = receive(&mut stream).await;
    assert_eq!(first, again, "nothing has changed");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_replica_cannot_transfer_leadership() {
    let cluster = Cluster::start(1).await;
    let mut cluster_client = ClusterClient::new(cluster.channel(0));
    let response = cluster_client
        .transfer_leadership(v1::TransferLeadershipRequest { to: ANY_VOTER })
        .await;
    let status = response.expect_err("there is no other voter");
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(trailer(&status, "quorate-reason"), Some("NO_SUCCESSOR"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_wait_while_there_is_no_leader_and_fail_at_their_deadline() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    let (survivor, other) = (others[0], others[1]);
    // Wait for background writes to end, so that this test's write is the first to hit the failing disk.
    cluster.wait_until_idle().await;
    cluster.stop_replica(other).await;
    // Remove the leader by failing its disk. A graceful stop would transfer leadership, and a leader
    // without a majority would respond at once instead of making calls wait.
    cluster.disks[leader].fail_writes(true);
    let mut root = RootClient::new(cluster.channel(leader));
    let status = root
        .create_database(database("lost"))
        .await
        .expect_err("the disk has failed");
    assert_eq!(
        (status.code(), trailer(&status, "quorate-outcome")),
        (Code::Unavailable, Some("unknown"))
    );
    cluster.stop_replica(leader).await;
    cluster.wait_until_leaderless(survivor).await;
    let mut root = RootClient::new(cluster.channel(survivor));

    // The replica reports the outcome before the caller's timeout expires.
    let call_timeout = Duration::from_millis(400);
    let began = Instant::now();
    let mut request = Request::new(database("waiting"));
    request.set_timeout(call_timeout);
    let status = root
        .create_database(request)
        .await
        .expect_err("there is no leader");
    assert!(
        began.elapsed() >= call_timeout / 2,
        "the call must wait for a leader"
    );
    let outcome = trailer(&status, "quorate-outcome").expect("the outcome is reported");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(["not-executed", "unknown"].contains(&outcome), "{outcome}");
    let mut request = Request::new(v1::ListDatabasesRequest::default());
    request.set_timeout(call_timeout);
    let status = root
        .list_databases(request)
        .await
        .expect_err("there is no leader");
    assert_eq!(
        (status.code(), trailer(&status, "quorate-outcome")),
        (Code::Unavailable, Some("not-executed"))
    );

    // Once there is a leader again, a waiting call either succeeds here or is redirected.
    let mut waiting = root.clone();
    let mut request = Request::new(collection("waiting"));
    request.set_timeout(LONG_TIMEOUT);
    let waiting = tokio::spawn(async move { waiting.create_collection(request).await });
    cluster.start_replica(other).await;
    match with_timeout(waiting).await.unwrap() {
        Ok(created) => assert!(created.into_inner().collection_id > 0),
        Err(status) => {
            let seen: Vec<_> = cluster
                .running()
                .map(|member| unstable::replica(member).status())
                .collect();
            let address = trailer(&status, "quorate-leader-address");
            let address = address.unwrap_or_else(|| panic!("no redirect: {status:?}; {seen:#?}"));
            assert_eq!(address, cluster.members[other].client_address);
        }
    }
    cluster.stop().await;
}
