//! Stores the response of a call with its transaction, so that a resent call takes effect once.
//!
//! A request id is `SLOT-SEQUENCE`. A client has one call in flight in each slot, so only a slot's last response
//! is kept. Within a term, a lock makes a call wait until its slot's earlier write is decided. The writes of
//! earlier terms are decided before a leader serves.
//!
//! A transaction of the handler that has no response stores a mark instead, so that a resend does not run again.
//! A resumable transaction adds its value to the mark. A resend then does run again, and gets that value.
//! A resend that succeeds without any of these stores a fence, so that an earlier attempt cannot commit if it arrives late.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::HeaderValue;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch};
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;

use crate::leader_guard::{CallMark, LeaderGuard};
use crate::store::error::StoreError;
use crate::store::handle::KeyStore;
use crate::store::snapshot::Snapshot;
use crate::store::sweep::sweep;
use crate::store::table::Table;
use crate::store::transaction::Transaction;

/// The trailer by which a client knows that this error settles the earlier attempts of its call.
pub(super) const COMMITTED: &str = "quorate-committed";
const RESPONSES: Table<Vec<u8>> = Table::raw("/quorate/responses/");
/// A slot is deleted after one to two of these without a write. Clients resend for at most a minute.
const RETENTION: Duration = Duration::from_secs(300);
/// How long a request may deliver nothing while a later call waits for its slot.
const STALL_MAX: Duration = Duration::from_millis(250);

/// This is a stored format.
#[derive(Clone, PartialEq, Message)]
struct StoredResponse {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "vec", tag = "3")]
    message: Vec<u8>,
    /// Set instead of `method` in a mark. A leader that knows no marks then rejects the resend, and replays no empty message.
    #[prost(string, tag = "4")]
    marked_method: String,
    /// Set only in a fence: the `quorate-resend` of the attempt that has succeeded.
    #[prost(uint32, tag = "5")]
    resend: u32,
    /// Set only in the mark of a resumable transaction. A leader that does not know this field sees a plain mark.
    #[prost(bytes = "vec", optional, tag = "6")]
    value: Option<Vec<u8>>,
}

/// What an earlier attempt of a call has committed, in encoded form.
pub(super) enum Committed {
    Response(Vec<u8>),
    /// The value of a resumable transaction. The rest of the handler may not have run.
    Value(Vec<u8>),
}

#[derive(Clone, Default)]
pub(super) struct SlotLocks(Arc<Mutex<LockTable>>);

#[derive(Default)]
struct LockTable {
    locks: BTreeMap<String, Weak<SlotLock>>,
    /// Unused locks are removed when the table has grown to this size.
    prune_at: usize,
}

#[derive(Default)]
struct SlotLock {
    mutex: Arc<AsyncMutex<()>>,
    /// Counts the calls that have requested the mutex.
    arrivals: watch::Sender<u64>,
}

/// A call's exclusive use of its slot.
pub(super) struct Slot {
    key: String,
    sequence: u64,
    /// How many earlier attempts of this call have an unknown outcome.
    resend: u32,
    method: String,
    lock: Arc<SlotLock>,
    arrival: u64,
    _guard: OwnedMutexGuard<()>,
}

impl SlotLocks {
    pub(super) async fn lock(
        &self,
        request_id: &HeaderValue,
        resend: Option<&HeaderValue>,
        method: &str,
    ) -> Result<Slot, Status> {
        let (key, sequence) = parse(request_id).ok_or_else(|| {
            Status::invalid_argument(
                "quorate-request-id must be 32 lower-case hex digits, a hyphen and a number from 1",
            )
        })?;
        let resend = resend.map_or(Some(0), |resend| resend.to_str().ok()?.parse().ok());
        let resend = resend.ok_or_else(|| Status::invalid_argument("quorate-resend must be a number"))?;
        let (lock, mut arrival) = (self.lock_of(key), 0);
        lock.arrivals.send_modify(|arrivals| {
            *arrivals += 1;
            arrival = *arrivals;
        });
        let _guard = Arc::clone(&lock.mutex).lock_owned().await;
        Ok(Slot {
            key: key.to_owned(),
            sequence,
            resend,
            method: method.to_owned(),
            lock,
            arrival,
            _guard,
        })
    }

    fn lock_of(&self, key: &str) -> Arc<SlotLock> {
        let mut table = self.0.lock();
        if table.locks.len() >= table.prune_at {
            table.locks.retain(|_, lock| lock.strong_count() > 0);
            table.prune_at = 2 * table.locks.len() + 64;
        }
        let known = table.locks.entry(key.to_owned()).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        lock
    }
}

fn parse(request_id: &HeaderValue) -> Option<(&str, u64)> {
    let (slot, sequence) = request_id.to_str().ok()?.split_once('-')?;
    let sequence = sequence.parse().ok()?;
    let is_hex = slot
        .bytes()
        .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    (slot.len() == 32 && is_hex && sequence > 0).then_some((slot, sequence))
}

impl Slot {
    /// Fails `body` if it stalls while a later call needs the slot. A request that was cut off would otherwise
    /// block its own resend.
    pub(super) fn fail_if_blocking(&self, body: Body) -> Body {
        let (arrivals, own) = (self.lock.arrivals.subscribe(), self.arrival);
        let frames = stream::try_unfold((body, arrivals), move |(mut body, mut arrivals)| async move {
            let blocking = async {
                arrivals.wait_for(|latest| *latest > own).await.ok()?;
                sleep(STALL_MAX).await;
                // The sender is gone once the handler has responded and no call waits.
                arrivals.has_changed().ok()
            };
            let frame = tokio::select! {
                biased;
                frame = body.frame() => frame.transpose()?,
                Some(_) = blocking => return Err(Status::from(StoreError::OutcomeUnknown)),
            };
            Ok(frame.map(|frame| (frame, (body, arrivals))))
        });
        Body::new(StreamBody::new(frames.fuse()))
    }

    /// `None` if this call has not been committed before.
    pub(super) fn committed(&self, snapshot: &Snapshot) -> Result<Option<Committed>, Status> {
        let Some(row) = snapshot.get(RESPONSES, &self.key)? else {
            return Ok(None);
        };
        let stored = StoredResponse::decode(&row.value[..]).map_err(|error| StoreError::Undecodable {
            key: RESPONSES.stored_key(&self.key),
            why: error.to_string(),
        })?;
        if stored.sequence == self.sequence && stored.resend > self.resend {
            Err(Status::aborted("a later attempt of this call has succeeded"))
        } else if self.may_replace(&stored) {
            Ok(None)
        } else if stored.sequence == self.sequence && stored.method == self.method {
            Ok(Some(Committed::Response(stored.message)))
        } else if stored.sequence == self.sequence && stored.marked_method == self.method {
            Ok(Some(Committed::Value(stored.value.ok_or_else(response_lost)?)))
        } else {
            Err(Status::invalid_argument(
                "this quorate-request-id, or a later one, was used for another call",
            ))
        }
    }

    pub(super) fn put_response(&self, tx: &mut Transaction<'_>, message: Vec<u8>) {
        let stored = StoredResponse {
            sequence: self.sequence,
            method: self.method.clone(),
            message,
            ..StoredResponse::default()
        };
        tx.put_response(RESPONSES.stored_key(&self.key), stored.encode_to_vec());
    }

    pub(super) fn put_value(&self, tx: &mut Transaction<'_>, value: Vec<u8>) {
        let stored = StoredResponse {
            sequence: self.sequence,
            marked_method: self.method.clone(),
            value: Some(value),
            ..StoredResponse::default()
        };
        tx.put_response(RESPONSES.stored_key(&self.key), stored.encode_to_vec());
    }

    pub(super) fn into_mark(self: Arc<Self>) -> CallMark {
        Arc::new(move |tx: &mut Transaction<'_>| self.put_mark(tx))
    }

    /// A call that has only read may run again. A mark never replaces the call's response.
    fn put_mark(&self, tx: &mut Transaction<'_>) {
        if tx.has_writes() {
            let mark = StoredResponse {
                sequence: self.sequence,
                marked_method: self.method.clone(),
                ..StoredResponse::default()
            };
            self.put_unless_committed(tx, &mark);
        }
    }

    /// Call this before a successful response. It commits only for a resend that has committed nothing.
    pub(super) async fn fence_earlier_attempts(&self, leader: &LeaderGuard) -> Result<(), StoreError> {
        if self.resend == 0 || !matches!(self.committed(&leader.store().read_local()?), Ok(None)) {
            return Ok(());
        }
        let fence = StoredResponse {
            sequence: self.sequence,
            resend: self.resend,
            ..StoredResponse::default()
        };
        let put = |tx: &mut Transaction<'_>| {
            self.put_unless_committed(tx, &fence);
            Ok(())
        };
        leader.transact_with(put, None).await
    }

    fn put_unless_committed(&self, tx: &mut Transaction<'_>, record: &StoredResponse) {
        let key = RESPONSES.stored_key(&self.key);
        let stored = tx.get_raw(key.as_bytes());
        let stored = stored.and_then(|row| StoredResponse::decode(&row.value[..]).ok());
        if stored.is_none_or(|stored| self.may_replace(&stored)) {
            tx.put_response(key, record.encode_to_vec());
        }
    }

    /// Whether `stored` is of an earlier call, or is a fence that admits this attempt.
    fn may_replace(&self, stored: &StoredResponse) -> bool {
        stored.sequence < self.sequence
            || (stored.sequence == self.sequence && (1..=self.resend).contains(&stored.resend))
    }
}

pub(super) fn response_lost() -> Status {
    let mut status = Status::already_exists(
        "the call has run and committed, but its response is lost; it was not run again",
    );
    status.metadata_mut().insert(COMMITTED, 1.into());
    status
}

/// Deletes the slots of clients that have gone.
pub(crate) async fn expire_slots(store: KeyStore) {
    sweep(store, RESPONSES, RETENTION, |_| true).await;
}
