//! Tests that garbage on any port disturbs no other client, and that invalid requests get precise errors.

use std::time::Duration;

use quorate_client::{Error, v1};
use quorate_local::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{LONG_TIMEOUT, STALL_LIMIT, TestCluster, run_with_stable_leader};

/// The number of connections to each port that stay open without completing a message.
const SLOW_CONNECTIONS: usize = 20;

fn ports(process: &Process) -> [String; 4] {
    [
        process.client_address(),
        process.peer_address(),
        process.liveness_address(),
        process.http_address(),
    ]
}

/// Returns inputs that are invalid from the first byte, or that only start like a valid protocol.
fn garbage() -> Vec<Vec<u8>> {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
    let noise: Vec<u8> = (0..300_000_u32)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let mut hello = b"QUORLIVE".to_vec();
    hello.extend([0xff; 56]);
    let head = |kind, flags| vec![0xff, 0xff, 0xff, kind, flags, 0, 0, 0, 1];
    vec![
        Vec::new(),
        vec![0],
        noise.clone(),
        preface[..12].to_vec(),
        [preface, &noise].concat(),
        // Floods of SETTINGS, of PING, and of RST_STREAM for a stream that was never opened.
        [preface, &[0, 0, 0, 4, 0, 0, 0, 0, 0].repeat(30_000)].concat(),
        [
            preface,
            &[0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8].repeat(20_000),
        ]
        .concat(),
        [preface, &[0, 0, 4, 3, 0, 0, 0, 0, 9, 0, 0, 0, 0].repeat(20_000)].concat(),
        // DATA, HEADERS and CONTINUATION frames that announce 16 MB.
        [preface, &head(0, 0), &noise].concat(),
        [preface, &head(1, 4), &noise].concat(),
        [preface, &head(9, 0), &noise].concat(),
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        [b"GET / HTTP/1.1\r\nX: ".as_slice(), &b"y".repeat(300_000)].concat(),
        b"POST /metrics HTTP/1.1\r\nContent-Length: 99999999999999\r\n\r\n".to_vec(),
        // The start of a TLS handshake, and a liveness handshake from an unknown cluster.
        vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3],
        hello,
        // Raw TCP peer connections (first byte `Q`) with a missing, an empty and a random handshake.
        b"Q".to_vec(),
        b"Q\0\0".to_vec(),
        [b"Q\xff\xff".as_slice(), &noise].concat(),
    ]
}

/// Sends `bytes`, and waits up to two seconds for the replica to close the connection.
async fn send(address: &str, bytes: &[u8]) {
    let Ok(mut stream) = TcpStream::connect(address).await else {
        return;
    };
    // The replica may close the connection during the write.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut response = Vec::new();
    let _ = timeout(Duration::from_secs(2), stream.read_to_end(&mut response)).await;
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn garbage_on_every_port_while_the_cluster_serves() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start(3).await;
        let before = cluster.leader_and_term().await;
        let load = cluster.start_workload("hostile").await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();

        let mut slow_streams = Vec::new();
        for process in cluster.processes() {
            for address in ports(process) {
                for byte in 0..SLOW_CONNECTIONS {
                    let mut stream = TcpStream::connect(&address).await.unwrap();
                    // Send part of the HTTP/2 preface, or nothing.
                    stream
                        .write_all(&b"PRI * HTTP/2.0\r\n\r\nSM"[..byte])
                        .await
                        .unwrap();
                    slow_streams.push(stream);
                }
            }
        }
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let garbage = garbage();
        for process in cluster.processes() {
            for address in ports(process) {
                let sent = garbage.iter().map(|bytes| send(&address, bytes));
                futures_util::future::join_all(sent).await;
            }
        }
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        // The replica must close connections that never complete a handshake.
        for mut stream in slow_streams {
            let port = stream.peer_addr();
            // Either a reset or an orderly close is fine.
            let ended = timeout(LONG_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
            assert!(ended.is_ok(), "{port:?} keeps a connection without a handshake");
        }
        cluster.assert_no_crash();
        cluster.check_workload_without_failures(load).await;
        let after = cluster.leader_and_term().await;
        leader_check.unchanged(before, after, "after garbage on the ports");
    });
}

fn is_rejected<T>(response: &Result<T, Error>) -> bool {
    matches!(response, Err(Error::Invalid { .. } | Error::Refused { .. }))
}

/// Invalid values from a careless or newer client: each error names the field, and nothing is executed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_for_unknown_and_oversized_values_name_the_field() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap();
    let field = |data_type| v1::Field {
        name: "f".to_owned(),
        data_type,
        primary_key: true,
        ..Default::default()
    };
    let schema = |data_type| {
        Some(v1::Schema {
            fields: vec![field(data_type)],
            dynamic_fields: false,
        })
    };
    let edited = |change: &dyn Fn(&mut v1::CreateCollectionRequest)| {
        let mut request = v1::CreateCollectionRequest {
            name: "c".to_owned(),
            schema: schema(5),
            ..Default::default()
        };
        change(&mut request);
        request
    };
    let cases = [
        (
            "an unknown data type",
            edited(&|request| request.schema = schema(9_999)),
            "schema.fields[0].data_type",
        ),
        (
            "a negative data type",
            edited(&|request| request.schema = schema(-1)),
            "schema.fields[0].data_type",
        ),
        (
            "an unknown consistency level",
            edited(&|request| request.consistency_level = 77),
            "consistency_level",
        ),
        ("no schema", edited(&|request| request.schema = None), "schema"),
        (
            "a long name",
            edited(&|request| request.name = "x".repeat(256)),
            "name",
        ),
        (
            "a huge name",
            edited(&|request| request.name = "x".repeat(1 << 20)),
            "name",
        ),
        (
            "an oversized message",
            edited(&|request| request.description = "x".repeat(8 << 20)),
            "request",
        ),
    ];
    for (case, request, want) in cases {
        match client.root().create_collection(request).await {
            Err(Error::Invalid { field, message }) => {
                assert_eq!(field, want, "{case}: {message}");
                assert!(
                    message.len() < 500 && !message.contains('\n'),
                    "{case}: {message}"
                );
            }
            other => panic!("{case}: {other:?}"),
        }
    }
    let long_token = "x".repeat(100_000);
    let sessions = client.sessions();
    let listed = sessions
        .list(v1::ListSessionsRequest { kind: 99, page: None })
        .await;
    assert!(
        matches!(&listed, Err(Error::Invalid { field, .. }) if field == "kind"),
        "{listed:?}"
    );
    for (rows, token) in [(1_000_000, String::new()), (1, long_token)] {
        let page = v1::Page { rows, token };
        let listed = client
            .root()
            .list_databases(v1::ListDatabasesRequest { page: Some(page) })
            .await;
        assert!(is_rejected(&listed), "{listed:?}");
    }
    let listed_collections = client
        .root()
        .list_collections(v1::ListCollectionsRequest::default())
        .await
        .unwrap();
    assert_eq!(listed_collections.collections, [], "nothing was executed");
    client.close().await;
    cluster.assert_converged().await;
}
