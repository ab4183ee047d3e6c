//! The keys of `--standby-for`.
//!
//! A replica takes a fenced program that keeps reading exactly one key for a standby of that key's holder. The
//! proxy sends those reads for its program, with the program's login, so a declaration grants no new permission.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_api::EntryLimit;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest};
use quorate_etcd::limits::REQUEST_ENTRIES_MAX;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client_activity::ClientActivity;
use crate::grpc;
use crate::upstream::Upstream;

const RANGE: &str = "/etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// An eviction needs a report from the last 700 ms.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// A later retry would no longer show that the program is alive.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct DeclaredKeys(Vec<DeclaredKey>);

struct DeclaredKey {
    key: Bytes,
    /// The last call that read or watched the key, and its connection.
    reader: watch::Sender<Option<(Caller, Arc<ClientActivity>)>>,
}

impl DeclaredKeys {
    pub(super) fn new(keys: Vec<String>) -> Self {
        let declare = |key: String| DeclaredKey {
            key: key.into(),
            reader: watch::Sender::new(None),
        };
        Self(keys.into_iter().map(declare).collect())
    }

    /// Records the ranges that a unary call reads.
    pub(crate) fn on_call(
        &self,
        path: &str,
        request: &Bytes,
        caller: &Caller,
        activity: &Arc<ClientActivity>,
    ) {
        if self.0.is_empty() {
            return;
        }
        // A standby sends no such transaction, and decoding it would take a hundred times its size.
        let message = request.get(grpc::PREFIX_BYTES..).unwrap_or_default();
        if EntryLimit::of(path, REQUEST_ENTRIES_MAX).is_some_and(|limit| limit.is_exceeded_by(message)) {
            return;
        }
        let op = match path {
            RANGE | RANGE_STREAM => grpc::decode(request).map(Op::RequestRange),
            TXN => grpc::decode(request).map(Op::RequestTxn),
            _ => return,
        };
        if let Ok(op) = op {
            self.record(|key| reads(&op, key), caller, activity);
        }
    }

    pub(crate) fn on_watch(&self, first: &[u8], end: &[u8], caller: &Caller, activity: &Arc<ClientActivity>) {
        self.record(|key| contains(first, end, key), caller, activity);
    }

    fn record(&self, is_read: impl Fn(&[u8]) -> bool, caller: &Caller, activity: &Arc<ClientActivity>) {
        for declared in self.0.iter().filter(|declared| is_read(&declared.key)) {
            declared
                .reader
                .send_replace(Some((caller.clone(), Arc::clone(activity))));
        }
    }

    /// `can_take_over` gets the time for which the reader's connection has been silent.
    pub(super) async fn keep_reading(
        &self,
        upstream: &Upstream,
        can_take_over: &(dyn Fn(Duration) -> bool + Sync),
    ) {
        join_all(self.0.iter().map(|key| key.keep_reading(upstream, can_take_over))).await;
    }
}

impl DeclaredKey {
    async fn keep_reading(&self, upstream: &Upstream, can_take_over: &(dyn Fn(Duration) -> bool + Sync)) {
        let request = RangeRequest {
            key: self.key.clone(),
            keys_only: true,
            serializable: true,
            ..RangeRequest::default()
        };
        let (mut reader, mut read_count, mut heard_at) = (self.reader.subscribe(), 0, Instant::now());
        loop {
            sleep(READ_INTERVAL).await;
            let has_read_again = reader.has_changed().unwrap_or(false);
            let Some((mut caller, activity)) = reader.borrow_and_update().clone() else {
                continue;
            };
            if std::mem::replace(&mut read_count, activity.read_count()) != read_count || has_read_again {
                heard_at = Instant::now();
            }
            if can_take_over(heard_at.elapsed()) {
                caller.deadline = None;
                let read = upstream.unary::<RangeResponse>(&caller, CallKind::Read, RANGE, &request);
                if let Ok(Err(status)) = timeout(READ_TIMEOUT, read).await {
                    tracing::debug!(key = ?self.key, error = status.message(), "could not read a key of --standby-for");
                }
            }
        }
    }
}

fn reads(op: &Op, key: &[u8]) -> bool {
    match op {
        Op::RequestRange(range) => contains(&range.key, &range.range_end, key),
        Op::RequestTxn(TxnRequest {
            compare,
            success,
            failure,
        }) => {
            let mut nested = success.iter().chain(failure).filter_map(|op| op.request.as_ref());
            compare
                .iter()
                .any(|compare| contains(&compare.key, &compare.range_end, key))
                || nested.any(|op| reads(op, key))
        }
        Op::RequestPut(_) | Op::RequestDeleteRange(_) => false,
    }
}

/// `first` and `end` are etcd's `key` and `range_end`.
fn contains(first: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        [] => first == key,
        [0] => first <= key,
        _ => first <= key && key < end,
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::{Compare, RequestOp};

    use super::*;

    #[test]
    fn a_range_counts_if_it_has_the_key_also_inside_a_transaction() {
        for (first, end, want) in [
            ("b", "", true),
            ("a", "", false),
            ("a", "b", false),
            ("b", "c", true),
            ("a", "\0", true),
            ("c", "\0", false),
        ] {
            let range = Op::RequestRange(RangeRequest {
                key: first.into(),
                range_end: end.into(),
                ..RangeRequest::default()
            });
            let compare = vec![Compare {
                key: first.into(),
                range_end: end.into(),
                ..Compare::default()
            }];
            let failure = vec![RequestOp {
                request: Some(range.clone()),
            }];
            for op in [
                range,
                Op::RequestTxn(TxnRequest {
                    compare,
                    ..TxnRequest::default()
                }),
                Op::RequestTxn(TxnRequest {
                    failure,
                    ..TxnRequest::default()
                }),
            ] {
                assert_eq!(reads(&op, b"b"), want, "{op:?}");
            }
        }
    }
}
