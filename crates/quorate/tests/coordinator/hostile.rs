//! Tests that garbage, malformed requests and abusive clients do not affect other clients.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::v1;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::root_client::RootClient;
use quorate_api::v1::sessions_client::SessionsClient;
use quorate_api::v1::watch_client::WatchClient;
use quorate_api::v1::writes_client::WritesClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::codegen::http::{Method, Request, uri::PathAndQuery};
use tonic::{Code, Status};

use crate::cluster::{
    Cluster, WAIT, channel, collection, database, malformed_field, receive, rpc, schema, trailer,
    with_timeout,
};
use crate::http;

pub(crate) async fn assert_still_serving(cluster: &Cluster, name: &str) {
    let client = cluster.client();
    client.root().create_database(database(name)).await.unwrap();
    client.close().await;
}

/// Sends bytes, and returns what arrives before the server closes the connection or five seconds pass.
async fn send(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may close the connection during the write.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut response = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(5), stream.read_to_end(&mut response)).await;
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_on_every_port_causes_no_outage() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
    let noise: Vec<u8> = (0..200_000_u32)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let frames = [preface, &noise].concat();
    let settings_flood = [preface, &[0, 0, 0, 4, 0, 0, 0, 0, 0].repeat(20_000)].concat();
    let huge_frame = [preface, &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1], &[0; 70_000]].concat();
    let garbage: Vec<&[u8]> = vec![
        b"",
        b"\0",
        &noise,
        &frames,
        &settings_flood,
        &huge_frame,
        &preface[..12],
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3],
    ];
    let listed = &cluster.members[leader];
    let http = cluster.http_address(leader);
    for address in [
        &listed.client_address,
        &listed.peer_address,
        &listed.liveness_address,
        http,
    ] {
        let sent: Vec<_> = garbage.iter().map(|bytes| send(address, bytes)).collect();
        futures_util::future::join_all(sent).await;
    }
    assert_still_serving(&cluster, "after_garbage").await;
    assert_eq!(cluster.leader().await, leader, "the garbage caused no failover");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_and_missing_request_headers_close_the_connection() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http_address(0).to_owned();
    let long = format!("GET / HTTP/1.1\r\nHost: x\r\nX: {}\r\n\r\n", "y".repeat(100_000));
    let response = send(&http, long.as_bytes()).await;
    assert!(
        response.is_empty() || response.starts_with(b"HTTP/1.1 4"),
        "{:?}",
        String::from_utf8_lossy(&response)
    );
    let body = "POST /status.json HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n";
    assert!(send(&http, body.as_bytes()).await.starts_with(b"HTTP/1.1 405"));

    // Silent connections are closed after a while, and do not use up the connection limit.
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(&http).await.unwrap());
        silent.push(
            TcpStream::connect(&cluster.members[0].client_address)
                .await
                .unwrap(),
        );
    }
    assert_eq!(http::get(&http, "/livez").await.code, 200);
    assert_still_serving(&cluster, "beside_silent_connections").await;
    for mut stream in silent {
        let mut rest = Vec::new();
        with_timeout(stream.read_to_end(&mut rest)).await.unwrap();
    }
    cluster.stop().await;
}

async fn call_with_raw_frame(cluster: &Cluster, path: &str, frame: Vec<u8>) -> Status {
    let mut channel = cluster.channel(0);
    let body = tonic::body::Body::new(SingleFrame(Some(Bytes::from(frame))));
    let request = Request::builder()
        .method(Method::POST)
        .uri(PathAndQuery::try_from(path).unwrap().to_string())
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(body)
        .unwrap();
    use tonic::codegen::Service;
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let response = with_timeout(channel.call(request)).await.unwrap();
    Status::from_header_map(response.headers()).expect("the headers carry an error")
}

struct SingleFrame(Option<Bytes>);

impl http_body::Body for SingleFrame {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        std::task::Poll::Ready(self.0.take().map(|bytes| Ok(http_body::Frame::data(bytes))))
    }
}

fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_bodies_are_malformed_and_not_executed() {
    let cluster = Cluster::start(1).await;
    let create = "/quorate.v1.Root/CreateDatabase";
    let cases: Vec<(&str, Vec<u8>)> = vec![
        ("no message", vec![]),
        ("not protobuf", framed(&[0xff; 64])),
        ("a field longer than the message", framed(&[0x0a, 0x7f, 1, 2, 3])),
        ("text that is not UTF-8", framed(&[0x12, 2, 0xc3, 0x28])),
        (
            "a length prefix of four gigabytes",
            vec![0, 0xff, 0xff, 0xff, 0xff],
        ),
        ("endless nesting", framed(&[0x0a; 5_000])),
    ];
    for (case, body) in cases {
        let status = call_with_raw_frame(&cluster, create, body).await;
        assert_eq!(malformed_field(&status), "request", "{case}");
    }
    let status = call_with_raw_frame(&cluster, "/quorate.v1.Root/Nothing", framed(&[])).await;
    assert_eq!(status.code(), Code::Unimplemented);
    let status = call_with_raw_frame(&cluster, "/quorate.v9.Root/CreateDatabase", framed(&[])).await;
    assert_eq!(status.code(), Code::Unimplemented);

    let mut root = RootClient::new(cluster.channel(0));
    assert_still_serving(&cluster, "after_bodies").await;
    let listed = rpc(root.list_databases(v1::ListDatabasesRequest::default())).await;
    assert_eq!(
        listed.databases.len(),
        2,
        "only `default` and `after_bodies` exist"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_requests_are_rejected_before_they_are_proposed() {
    let cluster = Cluster::start(1).await;
    let mut root = RootClient::new(cluster.channel(0));
    let status = root
        .create_database(database(&"x".repeat(4 << 20)))
        .await
        .unwrap_err();
    assert_eq!(malformed_field(&status), "request");
    let many = v1::AlterDatabaseRequest {
        remove: vec![String::new(); 150_001],
        ..Default::default()
    };
    let status = root.alter_database(many.clone()).await.unwrap_err();
    assert_eq!(malformed_field(&status), "request");
    assert!(status.message().contains("150000 entries"), "{status:?}");
    let Err(error) = cluster.client().writes().send(many).await else {
        panic!("the client sends a write that would end its stream");
    };
    assert!(error.to_string().contains("150000 entries"), "{error}");
    let status = root
        .create_database(database(&"x".repeat(100_000)))
        .await
        .unwrap_err();
    assert_eq!(malformed_field(&status), "name");
    assert!(
        status.message().contains("100000 bytes; at most 255"),
        "{status:?}"
    );

    // Each part is within its limit, but together they exceed the limit of a log entry.
    let mut schema = schema();
    let properties = (0..64).map(|key| (format!("k{key}"), "v".repeat(4_096)));
    let properties: std::collections::BTreeMap<String, String> = properties.collect();
    for field in 0..6 {
        schema.fields.push(v1::Field {
            name: format!("f{field}"),
            data_type: v1::DataType::Int8.into(),
            properties: properties.clone(),
            ..Default::default()
        });
    }
    let request = v1::CreateCollectionRequest {
        schema: Some(schema),
        ..collection("large")
    };
    let status = root
        .create_collection(request)
        .await
        .expect_err("the request exceeds the size of a log entry");
    assert_eq!(malformed_field(&status), "request");
    assert_eq!(trailer(&status, "quorate-outcome"), Some("not-executed"));

    // An oversized write in a stream is rejected too.
    let mut writes = WritesClient::new(cluster.channel(0));
    let write = v1::write_request::Write::CreateDatabase(database(&"x".repeat(4 << 20)));
    let write = v1::WriteRequest {
        tag: 1,
        write: Some(write),
    };
    let mut responses = rpc(writes.write(futures_util::stream::iter([write]))).await;
    let status = with_timeout(responses.message()).await.unwrap_err();
    assert_eq!(malformed_field(&status), "request");
    assert_still_serving(&cluster, "after_size").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_or_invalid_values_are_reported_with_their_field() {
    let cluster = Cluster::start(1).await;
    let mut root = RootClient::new(cluster.channel(0));
    let with_field = |change: fn(&mut v1::Field)| {
        let mut schema = schema();
        change(&mut schema.fields[1]);
        v1::CreateCollectionRequest {
            schema: Some(schema),
            ..collection("c")
        }
    };
    let cases: Vec<(v1::CreateCollectionRequest, &str)> = vec![
        (
            with_field(|field| field.data_type = 9_999),
            "schema.fields[1].data_type",
        ),
        (
            with_field(|field| field.data_type = i32::MIN),
            "schema.fields[1].data_type",
        ),
        (
            with_field(|field| field.element_type = 24),
            "schema.fields[1].element_type",
        ),
        (
            with_field(|field| field.name = "é".repeat(200)),
            "schema.fields[1].name",
        ),
        (
            v1::CreateCollectionRequest {
                schema: None,
                ..collection("c")
            },
            "schema",
        ),
        (
            v1::CreateCollectionRequest {
                consistency_level: 5,
                ..collection("c")
            },
            "consistency_level",
        ),
    ];
    for (request, field) in cases {
        let status = root.create_collection(request).await.expect_err(field);
        assert_eq!(malformed_field(&status), field);
    }
    let mut sessions = SessionsClient::new(cluster.channel(0));
    let request = v1::ListSessionsRequest { kind: -7, page: None };
    let status = sessions.list_sessions(request).await.unwrap_err();
    assert_eq!(malformed_field(&status), "kind");
    // Valid strings that are not valid names. The state machine rejects them, so all replicas agree.
    for name in ["", "1st", "a b", "a\0b", "../x", "é", "💥"] {
        let status = root.create_database(database(name)).await.unwrap_err();
        let want = (Code::InvalidArgument, Some("INVALID_NAME"));
        assert_eq!(
            (status.code(), trailer(&status, "quorate-reason")),
            want,
            "{name:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_opens_thousands_of_streams_and_disconnects_affects_no_other_client() {
    let cluster = Cluster::start(1).await;
    let connection = channel(&cluster.members[0].client_address);
    let mut streams = Vec::new();
    for _ in 0..1_000 {
        let mut cluster_client = ClusterClient::new(connection.clone());
        let mut stream = rpc(cluster_client.watch_topology(v1::WatchTopologyRequest::default())).await;
        receive(&mut stream).await;
        let mut watch = WatchClient::new(connection.clone());
        streams.push((stream, rpc(watch.watch(v1::WatchRequest::default())).await));
    }
    let watchers = || cluster.replica(0).status().watchers;
    assert!(watchers() >= 1_000);
    assert_still_serving(&cluster, "beside_many_streams").await;
    drop(streams);
    drop(connection);
    WAIT.until("the watchers are removed", async || watchers() < 10)
        .await;
    cluster.stop().await;
}
