//! Keeps the results of keyed calls from taking the whole quota. The leader decides before it proposes a call.

use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::StateImage;
use quorate_types::Revision;
use tokio::time::sleep;

use super::definition::NotExecuted;
use super::results::RESULTS;
use super::wire::Failure;
use crate::health::problem::{Kind, Problem};
use crate::health::state::KeyUsage;
use crate::store::handle::KeyStore;
use crate::store::transaction::Transaction;

/// What the quota counts for a row beside its key and value.
const ROW_OVERHEAD_BYTES: u64 = 296;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct KeyQuota {
    store: KeyStore,
    tally: Mutex<Option<Tally>>,
    /// The bytes of the admitted results that may not be applied yet.
    in_flight: AtomicU64,
}

/// The bytes of all results at a revision.
#[derive(Clone, Copy)]
struct Tally {
    revision: u64,
    bytes: u64,
}

/// Counts a result until its transaction has ended.
pub(super) struct Reservation<'a> {
    quota: &'a KeyQuota,
    bytes: u64,
}

impl KeyQuota {
    pub(crate) fn new(store: KeyStore) -> Arc<Self> {
        Arc::new(Self {
            store,
            tally: Mutex::default(),
            in_flight: AtomicU64::new(0),
        })
    }

    /// Updates the metrics, and leaves little history for [`Self::admit`] to read. Never returns.
    pub(crate) async fn follow(self: Arc<Self>) {
        loop {
            if let Ok(snapshot) = self.store.read_local() {
                let usage = self.measure(&snapshot.0, false);
                self.store
                    .health
                    .update_quietly(|state| state.command_keys = Some(usage));
            }
            sleep(MEASURE_INTERVAL).await;
        }
    }

    /// Admits the result with a new key that `tx` stores.
    pub(super) fn admit(&self, tx: &Transaction<'_>) -> Result<Reservation<'_>, Failure> {
        let bytes = tx.response_bytes() as u64 + ROW_OVERHEAD_BYTES;
        // This comes before the snapshot, so that a result that is applied meanwhile is not missed.
        let added = self.in_flight.fetch_add(bytes, Relaxed) + bytes;
        let reservation = Reservation { quota: self, bytes };
        let (image, quota) = (self.store.read_local()?.0, self.quota_bytes());
        // Whatever share of such a store the keys have, it is within their limit.
        if image.kv_bytes() + added <= limit(quota, 0, false) {
            return Ok(reservation);
        }
        let usage = self.measure(&image, tx.frees_space());
        if usage.bytes + added <= usage.limit_bytes {
            return Ok(reservation);
        }
        let cause = format!(
            "the results of keyed calls have reached their limit of {} bytes, in a quota of {quota} of which rows and \
             history take {}",
            usage.limit_bytes,
            image.kv_bytes().saturating_sub(usage.bytes),
        );
        let problem = Problem::new(Kind::KeyQuota, "commands", "", &cause);
        let why = problem.to_string();
        self.store.health.record(problem);
        Err(Failure::NotExecuted(NotExecuted::ResourceExhausted, why))
    }

    fn quota_bytes(&self) -> u64 {
        self.store.replica.kv_space().quota_bytes
    }

    fn measure(&self, image: &StateImage, frees_space: bool) -> KeyUsage {
        let mut last = self.tally.lock();
        let tally = last.and_then(|last| last.advance(image));
        let bytes = last.insert(tally.unwrap_or_else(|| Tally::count(image))).bytes;
        let others = image.kv_bytes().saturating_sub(bytes);
        KeyUsage {
            bytes,
            limit_bytes: limit(self.quota_bytes(), others, frees_space),
        }
    }
}

/// The most that results may take, if rows and history take `others`.
///
/// A quarter of the space stays free, because results grow by a fifth from their deletion until the next compaction.
/// The two minimums let a program that has keys on all its calls empty a store that is full of rows.
fn limit(quota: u64, others: u64, frees_space: bool) -> u64 {
    let space = quota.saturating_sub(others);
    let minimum = if frees_space {
        quota / 4
    } else if space < quota / 100 {
        quota / 20
    } else {
        0
    };
    minimum.max(space / 4 * 3)
}

impl Tally {
    fn count(image: &StateImage) -> Self {
        let prefix = RESULTS.stored_key("");
        let rows = image.kv_rows((Included(prefix.as_bytes()), Unbounded));
        let results = rows.take_while(|(key, _)| key.starts_with(prefix.as_bytes()));
        Self {
            revision: image.kv_revision().0,
            bytes: results.map(|(key, row)| row_bytes(key, row)).sum(),
        }
    }

    /// Returns `None` if the history has been compacted.
    fn advance(mut self, image: &StateImage) -> Option<Self> {
        for set in image
            .kv_history(Revision(self.revision + 1))
            .into_iter()
            .flatten()
        {
            for change in set
                .changes
                .iter()
                .filter(|change| RESULTS.key_in(&change.key).is_some())
            {
                let bytes =
                    |row: &Option<Arc<_>>| row.as_deref().map_or(0, |row| row_bytes(&change.key, row));
                self.bytes = self.bytes + bytes(&change.after) - bytes(&change.before);
            }
            self.revision = set.revision.0;
        }
        (self.revision >= image.kv_revision().0).then_some(self)
    }
}

fn row_bytes(key: &[u8], row: &quorate_state::Row) -> u64 {
    (key.len() + row.value.len()) as u64 + ROW_OVERHEAD_BYTES
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.quota.in_flight.fetch_sub(self.bytes, Relaxed);
    }
}
