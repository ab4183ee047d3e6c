//! Damage on the simulated disk. A snapshot's bytes really change. The log has no bytes, so its damage is a
//! mark with the same effects.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::BoxFuture;
use quorate_types::Term;

use super::disk::{DamagedChunk, DurableState, MemoryDisk, random_up_to};
use super::handle::DiskHandle;
use crate::error::{StoreError, StoreFault};
use crate::log_view::LogView;
use crate::repair::{Findings, Scrub, TornWrite};
use crate::store::{Entry, LogState, Vote};

/// Damage that a test can do to a simulated disk. Only a `RepairableStore` notices it on opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryDamage {
    /// A bit flips in the snapshot, if there is one.
    Snapshot,
    /// A record of the log becomes unreadable.
    Log,
    /// The metadata database is lost, and with it the membership history.
    Metadata,
    /// The log of a crashed disk ends with a torn write, which may have been acknowledged. It holds up to this
    /// many of the durable entries and, if no entry of its term is left, the last vote.
    TornWrite(usize),
}

impl MemoryDisk {
    #[doc(hidden)]
    pub fn damage(&self, damage: MemoryDamage) {
        let mut entries = self.durable_entries(0, u64::MAX);
        let durable = &mut self.lock().durable;
        let log = durable.log.state();
        match damage {
            MemoryDamage::Snapshot => {
                if let (Some((_, bytes)), false) = (&mut durable.snapshot, durable.damaged.snapshot) {
                    let mut flipped = bytes.to_vec();
                    flipped[random_up_to(bytes.len() - 1)] ^= 1;
                    *bytes = flipped.into();
                    durable.damaged.snapshot = true;
                }
            }
            MemoryDamage::Log => {
                // A real store reads its newest entries from memory.
                let entry = entries
                    .get(random_up_to(entries.len()))
                    .map(|entry| entry.position);
                let entry = entry.filter(|entry| Some(*entry) < log.committed);
                durable.damaged.chunk = Some(DamagedChunk {
                    entry,
                    closed_at: None,
                });
            }
            MemoryDamage::Metadata => durable.metadata.memberships.clear(),
            MemoryDamage::TornWrite(count) => {
                let snapshot = durable
                    .snapshot
                    .as_ref()
                    .and_then(|(snapshot, _)| snapshot.id.last);
                for _ in 0..count {
                    entries.pop_if(|entry| Some(entry.position) > snapshot);
                }
                let last = entries.last().map(|entry| entry.position).or(log.purged);
                let vote = log.vote.map(|vote| match last {
                    Some(last) if last.term < vote.term => Vote {
                        term: Term(vote.term.0 - 1),
                        node: last.leader,
                        committed: false,
                    },
                    _ => vote,
                });
                let state = LogState {
                    vote,
                    last,
                    committed: log.committed.min(last),
                    ..log
                };
                durable.log = LogView::new(state, durable.log.first_index(), entries, usize::MAX);
                durable.damaged.torn = Some(TornWrite {
                    term: vote.unwrap_or_default().term,
                    last: last.max(snapshot),
                    votes_max: 1 + durable.damaged.torn.map_or(0, |earlier| earlier.votes_max),
                    is_committed: false,
                });
            }
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        let durable = &self.lock().durable;
        durable.damaged.torn.is_some() || durable.findings() != Findings::default()
    }

    /// How many times a repair has set the disk's contents aside.
    #[doc(hidden)]
    #[must_use]
    pub fn times_set_aside(&self) -> usize {
        self.lock().durable.set_aside
    }

    pub(super) fn fail_if_damaged(&self, entries: Vec<Entry>) -> Result<Vec<Entry>, StoreError> {
        match self.lock().durable.damaged.chunk.and_then(|chunk| chunk.entry) {
            Some(damaged) if entries.iter().any(|entry| entry.position == damaged) => {
                let fault = StoreFault::damage(format!("entry {damaged} is damaged"), None);
                Err(StoreError::Fault(Arc::new(fault)))
            }
            _ => Ok(entries),
        }
    }
}

impl DurableState {
    pub(super) fn findings(&self) -> Findings {
        let exists =
            |chunk: &DamagedChunk| chunk.closed_at.is_none() || self.log.state().purged < chunk.closed_at;
        Findings {
            snapshot: self
                .damaged
                .snapshot
                .then(|| "the snapshot is damaged".to_owned()),
            log: self
                .damaged
                .chunk
                .filter(exists)
                .map(|_| "the log is damaged".to_owned()),
        }
    }
}

impl Scrub for DiskHandle {
    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn check(&self) -> BoxFuture<'_, Findings> {
        Box::pin(async { self.disk.lock().durable.findings() })
    }

    fn begin_chunk(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let closed = self.flush(|state| {
                if let Some(chunk) = &mut state.durable.damaged.chunk {
                    chunk.closed_at = chunk.closed_at.or(state.durable.log.state().last);
                }
                Ok(())
            });
            // The store reports its own fault.
            drop(closed.await);
        })
    }
}
