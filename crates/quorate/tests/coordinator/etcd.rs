//! Tests etcd's key-value API on leaders and followers.

use futures_util::{StreamExt, stream};
use quorate_api::etcdserverpb::compare::TargetUnion;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
    RequestOp, ResponseHeader, SnapshotRequest, TxnRequest,
};
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{Cluster, receive, rpc, with_timeout};

pub(crate) fn put(key: &str, value: impl Into<Vec<u8>>) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.into().into(),
        ..PutRequest::default()
    }
}

pub(crate) fn get(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    }
}

fn clients(cluster: &Cluster, size: usize) -> Vec<KvClient<Channel>> {
    (0..size)
        .map(|number| KvClient::new(cluster.channel(number)))
        .collect()
}

fn header(response: Option<ResponseHeader>) -> ResponseHeader {
    response.expect("every response has a header")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_at_one_replica_is_read_at_all_replicas() {
    let cluster = Cluster::start(3).await;
    let mut clients = clients(&cluster, 3);
    let mut revision = 1;
    for writer in 0..3 {
        let value = format!("by {writer}");
        let written = header(rpc(clients[writer].put(put("k", value.clone()))).await.header);
        revision += 1;
        assert_eq!(
            (written.revision, written.member_id),
            (revision, cluster.node_id(writer))
        );
        assert!(written.cluster_id != 0 && written.raft_term != 0);
        for reader in &mut clients {
            let read = rpc(reader.range(get("k"))).await;
            assert_eq!(read.kvs[0].value, value);
            let head = header(read.header);
            assert_eq!((head.revision, head.cluster_id), (revision, written.cluster_id));
        }
    }
    // A client reads its own write at the same replica, even with a serializable read.
    let follower = cluster.follower().await;
    rpc(clients[follower].put(put("mine", "1"))).await;
    let stale = RangeRequest {
        serializable: true,
        ..get("mine")
    };
    let read = rpc(clients[follower].range(stale)).await;
    assert_eq!(read.count, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_client_gets_a_lock_across_replicas() {
    let cluster = Cluster::start(3).await;
    let clients = clients(&cluster, 3);
    let take = |owner: usize| {
        let mut client = clients[owner % 3].clone();
        let absent = Compare {
            key: "lock".into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let put_owner = RequestOp {
            request: Some(Op::RequestPut(put("lock", owner.to_string()))),
        };
        let txn = TxnRequest {
            compare: vec![absent],
            success: vec![put_owner],
            failure: Vec::new(),
        };
        async move { rpc(client.txn(txn)).await.succeeded }
    };
    let takers = (0..30).map(take);
    let taken = with_timeout(futures_util::future::join_all(takers)).await;
    assert_eq!(taken.into_iter().filter(|taken| *taken).count(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_have_etcds_codes_and_messages() {
    let cluster = Cluster::start(1).await;
    let mut client = clients(&cluster, 1).remove(0);
    let code_and_message = |status: tonic::Status| (status.code(), status.message().to_owned());
    let cases = [
        (
            put("", "v"),
            Code::InvalidArgument,
            "etcdserver: key is not provided",
        ),
        (
            put("k", vec![0; 1_600_000]),
            Code::InvalidArgument,
            "etcdserver: request is too large",
        ),
        (
            PutRequest {
                lease: 7,
                ..put("k", "v")
            },
            Code::NotFound,
            "etcdserver: requested lease not found",
        ),
    ];
    for (request, code, text) in cases {
        let status = client.put(request).await.unwrap_err();
        assert_eq!(code_and_message(status), (code, text.to_owned()));
    }
    let future = RangeRequest {
        revision: 1_000_000,
        ..get("k")
    };
    let status = client.range(future).await.unwrap_err();
    let text = "etcdserver: mvcc: required revision is a future revision";
    assert_eq!(code_and_message(status), (Code::OutOfRange, text.to_owned()));

    // An oversized message and a too deeply nested one are rejected, and the server keeps working.
    let status = client.put(put("k", vec![0; 3_000_000])).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    let mut deep = TxnRequest::default();
    for _ in 0..500 {
        let op = RequestOp {
            request: Some(Op::RequestTxn(deep)),
        };
        deep = TxnRequest {
            success: vec![op],
            ..TxnRequest::default()
        };
    }
    let status = client.txn(deep).await.unwrap_err();
    assert_eq!(status.code(), Code::Internal, "{status:?}");
    let all = DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: true,
    };
    client.put(put("k", "v")).await.unwrap();
    let deleted = rpc(client.delete_range(all)).await;
    assert_eq!((deleted.deleted, deleted.prev_kvs.len()), (1, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_arrive_whole_at_every_replica() {
    let cluster = Cluster::start(3).await;
    let all = || RangeRequest {
        range_end: "l".into(),
        ..get("k")
    };
    for client in clients(&cluster, 3) {
        let mut client = client.max_decoding_message_size(usize::MAX);
        for number in 0..6 {
            rpc(client.put(put(&format!("k{number}"), vec![number; 900_000]))).await;
        }
        let listed = rpc(client.range(all())).await;
        let values = listed.kvs.iter().map(|kv| &kv.value[..]);
        assert!(values.eq((0..6).map(|number| vec![number; 900_000])));

        let mut stream = rpc(client.range_stream(all())).await;
        let mut parts = Vec::new();
        while let Some(message) = with_timeout(stream.message()).await.unwrap() {
            parts.push(message.range_response.unwrap());
        }
        assert_eq!(
            (parts.len(), parts[5].count, parts[5].header),
            (6, 6, listed.header)
        );
        assert!(parts.iter().flat_map(|part| &part.kvs).eq(&listed.kvs));

        let delete = DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: true,
        };
        let deleted = rpc(client.delete_range(delete)).await;
        assert!(deleted.prev_kvs == listed.kvs);
    }
    cluster.stop().await;
}

/// Both large streams stay unread until the keepalive is answered, so they are in flight during it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_keepalive_is_not_blocked_by_a_range_stream_or_a_snapshot() {
    let cluster = Cluster::start(1).await;
    let mut kv = KvClient::new(cluster.channel(0));
    for number in 0..12 {
        rpc(kv.put(put(&format!("k{number}"), vec![0; 1_000_000]))).await;
    }
    let all = RangeRequest {
        range_end: "l".into(),
        ..get("k")
    };
    let list = rpc(kv.range_stream(all)).await;
    let mut maintenance = MaintenanceClient::new(cluster.channel(0));
    let snapshot = rpc(maintenance.snapshot(SnapshotRequest {})).await;

    let mut leases = LeaseClient::new(cluster.channel(0));
    rpc(leases.lease_grant(LeaseGrantRequest { id: 1, ttl: 600 })).await;
    let renewals = leases.lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id: 1 }]));
    let mut renewals = rpc(renewals).await;
    assert_eq!(receive(&mut renewals).await.ttl, 600);

    assert_eq!(with_timeout(list.map(Result::unwrap).count()).await, 12);
    assert!(with_timeout(snapshot.map(Result::unwrap).count()).await > 12);
    cluster.stop().await;
}
