//! Tests the HTTP port's probes, metrics and status with raw requests.

use quorate_api::v1;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::root_client::RootClient;
use quorate_api::v1::watch_client::WatchClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, WAIT, receive, rpc, with_timeout};

pub(crate) struct HttpResponse {
    pub(crate) code: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

pub(crate) async fn send_request(address: &str, request: &str) -> HttpResponse {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    with_timeout(stream.read_to_string(&mut text)).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let code = head
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse().ok())
        .unwrap_or(0);
    HttpResponse {
        code,
        head: head.to_ascii_lowercase(),
        body: body.to_owned(),
    }
}

pub(crate) async fn get(address: &str, path: &str) -> HttpResponse {
    send_request(
        address,
        &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"),
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_responds_as_documented() {
    let cluster = Cluster::start(3).await;
    let address = cluster.http_address(0);
    for path in ["/livez", "/healthz", "/readyz"] {
        let page = get(address, path).await;
        assert_eq!((page.code, page.body.as_str()), (200, "ok\n"), "{path}");
    }
    let page = get(address, "/metrics").await;
    assert_eq!(page.code, 200);
    assert!(
        page.head.contains("content-type: application/openmetrics-text"),
        "{}",
        page.head
    );
    for line in ["quorate_is_ready 1", "quorate_has_leader 1", "# EOF"] {
        assert!(
            page.body.lines().any(|actual| actual == line),
            "{line} is missing in\n{}",
            page.body
        );
    }

    let page = get(address, "/status.json").await;
    assert!(
        page.code == 200 && page.head.contains("content-type: application/json"),
        "{}",
        page.head
    );
    let status: serde_json::Value = serde_json::from_str(&page.body).unwrap();
    assert_eq!(status["name"], "r0");
    assert_eq!(status["ready"], true);
    assert_eq!(status["members"].as_array().unwrap().len(), 3);
    assert_eq!(status["peers"].as_array().unwrap().len(), 2);
    assert!(status["leader"]["address"].is_string() && status["term"].as_u64().unwrap() >= 1);
    assert_eq!(status["state_digest"].as_str().unwrap().len(), 32);
    assert!(status["fault"].is_null());

    let page = get(address, "/").await;
    assert!(
        page.code == 200 && page.head.contains("content-type: text/html"),
        "{}",
        page.head
    );

    for path in ["/nothing", "/livez/", "/livez/x", "/../etc/passwd", "/%2e%2e"] {
        assert_eq!(get(address, path).await.code, 404, "{path}");
    }
    let post = "POST /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(send_request(address, post).await.code, 405);
    let head = "HEAD /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    assert_eq!(send_request(address, head).await.code, 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_a_quorum_is_live_but_not_ready_and_reports_why() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let address = cluster.http_address(leader).to_owned();
    for number in (0..3).filter(|number| *number != leader) {
        cluster.stop_replica(number).await;
    }
    let page = WAIT
        .until("the replica is not ready", || async {
            Some(get(&address, "/readyz").await).filter(|page| page.code == 503)
        })
        .await;
    assert_eq!(
        page.body.lines().count(),
        1,
        "the reason is one line: {}",
        page.body
    );
    assert_eq!(
        get(&address, "/livez").await.code,
        200,
        "the replica must stay live, because a restart would not help"
    );
    let page = get(&address, "/status.json").await;
    assert!(page.body.contains("\"ready\": false"), "{}", page.body);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fault_fails_the_liveness_probe_and_ends_every_stream() {
    let cluster = Cluster::start(1).await;
    let address = cluster.http_address(0).to_owned();
    let mut cluster_client = ClusterClient::new(cluster.channel(0));
    let mut topology = cluster.watch_topology(0).await;
    let mut watch = WatchClient::new(cluster.channel(0));
    let mut changes = rpc(watch.watch(v1::WatchRequest::default())).await;
    cluster.disks[0].fail_writes(true);
    let mut root = RootClient::new(cluster.channel(0));
    let written = root.create_database(crate::cluster::database("lost")).await;
    written.expect_err("the disk has failed");

    let fault = with_timeout(cluster.coordinator(0).fault()).await;
    assert!(!fault.to_string().is_empty());
    let page = get(&address, "/livez").await;
    assert_eq!(page.code, 503);
    assert!(
        page.body.starts_with("stopped by a fault: ") && page.body.lines().count() == 1,
        "{}",
        page.body
    );
    assert_eq!(get(&address, "/readyz").await.code, 503);
    while with_timeout(topology.message()).await.unwrap().is_some() {}
    let last = loop {
        let message = receive(&mut changes).await;
        if let Some(cancelled) = message.cancelled {
            break cancelled;
        }
    };
    assert_eq!(last.compacted_below, 0, "a compaction is not the cause");
    let status = cluster_client
        .watch_topology(v1::WatchTopologyRequest::default())
        .await
        .expect_err("the replica has stopped");
    assert_eq!(status.code(), tonic::Code::Unavailable);
    let status = rpc(cluster_client.status(v1::StatusRequest {})).await;
    assert_eq!(
        (status.role(), status.fault.is_empty()),
        (v1::Role::Stopped, false)
    );
    cluster.stop().await;
}
