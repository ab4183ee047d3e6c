//! A workload with every kind of write, and a check of what must survive a crash of the process or machine.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_store::{Store, StoreError, WriteCallback};
use quorate_types::Term;
use tokio::sync::Semaphore;

use super::{entry_of, meta, pos, read_all, read_snapshot, records, vote};

/// A kind of write. An acknowledged write is recorded as a number, whose meaning depends on its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteKind {
    /// The index of the last appended entry.
    Append,
    /// The term.
    Vote,
    /// The index of the last entry that the snapshot covers.
    Snapshot,
    /// The index of the membership entry.
    Membership,
}

pub const KINDS: [WriteKind; 4] = [
    WriteKind::Append,
    WriteKind::Vote,
    WriteKind::Snapshot,
    WriteKind::Membership,
];

/// The latest acknowledged number of each kind.
#[derive(Debug, Clone, Default)]
pub struct Acknowledged(Arc<Mutex<BTreeMap<WriteKind, u64>>>);

impl Acknowledged {
    pub fn record(&self, kind: WriteKind, number: u64) {
        self.0.lock().unwrap().insert(kind, number);
    }

    pub fn deep_copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().unwrap().clone())))
    }

    pub fn get(&self, kind: WriteKind) -> Option<u64> {
        self.0.lock().unwrap().get(&kind).copied()
    }
}

/// Writes until the store fails. Calls `acknowledge` when a write is durable.
pub async fn run_workload(
    store: &Arc<dyn Store>,
    acknowledge: impl Fn(WriteKind, u64) + Clone + Send + 'static,
) -> Result<(), StoreError> {
    // Several writes are in flight at once, so batches vary in size.
    let in_flight = Arc::new(Semaphore::new(8));
    let callback = |kind, number, permit| -> WriteCallback {
        let acknowledge = acknowledge.clone();
        Box::new(move |result| {
            if result.is_ok() {
                acknowledge(kind, number);
            }
            drop::<tokio::sync::OwnedSemaphorePermit>(permit);
        })
    };
    let mut fault = store.fault();
    let mut next = store.log_state().last.map_or(0, |last| last.index.0 + 1);
    let mut term = store.log_state().vote.map_or(1, |vote| vote.term.0 + 1);
    for round in 1_u64.. {
        if fault.has_changed().unwrap_or(true) {
            let fault = fault.borrow_and_update().clone();
            return Err(fault.map_or(StoreError::Closed, StoreError::Fault));
        }
        let count = 1 + round * 7 % 13;
        let entries = (next..next + count)
            .map(|index| entry_of(1, index, payload_bytes(index)))
            .collect();
        next += count;
        let permit = Arc::clone(&in_flight).acquire_owned().await.unwrap();
        store.append(entries, callback(WriteKind::Append, next - 1, permit));
        if round % 3 == 0 {
            let permit = Arc::clone(&in_flight).acquire_owned().await.unwrap();
            store.save_vote(vote(term, false), callback(WriteKind::Vote, term, permit));
            term += 1;
        }
        if round % 17 == 0 {
            store.save_committed(store.log_state().last);
            let (membership, position) = (meta(None).membership, pos(1, next - 1));
            store.save_membership(position, membership).await?;
            acknowledge(WriteKind::Membership, next - 1);
        }
        if round % 40 == 0 {
            let last = pos(1, next - 1);
            // Wait until the entries are durable, because a real snapshot covers only committed entries.
            drop(in_flight.acquire_many(8).await.unwrap());
            let mut writer = store.create_snapshot(meta(Some(last))).await?;
            writer.write(records(record_count(next - 1))).await?;
            writer.finish(None).await?;
            acknowledge(WriteKind::Snapshot, next - 1);
            let ignore: WriteCallback = Box::new(drop);
            store.purge_upto(pos(1, next.saturating_sub(30)), ignore);
        }
    }
    unreachable!("the loop ends only with an error")
}

fn payload_bytes(index: u64) -> usize {
    usize::try_from(index * 131 % 700).unwrap()
}

fn record_count(index: u64) -> usize {
    usize::try_from(200 + index % 100).unwrap()
}

/// Checks that every acknowledged write is present, intact and in order, and that any later write is intact.
pub async fn verify(store: &Arc<dyn Store>, acknowledged: &Acknowledged) -> Result<(), String> {
    let at_least = |kind, found: Option<u64>| {
        if found >= acknowledged.get(kind) {
            Ok(())
        } else {
            Err(format!(
                "{kind:?}: found {found:?}, acknowledged {:?}",
                acknowledged.get(kind)
            ))
        }
    };
    let state = store.log_state();
    at_least(WriteKind::Append, state.last.map(|last| last.index.0))?;
    at_least(
        WriteKind::Vote,
        state.vote.map(|vote| vote.term).map(|Term(term)| term),
    )?;

    let entries = read_all(store).await;
    let first = state.purged.map_or(0, |purged| purged.index.0 + 1);
    let end = state.last.map_or(0, |last| last.index.0 + 1);
    let want: Vec<_> = (first..end)
        .map(|index| entry_of(1, index, payload_bytes(index)))
        .collect();
    if entries != want {
        return Err(format!(
            "{} entries from {first} to {end} are not what was written",
            entries.len()
        ));
    }
    let snapshot = read_snapshot(store).await;
    let covers = snapshot.as_ref().and_then(|(snapshot, _)| snapshot.id.last);
    at_least(WriteKind::Snapshot, covers.map(|last| last.index.0))?;
    if let (Some((_, found)), Some(last)) = (snapshot, covers)
        && found != records(record_count(last.index.0))
    {
        return Err("the snapshot does not hold what was written".to_owned());
    }
    if state.purged > covers || state.committed > state.last {
        let fault = "the log is purged beyond the snapshot, or committed beyond its end";
        return Err(format!("{fault}: {state:?}, snapshot up to {covers:?}"));
    }
    let memberships = store.facts().memberships;
    at_least(
        WriteKind::Membership,
        memberships.last().map(|record| record.position.index.0),
    )
}
