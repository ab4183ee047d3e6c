//! Generates a client's requests from a random seed and the responses it has seen.
//!
//! Every request is valid, and every written value is unique. A *register* key is used only in single-key
//! requests, so that [`crate::checker::linearizability`] can check it. A *range key* is also used in ranges
//! and multi-key transactions. This module does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_api::mvccpb::KeyValue;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::record::keys::header;

pub(super) const REGISTERS: usize = 8;
const RANGE_KEYS: usize = 12;

#[derive(Debug)]
pub(super) struct RequestGenerator {
    prefix: String,
    client_number: usize,
    values_written: usize,
    rng: StdRng,
    /// The last observed state of each key.
    seen: BTreeMap<Bytes, KeyValue>,
    oldest_revision: i64,
    newest_revision: i64,
}

pub(super) fn register_key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}/r{number}").into()
}

fn range_key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}/s{number:02}").into()
}

impl RequestGenerator {
    /// Creates the generator for client `number`, which reads no revision before `oldest_revision`.
    pub(super) fn new(prefix: &str, number: usize, seed: u64, oldest_revision: i64) -> Self {
        Self {
            prefix: prefix.to_owned(),
            client_number: number,
            values_written: 0,
            rng: StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(number as u64)),
            seen: BTreeMap::new(),
            oldest_revision,
            newest_revision: 0,
        }
    }

    pub(super) fn next(&mut self) -> Request {
        let register = register_key(&self.prefix, self.rng.random_range(0..REGISTERS));
        let key_index = self.rng.random_range(0..RANGE_KEYS);
        let range = (
            range_key(&self.prefix, key_index),
            range_key(&self.prefix, key_index + self.rng.random_range(1..5)),
        );
        let all = (range_key(&self.prefix, 0), range_key(&self.prefix, RANGE_KEYS));
        match self.rng.random_range(0..100) {
            0..25 => read((register, Bytes::new())),
            25..40 => self.put(register),
            40..55 => {
                let compare = self.compare_unchanged(&register, true);
                let (put, get) = (self.put(register.clone()), read((register, Bytes::new())));
                txn(vec![compare], vec![put], vec![get])
            }
            55..60 => self.delete((register, Bytes::new())),
            60..75 => self.transaction(key_index),
            75..80 => self.put(range.0),
            80..83 => self.delete(range),
            83..90 => read(all),
            90..93 => Request::RequestRange(RangeRequest {
                key: range.0,
                range_end: range.1,
                limit: 2,
                ..Default::default()
            }),
            93..97 => Request::RequestRange(RangeRequest {
                key: all.0,
                range_end: all.1,
                serializable: true,
                ..Default::default()
            }),
            _ => Request::RequestRange(RangeRequest {
                key: all.0,
                range_end: all.1,
                revision: self.random_past_revision(),
                ..Default::default()
            }),
        }
    }

    /// Returns a random existing revision, or 0 (the latest) if no revision from this workload was seen.
    fn random_past_revision(&mut self) -> i64 {
        if self.newest_revision >= self.oldest_revision {
            self.rng.random_range(self.oldest_revision..=self.newest_revision)
        } else {
            0
        }
    }

    pub(super) fn observe(&mut self, response: &Response) {
        if let Some(header) = header(response) {
            self.newest_revision = self.newest_revision.max(header.revision);
        }
        match response {
            Response::ResponseRange(inner) => {
                let kvs = inner.kvs.iter().map(|kv| (kv.key.clone(), kv.clone()));
                self.seen.extend(kvs);
            }
            Response::ResponseTxn(inner) => {
                let responses = inner.responses.iter().filter_map(|op| op.response.as_ref());
                responses.for_each(|inner| self.observe(inner));
            }
            Response::ResponsePut(_) | Response::ResponseDeleteRange(_) => {}
        }
    }

    fn put(&mut self, key: Bytes) -> Request {
        self.values_written += 1;
        Request::RequestPut(PutRequest {
            key,
            value: format!("{}:{}", self.client_number, self.values_written).into(),
            prev_kv: self.rng.random_range(0..2) == 0,
            ..Default::default()
        })
    }

    fn delete(&mut self, (key, range_end): (Bytes, Bytes)) -> Request {
        Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.rng.random_range(0..2) == 0,
        })
    }

    /// Returns a comparison that holds if `key` is as last seen, or is absent if it was never seen.
    fn compare_unchanged(&self, key: &Bytes, by_value: bool) -> Compare {
        let seen = self.seen.get(key);
        let (target, operand) = match seen {
            None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
            Some(kv) if by_value => (CompareTarget::Value, TargetUnion::Value(kv.value.clone())),
            Some(kv) => (CompareTarget::Mod, TargetUnion::ModRevision(kv.mod_revision)),
        };
        Compare {
            target: target.into(),
            key: key.clone(),
            target_union: Some(operand),
            ..Default::default()
        }
    }

    /// Writes two keys if the first is unchanged. Otherwise it randomly puts and deletes, deletes, or reads.
    fn transaction(&mut self, key_index: usize) -> Request {
        let (key, other) = (
            range_key(&self.prefix, key_index),
            range_key(&self.prefix, (key_index + 1) % RANGE_KEYS),
        );
        let all = || (range_key(&self.prefix, 0), range_key(&self.prefix, RANGE_KEYS));
        let (before, after) = (read(all()), read(all()));
        let compare = self.compare_unchanged(&key, false);
        let success = vec![
            before,
            self.put(key.clone()),
            self.put(other.clone()),
            after.clone(),
        ];
        let failure = match self.rng.random_range(0..3) {
            0 => vec![self.put(key), self.delete((other, Bytes::new())), after],
            1 => vec![self.delete((other, Bytes::new()))],
            _ => vec![after],
        };
        txn(vec![compare], success, failure)
    }
}

fn read((key, range_end): (Bytes, Bytes)) -> Request {
    Request::RequestRange(RangeRequest {
        key,
        range_end,
        ..Default::default()
    })
}

fn txn(compare: Vec<Compare>, success: Vec<Request>, failure: Vec<Request>) -> Request {
    let ops = |requests: Vec<Request>| {
        let ops = requests.into_iter().map(|request| RequestOp {
            request: Some(request),
        });
        ops.collect()
    };
    Request::RequestTxn(TxnRequest {
        compare,
        success: ops(success),
        failure: ops(failure),
    })
}
