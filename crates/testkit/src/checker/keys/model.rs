//! A simple model of etcd's key-value requests, which runs on a past state of the history.
//!
//! It computes all changes and the whole response except the header. It is written from etcd's documentation
//! and not from Quorate's state machine, so that the two can disagree. It does not model sorting, revision
//! filters or request validation.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    ResponseOp, TxnRequest, TxnResponse,
};
use quorate_api::mvccpb::KeyValue;

use super::history::{History, range_contains};

/// The execution of one request: the state that it reads, and its writes so far.
#[derive(Debug)]
pub(super) struct Execution<'a> {
    history: &'a History<'a>,
    base_revision: i64,
    write_revision: i64,
    /// `None` marks a deleted key.
    written: BTreeMap<Bytes, Option<KeyValue>>,
}

impl<'a> Execution<'a> {
    pub(super) fn new(history: &'a History<'a>, base_revision: i64, write_revision: i64) -> Self {
        Self {
            history,
            base_revision,
            write_revision,
            written: BTreeMap::new(),
        }
    }

    pub(super) fn written(&self) -> &BTreeMap<Bytes, Option<KeyValue>> {
        &self.written
    }

    pub(super) fn execute(&mut self, request: &Request) -> Response {
        match request {
            Request::RequestRange(request) => Response::ResponseRange(self.read(request)),
            Request::RequestPut(request) => Response::ResponsePut(self.put(request)),
            Request::RequestDeleteRange(request) => Response::ResponseDeleteRange(self.delete(request)),
            Request::RequestTxn(request) => Response::ResponseTxn(self.transact(request)),
        }
    }

    /// Returns a range, including this request's own writes.
    fn range(&self, key: &[u8], range_end: &[u8]) -> Vec<KeyValue> {
        let before = self.history.range(key, range_end, self.base_revision);
        let mut all: BTreeMap<&[u8], &KeyValue> = before.into_iter().map(|kv| (&kv.key[..], kv)).collect();
        for (written, kv) in &self.written {
            if range_contains(key, range_end, written) {
                match kv {
                    Some(kv) => all.insert(written, kv),
                    None => all.remove(&written[..]),
                };
            }
        }
        all.into_values().cloned().collect()
    }

    fn read(&self, request: &RangeRequest) -> RangeResponse {
        let mut kvs = match request.revision {
            ..=0 => self.range(&request.key, &request.range_end),
            old => {
                let old = self.history.range(&request.key, &request.range_end, old);
                old.into_iter().cloned().collect()
            }
        };
        let count = kvs.len();
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        kvs.truncate(limit.unwrap_or(count));
        let more = kvs.len() < count;
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        if request.count_only {
            kvs.clear();
        }
        RangeResponse {
            header: None,
            more: more && !request.count_only,
            kvs,
            count: count_of(count),
        }
    }

    fn put(&mut self, request: &PutRequest) -> PutResponse {
        let before = self.range(&request.key, &[]).pop();
        let written = KeyValue {
            key: request.key.clone(),
            create_revision: before
                .as_ref()
                .map_or(self.write_revision, |kv| kv.create_revision),
            mod_revision: self.write_revision,
            version: before.as_ref().map_or(0, |kv| kv.version) + 1,
            value: request.value.clone(),
            lease: request.lease,
        };
        self.written.insert(request.key.clone(), Some(written));
        PutResponse {
            header: None,
            prev_kv: before.filter(|_| request.prev_kv),
        }
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let before = self.range(&request.key, &request.range_end);
        self.written
            .extend(before.iter().map(|kv| (kv.key.clone(), None)));
        DeleteRangeResponse {
            header: None,
            deleted: count_of(before.len()),
            prev_kvs: if request.prev_kv { before } else { Vec::new() },
        }
    }

    fn transact(&mut self, request: &TxnRequest) -> TxnResponse {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let branch = if succeeded {
            &request.success
        } else {
            &request.failure
        };
        let responses = branch.iter().filter_map(|op| op.request.as_ref());
        let responses = responses.map(|request| ResponseOp {
            response: Some(self.execute(request)),
        });
        TxnResponse {
            header: None,
            succeeded,
            responses: responses.collect(),
        }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let found = self.range(&compare.key, &compare.range_end);
        if found.is_empty() {
            return compare.target() != CompareTarget::Value && satisfies(compare, &KeyValue::default());
        }
        found.iter().all(|kv| satisfies(compare, kv))
    }
}

fn satisfies(compare: &Compare, kv: &KeyValue) -> bool {
    // An operand whose type does not match the target counts as zero, or as empty.
    let order = match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(version))) => kv.version.cmp(version),
        (CompareTarget::Version, _) => kv.version.cmp(&0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(other))) => kv.create_revision.cmp(other),
        (CompareTarget::Create, _) => kv.create_revision.cmp(&0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(other))) => kv.mod_revision.cmp(other),
        (CompareTarget::Mod, _) => kv.mod_revision.cmp(&0),
        (CompareTarget::Lease, Some(TargetUnion::Lease(lease))) => kv.lease.cmp(lease),
        (CompareTarget::Lease, _) => kv.lease.cmp(&0),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => kv.value.cmp(value),
        (CompareTarget::Value, _) => kv.value.cmp(&Bytes::new()),
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    }
}

fn count_of(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
