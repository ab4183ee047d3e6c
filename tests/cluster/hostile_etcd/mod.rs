//! Misbehaving etcd clients idle, stop reading, flood the leader, and send malformed requests. Meanwhile a
//! well-behaved client must see no failure, memory must stay bounded, and the leader must not change.

mod observers;
mod raw;

use futures_util::future::join_all;
use futures_util::stream;
use prost_reflect::prost::Message;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, MemberAddRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_api::v3lockpb::LockRequest;
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_local::Process;
use quorate_testkit::stable_leader::LeaderCheck;
use tokio::io::AsyncReadExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use self::observers::{GoodClient, MemoryMonitor, channel_to, range_request, with_timeout};
use self::raw::{
    HTTP2_PREFACE, connect_and_send, encode_call, frame, length_delimited, max_window_frames, nested_txn,
    raw_call,
};
use crate::support::{LONG_TIMEOUT, STALL_LIMIT, TestCluster, WAIT, run_with_stable_leader, short_keepalive};

fn put(key: &str, value: Vec<u8>) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

fn watch_request(key: &str) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: key.to_owned().into(),
            ..WatchCreateRequest::default()
        })),
    }
}

async fn watch(channel: &Channel, key: &str) -> Streaming<WatchResponse> {
    let requests = stream::iter([watch_request(key)]);
    let opened = with_timeout(WatchClient::new(channel.clone()).watch(requests)).await;
    let mut responses = opened.unwrap().into_inner();
    let created = with_timeout(responses.message())
        .await
        .unwrap()
        .expect("a response");
    assert!(created.created && !created.canceled, "{created:?}");
    responses
}

/// Runs `misbehave` against the leader, and checks that no replica crashes and the leader stays the same.
async fn attack_leader<T>(
    cluster: &TestCluster,
    leader_check: &LeaderCheck,
    misbehave: impl AsyncFnOnce(&Process) -> T,
) -> T {
    let before = cluster.leader_and_term().await;
    let leader = cluster.leader().await;
    let result = misbehave(leader).await;
    cluster.assert_no_crash();
    let after = cluster.leader_and_term().await;
    leader_check.unchanged(before, after, "under hostile clients");
    result
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn idle_connections_are_closed_and_idle_watches_cost_little() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start_with(3, short_keepalive).await;
        attack_leader(&cluster, leader_check, async |leader| {
            let good_client = GoodClient::start(leader).await;
            good_client.assert_served().await;
            let memory = MemoryMonitor::new(leader);

            // These connections send nothing, part of the handshake, or half of a call, and ignore pings.
            let handshake = [HTTP2_PREFACE, &frame(4, 0, 0, &[])].concat();
            let half_call = |path| [&handshake[..], &encode_call(path, None)].concat();
            let openings = [
                Vec::new(),
                HTTP2_PREFACE[..10].to_vec(),
                handshake.clone(),
                half_call("/etcdserverpb.KV/Put"),
                half_call("/etcdserverpb.Watch/Watch"),
                half_call("/etcdserverpb.Lease/LeaseKeepAlive"),
                half_call("/v3lockpb.Lock/Lock"),
            ];
            let mut idle_connections = Vec::new();
            for number in 0..700 {
                idle_connections.push(connect_and_send(leader, &openings[number % openings.len()]).await);
            }
            good_client.assert_served().await;
            for mut connection in idle_connections {
                let mut rest = Vec::new();
                // Either a reset or an orderly close is fine.
                let _ = timeout(LONG_TIMEOUT, connection.read_to_end(&mut rest))
                    .await
                    .expect("the replica closes the connection");
            }

            // Ten thousand watches on an idle key, one stream each. When the key changes, all get the event.
            let channels: Vec<Channel> = (0..10).map(|_| channel_to(leader)).collect();
            let mut watches = Vec::new();
            for _ in 0..100 {
                let opening = channels
                    .iter()
                    .flat_map(|channel| (0..10).map(move |_| watch(channel, "idle")));
                watches.extend(join_all(opening).await);
            }
            assert_eq!(watches.len(), 10_000);
            good_client.assert_served().await;
            KvClient::new(channels[0].clone())
                .put(put("idle", b"no more".to_vec()))
                .await
                .unwrap();
            for watch in &mut watches {
                let response = with_timeout(watch.message()).await.unwrap().expect("an event");
                assert_eq!(response.events.len(), 1, "{response:?}");
            }
            good_client.assert_served().await;
            memory.assert_peak_growth_below(300);
            drop((watches, channels));
            good_client.stop_and_check().await;
        })
        .await;
    });
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn watchers_that_never_read_cost_a_bounded_queue() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        const WATCHERS: usize = 100;
        const WRITES: usize = 300;
        const BYTES: usize = 64 << 10;
        // Shorten the keepalive: by default, a client that ignores pings stays connected for two hours.
        let cluster = TestCluster::start_with(3, short_keepalive).await;
        attack_leader(&cluster, leader_check, async |leader| {
            let good_client = GoodClient::start(leader).await;
            let memory = MemoryMonitor::new(leader);
            // Some watchers never read their stream, and others never read their socket.
            let mut unread_streams = Vec::new();
            for _ in 0..WATCHERS {
                unread_streams.push((watch(&channel_to(leader), "busy").await, channel_to(leader)));
            }
            let message = watch_request("busy").encode_to_vec();
            let opening = [
                HTTP2_PREFACE,
                &max_window_frames(),
                &encode_call("/etcdserverpb.Watch/Watch", Some(&message)),
            ]
            .concat();
            let mut unread_sockets = Vec::new();
            for _ in 0..WATCHERS {
                unread_sockets.push(connect_and_send(leader, &opening).await);
            }
            let mut keys = KvClient::new(channel_to(leader));
            let mut revision = 0;
            for number in 0..WRITES {
                let value = vec![u8::try_from(number % 251).unwrap(); BYTES];
                let written = with_timeout(keys.put(put("busy", value))).await.unwrap();
                revision = written.into_inner().header.unwrap().revision;
            }
            good_client.assert_served().await;
            // Buffering every event for every watcher would take 3.9 GB. One copy takes 19 MB in the history,
            // plus the log.
            memory.assert_peak_growth_below(350);
            for mut connection in unread_sockets {
                let mut rest = Vec::new();
                let _ = timeout(LONG_TIMEOUT, connection.read_to_end(&mut rest))
                    .await
                    .expect("the replica closes the connection");
            }
            // A watcher that finally starts reading gets every event.
            let (mut reader, _) = unread_streams.swap_remove(0);
            let mut events = 0;
            while events < WRITES {
                let response = with_timeout(reader.message()).await.unwrap().expect("an event");
                events += response.events.len();
            }
            // Compact the events that the other watchers have not read.
            let compaction = CompactionRequest {
                revision,
                physical: true,
            };
            with_timeout(keys.compact(compaction)).await.unwrap();
            good_client.stop_and_check().await;
            drop(unread_streams);
        })
        .await;
    });
}

/// Some clients send their first request only after they have received the response headers.
#[tokio::test]
async fn watch_stream_opens_before_the_first_request() {
    let cluster = TestCluster::start(1).await;
    let mut watches = WatchClient::new(channel_to(cluster.leader().await));
    with_timeout(watches.watch(stream::pending())).await.unwrap();
}

#[tokio::test]
async fn max_txn_ops_limits_the_size_of_a_transaction() {
    let cluster = TestCluster::start_with(1, |config| config.argument("--max-txn-ops=1000")).await;
    let mut keys = KvClient::new(channel_to(cluster.leader().await));
    let puts = |ops: usize| TxnRequest {
        success: (0..ops)
            .map(|key| RequestOp {
                request: Some(Op::RequestPut(put(&key.to_string(), Vec::new()))),
            })
            .collect(),
        ..TxnRequest::default()
    };
    let done = with_timeout(keys.txn(puts(1_000))).await.unwrap();
    assert_eq!(done.into_inner().responses.len(), 1_000);
    let rejected = with_timeout(keys.txn(puts(1_001))).await.unwrap_err();
    assert_eq!(
        rejected.message(),
        "etcdserver: too many operations in txn request"
    );

    // No list is too long, but all together are. They are counted first, or the error would be about an empty operation.
    let nested = |ops: Vec<RequestOp>| TxnRequest {
        success: ops,
        ..TxnRequest::default()
    };
    let op = RequestOp {
        request: Some(Op::RequestTxn(nested(vec![RequestOp::default(); 400]))),
    };
    let counted = with_timeout(keys.txn(nested(vec![op; 400]))).await.unwrap_err();
    assert_eq!(
        (counted.code(), counted.message()),
        (rejected.code(), rejected.message())
    );
}

#[test]
#[ignore = "slow; `tests/full cluster` runs it"]
fn keepalive_and_lock_floods_do_not_starve_other_clients() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        const STREAMS: i64 = 20;
        const KEEPALIVES: i64 = 20_000;
        let cluster = TestCluster::start(3).await;
        attack_leader(&cluster, leader_check, async |leader| {
            let good_client = GoodClient::start(leader).await;
            let memory = MemoryMonitor::new(leader);
            let flood = |from: i64| {
                let mut leases = LeaseClient::new(channel_to(leader));
                async move {
                    let ids = (from * KEEPALIVES..(from + 1) * KEEPALIVES).map(|id| id + 1_000_000);
                    let requests = stream::iter(ids.map(|id| LeaseKeepAliveRequest { id }));
                    let opened = with_timeout(leases.lease_keep_alive(requests)).await.unwrap();
                    let mut responses = opened.into_inner();
                    let mut unknown = 0;
                    while let Some(response) = with_timeout(responses.message()).await.unwrap() {
                        assert_eq!(response.ttl, 0, "there is no such lease");
                        unknown += 1;
                    }
                    assert_eq!(unknown, KEEPALIVES);
                }
            };
            let reading = async {
                join_all((0..STREAMS).map(flood)).await;
            };
            // These clients never read a response, so the replica stops reading their requests.
            let mut unread_streams = Vec::new();
            for _ in 0..STREAMS {
                let requests = stream::iter((1_i64..).map(|id| LeaseKeepAliveRequest { id: -id }));
                let opened =
                    with_timeout(LeaseClient::new(channel_to(leader)).lease_keep_alive(requests)).await;
                unread_streams.push(opened.unwrap().into_inner());
            }
            tokio::join!(reading, good_client.assert_served());
            drop(unread_streams);

            // Many clients wait for one lock and then cancel their calls. None of their keys may remain.
            let mut leases = LeaseClient::new(channel_to(leader));
            let grant = LeaseGrantRequest { ttl: 600, id: 1 };
            with_timeout(leases.lease_grant(grant)).await.unwrap();
            let lock = |lease| LockRequest {
                name: "wanted".into(),
                lease,
            };
            let waiter_channel = channel_to(leader);
            with_timeout(LockClient::new(waiter_channel.clone()).lock(lock(1)))
                .await
                .unwrap();
            let mut waiting = Vec::new();
            for _ in 0..300 {
                let mut client = LockClient::new(waiter_channel.clone());
                waiting.push(tokio::spawn(async move { client.lock(lock(0)).await }));
            }
            let mut keys = KvClient::new(channel_to(leader));
            let all = || RangeRequest {
                range_end: "wanted0".into(),
                count_only: true,
                ..range_request("wanted/")
            };
            WAIT.until("301 keys", async || {
                with_timeout(keys.range(all())).await.unwrap().into_inner().count == 301
            })
            .await;
            good_client.assert_served().await;
            waiting.iter().for_each(JoinHandle::abort);
            WAIT.until("one key", async || {
                with_timeout(keys.range(all())).await.unwrap().into_inner().count == 1
            })
            .await;
            memory.assert_peak_growth_below(300);
            good_client.stop_and_check().await;
        })
        .await;
    });
}

#[test]
fn malformed_requests_get_specific_errors() {
    run_with_stable_leader(STALL_LIMIT, async |leader_check| {
        let cluster = TestCluster::start(3).await;
        attack_leader(&cluster, leader_check, async |leader| {
            let good_client = GoodClient::start(leader).await;
            good_client.assert_served().await;
            let memory = MemoryMonitor::new(leader);
            let hostile = channel_to(leader);
            let txn = "/etcdserverpb.KV/Txn";
            let internal = (Code::Internal, "grpc: failed to unmarshal the received message");
            let too_deep = (
                Code::InvalidArgument,
                "etcdserver: too many operations in txn request",
            );
            let group = |bytes: usize| vec![0x0b; bytes];
            let cases: Vec<(&str, &'static str, Vec<u8>, (Code, &str))> = vec![
                (
                    "a transaction nested one level too deep",
                    txn,
                    nested_txn(32),
                    too_deep,
                ),
                ("a transaction too deep to decode", txn, nested_txn(60), internal),
                ("a very deep transaction", txn, nested_txn(3_000), internal),
                ("nested protobuf groups", txn, group(100_000), internal),
                (
                    "unterminated groups in a lock request",
                    "/v3lockpb.Lock/Lock",
                    group(1 << 20),
                    internal,
                ),
                (
                    "unterminated groups in a campaign request",
                    "/v3electionpb.Election/Campaign",
                    group(1 << 20),
                    internal,
                ),
                (
                    "a length beyond the end",
                    txn,
                    vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f],
                    internal,
                ),
                (
                    "an unterminated varint",
                    "/etcdserverpb.KV/Range",
                    vec![0xff; 64],
                    internal,
                ),
                (
                    "invalid protobuf bytes",
                    "/etcdserverpb.Lease/LeaseGrant",
                    vec![0xc5; 4_096],
                    internal,
                ),
                (
                    "a name that is not UTF-8",
                    "/etcdserverpb.Cluster/MemberAdd",
                    length_delimited(0x0a, &[0xc3, 0x28]),
                    internal,
                ),
                (
                    "an unknown method",
                    "/etcdserverpb.KV/Nothing",
                    Vec::new(),
                    (Code::Unimplemented, ""),
                ),
                (
                    "a resign request without its leader field",
                    "/v3electionpb.Election/Resign",
                    Vec::new(),
                    (Code::Unknown, "\"leader\" field must be provided"),
                ),
            ];
            for (case, path, message, (code, text)) in cases {
                // Send more concurrent calls than the replica has threads.
                let calls = (0..8).map(|_| raw_call(&hostile, path, message.clone()));
                for response in join_all(calls).await {
                    let status = response.expect_err(case);
                    assert_eq!(status.code(), code, "{case}: {status:?}");
                    assert!(status.message().starts_with(text), "{case}: {status:?}");
                }
            }
            assert!(
                raw_call(&hostile, txn, nested_txn(31)).await.is_ok(),
                "the deepest valid nesting"
            );
            good_client.assert_served().await;
            send_invalid_requests(&hostile).await;
            good_client.assert_served().await;
            memory.assert_peak_growth_below(100);
            good_client.stop_and_check().await;
        })
        .await;
    });
}

/// Sends requests that decode correctly but have invalid or extreme values.
async fn send_invalid_requests(channel: &Channel) {
    let mut keys = KvClient::new(channel.clone()).max_decoding_message_size(64 << 20);
    let error_of = |status: Status| (status.code(), status.message().to_owned());
    let expected = |code, text: &str| (code, text.to_owned());
    let invalid = |text| expected(Code::InvalidArgument, text);

    // Several oversized requests at once.
    let large = join_all((0..16).map(|_| {
        let mut keys = keys.clone();
        async move { with_timeout(keys.put(put("large", vec![7; 1_600_000]))).await }
    }));
    for response in large.await {
        let status = response.expect_err("1.6 MB");
        assert_eq!(error_of(status), invalid("etcdserver: request is too large"));
    }
    let unread = join_all((0..16).map(|_| {
        let mut keys = keys.clone();
        async move { with_timeout(keys.put(put("large", vec![7; 8 << 20]))).await }
    }));
    for response in unread.await {
        // The replica may reject the message before the client has sent all of it.
        let status = response.expect_err("8 MB");
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    }
    let op = |number: usize| RequestOp {
        request: Some(Op::RequestPut(put(&format!("o{number}"), Vec::new()))),
    };
    let many = |count| TxnRequest {
        success: (0..count).map(op).collect(),
        ..TxnRequest::default()
    };
    let status = with_timeout(keys.txn(many(129)))
        .await
        .expect_err("129 operations");
    assert_eq!(
        error_of(status),
        invalid("etcdserver: too many operations in txn request")
    );
    assert!(with_timeout(keys.txn(many(128))).await.is_ok());

    // Any bytes are a valid key.
    let binary_keys: &[&[u8]] = &[b"\0", b"\xff", b"\xc3\x28", b"\xed\xa0\x80", &[0xff; 4_096]];
    for key in binary_keys {
        let written = PutRequest {
            key: key.to_vec().into(),
            value: key.to_vec().into(),
            ..PutRequest::default()
        };
        with_timeout(keys.put(written)).await.unwrap();
        let read = RangeRequest {
            key: key.to_vec().into(),
            ..RangeRequest::default()
        };
        let read = with_timeout(keys.range(read)).await.unwrap().into_inner();
        assert_eq!(read.kvs[0].value, *key);
        let deleted = DeleteRangeRequest {
            key: key.to_vec().into(),
            ..DeleteRangeRequest::default()
        };
        with_timeout(keys.delete_range(deleted)).await.unwrap();
    }

    // Extreme limits and revisions.
    let future = expected(
        Code::OutOfRange,
        "etcdserver: mvcc: required revision is a future revision",
    );
    for revision in [i64::MAX, 1 << 40] {
        let read = RangeRequest {
            revision,
            ..range_request("o1")
        };
        let status = with_timeout(keys.range(read)).await.unwrap_err();
        assert_eq!(error_of(status), future);
        let compaction = CompactionRequest {
            revision,
            physical: true,
        };
        let status = with_timeout(keys.compact(compaction)).await.unwrap_err();
        assert_eq!(error_of(status), future);
    }
    for (limit, revision) in [(i64::MAX, 0), (i64::MIN, 0), (-1, -1), (0, i64::MIN)] {
        let read = RangeRequest {
            range_end: "p".into(),
            limit,
            revision,
            min_mod_revision: i64::MIN,
            max_create_revision: i64::MAX,
            ..range_request("o")
        };
        let read = with_timeout(keys.range(read)).await.unwrap();
        assert_eq!(read.into_inner().kvs.len(), 128);
    }
    for revision in [-1, i64::MIN] {
        let compaction = CompactionRequest {
            revision,
            physical: false,
        };
        let status = with_timeout(keys.compact(compaction)).await.unwrap_err();
        assert_eq!(status.code(), Code::OutOfRange, "{status:?}");
        let mut request = watch_request("o1");
        if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union {
            create.start_revision = revision;
        }
        let opened = with_timeout(WatchClient::new(channel.clone()).watch(stream::iter([request]))).await;
        let response = with_timeout(opened.unwrap().into_inner().message())
            .await
            .unwrap()
            .unwrap();
        assert!(response.canceled, "{response:?}");
    }
    for ttl in [i64::MAX, 9_000_000_001] {
        let grant = LeaseGrantRequest { ttl, id: 0 };
        let status = with_timeout(LeaseClient::new(channel.clone()).lease_grant(grant)).await;
        let text = "etcdserver: too large lease TTL";
        assert_eq!(
            error_of(status.expect_err("an excessive TTL")),
            expected(Code::OutOfRange, text)
        );
    }
    let add = MemberAddRequest {
        peer_ur_ls: vec!["x".repeat(100_000)],
        is_learner: false,
    };
    let status = with_timeout(ClusterClient::new(channel.clone()).member_add(add)).await;
    let status = status.expect_err("the peer URL is invalid");
    assert!(status.message().len() < 1_000, "{status:?}");
}
