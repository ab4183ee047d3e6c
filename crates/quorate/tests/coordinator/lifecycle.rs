//! Tests starting, stopping and restarting coordinators.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use quorate::{
    Coordinator, MemberName, MemoryDisk, MemoryLatency, MemoryStore, Network, StartError, Tcp, unstable,
};
use quorate_api::v1;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::root_client::RootClient;
use quorate_client::Client;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};

use crate::cluster::{
    Cluster, LONG_TIMEOUT, ReservedPorts, WAIT, database, receive, rpc, trailer, with_timeout,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let network = Arc::new(ReservedPorts::default());
    let member = network.member("solo").await;
    let start = || {
        Coordinator::builder()
            .name("solo")
            .replicas([member.clone()])
            .data_dir(directory.path().join("data"))
            .bind("127.0.0.1")
            .network(Arc::clone(&network) as Arc<dyn Network>)
            .start()
    };
    let first = start().await.unwrap();
    with_timeout(first.ready()).await.unwrap();
    let client = Client::connect([member.client_address.clone()]).unwrap();
    let created = client.root().create_database(database("kept")).await.unwrap();
    with_timeout(first.shutdown()).await;

    let again = start().await.unwrap();
    with_timeout(again.ready()).await.unwrap();
    let kept = v1::DescribeDatabaseRequest {
        name: "kept".to_owned(),
    };
    let described = client
        .root()
        .describe_database(kept)
        .await
        .unwrap()
        .database
        .unwrap();
    assert_eq!(described.id, created.database_id);
    assert_eq!(unstable::replica(&again).status().boot_count, 2);
    client.close().await;
    with_timeout(again.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_errors_are_one_line_and_leave_no_port_open() {
    let network = Arc::new(ReservedPorts::default());
    let member = network.member("solo").await;
    let builder = || {
        let store = MemoryStore::open(&MemoryDisk::new(), MemoryLatency::default()).unwrap();
        Coordinator::builder()
            .name("solo")
            .replicas([member.clone()])
            .store(Arc::new(store))
            .bind("127.0.0.1")
    };
    let line = |started: Result<Coordinator, StartError>| {
        started.map(drop).expect_err("the start must fail").to_string()
    };

    // `ReservedPorts` still holds the ports and this builder does not use it, so binding fails.
    let taken = line(builder().start().await);
    let want = format!(
        "the address {} (for liveness links) is in use; stop",
        member.liveness_address
    );
    assert!(taken.starts_with(&want) && !taken.contains('\n'), "{taken}");
    let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let taken = builder()
        .network(network.clone())
        .http(http.local_addr().unwrap().to_string());
    let taken = line(taken.start().await);
    assert!(taken.contains("(for HTTP) is in use"), "{taken}");

    // After two more failed starts, a start on the same ports must succeed: no failure left a port open.
    let elsewhere = line(
        builder()
            .bind("192.0.2.1")
            .open_peer_port(true)
            .open_client_port(true)
            .start()
            .await,
    );
    assert!(
        elsewhere.contains("does not belong to this machine"),
        "{elsewhere}"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    let not_a_directory = builder().data_dir(file.path()).start().await;
    assert!(
        matches!(&not_a_directory, Err(StartError::Store(_))),
        "{not_a_directory:?}"
    );
    let started = builder().start().await.unwrap();
    with_timeout(started.ready()).await.unwrap();
    with_timeout(started.shutdown()).await;
    for address in [
        &member.client_address,
        &member.peer_address,
        &member.liveness_address,
    ] {
        assert!(Tcp.dial(address).await.is_err(), "{address} must be closed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_call() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let is_done = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> = (0..4)
        .map(|_| {
            let (client, is_done) = (client.clone(), Arc::clone(&is_done));
            tokio::spawn(async move {
                let mut calls = 0_u32;
                while !is_done.load(Ordering::Relaxed) {
                    client.ids().allocate(1).await.expect("no write fails");
                    client
                        .root()
                        .list_databases(v1::ListDatabasesRequest::default())
                        .await
                        .expect("no read fails");
                    calls += 1;
                }
                calls
            })
        })
        .collect();
    for number in 0..3 {
        cluster.stop_replica(number).await;
        cluster.start_replica(number).await;
        with_timeout(cluster.coordinator(number).ready()).await.unwrap();
    }
    is_done.store(true, Ordering::Relaxed);
    for caller in callers {
        assert!(with_timeout(caller).await.unwrap() > 0);
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_stream_reports_the_successor() {
    let cluster = Cluster::start(3).await;
    let old = cluster.leader().await;
    let mut seen = cluster.coordinator(old).leadership();
    let first = with_timeout(seen.next()).await.unwrap();
    assert!(first.is_me && first.serving);
    let new = cluster.transfer_leadership().await;
    let address = cluster.members[new].client_address.clone();
    loop {
        let leadership = with_timeout(seen.next()).await.unwrap();
        if leadership
            .leader
            .is_some_and(|leader| leader.client_address == address)
        {
            assert!(!leadership.is_me && leadership.term > first.term);
            break;
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_waiting_for_a_leader_does_not_keep_a_replica_from_stopping() {
    let mut cluster = Cluster::start(3).await;
    for number in [0, 1] {
        cluster.stop_replica(number).await;
    }
    cluster.wait_until_leaderless(2).await;
    let mut root = RootClient::new(cluster.channel(2));
    let mut request = Request::new(database("held"));
    request.set_timeout(LONG_TIMEOUT);
    let waiting = tokio::spawn(async move { root.create_database(request).await });
    let mut topology = cluster.watch_topology(2).await;
    receive(&mut topology).await;
    let began = Instant::now();
    cluster.stop_replica(2).await;
    assert!(began.elapsed() < LONG_TIMEOUT / 2, "stopping must not wait");
    let status = with_timeout(waiting)
        .await
        .unwrap()
        .expect_err("there was no leader");
    assert_eq!(trailer(&status, "quorate-reason"), None, "{status:?}");
    loop {
        match with_timeout(topology.message()).await {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(status) => panic!("a topology stream ends cleanly: {status:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_stops_sends_the_clients_of_a_load_balancer_away_one_after_another() {
    const CLIENTS: u32 = 100;
    let mut cluster = Cluster::start(1).await;
    let address = cluster.members[0].client_address.clone();
    let channel = crate::cluster::channel(&address);
    let watch = async |dialled: &str| {
        let mut request = Request::new(v1::WatchTopologyRequest::default());
        let dialled = MetadataValue::from_bytes(dialled.as_bytes());
        request.metadata_mut().insert_bin("quorate-dialled-bin", dialled);
        let mut topology = rpc(ClusterClient::new(channel.clone()).watch_topology(request)).await;
        receive(&mut topology).await;
        topology
    };
    let end_of = async |mut topology: Streaming<v1::Topology>| {
        while topology.message().await.unwrap().is_some() {}
        Instant::now()
    };
    let direct = watch(&address).await;
    let balanced = join_all((0..CLIENTS).map(|_| watch("balancer:2379"))).await;

    let began = Instant::now();
    let ends = join_all(balanced.into_iter().map(end_of));
    let ((), direct_end, ends) = tokio::join!(cluster.stop_replica(0), end_of(direct), ends);
    // Each client adds 15 ms to the window, and no timer fires early. A direct client stays until the others have left.
    let half_the_window = Duration::from_millis(15) * CLIENTS / 2;
    let late = ends.iter().filter(|end| **end >= began + half_the_window).count();
    assert!(late >= 20, "{late} of {CLIENTS} clients have left late");
    assert!(direct_end >= began + half_the_window);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_clusters_run_in_one_process() {
    let (one, other) = (Cluster::start(1).await, Cluster::start(1).await);
    let (client, other_client) = (one.client(), other.client());
    client.root().create_database(database("mine")).await.unwrap();
    let mine = v1::DescribeDatabaseRequest {
        name: "mine".to_owned(),
    };
    assert!(other_client.root().describe_database(mine.clone()).await.is_err());
    assert!(client.root().describe_database(mine).await.is_ok());
    assert_ne!(one.replica(0).status().cluster, other.replica(0).status().cluster);
    client.close().await;
    other_client.close().await;
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_reports_which_members_it_is_waiting_for() {
    let network = Arc::new(ReservedPorts::default());
    let members = [
        network.member("a").await,
        network.member("b").await,
        network.member("c").await,
    ];
    let store = MemoryStore::open(&MemoryDisk::new(), MemoryLatency::default()).unwrap();
    let alone = Coordinator::builder()
        .name("a")
        .replicas(members.clone())
        .store(Arc::new(store))
        .bind("127.0.0.1")
        .http("127.0.0.1:0")
        .drain_timeout(Duration::from_secs(1))
        .network(network.clone())
        .start()
        .await
        .unwrap();
    assert_eq!(alone.member_config().name, MemberName::new("a").unwrap());
    let page = WAIT
        .until("/readyz names the member that it is waiting for", || async {
            let page = crate::http::get(alone.http_address().unwrap(), "/readyz").await;
            Some(page).filter(|page| page.body.contains("waiting for b"))
        })
        .await;
    assert_eq!(page.code, 503);
    let mut cluster_client = ClusterClient::new(crate::cluster::channel(&members[0].client_address));
    let mut topology = rpc(cluster_client.watch_topology(v1::WatchTopologyRequest::default())).await;
    let first = receive(&mut topology).await;
    assert_eq!(
        (first.leader, first.members.len(), first.cluster_id.len()),
        (None, 0, 0)
    );
    let status = rpc(cluster_client.status(v1::StatusRequest {})).await;
    assert_eq!(status.role(), v1::Role::Forming);
    let mut root = RootClient::new(crate::cluster::channel(&members[0].client_address));
    let status = root
        .create_database(database("early"))
        .await
        .expect_err("no cluster yet");
    assert_eq!(trailer(&status, "quorate-outcome"), Some("not-executed"));
    with_timeout(alone.shutdown()).await;
}
