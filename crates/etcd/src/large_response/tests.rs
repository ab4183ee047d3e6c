//! Tests of large responses on an in-memory replica.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use prost::Message;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest};
use quorate_kv::KvCommand;
use quorate_machine::Command;
use tokio::time::sleep;
use tonic::{Code, Request};

use super::*;
use crate::auth::AuthGuard;
use crate::kv::Kv;
use crate::limits::{RESPONSE_IDLE_MAX, RESPONSE_LAG_MAX, SHORT_READ_KEYS};
use crate::replica_api::ReplicaApi;
use crate::testing::{TestReplica, bytes, delete_request, get_request, op, put_command, put_request, txn};

/// Enough values of 1 MB to take the whole memory budget for responses.
const LARGE_VALUES: usize = RESPONSE_BUDGET_BYTES_MIN / 1_000_000 + 2;

/// A service with `keys` keys named "k0", "k1" and so on, each with a value of `value_bytes`.
fn service(keys: usize, value_bytes: usize) -> Kv<TestReplica> {
    let (replica, value) = (TestReplica::new(), "v".repeat(value_bytes));
    replica.apply_all((0..keys).map(|number| put_command(&format!("k{number}"), &value)));
    Kv {
        responder: Responder::chunked(0),
        ..Kv::new(replica, AuthGuard::new())
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest {
        range_end: bytes("l"),
        ..get_request("k")
    }
}

fn delivery<M>(response: &Response<M>) -> ChunkStream<Bytes> {
    let chunks = response.extensions().get::<Chunks>().unwrap();
    chunks.0.lock().take().unwrap()
}

async fn read_all(kv: &Kv<TestReplica>) -> Result<ChunkStream<Bytes>, Status> {
    Ok(delivery(&kv.range(Request::new(all_keys())).await?))
}

async fn receive<M: Message + Default>(mut delivery: ChunkStream<Bytes>) -> Result<M, Status> {
    let mut frame = Vec::new();
    while let Some(chunk) = delivery.next().await {
        frame.extend_from_slice(&chunk?);
    }
    let length = u32::try_from(frame.len() - 5).unwrap();
    assert_eq!((frame[0], &frame[1..5]), (0, &length.to_be_bytes()[..]));
    Ok(M::decode(&frame[5..]).unwrap())
}

async fn assert_same_message<M: Message + Default + PartialEq>(
    chunked: Result<Response<M>, Status>,
    whole: Result<Response<M>, Status>,
) {
    let got: M = receive(delivery(&chunked.unwrap())).await.unwrap();
    assert!(got == whole.unwrap().into_inner());
}

#[tokio::test]
async fn chunks_make_the_same_message_as_a_whole_response() {
    let keys = SHORT_READ_KEYS + 10;
    let (chunked, whole) = (
        service(keys, 100),
        Kv::new(service(keys, 100).replica, AuthGuard::new()),
    );
    let mut large = put_request("k7", &"w".repeat(300_000));
    (large.prev_kv, large.lease) = (true, -5);
    for kv in [&chunked, &whole] {
        kv.replica
            .apply_all([Command::Kv(KvCommand::GrantLease { lease: -5, ttl_s: 60 })]);
        kv.put(Request::new(large.clone())).await.unwrap();
    }
    let ranges = [
        all_keys(),
        get_request("k7"),
        RangeRequest {
            keys_only: true,
            ..all_keys()
        },
        RangeRequest {
            revision: 1_500,
            ..all_keys()
        },
        RangeRequest {
            limit: 1_500,
            sort_order: 2,
            ..all_keys()
        },
    ];
    for range in &ranges {
        let request = || Request::new(range.clone());
        assert_same_message(chunked.range(request()).await, whole.range(request()).await).await;

        let messages = chunked.range_stream(request()).await.unwrap().into_inner();
        let mut messages: Vec<_> = messages
            .map(|message| message.unwrap().range_response.unwrap())
            .collect()
            .await;
        let mut merged = messages.pop().unwrap();
        assert!(
            messages
                .iter()
                .all(|message| (message.header, message.count, message.more) == (None, 0, false))
        );
        merged
            .kvs
            .splice(..0, messages.into_iter().flat_map(|message| message.kvs));
        assert!(merged == whole.range(request()).await.unwrap().into_inner());
    }
    let put = || Request::new(large.clone());
    assert_same_message(chunked.put(put()).await, whole.put(put()).await).await;

    let mut delete = delete_request("k1", "k2");
    delete.prev_kv = true;
    let reads: Vec<_> = ranges
        .into_iter()
        .map(|range| op(Op::RequestRange(range)))
        .collect();
    let writes = vec![
        op(Op::RequestPut(large.clone())),
        op(Op::RequestDeleteRange(delete.clone())),
    ];
    for nested in [reads.clone(), [writes, reads.clone()].concat()] {
        let request = || {
            Request::new(TxnRequest {
                success: vec![reads[0].clone(), txn(&["k1"], vec![], nested.clone())],
                ..TxnRequest::default()
            })
        };
        assert_same_message(chunked.txn(request()).await, whole.txn(request()).await).await;
    }
    delete.range_end = bytes("l");
    let delete = || Request::new(delete.clone());
    assert_same_message(
        chunked.delete_range(delete()).await,
        whole.delete_range(delete()).await,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn large_responses_queue_without_delaying_smaller_ones() {
    let kv = service(LARGE_VALUES, 1_000_000);
    let first = read_all(&kv).await.unwrap();
    let mut second = Box::pin(read_all(&kv));
    assert!((&mut second).now_or_never().is_none());

    let put = kv.put(Request::new(put_request("small", "v"))).now_or_never();
    assert!(put.is_some_and(|put| put.is_ok()));
    for key in ["small", "k1"] {
        let get = kv.range(Request::new(get_request(key))).now_or_never();
        assert!(get.is_some_and(|get| get.is_ok()), "{key}");
    }

    let mut short_timeout = Request::new(all_keys());
    short_timeout.set_timeout(Duration::from_secs(1));
    let status = kv.range(short_timeout).await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::ResourceExhausted, "etcdserver: too many requests")
    );

    let first: RangeResponse = receive(first).await.unwrap();
    let second: RangeResponse = receive(second.await.unwrap()).await.unwrap();
    assert_eq!((first.kvs.len(), second.kvs.len()), (LARGE_VALUES, LARGE_VALUES));
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_is_cancelled_when_another_response_waits_for_memory() {
    for pause in [Duration::from_millis(400), Duration::from_secs(20)] {
        let kv = service(LARGE_VALUES, 1_000_000);
        let mut slow = read_all(&kv).await.unwrap();
        let reader = tokio::spawn(async move {
            while slow.next().await.transpose()?.is_some() {
                sleep(pause).await;
            }
            Ok::<_, Status>(())
        });
        let began = Instant::now();
        read_all(&kv).await.unwrap();
        assert!(
            (RESPONSE_LAG_MAX..2 * RESPONSE_LAG_MAX).contains(&began.elapsed()),
            "{pause:?}"
        );
        assert_eq!(
            reader.await.unwrap().unwrap_err().message(),
            delivery::client_too_slow().message()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_may_pause_up_to_the_idle_limit_if_no_response_waits() {
    let kv = service(LARGE_VALUES, 1_000_000);
    for (pause, is_served) in [(RESPONSE_IDLE_MAX / 2, true), (RESPONSE_IDLE_MAX * 2, false)] {
        let delivery = read_all(&kv).await.unwrap();
        sleep(pause).await;
        assert_eq!(receive::<RangeResponse>(delivery).await.is_ok(), is_served);
    }
}

#[tokio::test]
async fn a_transaction_that_reads_too_many_keys_gets_a_clear_error() {
    let kv = service(SHORT_READ_KEYS + 100, 1);
    let mut request = TxnRequest {
        success: vec![op(Op::RequestRange(all_keys())); 127],
        ..TxnRequest::default()
    };
    let status = kv.txn(Request::new(request.clone())).await.unwrap_err();
    assert_eq!(status.message(), too_large().message());

    request.success.push(op(Op::RequestPut(put_request("a", "1"))));
    let status = kv.txn(Request::new(request)).await.unwrap_err();
    let applied = format!("was applied at revision {}", kv.replica.image().kv_revision());
    assert!(status.message().contains(&applied), "{status:?}");
}

#[tokio::test]
async fn only_reads_of_many_keys_wait_for_a_scan_permit() {
    let kv = service(SHORT_READ_KEYS + 1, 1);
    let scans = &kv.responder.scans;
    let _all = scans.try_acquire_many(scans.available_permits() as u32).unwrap();
    let few_keys = || RangeRequest {
        range_end: bytes("k:"),
        ..get_request("k9")
    };
    let cases = [
        (all_keys(), true),
        (
            RangeRequest {
                count_only: true,
                ..all_keys()
            },
            true,
        ),
        (
            RangeRequest {
                revision: 2,
                ..all_keys()
            },
            true,
        ),
        (few_keys(), false),
        (
            RangeRequest {
                revision: 2,
                ..few_keys()
            },
            false,
        ),
    ];
    for (range, waits) in cases {
        let read = kv.range(Request::new(range.clone())).now_or_never();
        assert_eq!(read.is_none(), waits, "{range:?}");
        let txn = TxnRequest {
            failure: vec![op(Op::RequestRange(range.clone()))],
            ..TxnRequest::default()
        };
        assert_eq!(
            kv.txn(Request::new(txn)).now_or_never().is_none(),
            waits,
            "{range:?}"
        );
    }
}

/// Each scan waits for a lease query in another task, which can run only if the runtime is not blocked.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_scan_does_not_block_other_tasks() {
    let kv = service(0, 0);
    kv.replica
        .apply_all([Command::Kv(KvCommand::GrantLease { lease: 1, ttl_s: 60 })]);
    let deadline = Instant::now() + Duration::from_secs(60);
    let scan = async move {
        let query_lease = || {
            let (replica, (sender, receiver)) = (kv.replica.clone(), std::sync::mpsc::channel());
            tokio::spawn(async move { sender.send(replica.lease_time(1, deadline).await.is_ok()) });
            assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(true));
        };
        let cost = |_: &StateImage| {
            query_lease();
            KvCost::default()
        };
        let read = |_: &StateImage| {
            query_lease();
            Ok(())
        };
        kv.responder
            .build(kv.replica.image(), deadline, cost, read)
            .await
            .is_ok()
    };
    assert!(tokio::spawn(scan).await.unwrap());
}
