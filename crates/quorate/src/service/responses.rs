//! Stores the response of a call with its transaction, so that a resent call takes effect once.
//!
//! A request id is `SLOT-SEQUENCE`. A client has one call in flight in each slot, so only a slot's last response
//! is kept. Within a term, a lock makes a call wait until its slot's earlier write is decided. The writes of
//! earlier terms are decided before a leader serves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::HeaderValue;
use prost::Message;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::sleep;
use tonic::Status;

use crate::store::error::StoreError;
use crate::store::handle::KeyStore;
use crate::store::snapshot::Snapshot;
use crate::store::table::Table;
use crate::store::transaction::Transaction;
use crate::store::txn::Txn;

const RESPONSES: Table<Vec<u8>> = Table::raw("/quorate/responses/");
/// A slot is deleted after one to two of these without a write. Clients resend for at most a minute.
const RETENTION: Duration = Duration::from_secs(300);
const SLOTS_PER_SWEEP_STEP: usize = 128;

/// This is a stored format.
#[derive(Clone, PartialEq, Message)]
struct StoredResponse {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "vec", tag = "3")]
    message: Vec<u8>,
}

#[derive(Clone, Default)]
pub(super) struct SlotLocks(Arc<Mutex<LockTable>>);

#[derive(Default)]
struct LockTable {
    locks: BTreeMap<String, Weak<AsyncMutex<()>>>,
    /// Unused locks are removed when the table has grown to this size.
    prune_at: usize,
}

/// A call's exclusive use of its slot.
pub(super) struct Slot {
    key: String,
    sequence: u64,
    method: String,
    _lock: OwnedMutexGuard<()>,
}

impl SlotLocks {
    pub(super) async fn lock(&self, request_id: &HeaderValue, method: &str) -> Result<Slot, Status> {
        let (key, sequence) = parse(request_id).ok_or_else(|| {
            Status::invalid_argument(
                "quorate-request-id must be 32 lower-case hex digits, a hyphen and a number from 1",
            )
        })?;
        let _lock = self.lock_of(key).lock_owned().await;
        Ok(Slot {
            key: key.to_owned(),
            sequence,
            method: method.to_owned(),
            _lock,
        })
    }

    fn lock_of(&self, key: &str) -> Arc<AsyncMutex<()>> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
    /// The encoded response, if this call has been committed before.
    pub(super) fn stored_response(&self, snapshot: &Snapshot) -> Result<Option<Vec<u8>>, Status> {
        let Some(row) = snapshot.get(RESPONSES, &self.key)? else {
            return Ok(None);
        };
        let stored = StoredResponse::decode(&row.value[..]).map_err(|error| StoreError::Undecodable {
            key: RESPONSES.stored_key(&self.key),
            why: error.to_string(),
        })?;
        if stored.sequence < self.sequence {
            Ok(None)
        } else if stored.sequence == self.sequence && stored.method == self.method {
            Ok(Some(stored.message))
        } else {
            Err(Status::invalid_argument(
                "this quorate-request-id, or a later one, was used for another call",
            ))
        }
    }

    pub(super) fn with_response(&self, txn: Txn, message: Vec<u8>) -> Txn {
        txn.put(RESPONSES, &self.key, &self.encode(message))
    }

    pub(super) fn put_response(&self, tx: &mut Transaction<'_>, message: Vec<u8>) {
        tx.put_response(RESPONSES.stored_key(&self.key), self.encode(message));
    }

    fn encode(&self, message: Vec<u8>) -> Vec<u8> {
        let stored = StoredResponse {
            sequence: self.sequence,
            method: self.method.clone(),
            message,
        };
        stored.encode_to_vec()
    }
}

/// Deletes the slots of clients that have gone. Followers keep time too, so a failover delays nothing.
pub(crate) async fn expire_slots(store: KeyStore) {
    while let Ok(revision) = store.read_after(0).await.map(|snapshot| snapshot.revision()) {
        sleep(RETENTION).await;
        let is_leader = store.replica.leadership().borrow().serving;
        if is_leader && let Err(error) = delete_up_to(&store, revision).await {
            tracing::debug!(%error, "stored responses are deleted in the next round");
        }
    }
}

async fn delete_up_to(store: &KeyStore, revision: u64) -> Result<(), StoreError> {
    let mut next = String::new();
    loop {
        let snapshot = store.read_local()?;
        let page: Vec<_> = snapshot
            .range(RESPONSES, next.as_str()..)
            .flatten()
            .take(SLOTS_PER_SWEEP_STEP)
            .collect();
        let Some(last) = page.last() else { return Ok(()) };
        let idle = page.iter().filter(|row| row.revision <= revision);
        let txn = idle.fold(Txn::new(), |txn, row| {
            txn.if_unchanged(RESPONSES, row).delete(RESPONSES, &row.key)
        });
        if txn.only_deletes() {
            match store.txn(txn).await {
                // A client has returned. The page is read again.
                Err(StoreError::Conflict) => continue,
                result => _ = result?,
            }
        }
        next = format!("{}\0", last.key);
        tokio::task::yield_now().await;
    }
}
