//! Table tests of request validation and conversion.

use bytes::Bytes;
use quorate_api::etcdserverpb::Compare;

use super::*;
use crate::testing::{
    bytes, delete, delete_request, get, get_request, is_absent, op, put, put_request, txn as nested,
};

fn txn_request(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> TxnRequest {
    TxnRequest {
        compare: Vec::new(),
        success,
        failure,
    }
}

/// One put inside `depth` levels of transactions, counting the outermost.
fn nested_put(depth: usize) -> TxnRequest {
    let mut request = txn_request(vec![put("k")], Vec::new());
    for _ in 1..depth {
        request = txn_request(vec![op(Request::RequestTxn(request))], Vec::new());
    }
    request
}

fn ops(count: usize) -> Vec<RequestOp> {
    (0..count).map(|number| put(&format!("k{number}"))).collect()
}

#[test]
fn reads_are_checked_as_etcd_checks_them() {
    let convert_with = |change: fn(&mut RangeRequest)| {
        let mut request = get_request("k");
        change(&mut request);
        range(request).map(drop)
    };
    assert_eq!(convert_with(|_| ()), Ok(()));
    assert_eq!(convert_with(|r| r.key.clear()), Err(BadRequest::KeyMissing));
    assert_eq!(
        convert_with(|r| (r.key, r.range_end) = (Bytes::new(), bytes("z"))),
        Err(BadRequest::KeyMissing)
    );
    assert_eq!(
        convert_with(|r| (r.key, r.sort_order) = (Bytes::new(), 9)),
        Err(BadRequest::KeyMissing)
    );
    assert_eq!(convert_with(|r| r.sort_order = 2), Ok(()));
    assert_eq!(convert_with(|r| r.sort_order = 3), Err(BadRequest::SortOption));
    assert_eq!(convert_with(|r| r.sort_order = -1), Err(BadRequest::SortOption));
    assert_eq!(convert_with(|r| r.sort_target = 5), Err(BadRequest::SortOption));
    assert_eq!(
        convert_with(|r| r.sort_target = i32::MIN),
        Err(BadRequest::SortOption)
    );
    assert_eq!(
        convert_with(|r| r.key = Bytes::from_static(&[0xff, 0x00])),
        Ok(())
    );
}

#[test]
fn negative_range_fields_mean_what_they_mean_in_etcd() {
    let all_fields = RangeRequest {
        key: bytes("k"),
        range_end: bytes("l"),
        limit: 5,
        revision: 6,
        sort_order: 2,
        sort_target: 4,
        serializable: true,
        keys_only: true,
        count_only: true,
        min_mod_revision: 1,
        max_mod_revision: 2,
        min_create_revision: 3,
        max_create_revision: 4,
    };
    let want = KvRange {
        key: bytes("k"),
        range_end: bytes("l"),
        limit: 5,
        revision: 6,
        order: KvSortOrder::Descend,
        target: KvSortTarget::Value,
        keys_only: true,
        count_only: true,
        min_mod_revision: 1,
        max_mod_revision: 2,
        min_create_revision: 3,
        max_create_revision: 4,
    };
    assert_eq!(range(all_fields.clone()), Ok(want.clone()));
    let negative = RangeRequest {
        limit: -1,
        revision: i64::MIN,
        min_mod_revision: -7,
        max_mod_revision: -1,
        min_create_revision: -7,
        max_create_revision: 0,
        ..all_fields
    };
    let want = KvRange {
        limit: 0,
        revision: 0,
        // The negative `max_mod_revision` matches nothing, which is expressed by the highest minimum.
        min_mod_revision: u64::MAX,
        max_mod_revision: 0,
        min_create_revision: 0,
        max_create_revision: 0,
        ..want
    };
    assert_eq!(range(negative), Ok(want));
}

#[test]
fn writes_are_checked_as_etcd_checks_them() {
    let convert_with = |change: fn(&mut PutRequest)| {
        let mut request = put_request("k", "v");
        change(&mut request);
        put_command(request)
    };
    assert_eq!(convert_with(|_| ()), Ok(()));
    assert_eq!(convert_with(|p| p.key.clear()), Err(BadRequest::KeyMissing));
    assert_eq!(convert_with(|p| p.value.clear()), Ok(()));
    assert_eq!(
        convert_with(|p| p.ignore_value = true),
        Err(BadRequest::ValueProvided)
    );
    assert_eq!(
        convert_with(|p| (p.lease, p.ignore_lease) = (-1, true)),
        Err(BadRequest::LeaseProvided)
    );
    assert_eq!(
        convert_with(|p| (p.lease, p.ignore_lease, p.ignore_value) = (1, true, true)),
        Err(BadRequest::ValueProvided)
    );
    assert_eq!(
        convert_with(|p| (p.key, p.ignore_lease, p.ignore_value) = (Bytes::new(), true, true)),
        Err(BadRequest::KeyMissing)
    );
    assert_eq!(
        convert_with(|p| p.value = vec![0; REQUEST_BYTES_MAX].into()),
        Err(BadRequest::TooLarge)
    );
    assert_eq!(
        convert_with(|p| (p.key, p.value) = (Bytes::new(), vec![0; REQUEST_BYTES_MAX].into())),
        Err(BadRequest::KeyMissing)
    );
    // The encoding adds 7 bytes: 3 for the one-byte key, and 4 for the value's tag and length.
    assert_eq!(
        convert_with(|p| p.value = vec![0; REQUEST_BYTES_MAX - 7].into()),
        Ok(())
    );
    assert_eq!(
        convert_with(|p| p.value = vec![0; REQUEST_BYTES_MAX - 6].into()),
        Err(BadRequest::TooLarge)
    );
    assert_eq!(delete_command("k", ""), Ok(()));
    assert_eq!(delete_command("", "z"), Err(BadRequest::KeyMissing));
}

fn put_command(request: PutRequest) -> Result<(), BadRequest> {
    super::put(request, Limits::DEFAULT).map(drop)
}

fn delete_command(key: &str, range_end: &str) -> Result<(), BadRequest> {
    super::delete(delete_request(key, range_end), Limits::DEFAULT).map(drop)
}

#[test]
fn transactions_are_checked_as_etcd_checks_them() {
    let bad_put = || {
        let mut request = put_request("k", "v");
        request.ignore_value = true;
        op(Request::RequestPut(request))
    };
    let bad_get = || {
        let mut request = get_request("k");
        request.sort_order = 7;
        op(Request::RequestRange(request))
    };
    let empty_op = || RequestOp { request: None };
    let compares = |count| TxnRequest {
        compare: vec![is_absent("k"); count],
        ..TxnRequest::default()
    };
    let too_many_ops = Err(BadRequest::TooManyOps);
    let cases: Vec<(&str, TxnRequest, Result<(), BadRequest>)> = vec![
        ("an empty transaction", TxnRequest::default(), Ok(())),
        ("128 compares", compares(128), Ok(())),
        ("129 compares", compares(129), too_many_ops),
        (
            "128 operations in each branch",
            txn_request(ops(128), ops(128)),
            Ok(()),
        ),
        (
            "129 success operations",
            txn_request(ops(129), vec![]),
            too_many_ops,
        ),
        (
            "129 failure operations",
            txn_request(vec![], ops(129)),
            too_many_ops,
        ),
        (
            "a compare without a key",
            TxnRequest {
                compare: vec![Compare::default()],
                ..TxnRequest::default()
            },
            Err(BadRequest::KeyMissing),
        ),
        (
            "a compare without a key before a bad operation",
            TxnRequest {
                compare: vec![Compare::default()],
                ..txn_request(vec![empty_op()], vec![])
            },
            Err(BadRequest::KeyMissing),
        ),
        (
            "an operation without a request",
            txn_request(vec![empty_op()], vec![]),
            Err(BadRequest::OpMissing),
        ),
        (
            "the success branch is checked before the failure branch",
            txn_request(vec![empty_op()], vec![bad_put()]),
            Err(BadRequest::OpMissing),
        ),
        (
            "a bad put",
            txn_request(vec![bad_put()], vec![]),
            Err(BadRequest::ValueProvided),
        ),
        (
            "a bad get",
            txn_request(vec![], vec![bad_get()]),
            Err(BadRequest::SortOption),
        ),
        (
            "a get without a key",
            txn_request(vec![get("")], vec![]),
            Err(BadRequest::KeyMissing),
        ),
        (
            "a delete without a key",
            txn_request(vec![delete("", "z")], vec![]),
            Err(BadRequest::KeyMissing),
        ),
        (
            "a bad put in a nested transaction",
            txn_request(vec![nested(&[], vec![], vec![bad_put()])], vec![]),
            Err(BadRequest::ValueProvided),
        ),
        // The limit for a nested transaction is 128 minus the length of the outer transaction's longest list.
        (
            "1 outer and 127 nested operations",
            txn_request(vec![nested(&[], ops(127), vec![])], vec![]),
            Ok(()),
        ),
        (
            "1 outer and 128 nested operations",
            txn_request(vec![nested(&[], ops(128), vec![])], vec![]),
            too_many_ops,
        ),
        (
            "128 outer operations and 1 nested operation",
            txn_request(
                ops(127)
                    .into_iter()
                    .chain([nested(&[], vec![put("z")], vec![])])
                    .collect(),
                vec![],
            ),
            too_many_ops,
        ),
        (
            "128 outer operations, one an empty transaction",
            txn_request(
                ops(127)
                    .into_iter()
                    .chain([nested(&[], vec![], vec![])])
                    .collect(),
                vec![],
            ),
            Ok(()),
        ),
        (
            "nested compares count towards the limit",
            txn_request(vec![nested(&["k"; 128], vec![], vec![])], vec![]),
            too_many_ops,
        ),
        ("the maximum depth", nested_put(TXN_DEPTH_MAX), Ok(())),
        ("one level too deep", nested_put(TXN_DEPTH_MAX + 1), too_many_ops),
        ("far deeper than etcd allows", nested_put(1_000), too_many_ops),
        (
            "a key twice",
            txn_request(vec![put("k"), put("k")], vec![]),
            Err(BadRequest::DuplicateKey),
        ),
        (
            "a key in both branches",
            txn_request(vec![put("k")], vec![put("k")]),
            Ok(()),
        ),
        (
            "a key twice, then an empty key",
            txn_request(vec![put("k"), put("k"), put("")], vec![]),
            Err(BadRequest::KeyMissing),
        ),
    ];
    for (name, request, want) in cases {
        assert_eq!(txn(request, Limits::DEFAULT).map(drop), want, "{name}");
    }
}

#[test]
fn the_size_of_a_transaction_is_checked_last() {
    let large = |key: &str| {
        let mut request = put_request(key, "");
        request.value = vec![0; REQUEST_BYTES_MAX / 2].into();
        op(Request::RequestPut(request))
    };
    let distinct_keys = txn_request(vec![large("a"), large("b")], vec![]);
    assert_eq!(
        txn(distinct_keys, Limits::DEFAULT).map(drop),
        Err(BadRequest::TooLarge)
    );
    let twice = txn_request(vec![large("a"), large("a")], vec![]);
    assert_eq!(
        txn(twice, Limits::DEFAULT).map(drop),
        Err(BadRequest::DuplicateKey)
    );
}

#[test]
fn a_transaction_with_the_most_operations_is_checked_quickly() {
    // The limit of 128 operations is spread over three nesting levels, with 43, 42 and 42 operations.
    let leaves = |at: usize| {
        let ops = |branch: usize| {
            let keys = (0..42).map(move |leaf| format!("{at:x}.{branch}.{leaf:x}"));
            let op = |key: String| {
                if branch == 0 {
                    put(&key)
                } else {
                    delete(&key, &format!("{key}0"))
                }
            };
            keys.map(op).collect()
        };
        nested(&[], ops(0), ops(1))
    };
    let middle = |at: usize| nested(&[], (0..42).map(|op| leaves(at * 42 + op)).collect(), vec![]);
    let request = txn_request((0..43).map(middle).collect(), vec![]);
    let started = std::time::Instant::now();
    assert_eq!(check_txn(&request, TXN_OPS_MAX, TXN_DEPTH_MAX), Ok(()));
    assert_eq!(overlap::check(&request), Ok(()));
    assert!(started.elapsed().as_secs() < 10, "{:?}", started.elapsed());
}

#[test]
fn a_command_keeps_every_field_of_its_request() {
    let mut request = put_request("k", "");
    (request.lease, request.prev_kv, request.ignore_value) = (-3, true, true);
    let put = KvPut {
        key: bytes("k"),
        value: Bytes::new(),
        lease: -3,
        prev_kv: true,
        ignore_value: true,
        ignore_lease: false,
    };
    assert_eq!(
        super::put(request, Limits::DEFAULT),
        Ok(single_op_txn(KvOp::Put(put)))
    );
    let mut request = delete_request("a", "b");
    request.prev_kv = true;
    let delete = KvDelete {
        key: bytes("a"),
        range_end: bytes("b"),
        prev_kv: true,
    };
    assert_eq!(
        super::delete(request, Limits::DEFAULT),
        Ok(single_op_txn(KvOp::Delete(delete)))
    );
    let request = TxnRequest {
        compare: vec![is_absent("c")],
        success: vec![get("g")],
        failure: vec![nested(&[], vec![], vec![])],
    };
    let Ok(Command::Kv(KvCommand::Txn(converted))) = txn(request, Limits::DEFAULT) else {
        panic!("the transaction must convert");
    };
    assert_eq!(converted.compares.len(), 1);
    let get = KvRange {
        key: bytes("g"),
        ..KvRange::default()
    };
    assert_eq!(converted.success, [KvOp::Range(get)]);
    assert_eq!(converted.failure, [KvOp::Txn(KvTxn::default())]);
}

#[test]
fn a_compaction_needs_a_non_negative_revision() {
    let convert_with = |revision| {
        compaction(CompactionRequest {
            revision,
            physical: true,
        })
    };
    assert_eq!(
        convert_with(5),
        Ok(Command::Kv(KvCommand::Compact { revision: 5 }))
    );
    assert_eq!(convert_with(-1), Err(BadRequest::Compacted));
}
