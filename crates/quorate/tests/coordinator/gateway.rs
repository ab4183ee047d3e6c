//! Tests etcd's JSON gateway, health probes and metrics on the client port. `tests/etcd` compares with etcd.

use std::time::Duration;

use quorate::LeasePolicy;
use quorate_api::etcdserverpb::kv_client::KvClient;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, WAIT, with_timeout};
use crate::etcd;
use crate::http::{get, send_request};

/// Sends a POST with extra headers. Uses HTTP/1.0, so that the response is not chunked.
pub(crate) async fn post_raw(address: &str, path: &str, headers: &str, body: &str) -> (u16, Value) {
    let length = body.len();
    let request = format!("POST /v3/{path} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    let reply = send_request(address, &request).await;
    (reply.code, serde_json::from_str(&reply.body).expect(&reply.body))
}

pub(crate) async fn post(address: &str, path: &str, body: Value) -> Value {
    let (code, response) = post_raw(address, path, "", &body.to_string()).await;
    assert_eq!(code, 200, "{path}: {response}");
    response
}

/// A streaming call whose request and response are both chunked.
struct Stream(BufReader<TcpStream>);

impl Stream {
    async fn open(address: &str, path: &str, first: &str) -> Self {
        let mut stream = Self(BufReader::new(TcpStream::connect(address).await.unwrap()));
        let head = format!("POST /v3/{path} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
        stream.0.write_all(head.as_bytes()).await.unwrap();
        stream.send(first).await;
        assert_eq!(stream.line().await, "HTTP/1.1 200 OK\r\n");
        while stream.line().await != "\r\n" {}
        stream
    }

    async fn send(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.0.write_all(chunk.as_bytes()).await.unwrap();
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(
            with_timeout(self.0.read_line(&mut line)).await.unwrap(),
            0,
            "the stream was closed"
        );
        line
    }

    async fn next(&mut self) -> Value {
        let (size, message) = (self.line().await, self.line().await);
        assert_eq!(
            usize::from_str_radix(size.trim(), 16),
            Ok(message.len()),
            "each chunk must hold exactly one line"
        );
        assert_eq!(self.line().await, "\r\n");
        serde_json::from_str(&message).unwrap()
    }
}

fn metric_value(page: &str, series: &str) -> f64 {
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("no {series} in\n{page}"))
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_takes_further_requests_and_ends_with_an_error_when_the_replica_stops() {
    let cluster = Cluster::start(1).await;
    let address = cluster.members[0].client_address.clone();
    let mut watch = Stream::open(&address, "watch", r#"{"create_request":{"key":"YQ=="}}"#).await;
    assert_eq!(watch.next().await["result"]["created"], true);
    watch.send(r#"{"create_request":{"key":"Yg==","#).await;
    watch.send(r#""watch_id":7}}"#).await;
    assert_eq!(watch.next().await["result"]["watch_id"], "7");
    // An empty chunk ends the request body, which must not end the watch.
    watch.send("").await;
    post(&address, "kv/put", json!({"key": "Yg==", "value": "dg=="})).await;
    let kv =
        json!({"key": "Yg==", "value": "dg==", "create_revision": "2", "mod_revision": "2", "version": "1"});
    assert_eq!(watch.next().await["result"]["events"], json!([{ "kv": kv }]));
    cluster.stop().await;
    let error = &watch.next().await["error"];
    assert_eq!(
        (&error["grpc_code"], &error["http_code"]),
        (&json!(14), &json!(503)),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_without_a_login_ends_when_authentication_is_enabled() {
    let cluster = Cluster::start(1).await;
    let address = &cluster.members[0].client_address;
    let mut watch = Stream::open(address, "watch", r#"{"create_request":{"key":"YQ=="}}"#).await;
    assert_eq!(watch.next().await["result"]["created"], true);
    crate::login::enable_auth(&cluster).await;
    assert_eq!(watch.next().await["error"]["grpc_code"], 14);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_get_an_error_and_write_nothing() {
    let cluster = Cluster::start(1).await;
    let address = &cluster.members[0].client_address;
    let large = json!({"key": "YQ==", "value": "A".repeat(2_200_000)}).to_string();
    let deep = r#"{"success":[{"request_txn":"#.repeat(5_000) + "{}" + &"}]}".repeat(5_000);
    let cases = [
        ("kv/put", "", r#"{"key":"#, 400, "invalid JSON"),
        ("kv/put", "", r#"{"key":"not base64!"}"#, 400, "invalid JSON"),
        ("kv/put", "", "", 400, "key is not provided"),
        ("kv/put", "", large.as_str(), 400, "request is too large"),
        ("kv/txn", "", deep.as_str(), 400, "recursion limit"),
        ("watch", "", "{]}", 400, "invalid JSON"),
        (
            "kv/put",
            "Origin: http://page\r\n",
            r#"{"key":"YQ=="}"#,
            403,
            "Origin",
        ),
        ("kv/nothing", "", "", 404, "Not Found"),
    ];
    for (path, headers, body, want, text) in cases {
        let (code, error) = post_raw(address, path, headers, body).await;
        assert_eq!((code, &error["error"]), (want, &error["message"]), "{error}");
        assert!(error["message"].as_str().unwrap().contains(text), "{error}");
    }
    assert_eq!(get(address, "/v3/kv/put").await.code, 501);
    for path in ["/status.json", "/quorate.v1.Cluster/Status", "/v2/keys"] {
        assert_eq!(get(address, path).await.code, 404, "{path}");
    }
    let status = post(address, "maintenance/status", json!({})).await;
    assert_eq!(status["header"]["revision"], "1");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_response_arrives_whole() {
    let cluster = Cluster::start(1).await;
    let address = &cluster.members[0].client_address;
    let value = "MTIz".repeat(100_000);
    for key in ["YQ==", "Yg=="] {
        post(address, "kv/put", json!({"key": key, "value": value})).await;
    }
    let range = post(address, "kv/range", json!({"key": "AA==", "range_end": "AA=="})).await;
    assert_eq!(range["count"], "2");
    assert!(range["kvs"][0]["value"] == value && range["kvs"][1]["value"] == value);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_keepalive_connection_does_not_revoke_its_lease_early() {
    let cluster = Cluster::configured(1, |_, builder| {
        builder.leases(LeasePolicy {
            orphan_grace: Some(Duration::from_secs(1)),
            ..LeasePolicy::default()
        })
    })
    .await;
    let address = &cluster.members[0].client_address;
    for id in [1, 2] {
        post(address, "lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    let kept = post(address, "lease/keepalive", json!({"ID": 1})).await;
    assert_eq!(kept["result"]["TTL"], "600");
    let mut stream = Stream::open(address, "lease/keepalive", r#"{"ID":2}"#).await;
    assert_eq!(stream.next().await["result"]["TTL"], "600");
    // A gRPC stream that breaks after more than a second loses its lease after `orphan_grace`. Break this
    // gateway stream equally late: gateway streams are exempt, so both leases must survive.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    drop(stream);
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let leases = post(address, "lease/leases", json!({})).await;
    assert_eq!(leases["leases"], json!([{"ID": "1"}, {"ID": "2"}]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_probes_fail_on_an_alarm_or_loss_of_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let leader = cluster.leader().await;
    let address = cluster.members[leader].client_address.clone();
    let codes = async |paths: &[&str]| {
        let mut codes = Vec::new();
        for path in paths {
            codes.push(get(&address, path).await.code);
        }
        codes
    };
    let all = [
        "/version",
        "/health",
        "/livez",
        "/readyz",
        "/readyz/linearizable_read",
    ];
    assert_eq!(codes(&all).await, [200; 5]);

    let alarm = |action| json!({"action": action, "memberID": cluster.node_id(leader), "alarm": "CORRUPT"});
    post(&address, "maintenance/alarm", alarm("ACTIVATE")).await;
    assert_eq!(codes(&all).await, [200, 503, 200, 503, 200]);
    assert!(get(&address, "/health").await.body.contains("ALARM CORRUPT"));
    let excluded = ["/health?exclude=CORRUPT", "/readyz?exclude=data_corruption"];
    assert_eq!(codes(&excluded).await, [200, 200]);
    post(&address, "maintenance/alarm", alarm("DEACTIVATE")).await;

    for number in (0..3).filter(|number| *number != leader) {
        cluster.stop_replica(number).await;
    }
    let probes = ["/health", "/readyz", "/health?serializable=true", "/livez"];
    assert_eq!(codes(&probes).await, [503, 503, 200, 200]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_exports_grpc_and_etcd_metrics() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    let address = &cluster.members[follower].client_address;
    post(address, "lease/grant", json!({"TTL": 600})).await;
    for key in ["YQ==", "Yg==", "Yg=="] {
        post(address, "kv/put", json!({ "key": key })).await;
    }
    let mut kv = KvClient::new(cluster.channel(follower));
    kv.range(etcd::get("a")).await.unwrap();
    kv.range(etcd::get("")).await.unwrap_err();
    drop(Stream::open(address, "watch", r#"{"create_request":{"key":"YQ=="}}"#).await);

    let kv = |method| format!(r#"grpc_method="{method}",grpc_service="etcdserverpb.KV",grpc_type="unary""#);
    let handled = |code, labels: &str| format!(r#"grpc_server_handled_total{{grpc_code="{code}",{labels}}}"#);
    let watch = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
    let page = WAIT
        .until("the watch ends with its connection", || async {
            let page = get(address, "/metrics").await.body;
            (metric_value(&page, &handled("Aborted", watch)) > 0.0).then_some(page)
        })
        .await;
    let exact = [
        (handled("OK", &kv("Put")), 3.0),
        (handled("OK", &kv("Range")), 1.0),
        (handled("InvalidArgument", &kv("Range")), 1.0),
        (format!("grpc_server_started_total{{{}}}", kv("Range")), 2.0),
        (
            format!("grpc_server_handling_seconds_count{{{}}}", kv("Put")),
            3.0,
        ),
        ("quorate_kv_keys".to_owned(), 2.0),
        ("quorate_kv_leases".to_owned(), 1.0),
        ("quorate_voters".to_owned(), 3.0),
        ("etcd_debugging_mvcc_keys_total".to_owned(), 2.0),
        ("etcd_debugging_mvcc_current_revision".to_owned(), 4.0),
        ("etcd_server_has_leader".to_owned(), 1.0),
    ];
    for (series, want) in exact {
        assert_eq!(metric_value(&page, &series), want, "{series}");
    }
    for series in [
        "process_resident_memory_bytes",
        "process_start_time_seconds",
        "process_open_fds",
        "quorate_log_flush_seconds_count",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"}",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_server_leader_changes_seen_total",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
    ] {
        assert!(metric_value(&page, series) > 0.0, "{series}");
    }
    assert!(page.ends_with("# EOF\n") && page.matches("# EOF").count() == 1);
    cluster.stop().await;
}
