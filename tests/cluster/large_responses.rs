//! Writes with large responses: the client gets every key, and the other replicas are not affected.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_local::{Process, ProcessState};
use tonic::transport::Channel;

use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, channel};

const KEYS: usize = 12; // Together, the values exceed the 16 MiB limit of a snapshot record.
const VALUE_BYTES: usize = 1_500_000;

fn kv_client(process: &Process) -> KvClient<Channel> {
    KvClient::new(channel(&process.client_address())).max_decoding_message_size(usize::MAX)
}

fn put(key: String, bytes: usize) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: vec![b'x'; bytes].into(),
        ..PutRequest::default()
    }
}

fn txn(ops: impl IntoIterator<Item = Op>) -> TxnRequest {
    let success = ops
        .into_iter()
        .map(|op| RequestOp { request: Some(op) })
        .collect();
    TxnRequest {
        success,
        ..TxnRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_larger_than_a_snapshot_record_arrives_whole_and_stops_no_replica() {
    let cluster = TestCluster::start_with(3, |config| config.argument("--snapshot-every=200")).await;
    let followers = cluster.followers().await;
    let (mut forwarder, mut other_kv) = (kv_client(followers[0]), kv_client(followers[1]));
    for number in 0..KEYS {
        other_kv
            .put(put(format!("old/{number}"), VALUE_BYTES))
            .await
            .unwrap();
    }
    let (key, range_end) = ("old/", "old0");
    let range = Op::RequestRange(RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..RangeRequest::default()
    });
    let delete = Op::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv: true,
    });
    for (ops, want) in [
        (vec![range.clone()], &[KEYS][..]),
        (vec![range.clone(), delete, range], &[KEYS, KEYS, 0]),
    ] {
        let responses = forwarder.txn(txn(ops)).await.unwrap().into_inner().responses;
        let full_value_counts = responses.into_iter().map(|op| {
            let kvs = match op.response.unwrap() {
                Response::ResponseRange(range) => range.kvs,
                Response::ResponseDeleteRange(delete) => delete.prev_kvs,
                _ => panic!("a response of another kind"),
            };
            kvs.iter().filter(|kv| kv.value.len() == VALUE_BYTES).count()
        });
        assert_eq!(full_value_counts.collect::<Vec<_>>(), want);
    }

    // The replicated state keeps a forwarded write's result until that follower forwards its next write. So
    // write through the other follower, and the large result is still there for each replica's next snapshot.
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let status = async |process: &Process| client.cluster().status(process.node()).await.unwrap();
    let delete_index = status(followers[0]).await.applied_index;
    for process in cluster.processes() {
        WAIT.until("a snapshot", async || {
            other_kv.put(put("tick".to_owned(), 1)).await.unwrap();
            assert_eq!(process.state(), ProcessState::Running, "{}", process.log_tail());
            status(process).await.snapshot_index >= delete_index
        })
        .await;
    }
    cluster.assert_converged().await;
}
