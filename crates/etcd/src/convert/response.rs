//! Builds KV responses from the state machine's results. A row is a stored key-value pair.
//!
//! Headers are as in etcd. A top-level response has the cluster, member, term and revision. An operation in a
//! transaction has only the revision that it read or wrote, and a nested transaction has an empty header. A
//! result whose kind does not match the request converts to `None`.

use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};
use quorate_api::mvccpb::KeyValue;
use quorate_kv::{KeyRow, KvRangeResult, KvResult, KvResultKind, KvTxnReply, KvTxnResult};
use quorate_types::Revision;

use super::header::HeaderFields;
use super::to_i64;

pub(crate) fn range(header: ResponseHeader, range_result: KvRangeResult) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: range_result.rows.into_iter().map(key_value).collect(),
        more: range_result.more,
        count: to_i64(range_result.count),
    }
}

pub(crate) fn put(fields: &HeaderFields, reply: KvTxnReply) -> Option<PutResponse> {
    let header = fields.header(reply.revision);
    match single_result(reply)? {
        KvResultKind::Put { before } => Some(put_response(header, before)),
        _ => None,
    }
}

pub(crate) fn delete(fields: &HeaderFields, reply: KvTxnReply) -> Option<DeleteRangeResponse> {
    let header = fields.header(reply.revision);
    match single_result(reply)? {
        KvResultKind::Delete { deleted, before } => Some(delete_response(header, deleted, before)),
        _ => None,
    }
}

pub(crate) fn txn(fields: &HeaderFields, reply: KvTxnReply) -> TxnResponse {
    txn_response(fields.header(reply.revision), reply.result)
}

pub(crate) fn single_result(reply: KvTxnReply) -> Option<KvResultKind> {
    let [result]: [KvResult; 1] = reply.result.results.try_into().ok()?;
    Some(result.kind)
}

fn put_response(header: ResponseHeader, before: Option<KeyRow>) -> PutResponse {
    PutResponse {
        header: Some(header),
        prev_kv: before.map(key_value),
    }
}

fn delete_response(header: ResponseHeader, deleted: u64, before: Vec<KeyRow>) -> DeleteRangeResponse {
    DeleteRangeResponse {
        header: Some(header),
        deleted: to_i64(deleted),
        prev_kvs: before.into_iter().map(key_value).collect(),
    }
}

fn txn_response(header: ResponseHeader, result: KvTxnResult) -> TxnResponse {
    TxnResponse {
        header: Some(header),
        succeeded: result.succeeded,
        responses: result.results.into_iter().map(op).collect(),
    }
}

pub(crate) fn op_header(revision: Revision) -> ResponseHeader {
    ResponseHeader {
        revision: to_i64(revision.0),
        ..ResponseHeader::default()
    }
}

fn op(result: KvResult) -> ResponseOp {
    let header = op_header(result.revision);
    let response = match result.kind {
        KvResultKind::Range(range_result) => Response::ResponseRange(range(header, range_result)),
        KvResultKind::Put { before } => Response::ResponsePut(put_response(header, before)),
        KvResultKind::Delete { deleted, before } => {
            Response::ResponseDeleteRange(delete_response(header, deleted, before))
        }
        KvResultKind::Txn(nested) => Response::ResponseTxn(txn_response(ResponseHeader::default(), nested)),
    };
    ResponseOp {
        response: Some(response),
    }
}

pub(crate) fn key_value(key_row: KeyRow) -> KeyValue {
    KeyValue {
        key: key_row.key,
        create_revision: to_i64(key_row.row.create_revision.0),
        mod_revision: to_i64(key_row.row.mod_revision.0),
        version: to_i64(key_row.row.version),
        // Shared with the state, not copied.
        value: key_row.row.value.clone(),
        lease: key_row.row.lease,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use quorate_state::Row;
    use quorate_types::{ClusterId, NodeId, Term};

    use super::*;

    const FIELDS: HeaderFields = HeaderFields {
        cluster: ClusterId(9),
        node: NodeId(2),
        term: Term(4),
    };

    fn row(key: &'static str, lease: i64) -> KeyRow {
        KeyRow {
            key: Bytes::from(key),
            row: Arc::new(Row {
                value: Bytes::from_static(b"v"),
                create_revision: Revision(3),
                mod_revision: Revision(5),
                version: 2,
                lease,
            }),
        }
    }

    fn reply(revision: u64, results: Vec<(u64, KvResultKind)>) -> KvTxnReply {
        KvTxnReply {
            rows_omitted: false,
            revision: Revision(revision),
            result: outcome(true, results),
        }
    }

    fn outcome(succeeded: bool, results: Vec<(u64, KvResultKind)>) -> KvTxnResult {
        let result = |(revision, kind)| KvResult {
            revision: Revision(revision),
            kind,
        };
        KvTxnResult {
            succeeded,
            results: results.into_iter().map(result).collect(),
        }
    }

    #[test]
    fn a_range_response_keeps_every_field_of_a_row() {
        let range_result = KvRangeResult {
            rows: vec![row("a", -3)],
            more: true,
            count: 7,
        };
        let response = range(FIELDS.header(Revision(8)), range_result);
        let kv = KeyValue {
            key: Bytes::from_static(b"a"),
            create_revision: 3,
            mod_revision: 5,
            version: 2,
            value: Bytes::from_static(b"v"),
            lease: -3,
        };
        assert_eq!((response.kvs, response.more, response.count), (vec![kv], true, 7));
        assert_eq!(response.header.map(|header| header.revision), Some(8));
    }

    #[test]
    fn a_result_of_another_kind_converts_to_none() {
        let put_kind = || KvResultKind::Put { before: None };
        let delete_kind = || KvResultKind::Delete {
            deleted: 0,
            before: Vec::new(),
        };
        assert!(put(&FIELDS, reply(2, vec![(2, put_kind())])).is_some());
        assert!(put(&FIELDS, reply(2, vec![(2, delete_kind())])).is_none());
        assert!(put(&FIELDS, reply(2, vec![])).is_none());
        assert!(put(&FIELDS, reply(2, vec![(2, put_kind()), (2, put_kind())])).is_none());
        assert!(delete(&FIELDS, reply(2, vec![(2, delete_kind())])).is_some());
        assert!(delete(&FIELDS, reply(2, vec![(2, put_kind())])).is_none());
    }

    #[test]
    fn headers_within_a_transaction_have_only_a_revision() {
        let nested = outcome(
            false,
            vec![(
                6,
                KvResultKind::Delete {
                    deleted: 1,
                    before: vec![row("b", 0)],
                },
            )],
        );
        let results = vec![
            (5, KvResultKind::Range(KvRangeResult::default())),
            (6, KvResultKind::Put { before: None }),
            (6, KvResultKind::Txn(nested)),
        ];
        let response = txn(&FIELDS, reply(6, results));
        assert_eq!(response.header, Some(FIELDS.header(Revision(6))));
        assert!(response.succeeded);
        let header_at = |revision| {
            Some(ResponseHeader {
                revision,
                ..ResponseHeader::default()
            })
        };
        let ops: Vec<_> = response
            .responses
            .into_iter()
            .filter_map(|op| op.response)
            .collect();
        let [
            Response::ResponseRange(range),
            Response::ResponsePut(put),
            Response::ResponseTxn(nested),
        ] = &ops[..]
        else {
            panic!("{ops:?}");
        };
        assert_eq!((&range.header, &put.header), (&header_at(5), &header_at(6)));
        assert_eq!((&nested.header, nested.succeeded), (&header_at(0), false));
        let Some(Response::ResponseDeleteRange(delete)) = &nested.responses[0].response else {
            panic!("{nested:?}");
        };
        assert_eq!(
            (&delete.header, delete.deleted, delete.prev_kvs.len()),
            (&header_at(6), 1, 1)
        );
    }
}
