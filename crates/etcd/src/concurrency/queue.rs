//! The keys of a lock or election queue, and the requests that read and change them. This module does no I/O.
//!
//! Keys are named as etcd's Go client names them, so client-side locks such as etcdctl's and server-side
//! locks exclude each other. Waiters are ordered by the create revision of their keys. A waiter without a
//! predecessor never gains one, so even a stale state can show that a waiter is first.
//!
//! Calls with the same lease share a key, as when a client repeats a call that it has given up. They may run at
//! different replicas, in any order. So that none deletes a key with which another has won:
//!
//! - A call that finds the key [adopts](Enqueued::adoption) it, by writing it again, before it may succeed.
//! - A call that fails [deletes](QueueEntry::withdraw) the key only if its own write is the last. If it has only
//!   adopted the key, there must also be a predecessor, because an earlier call may hold the lock otherwise.

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse,
};
use quorate_api::mvccpb::KeyValue;
use quorate_kv::{KvRange, KvSortOrder, KvSortTarget};
use quorate_machine::{Rejection, StateImage};

use crate::convert::to_u64;

/// The keys of one lock or election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Queue {
    pub(crate) prefix: Bytes,
    /// The exclusive end of the key range that starts at `prefix`.
    pub(crate) end: Bytes,
}

/// A waiter's entry in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct QueueEntry {
    pub queue: Queue,
    pub key: Bytes,
    /// The key's create revision. The waiter with the lowest is first.
    pub create_revision: i64,
}

/// The result of joining a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Enqueued {
    pub header: ResponseHeader,
    /// The create revision of the waiter's key.
    pub create_revision: i64,
    /// The key, if it existed already.
    existing: Option<KeyValue>,
    pub is_first: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum QueuePosition {
    First,
    /// The waiter is behind the predecessor with this key.
    Behind(Bytes),
    KeyDeleted,
}

impl Queue {
    /// The queue of the lock or election with this name.
    pub fn of(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
            end: [name, b"0"].concat().into(), // "0" is the byte after "/".
        }
    }

    /// The key of the waiter with this lease. The id is in signed hexadecimal, as Go prints it.
    pub fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let number = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix, number.as_bytes()].concat().into()
    }

    pub(crate) fn read_first(&self) -> RangeRequest {
        RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..RangeRequest::default()
        }
    }

    /// A transaction that creates the waiter's key unless it exists, and reads the first waiter's key.
    pub fn enqueue(&self, key: &Bytes, value: &Bytes, lease: i64) -> TxnRequest {
        let first = || op(Request::RequestRange(self.read_first()));
        let put = Request::RequestPut(put(key, value, lease));
        TxnRequest {
            compare: vec![create_revision_is(key, 0)],
            success: vec![op(put), first()],
            failure: vec![op(Request::RequestRange(read(key))), first()],
        }
    }
}

impl Enqueued {
    /// The revision of this call's write, unless the key existed already.
    pub fn written_at(&self) -> Option<i64> {
        self.existing.is_none().then_some(self.create_revision)
    }

    /// The transaction that adopts an existing key, and gives it a candidate's `value`. It does not succeed if the
    /// key is gone, and the call must then join the queue again.
    pub fn adoption(&self, entry: &QueueEntry, value: Option<&Bytes>, lease: i64) -> Option<TxnRequest> {
        let existing = self.existing.as_ref()?;
        if let Some(value) = value.filter(|value| **value != existing.value) {
            return Some(entry.proclaim(value, lease));
        }
        // No call can withdraw a key that is first and was written twice.
        let is_settled = self.is_first && existing.version > 1;
        let rewrite = PutRequest {
            key: entry.key.clone(),
            ignore_value: true,
            ignore_lease: true,
            ..PutRequest::default()
        };
        (!is_settled).then(|| entry.if_still_queued(Request::RequestPut(rewrite)))
    }

    /// Parses the response to [`Queue::enqueue`]. `None` if it lacks the expected reads.
    pub fn of(response: TxnResponse) -> Option<Self> {
        let header = response.header?;
        let mut ranges = response.responses.into_iter().filter_map(|op| match op.response {
            Some(Response::ResponseRange(range)) => Some(range),
            _ => None,
        });
        let (create_revision, existing) = if response.succeeded {
            (header.revision, None)
        } else {
            let own = ranges.next()?.kvs.into_iter().next()?;
            (own.create_revision, Some(own))
        };
        let first = ranges.next()?.kvs.into_iter().next()?;
        Some(Self {
            header,
            create_revision,
            existing,
            is_first: first.create_revision == create_revision,
        })
    }
}

impl QueueEntry {
    /// The waiter's position in `image`.
    pub(super) fn position_in(&self, image: &StateImage) -> Result<QueuePosition, Rejection> {
        let create_revision = to_u64(self.create_revision);
        let own = KvRange {
            key: self.key.clone(),
            keys_only: true,
            ..KvRange::default()
        };
        let own = image.kv_range(&own)?;
        if own.rows.first().map(|row| row.row.create_revision.0) != Some(create_revision) {
            return Ok(QueuePosition::KeyDeleted);
        }
        let predecessor = KvRange {
            key: self.queue.prefix.clone(),
            range_end: self.queue.end.clone(),
            limit: 1,
            order: KvSortOrder::Descend,
            target: KvSortTarget::Create,
            keys_only: true,
            // 0 would mean no upper bound.
            max_create_revision: create_revision.saturating_sub(1).max(1),
            ..KvRange::default()
        };
        let predecessor = image.kv_range(&predecessor)?.rows.into_iter().next();
        Ok(predecessor.map_or(QueuePosition::First, |row| QueuePosition::Behind(row.key)))
    }

    /// A transaction that replaces the key's value, if the key still has the same create revision.
    pub fn proclaim(&self, value: &Bytes, lease: i64) -> TxnRequest {
        self.if_still_queued(Request::RequestPut(put(&self.key, value, lease)))
    }

    /// A transaction that deletes the key, if it still has the same create revision.
    pub fn dequeue(&self) -> TxnRequest {
        self.if_still_queued(Request::RequestDeleteRange(DeleteRangeRequest {
            key: self.key.clone(),
            ..DeleteRangeRequest::default()
        }))
    }

    /// A transaction that undoes the call which created or adopted the key at the revision `written_at`.
    pub fn withdraw(&self, written_at: i64) -> TxnRequest {
        let is_last_write = Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(written_at)),
            ..create_revision_is(&self.key, 0)
        };
        let mut delete = self.dequeue();
        if written_at != self.create_revision {
            // A comparison of a range must hold for every key.
            let is_first = Compare {
                range_end: self.queue.end.clone(),
                result: CompareResult::Greater.into(),
                ..create_revision_is(&self.queue.prefix, self.create_revision - 1)
            };
            let unless_first = TxnRequest {
                compare: vec![is_first],
                success: Vec::new(),
                failure: delete.success,
            };
            delete.success = vec![op(Request::RequestTxn(unless_first))];
        }
        TxnRequest {
            compare: vec![is_last_write],
            ..delete
        }
    }

    /// A transaction that reads the waiter's key and then its predecessor's, at one revision.
    pub fn read_with_predecessor(&self) -> TxnRequest {
        let predecessor = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: (self.create_revision - 1).max(1),
            keys_only: true,
            ..self.queue.read_first()
        };
        TxnRequest {
            success: [self.read(), predecessor]
                .map(Request::RequestRange)
                .map(op)
                .into(),
            ..TxnRequest::default()
        }
    }

    pub(super) fn read(&self) -> RangeRequest {
        read(&self.key)
    }

    /// The header of the response to [`Self::read`], if the key still has the same create revision.
    pub(super) fn header_if_queued(&self, response: &RangeResponse) -> Option<ResponseHeader> {
        let own = response.kvs.first()?;
        response
            .header
            .filter(|_| own.create_revision == self.create_revision)
    }

    fn if_still_queued(&self, request: Request) -> TxnRequest {
        TxnRequest {
            compare: vec![create_revision_is(&self.key, self.create_revision)],
            success: vec![op(request)],
            failure: Vec::new(),
        }
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn put(key: &Bytes, value: &Bytes, lease: i64) -> PutRequest {
    PutRequest {
        key: key.clone(),
        value: value.clone(),
        lease,
        ..PutRequest::default()
    }
}

fn read(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    }
}

/// Compares the key's create revision, which is 0 if the key does not exist.
fn create_revision_is(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestReplica;

    #[test]
    fn keys_are_named_as_etcds_client_names_them() {
        let cases = [
            ("lock", 0x694d_81a5, "lock/694d81a5"),
            ("", 1, "/1"),
            ("a/b", i64::MAX, "a/b/7fffffffffffffff"),
            ("a", -1, "a/-1"),
            ("a", -255, "a/-ff"),
            ("a", i64::MIN, "a/-8000000000000000"),
        ];
        for (name, lease, want) in cases {
            assert_eq!(Queue::of(name.as_bytes()).key(lease), want);
        }
        let queue = Queue::of(b"a");
        assert_eq!((&queue.prefix[..], &queue.end[..]), (&b"a/"[..], &b"a0"[..]));
    }

    #[test]
    fn waiters_are_ordered_by_create_revision() {
        let replica = TestReplica::new();
        // The queue's keys are created at revisions 2, 3 and 5. The first is updated later. The last two keys
        // are outside the queue.
        replica.put(&[
            ("q/1", ""),
            ("q/2", ""),
            ("q/1", "again"),
            ("q/3", ""),
            ("q0", ""),
            ("q", ""),
        ]);
        let entry = |key: &str, create_revision| QueueEntry {
            queue: Queue::of(b"q"),
            key: Bytes::copy_from_slice(key.as_bytes()),
            create_revision,
        };
        let behind = |key: &str| QueuePosition::Behind(Bytes::copy_from_slice(key.as_bytes()));
        let cases = [
            ("the first waiter", entry("q/1", 2), QueuePosition::First),
            ("the second waiter", entry("q/2", 3), behind("q/1")),
            ("the third waiter", entry("q/3", 5), behind("q/2")),
            ("a deleted key", entry("q/4", 9), QueuePosition::KeyDeleted),
            ("a recreated key", entry("q/3", 4), QueuePosition::KeyDeleted),
        ];
        for (case, entry, want) in cases {
            assert_eq!(entry.position_in(&replica.image()).unwrap(), want, "{case}");
        }
        replica.apply_all([crate::testing::delete_command("q/2", "")]);
        let third = entry("q/3", 5).position_in(&replica.image()).unwrap();
        assert_eq!(third, behind("q/1"));
    }
}
