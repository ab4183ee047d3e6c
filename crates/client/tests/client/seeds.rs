//! Tests seed addresses that are invalid, unreachable or not replicas of this cluster. Some use real TCP.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Error, v1};
use quorate_host::{Network, Tcp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::Cluster;
use crate::model::address;

fn client_with(cluster: &Cluster, seeds: &[&str]) -> Client {
    Client::builder(seeds.iter().copied())
        .network(Arc::new(cluster.network.clone()))
        .connect()
        .expect("good seeds")
}

#[tokio::test(start_paused = true)]
async fn invalid_seeds_are_rejected_at_once() {
    let many: Vec<String> = (0..17).map(|n| format!("q{n}:1")).collect();
    let cases: &[(&str, Vec<String>)] = &[
        ("no seeds", vec![]),
        ("a bad port", vec!["q1:2379".to_owned(), "q2:port".to_owned()]),
        ("https without TLS", vec!["https://q1:2379".to_owned()]),
        ("an empty seed", vec![String::new()]),
        ("too many seeds", many),
    ];
    for (name, seeds) in cases {
        let error = Client::connect(seeds.iter().map(String::as_str)).expect_err("invalid seeds");
        assert!(
            matches!(&error, Error::Invalid { field, .. } if field == "seeds"),
            "{name}: {error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_needs_no_port() {
    let cluster = Cluster::of_three().await;
    client_with(&cluster, &["q2"]).ready().await.expect("connected");
}

#[tokio::test(start_paused = true)]
async fn one_good_seed_among_bad_ones_is_enough() {
    let cluster = Cluster::of_three().await;
    // The bad seeds: one accepts and never responds, one does not resolve, and one is not valid in a URI.
    let mut silent = cluster.network.listen("mute:1").await.expect("listening");
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok(stream) = silent.accept().await {
            held.push(stream);
        }
    });
    let client = client_with(&cluster, &["mute:1", "nowhere:1", "a%zz:1", "q2:2379"]);
    client.ids().allocate(1).await.expect("allocated");
    assert_eq!(client.members().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn seeds_that_do_not_resolve_are_named_with_the_reason() {
    let cluster = Cluster::of_three().await;
    let client = client_with(&cluster, &["nowhere:1", "nirvana:2"]).with_deadline(Duration::from_secs(3));
    for error in [
        client.ready().await.expect_err("no seed resolves"),
        client.ids().allocate(1).await.expect_err("no seed resolves"),
    ] {
        let text = error.to_string();
        for part in [
            "nowhere:1",
            "nirvana:2",
            "failed to lookup address",
            "nothing was executed",
        ] {
            assert!(text.contains(part), "{part:?} is missing in: {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_port_that_accepts_and_never_responds_times_out_and_is_dialled_again() {
    let cluster = Cluster::leaderless(1).await;
    cluster.elect(1, 1);
    cluster.network.freeze(&address(1), true);
    let client = client_with(&cluster, &["q1:2379"]);
    let error = client
        .with_deadline(Duration::from_secs(5))
        .ready()
        .await
        .expect_err("the replica never responds");
    assert!(error.to_string().contains("no response within"), "{error}");
    cluster.network.freeze(&address(1), false);
    client.ids().allocate(1).await.expect("allocated");
}

async fn serve_other_cluster(cluster: &Cluster) {
    serve_other_replica(cluster, "other:1", vec![8; 16]).await;
}

async fn serve_other_replica(cluster: &Cluster, address: &str, cluster_id: Vec<u8>) {
    let listener = cluster.network.listen(address).await.expect("listening");
    let server = tonic::transport::Server::builder()
        .add_service(v1::cluster_server::ClusterServer::new(OtherClusterReplica {
            cluster_id,
        }))
        .serve_with_incoming(quorate_host::incoming(listener));
    tokio::spawn(server);
}

#[tokio::test(start_paused = true)]
async fn the_majority_of_the_seeds_chooses_the_cluster_even_if_it_responds_last() {
    let cluster = Cluster::of_three().await;
    serve_other_cluster(&cluster).await;
    let freeze = |is_frozen| {
        for node in [1, 2] {
            cluster.network.freeze(&address(node), is_frozen);
        }
    };
    freeze(true);
    let client = client_with(&cluster, &["other:1", "q1:2379", "q2:2379"]);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(client.cluster_id(), None);
    freeze(false);
    client.ids().allocate(1).await.expect("allocated");
    assert_eq!(client.members().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn seeds_without_a_majority_for_one_cluster_are_named_in_the_error() {
    let cluster = Cluster::of_three().await;
    serve_other_cluster(&cluster).await;
    let client = client_with(&cluster, &["other:1", "q1:2379", "nowhere:1"]);
    let error = client.ready().await.expect_err("no majority").to_string();
    for part in [
        "other:1: belongs to cluster",
        "q1:2379: belongs to cluster",
        "no majority",
    ] {
        assert!(error.contains(part), "{part:?} is missing in: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_led_to_the_wrong_replica_is_resolved_again() {
    for (wrong, is_only_seed) in [("other", false), ("empty", false), ("empty", true), ("q3", false)] {
        let cluster = Cluster::of_three().await;
        serve_other_replica(&cluster, "other:2379", vec![8; 16]).await;
        serve_other_replica(&cluster, "empty:2379", Vec::new()).await;
        let set_name = |ips| cluster.network.settings().dns.insert("q2".to_owned(), ips);
        let stale = cluster.network.settings().dns[wrong].clone();
        let right = set_name(stale).expect("q2 has an address");
        let client = cluster.client_with_seeds(if is_only_seed { &[2] } else { &[1, 2, 3] });
        tokio::time::sleep(Duration::from_secs(20)).await;
        set_name(right);
        tokio::time::sleep(Duration::from_secs(31)).await;
        assert_eq!(cluster.network.dial_count(&address(2)), 1, "{wrong}");
        client.ids().allocate(1).await.expect("allocated");
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_path_to_a_replica_is_kept_although_another_member_advertises_it() {
    let cluster = Cluster::of_three().await;
    {
        let dns = &mut cluster.network.settings().dns;
        let forwarded = dns.remove("q1").expect("q1 has an address");
        dns.insert("q2".to_owned(), forwarded);
    }
    let client = cluster.client_with_seeds(&[2]);
    client.ids().allocate(1).await.expect("allocated");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.network.dial_count(&address(2)), 1);
}

/// A replica of another cluster, or of none if the id is empty.
struct OtherClusterReplica {
    cluster_id: Vec<u8>,
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for OtherClusterReplica {
    type WatchTopologyStream = futures_util::stream::BoxStream<'static, Result<v1::Topology, tonic::Status>>;

    async fn watch_topology(
        &self,
        _: tonic::Request<v1::WatchTopologyRequest>,
    ) -> Result<tonic::Response<Self::WatchTopologyStream>, tonic::Status> {
        use futures_util::{StreamExt, stream};
        let topology = v1::Topology {
            cluster_id: self.cluster_id.clone(),
            node_id: 1,
            term: 99,
            ..Default::default()
        };
        let repeated = stream::repeat(topology.clone()).then(async |topology| {
            tokio::time::sleep(Duration::from_secs(5)).await;
            topology
        });
        let reports = stream::iter([topology]).chain(repeated).map(Ok);
        Ok(tonic::Response::new(reports.boxed()))
    }

    async fn status(
        &self,
        _: tonic::Request<v1::StatusRequest>,
    ) -> Result<tonic::Response<v1::StatusResponse>, tonic::Status> {
        Err(tonic::Status::unimplemented("foreign"))
    }

    async fn transfer_leadership(
        &self,
        _: tonic::Request<v1::TransferLeadershipRequest>,
    ) -> Result<tonic::Response<v1::TransferLeadershipResponse>, tonic::Status> {
        Err(tonic::Status::unimplemented("foreign"))
    }
}

/// Over TCP: another program at the address responds to everything with garbage.
#[tokio::test]
async fn a_seed_that_responds_with_garbage_is_named_in_the_error() {
    let mut listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
    let seed = listener.local_address().expect("an address");
    tokio::spawn(async move {
        let garbage: [&[u8]; 3] = [
            b"HTTP/1.1 400 Bad Request\r\n\r\n",
            &[0xff; 4096],
            b"\0\0\0\x04\0\0\0\0\0",
        ];
        for response in garbage.iter().cycle() {
            let Ok(mut stream) = listener.accept().await else {
                return;
            };
            let mut preface = [0; 24];
            let _ = stream.read(&mut preface).await;
            let _ = stream.write_all(response).await;
            let _ = stream.shutdown().await;
        }
    });
    let client = Client::connect([seed.clone()])
        .expect("a good seed")
        .with_deadline(Duration::from_millis(500));
    let error = client.ids().allocate(1).await.expect_err("garbage");
    assert!(error.to_string().contains(&seed), "{error}");
    client.close().await;
}

#[tokio::test]
async fn a_write_succeeds_over_tcp_through_a_seed_that_is_not_the_advertised_address() {
    let cluster = Cluster::leaderless(1).await;
    let listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
    let seed = listener.local_address().expect("an address");
    drop(listener);
    cluster[1].serve(&Tcp, &seed).await;
    // The replica advertises an address that does not resolve from here, as behind a port forward.
    cluster.elect(1, 1);
    let client = Client::connect([seed]).expect("a good seed");
    assert_eq!(client.ids().allocate(3).await.expect("allocated"), 1..4);
    client.close().await;
}
