//! Runs openraft's test suite for logs and state machines on the disk store and the memory store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, RaftSnapshotBuilder, StorageError};
use quorate_machine::Machine;
use quorate_store::{DiskOptions, DiskStore, MemoryDisk, MemoryLatency, MemoryStore, SnapshotReader, Store};
use quorate_types::{Index, NodeId, Position, Term};
use tokio::sync::watch;

use super::log::RaftLog;
use super::state_machine::{SnapshotBuilder, StateMachine};
use super::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, log_id};
use super::workarounds::disk_waits::DiskWaitTracker;
use crate::base::fault::Faults;
use crate::state::applied::AppliedState;
use crate::state::digests::Digests;

/// The state machine under test. The suite starts at indexes above 0, which is a fault in a real cluster, so
/// this wrapper first advances the applied index past the missing entries.
pub(super) struct SuiteMachine(pub(super) StateMachine);

pub(super) fn log(store: Arc<dyn Store>) -> RaftLog {
    RaftLog::new(NodeId(1), store, DiskWaitTracker::new(Duration::ZERO))
}

pub(super) fn state_machine(store: Arc<dyn Store>) -> SuiteMachine {
    let applied_state = AppliedState::new(Machine::genesis());
    let (applied_term, _) = watch::channel(None);
    let digests = Arc::new(Digests::default());
    SuiteMachine(StateMachine::new(
        store,
        applied_state,
        digests,
        applied_term,
        Faults::new(),
    ))
}

impl RaftStateMachine<TypeConfig> for SuiteMachine {
    type SnapshotData = Box<dyn SnapshotReader>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let entries: Vec<_> = entries.try_collect().await?;
        if let Some((first, _)) = entries.first() {
            self.0.skip_to(Index(first.index()));
        }
        self.0.apply(stream::iter(entries).map(Ok)).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<dyn SnapshotReader>,
    ) -> Result<(), io::Error> {
        self.0.install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::alias::SnapshotOf<TypeConfig, Box<dyn SnapshotReader>>>, io::Error> {
        self.0.get_current_snapshot().await
    }
}

struct InMemory;

impl StoreBuilder<TypeConfig, RaftLog, SuiteMachine> for InMemory {
    async fn build(&self) -> Result<((), RaftLog, SuiteMachine), StorageError<TypeConfig>> {
        let store =
            MemoryStore::open(&MemoryDisk::new(), MemoryLatency::default()).expect("a fresh disk opens");
        let store: Arc<dyn Store> = Arc::new(store);
        Ok(((), log(Arc::clone(&store)), state_machine(store)))
    }
}

struct OnDisk;

impl StoreBuilder<TypeConfig, RaftLog, SuiteMachine, tempfile::TempDir> for OnDisk {
    async fn build(&self) -> Result<(tempfile::TempDir, RaftLog, SuiteMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = DiskStore::open(dir.path(), DiskOptions::default())
            .await
            .expect("a fresh directory opens");
        let store: Arc<dyn Store> = Arc::new(store);
        Ok((dir, log(Arc::clone(&store)), state_machine(store)))
    }
}

/// The store discards a snapshot older than its newest. If that were an error, openraft would stop.
#[tokio::test]
async fn a_superseded_snapshot_is_not_a_failure() {
    let store = MemoryStore::open(&MemoryDisk::new(), MemoryLatency::default()).expect("opens");
    let store: Arc<dyn Store> = Arc::new(store);
    let SuiteMachine(mut machine) = state_machine(Arc::clone(&store));
    let mut builders = Vec::new();
    for index in 0..2 {
        let position = Position {
            term: Term(1),
            leader: NodeId(1),
            index: Index(index),
        };
        let entry = Entry::new_blank(log_id(position));
        machine
            .apply(stream::iter([Ok((entry, None))]))
            .await
            .expect("applies");
        builders.push(machine.get_snapshot_builder().await);
    }
    for (mut builder, index) in builders.into_iter().zip([0, 1]).rev() {
        let built = builder.build_snapshot().await.expect("no failure");
        let last = built.meta.last_log_id.expect("an entry");
        assert_eq!(
            last.index(),
            index,
            "openraft gets the position that it requested"
        );
        assert_eq!(
            store
                .snapshot()
                .map(|newest| newest.id.last.map(|last| last.index)),
            Some(Some(Index(1)))
        );
    }
}

#[tokio::test]
async fn the_real_disk_passes_openrafts_suite() {
    Suite::test_all(OnDisk).await.expect("the suite passes");
}

#[tokio::test]
async fn the_simulated_disk_passes_openrafts_suite() {
    Suite::test_all(InMemory).await.expect("the suite passes");
}
