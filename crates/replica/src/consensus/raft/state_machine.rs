//! Applies committed entries to `quorate-machine` for openraft, and builds and installs snapshots.
//!
//! After a batch is applied, readers see it, then proposers get their results, then watchers are notified. In
//! this order no result is visible before its effect. An entry that cannot be applied stops the replica. A
//! snapshot is written from an `StateImage` (a read-only view of the state) while further entries are applied.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use quorate_machine::{DecodedEntry, RestoreError, Restorer, StateImage};
use quorate_store::{SnapshotError, SnapshotReader, Store, StoreError};
use quorate_types::{Index, Term, format_error_chain};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::config::LOG_CHUNK_BYTES;
use super::dropped_snapshot::no_snapshot;
use super::membership::{self, MembershipError};
use super::snapshot_policy::LogGrowth;
use super::types::{self, Entry, EntryResult, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::base::fault::{Fault, Faults};
use crate::consensus::term::{LeaderTerm, LeaderTermChange};
use crate::state::applied::AppliedState;
use crate::state::blocking::{BlockingPace, run_blocking};
use crate::state::deletes::DeleteCount;
use crate::state::digests::Digests;
use crate::state::disk_space::DiskGauge;
use crate::state::disk_space::account::snapshot_fits;

/// The most entries that are applied before readers see the new state. A restart applies many thousands;
/// readers need not see each step.
const BATCH_MAX: usize = 1_024;
/// After applying entries for this long, the task lets heartbeats and other tasks use its thread.
const YIELD_AFTER: Duration = Duration::from_millis(2);
/// Bytes that are copied at once when a snapshot is not in the store yet.
const COPY_BYTES: usize = 1024 * 1024;

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, Box<dyn SnapshotReader>>;

pub(crate) struct StateMachine {
    applied: Option<LogId>,
    membership: StoredMembership,
    store: Arc<dyn Store>,
    applied_state: AppliedState,
    /// Hashes of the state at certain indexes, which replicas compare to detect divergence.
    digests: Arc<Digests>,
    /// The newest leader term whose first entry is applied.
    applied_term: watch::Sender<Option<LeaderTerm>>,
    /// The latest leader change in the applied log: the previous leader term and the next.
    last_term_change: watch::Sender<Option<LeaderTermChange>>,
    last_write_term: Term,
    faults: Faults,
    log_growth: LogGrowth,
    /// Bytes of commands in the current log chunk. Each full chunk triggers a snapshot and a purge.
    chunk_bytes: usize,
    chunk_end: watch::Sender<Index>,
    /// The time spent on entries since the task last yielded.
    busy: Duration,
    blocking_pace: BlockingPace,
    adopted: Option<SnapshotBuilder>,
    pub(crate) disk: Arc<DiskGauge>,
}

impl StateMachine {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        applied_state: AppliedState,
        digests: Arc<Digests>,
        applied_term: watch::Sender<Option<LeaderTerm>>,
        faults: Faults,
    ) -> Self {
        let membership = StoredMembership::default();
        Self {
            applied: None,
            membership,
            store,
            applied_state,
            digests,
            applied_term,
            last_term_change: watch::Sender::default(),
            last_write_term: Term(0),
            faults,
            log_growth: LogGrowth::default(),
            chunk_bytes: 0,
            chunk_end: watch::Sender::default(),
            busy: Duration::ZERO,
            blocking_pace: BlockingPace::default(),
            adopted: None,
            disk: Arc::default(),
        }
    }

    /// Subscribes to the index of each entry that completes another [`LOG_CHUNK_BYTES`] of log.
    pub(crate) fn chunk_ends(&self) -> watch::Receiver<Index> {
        self.chunk_end.subscribe()
    }

    pub(crate) fn last_term_change(&self) -> watch::Receiver<Option<LeaderTermChange>> {
        self.last_term_change.subscribe()
    }

    /// Makes openraft's next request for a snapshot return the one that `builder` has written.
    pub(crate) fn adopt_snapshot(&mut self, builder: SnapshotBuilder) {
        self.adopted = Some(builder);
    }

    /// Raises a fault, and returns it as an error for openraft, which then stops.
    fn fail(&self, fault: Fault) -> io::Error {
        let text = format_error_chain(&fault);
        self.faults.raise(fault);
        io::Error::other(text)
    }

    async fn apply_entry(
        &mut self,
        entry: Entry,
        deletes: &mut DeleteCount,
    ) -> Result<EntryResult, io::Error> {
        let index = Index(entry.log_id.index);
        let fault = |cause| Fault::Machine { index, cause };
        self.log_growth.entries += 1;
        if self
            .applied
            .is_none_or(|last| last.committed_leader_id() != entry.log_id.committed_leader_id())
        {
            self.applied_state
                .record_term_start(types::position(&entry.log_id));
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => {
                self.log_growth.bytes += command.0.len() as u64;
                self.chunk_bytes += command.0.len();
                if self.chunk_bytes >= LOG_CHUNK_BYTES {
                    self.chunk_bytes = 0;
                    self.chunk_end.send_replace(index);
                }
                let decode = || DecodedEntry::new(index, &command.0);
                let decoded = if DecodedEntry::is_large(&command.0) {
                    run_blocking(decode)
                } else {
                    decode()
                };
                let term = types::position(&entry.log_id).term;
                self.last_write_term = term;
                let applied = decoded.and_then(|entry| {
                    if entry.is_bulk() {
                        self.blocking_pace.count_call();
                        self.applied_state
                            .change_blocking(|machine| machine.apply_in_term(term, entry))
                    } else {
                        self.applied_state.machine().apply_in_term(term, entry)
                    }
                });
                let applied = applied.map_err(|cause| self.fail(fault(cause)))?;
                // A deliberate bug that only tests can enable.
                quorate_types::planted_bug!(ApplyTwice => if self.applied_term.borrow().is_none() {
                    self.applied_state.machine().apply_again(&command.0);
                });
                if !applied.replayed {
                    deletes.add(&applied.outcome);
                }
                Some(applied.outcome)
            }
            EntryPayload::Blank => {
                self.skip(index)?;
                let leader_term = LeaderTerm::from_id(entry.log_id.committed_leader_id());
                self.last_term_change
                    .send_replace(self.applied.map(|last| LeaderTermChange {
                        previous: LeaderTerm::from_id(last.committed_leader_id()),
                        next: leader_term,
                        last_write_term: self.last_write_term,
                    }));
                self.applied_term.send_replace(Some(leader_term));
                None
            }
            EntryPayload::Membership(membership) => {
                self.skip(index)?;
                let position = types::position(&entry.log_id);
                let saved = self
                    .store
                    .save_membership(position, membership::encode(&membership))
                    .await;
                saved.map_err(|error| self.fail(Fault::Store(error)))?;
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                None
            }
        };
        self.applied = Some(entry.log_id);
        self.digests
            .record(index, || self.applied_state.machine().digest());
        Ok(EntryResult {
            outcome,
            revision: self.applied_state.machine().revision(),
            index,
        })
    }

    fn skip(&self, index: Index) -> Result<(), io::Error> {
        let skipped = self.applied_state.machine().skip(index);
        skipped.map_err(|cause| self.fail(Fault::Machine { index, cause }))
    }

    async fn apply_batch(&mut self, batch: Vec<EntryResponder<TypeConfig>>) -> Result<(), io::Error> {
        let mut responses: Vec<(ApplyResponder<TypeConfig>, EntryResult)> = Vec::with_capacity(batch.len());
        let mut deletes = DeleteCount::default();
        for (entry, responder) in batch {
            if self.busy >= YIELD_AFTER {
                self.busy = Duration::ZERO;
                yield_now().await;
            }
            self.blocking_pace.wait_if_due().await;
            let began = Instant::now();
            let applied = self.apply_entry(entry, &mut deletes).await?;
            let took = began.elapsed();
            self.busy += took;
            self.applied_state.counters.record_apply(took);
            responses.extend(responder.map(|responder| (responder, applied)));
        }
        self.applied_state.publish();
        for (responder, applied) in responses {
            responder.send(applied);
        }
        self.applied_state.count_writes(&deletes);
        self.applied_state.notify_watchers();
        Ok(())
    }

    async fn restore(
        &mut self,
        meta: &SnapshotMeta,
        mut reader: Box<dyn SnapshotReader>,
    ) -> Result<(), Fault> {
        let invalid = |error: RestoreError<std::convert::Infallible>| Fault::Snapshot {
            why: format_error_chain(&error),
        };
        let mut restorer = Restorer::default();
        while let Some(records) = reader.next().await.map_err(Fault::Store)? {
            run_blocking(|| records.into_iter().try_for_each(|record| restorer.push(record)))
                .map_err(invalid)?;
            self.blocking_pace.count_call();
            self.blocking_pace.wait_if_due().await;
        }
        let restored = run_blocking(|| restorer.finish()).map_err(invalid)?;
        if let Some(last) = &meta.last_log_id {
            self.applied_state.record_term_start(types::position(last));
            self.last_write_term = types::position(last).term;
        }
        self.applied_state.change_blocking(|machine| *machine = restored);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.log_growth = LogGrowth::default();
        self.applied_state.notify_watchers();
        Ok(())
    }
}

pub(crate) fn to_raft_meta(meta: &quorate_store::SnapshotMeta) -> Result<SnapshotMeta, MembershipError> {
    let membership = if meta.membership.is_empty() {
        StoredMembership::default()
    } else {
        let position = meta.membership_position.map(types::log_id);
        StoredMembership::new(position, membership::decode(&meta.membership)?)
    };
    Ok(SnapshotMeta {
        last_log_id: meta.last.map(types::log_id),
        last_membership: membership,
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Box<dyn SnapshotReader>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_MAX);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
            self.apply_batch(batch).await?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if self.adopted.is_some() {
            return self.adopted.take();
        }
        let newest = self.store.snapshot().map_or(0, |snapshot| snapshot.id.bytes);
        if !force && !self.log_growth.is_worth_a_snapshot(newest) {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.log_growth = LogGrowth::default();
        SnapshotBuilder {
            image: Some(self.applied_state.image()),
            applied: self.applied,
            membership: self.membership.clone(),
            store: Arc::clone(&self.store),
            disk: Arc::clone(&self.disk),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<dyn SnapshotReader>,
    ) -> Result<(), io::Error> {
        let stored = ensure_stored(&*self.store, snapshot)
            .await
            .map_err(|error| self.fail(Fault::Store(error)))?;
        self.restore(meta, stored).await.map_err(|fault| self.fail(fault))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        current_snapshot(&*self.store).await
    }
}

/// Copies the snapshot into the store, unless it is there already, as it is after a transfer or a restart.
async fn ensure_stored(
    store: &dyn Store,
    mut snapshot: Box<dyn SnapshotReader>,
) -> Result<Box<dyn SnapshotReader>, StoreError> {
    let id = snapshot.snapshot().id;
    if store.snapshot().is_some_and(|stored| stored.id == id) {
        return Ok(snapshot);
    }
    let mut inbox = store.receive_snapshot(id).await?;
    let mut offset = inbox.offset();
    while offset < id.bytes {
        let bytes = snapshot.read_range(offset, COPY_BYTES).await?;
        offset = inbox.write(offset, bytes).await?;
    }
    inbox.finish().await?;
    Ok(snapshot)
}

async fn current_snapshot(store: &dyn Store) -> Result<Option<Snapshot>, io::Error> {
    let Some(reader) = store.open_snapshot().await.map_err(io::Error::other)? else {
        return Ok(None);
    };
    let meta = to_raft_meta(&reader.snapshot().meta).map_err(io::Error::other)?;
    Ok(Some(Snapshot {
        meta,
        snapshot: reader,
    }))
}

#[derive(Clone)]
pub(crate) struct SnapshotBuilder {
    /// Dropped once the snapshot is written, because it keeps old copy-on-write pages in memory.
    image: Option<StateImage>,
    applied: Option<LogId>,
    membership: StoredMembership,
    store: Arc<dyn Store>,
    disk: Arc<DiskGauge>,
}

impl SnapshotBuilder {
    pub(crate) fn index(&self) -> Option<Index> {
        self.applied.map(|last| Index(last.index))
    }

    /// Writes the snapshot, unless that has been done.
    pub(crate) async fn write(&mut self) -> Result<(), StoreError> {
        let Some(image) = self.image.take() else {
            return Ok(());
        };
        let bytes = image.estimated_snapshot_bytes();
        let _running = self.disk.begin_snapshot(bytes).await;
        if !snapshot_fits(&self.store.stats(), bytes) {
            return Err(SnapshotError::NoRoom { bytes }.into());
        }
        let meta = quorate_store::SnapshotMeta {
            last: self.applied.as_ref().map(types::position),
            membership_position: self.membership.log_id().as_ref().map(types::position),
            membership: membership::encode(self.membership.membership()),
        };
        let mut writer = self.store.create_snapshot(meta).await?;
        let records = Box::new(image.snapshot_records());
        drop(image);
        writer.write_all(records).await?;
        match writer.finish(None).await {
            Ok(written) => tracing::info!(
                records = written.records,
                bytes = written.id.bytes,
                "took a snapshot"
            ),
            // A snapshot from the leader can arrive while this one is being written.
            Err(StoreError::Snapshot(SnapshotError::Superseded)) => {
                tracing::info!(
                    "discarded this replica's snapshot: a newer one arrived from the leader first"
                );
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Box<dyn SnapshotReader>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        match self.write().await {
            Err(error) if error.is_snapshot_without_room() => {
                tracing::warn!(
                    "dropped a snapshot that does not fit on the disk; the log stays until one does"
                );
                return Ok(no_snapshot());
            }
            written => written.map_err(io::Error::other)?,
        }
        let newest = current_snapshot(&*self.store).await?;
        let newest = newest.ok_or_else(|| io::Error::other("the snapshot that was just taken is gone"))?;
        // Report only the position that was requested. If openraft saw the position of a newer snapshot that
        // has just arrived, it would not install that snapshot.
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        Ok(Snapshot { meta, ..newest })
    }
}

#[cfg(test)]
impl StateMachine {
    /// Skips the entries before `index`. Only [`super::suite`] needs this.
    pub(crate) fn skip_to(&mut self, index: Index) {
        let next = self
            .applied_state
            .machine()
            .image()
            .applied_index()
            .map_or(0, |last| last.0 + 1);
        for skipped in next..index.0 {
            self.applied_state
                .machine()
                .skip(Index(skipped))
                .expect("indexes follow one another");
        }
    }
}
