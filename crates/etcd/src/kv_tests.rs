//! Tests of the `KV` service on an in-memory replica.

use quorate_api::etcdserverpb::ResponseHeader;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::response_op::Response as OpResponse;
use tonic::Code;

use super::*;
use crate::testing::{
    TestReplica, bytes, compaction, delete, delete_request, error_of, failure, get, get_request, header,
    is_absent, put, put_request, txn,
};

fn service() -> Kv<TestReplica> {
    Kv::new(TestReplica::new(), AuthGuard::new())
}

async fn put_value(kv: &Kv<TestReplica>, key: &str, value: &str) -> PutResponse {
    let response = kv.put(Request::new(put_request(key, value))).await;
    response.unwrap().into_inner()
}

async fn read(kv: &Kv<TestReplica>, request: RangeRequest) -> RangeResponse {
    kv.range(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn put_range_and_delete_round_trip() {
    let kv = service();
    assert_eq!(read(&kv, get_request("a")).await.header, header(1));
    assert_eq!(put_value(&kv, "a", "1").await.header, header(2));
    let mut request = put_request("a", "2");
    request.prev_kv = true;
    let response = kv.put(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(response.header, header(3));
    assert_eq!(response.prev_kv.map(|kv| kv.value), Some(bytes("1")));
    put_value(&kv, "b", "1").await;

    let mut request = get_request("a");
    request.range_end = bytes("\0");
    let found = read(&kv, request.clone()).await;
    let seen: Vec<_> = found
        .kvs
        .iter()
        .map(|kv| {
            (
                &kv.key[..],
                &kv.value[..],
                kv.create_revision,
                kv.mod_revision,
                kv.version,
            )
        })
        .collect();
    assert_eq!(seen, [(&b"a"[..], &b"2"[..], 2, 3, 2), (b"b", b"1", 4, 4, 1)]);
    assert_eq!((found.header, found.count, found.more), (header(4), 2, false));
    request.limit = 1;
    let found = read(&kv, request.clone()).await;
    assert_eq!((found.kvs.len(), found.count, found.more), (1, 2, true));
    (request.limit, request.revision) = (0, 2);
    let found = read(&kv, request).await;
    assert_eq!(found.kvs.len(), 1);
    assert_eq!((&found.kvs[0].value[..], found.header), (&b"1"[..], header(4)));

    let mut request = delete_request("a", "z");
    request.prev_kv = true;
    let response = kv.delete_range(Request::new(request)).await;
    let response = response.unwrap().into_inner();
    assert_eq!(
        (response.header, response.deleted, response.prev_kvs.len()),
        (header(5), 2, 2)
    );
    let response = kv.delete_range(Request::new(delete_request("a", ""))).await;
    let response = response.unwrap().into_inner();
    assert_eq!((response.header, response.deleted), (header(5), 0));
}

#[tokio::test]
async fn a_transaction_takes_one_branch_at_one_revision() {
    let kv = service();
    let request = || TxnRequest {
        compare: vec![is_absent("a")],
        success: vec![get("a"), put("a"), txn(&["b"], vec![put("b")], vec![]), get("b")],
        failure: vec![get("a"), delete("a", "c")],
    };
    let first = kv.txn(Request::new(request())).await.unwrap().into_inner();
    assert_eq!((first.header, first.succeeded), (header(2), true));
    let revision =
        |header: &Option<ResponseHeader>| header.map(|header| (header.cluster_id, header.revision));
    let revisions: Vec<_> = first
        .responses
        .iter()
        .map(|op| match op.response.as_ref().unwrap() {
            OpResponse::ResponseRange(range) => ("range", revision(&range.header)),
            OpResponse::ResponsePut(put) => ("put", revision(&put.header)),
            OpResponse::ResponseDeleteRange(delete) => ("delete", revision(&delete.header)),
            OpResponse::ResponseTxn(txn) => ("txn", revision(&txn.header)),
        })
        .collect();
    let want = [
        ("range", Some((0, 1))),
        ("put", Some((0, 2))),
        ("txn", Some((0, 0))),
        ("range", Some((0, 2))),
    ];
    assert_eq!(revisions, want);

    let second = kv.txn(Request::new(request())).await.unwrap().into_inner();
    assert_eq!((second.header, second.succeeded), (header(3), false));
    let Some(OpResponse::ResponseDeleteRange(deleted)) = &second.responses[1].response else {
        panic!("{second:?}");
    };
    assert_eq!(deleted.deleted, 2);
}

#[tokio::test]
async fn a_read_only_transaction_creates_no_revision() {
    let kv = service();
    let request = TxnRequest {
        success: vec![get("a")],
        ..TxnRequest::default()
    };
    let response = kv.txn(Request::new(request)).await.unwrap().into_inner();
    assert_eq!((response.header, response.responses.len()), (header(1), 1));
}

#[tokio::test]
async fn compacted_and_future_revisions_are_rejected() {
    let kv = service();
    for value in ["1", "2", "3"] {
        put_value(&kv, "a", value).await;
    }
    let compact = async |revision| {
        let request = compaction(revision);
        kv.compact(Request::new(request)).await
    };
    let compacted = || {
        failure(
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
        )
    };
    let future = || {
        failure(
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        )
    };
    assert_eq!(error_of(compact(5).await), future());
    let response = compact(3).await.unwrap().into_inner();
    assert_eq!(response.header, header(4));
    assert_eq!(error_of(compact(3).await), compacted());
    assert_eq!(error_of(compact(-1).await), compacted());
    let at = |revision| {
        let mut request = get_request("a");
        request.revision = revision;
        Request::new(request)
    };
    assert_eq!(error_of(kv.range(at(2)).await), compacted());
    assert_eq!(error_of(kv.range(at(5)).await), future());
    assert!(kv.range(at(3)).await.is_ok());
}

#[tokio::test]
async fn invalid_kv_requests_get_etcds_errors() {
    let kv = service();
    let bad = |text| failure(Code::InvalidArgument, text);
    let no_key = || bad("etcdserver: key is not provided");
    assert_eq!(error_of(kv.range(Request::new(get_request(""))).await), no_key());
    assert_eq!(
        error_of(kv.put(Request::new(put_request("", "v"))).await),
        no_key()
    );
    assert_eq!(
        error_of(kv.delete_range(Request::new(delete_request("", ""))).await),
        no_key()
    );
    let twice = TxnRequest {
        success: vec![put("a"), put("a")],
        ..TxnRequest::default()
    };
    let duplicate = bad("etcdserver: duplicate key given in txn request");
    assert_eq!(error_of(kv.txn(Request::new(twice)).await), duplicate);
    let mut request = put_request("absent", "");
    request.ignore_value = true;
    let absent = bad("etcdserver: key not found");
    assert_eq!(error_of(kv.put(Request::new(request)).await), absent);
    let mut request = put_request("a", "v");
    request.lease = 5;
    let lease = failure(Code::NotFound, "etcdserver: requested lease not found");
    assert_eq!(error_of(kv.put(Request::new(request)).await), lease);
    assert_eq!(
        read(&kv, get_request("a")).await.header,
        header(1),
        "nothing changed"
    );
}

#[tokio::test]
async fn without_a_leader_only_serializable_reads_are_served() {
    let kv = service();
    put_value(&kv, "a", "1").await;
    kv.replica.fail_without_leader();
    let no_leader = failure(Code::Unavailable, "etcdserver: no leader");
    assert_eq!(
        error_of(kv.put(Request::new(put_request("a", "2"))).await),
        no_leader
    );
    assert_eq!(
        error_of(kv.range(Request::new(get_request("a"))).await),
        no_leader
    );
    let mut request = get_request("a");
    request.serializable = true;
    assert_eq!(read(&kv, request).await.count, 1);
}

#[tokio::test]
async fn a_read_only_transaction_does_not_enter_the_log() {
    let kv = service();
    put_value(&kv, "a", "1").await;
    let position = kv.replica.image().applied_index();
    let request = |success| TxnRequest {
        compare: vec![is_absent("b")],
        success,
        failure: vec![get("b")],
    };
    let read_only = request(vec![get("a"), txn(&["a"], vec![], vec![get("a")])]);
    let response = kv.txn(Request::new(read_only)).await.unwrap().into_inner();
    assert_eq!(
        (response.header, response.succeeded, response.responses.len()),
        (header(2), true, 2)
    );
    assert_eq!(kv.replica.image().applied_index(), position);

    // A transaction with a write enters the log, even if the write's nested branch is not taken.
    let may_write = request(vec![txn(&["a"], vec![put("c")], vec![])]);
    kv.txn(Request::new(may_write)).await.unwrap();
    assert!(kv.replica.image().applied_index() > position);
}
