//! Applies committed entries in log order.
//!
//! One handler executes each command. A rejected command changes only the log position, the log time and, if
//! it has a request id, the result cache. After an [`ApplyError`], the state is unchanged.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use quorate_coordinator::CoordinatorState;
use quorate_state::feature::{FEATURE_LEVEL_MAX, RESTORED_EPOCHS, RESTORED_IDS};
use quorate_state::{ChangeSet, fencing};
use quorate_types::{Index, LogTime, Revision, Term};

use crate::clients::Admission;
use crate::command::Command;
use crate::dispatch;
use crate::entry::{self, Entry};
use crate::error::{ApplyError, check_feature_level};
use crate::image::StateImage;
use crate::memory::{self, DefragmentCursor};
use crate::outcome::{decode_outcome, encode_outcome};
use crate::rejection::Rejection;
use crate::reply::Outcome;

use crate::digest;
use crate::snapshot::read::{RecordDecoder, RestoreError, Trust, read};
use crate::snapshot::size;
use crate::state::State;

/// An entry that is larger than this is bulk, whatever its command.
const INLINE_ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// The state machine of one replica.
///
/// # Invariants
///
/// - Entries are applied in the order of their indexes, and none is skipped.
/// - A rejected command changes nothing. Only the log's position and time, and the client's cached result, advance.
/// - A command's change set has the metadata's new revision.
#[derive(Debug, Clone)]
pub struct Machine {
    state: State,
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq)]
pub struct ApplyResult {
    /// The result for the proposer.
    pub outcome: Outcome,
    /// The metadata changes for watchers; `None` if no row changed.
    pub change_set: Option<Arc<ChangeSet>>,
    /// Whether the outcome came from the result cache, so that nothing was executed.
    pub replayed: bool,
}

/// A committed entry, ready to be applied.
pub struct DecodedEntry {
    index: Index,
    entry: Entry,
    is_large: bool,
}

impl DecodedEntry {
    /// Decodes the entry at `index`. Fails if it is unreadable or too new, which must stop the replica.
    pub fn new(index: Index, entry: &[u8]) -> Result<Self, ApplyError> {
        let is_large = Self::is_large(entry);
        let entry = entry::decode(index, entry, FEATURE_LEVEL_MAX)?;
        Ok(Self {
            index,
            entry,
            is_large,
        })
    }

    /// Whether the encoded `entry` can take long even to decode.
    pub fn is_large(entry: &[u8]) -> bool {
        entry.len() > INLINE_ENTRY_BYTES_MAX
    }

    /// Whether the entry can take long to apply. This selects a thread, and never affects the result.
    pub fn is_bulk(&self) -> bool {
        self.is_large || self.entry.command.is_bulk()
    }
}

/// Restores like [`Machine::restore_trusted`], one record at a time, without buffering the whole snapshot.
#[derive(Default)]
pub struct Restorer(Box<RecordDecoder>);

impl Restorer {
    /// Adds the next snapshot record.
    pub fn push(&mut self, record: Bytes) -> Result<(), RestoreError<Infallible>> {
        self.0.push(record)
    }

    /// The snapshot's feature level, which its first record has.
    pub fn feature_level(&self) -> Option<u32> {
        self.0.feature_level()
    }

    /// Returns the machine after the last record.
    pub fn finish(self) -> Result<Machine, RestoreError<Infallible>> {
        let state = self.0.finish(Trust::Trusted)?;
        Ok(Machine { state })
    }
}

impl Machine {
    /// The state before the first entry: the default database, at feature level (cluster version) 1.
    pub fn genesis() -> Self {
        let state = State {
            coordinator: CoordinatorState::genesis(),
            ..State::default()
        };
        Self { state }
    }

    /// Applies the committed entry at `index`. Fails if it is out of order, unreadable or too new.
    pub fn apply(&mut self, index: Index, entry: &[u8]) -> Result<ApplyResult, ApplyError> {
        self.check_next(index)?;
        self.apply_decoded(DecodedEntry::new(index, entry)?)
    }

    /// Like [`Machine::apply`], for an entry that the caller has decoded.
    pub fn apply_decoded(
        &mut self,
        DecodedEntry { index, entry, .. }: DecodedEntry,
    ) -> Result<ApplyResult, ApplyError> {
        self.check_next(index)?;
        if let Command::RaiseFeatureLevel { level } = entry.command {
            check_feature_level(index, level, FEATURE_LEVEL_MAX)?;
        }
        self.state.applied_index = Some(index);
        let metadata = &mut self.state.coordinator.metadata;
        metadata.log_time = metadata.log_time.max(LogTime(entry.stamp_ms));
        Ok(self.execute_once(&entry))
    }

    /// Like [`Machine::apply_decoded`], for an entry of `term`. In a restored cluster, the entry's epochs and ids
    /// follow that term; see [`fencing`].
    pub fn apply_in_term(&mut self, term: Term, entry: DecodedEntry) -> Result<ApplyResult, ApplyError> {
        // etcd's commands take ids only for members, which belong to one cluster.
        if self.state.metadata().counters.feature_level >= RESTORED_IDS
            && entry.entry.command.as_kv().is_none()
        {
            self.state.coordinator.metadata.id_floor = fencing::epoch_floor(term).unwrap_or(0);
        }
        let applied = self.apply_with_epochs_of(term, entry);
        self.state.coordinator.metadata.id_floor = 0;
        applied
    }

    fn apply_with_epochs_of(&mut self, term: Term, entry: DecodedEntry) -> Result<ApplyResult, ApplyError> {
        let before = self.state.metadata().counters;
        let is_needed = |floor: &u64| before.feature_level >= RESTORED_EPOCHS && *floor > before.last_epoch;
        let Some(floor) = fencing::epoch_floor(term).filter(is_needed) else {
            return self.apply_decoded(entry);
        };
        self.state.coordinator.metadata.counters.last_epoch = floor;
        let applied = self.apply_decoded(entry);
        // Until an entry takes an epoch, the content digest stays comparable with the backup's.
        let last_epoch = &mut self.state.coordinator.metadata.counters.last_epoch;
        if *last_epoch == floor {
            *last_epoch = before.last_epoch;
        }
        applied
    }

    /// Advances the log position past an entry without a command, such as a membership change or a blank
    /// entry. Fails if the entry is not the next one.
    pub fn skip(&mut self, index: Index) -> Result<(), ApplyError> {
        self.check_next(index)?;
        self.state.applied_index = Some(index);
        Ok(())
    }

    /// Whether compacted history of etcd's keys is still in memory; see [`Self::free_compacted`].
    pub fn has_compacted_history(&self) -> bool {
        self.state.kv.has_compacted()
    }

    /// Frees up to `changes_max` compacted changes. The caller can do this at any time between entries,
    /// because no result, digest or snapshot depends on it. Returns the fully processed change sets for the
    /// caller to drop, because dropping a large one is slow.
    pub fn free_compacted(&mut self, changes_max: usize) -> Vec<Arc<ChangeSet>> {
        self.state.kv.free_compacted(changes_max)
    }

    /// The approximate memory of all that clients can add and delete. The metadata history and the cached
    /// results have limits of their own, and do not count. O(1).
    pub fn state_bytes(&self) -> u64 {
        memory::state_bytes(&self.state)
    }

    /// See [`StateImage::estimated_snapshot_bytes`].
    pub fn estimated_snapshot_bytes(&self) -> u64 {
        size::estimate(&self.state)
    }

    /// Copies a few rows to new allocations, and returns where to continue. The caller can do this at any time
    /// between entries.
    pub fn defragment(&mut self, cursor: &DefragmentCursor) -> Option<DefragmentCursor> {
        memory::defragment(&mut self.state, cursor)
    }

    /// A read-only view of the current state, for readers and watchers. O(1).
    pub fn image(&self) -> StateImage {
        StateImage::new(self.state.clone())
    }

    /// Revision of the metadata.
    pub fn revision(&self) -> Revision {
        self.state.metadata().rows.revision()
    }

    /// See [`StateImage::digest`].
    pub fn digest(&self) -> u128 {
        digest::state(&self.state)
    }

    /// Restores a machine from the records of [`StateImage::snapshot_records`], and audits its rows. On an error,
    /// nothing is restored.
    pub fn restore<E>(records: impl Iterator<Item = Result<Bytes, E>>) -> Result<Self, RestoreError<E>> {
        let state = read(records, Trust::Untrusted)?;
        Ok(Self { state })
    }

    /// Like [`Machine::restore`], for records that a replica of this cluster wrote. Their digest proves that
    /// this is the writer's state, so the audit is skipped, which halves the startup time.
    pub fn restore_trusted<E>(
        records: impl Iterator<Item = Result<Bytes, E>>,
    ) -> Result<Self, RestoreError<E>> {
        let state = read(records, Trust::Trusted)?;
        Ok(Self { state })
    }

    fn check_next(&self, index: Index) -> Result<(), ApplyError> {
        let expected = self.state.next_index();
        if index != expected {
            return Err(ApplyError::Gap { expected, got: index });
        }
        Ok(())
    }

    /// Executes a new request, or returns the cached result of a duplicate.
    fn execute_once(&mut self, entry: &Entry) -> ApplyResult {
        let Some(request) = &entry.request else {
            return self.execute(entry);
        };
        let log_time = self.state.coordinator.log_time();
        match self.state.clients.admit(request) {
            Admission::Execute => {
                let applied = self.execute(entry);
                let encoded = encode_outcome(&applied.outcome);
                self.state.clients.cache_result(request, encoded, log_time);
                applied
            }
            Admission::Replay(encoded) => {
                self.state.clients.touch(request, log_time);
                ApplyResult {
                    outcome: decode_outcome(&encoded).expect("a cached result decodes"),
                    change_set: None,
                    replayed: true,
                }
            }
            Admission::Reject(rejection) => rejected(rejection),
        }
    }

    fn execute(&mut self, entry: &Entry) -> ApplyResult {
        let (needs, has) = (entry.feature_level, self.state.metadata().counters.feature_level);
        // No member of an earlier release can have joined a cluster before the entry that starts it.
        if needs > has && !matches!(entry.command, Command::MarkRestored { .. }) {
            return rejected(Rejection::FeatureLevel { needs, has });
        }
        let digest_before = cfg!(debug_assertions).then(|| self.digest());
        match dispatch::execute(&mut self.state, None, &entry.command) {
            Ok((reply, change_set)) => {
                debug_assert!(
                    change_set
                        .as_ref()
                        .is_none_or(|set| set.revision == self.revision())
                );
                ApplyResult {
                    outcome: Ok(reply),
                    change_set,
                    replayed: false,
                }
            }
            Err(rejection) => {
                debug_assert_eq!(digest_before, Some(self.digest()), "{rejection}");
                rejected(rejection)
            }
        }
    }
}

quorate_types::if_bugs_are_planted! {
    impl Machine {
        /// Executes a command a second time. This is a deliberate bug, which the simulation must detect.
        pub fn apply_again(&mut self, entry: &[u8]) {
            if let Some(Ok(entry)) = self.state.applied_index.map(|at| entry::decode(at, entry, FEATURE_LEVEL_MAX)) {
                self.execute(&entry);
            }
        }
    }
}

fn rejected(rejection: Rejection) -> ApplyResult {
    ApplyResult {
        outcome: Err(rejection),
        change_set: None,
        replayed: false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{
        AllocId, CollectionId, CoordinatorCommand, LeaseId, PoolChange, QueryCommand, WorkCommand,
        WorkItemId, WorkMove, WorkerId,
    };
    use quorate_kv::{KvOp, KvPut, KvTxn};
    use quorate_state::feature;

    use super::*;
    use crate::fixture::{TestMachine, create, create_with, drop_collection};

    #[test]
    fn large_entries_and_commands_with_much_work_are_bulk() {
        let put = |bytes| {
            let put = KvPut {
                key: "a".into(),
                value: vec![0; bytes].into(),
                ..KvPut::default()
            };
            Command::from(KvTxn {
                success: vec![KvOp::Put(put)],
                ..KvTxn::default()
            })
        };
        let expire = |count| {
            Command::from(CoordinatorCommand::ExpireLeases {
                ids: (1..=count).map(LeaseId).collect(),
            })
        };
        let assign = |count| {
            let planned = WorkMove {
                work: WorkItemId::DataChannel {
                    collection: CollectionId(1),
                    shard: 0,
                },
                from: None,
                to: WorkerId(1),
            };
            WorkCommand::Assign {
                moves: vec![planned; count],
            }
        };
        let reclaim = || WorkCommand::Reclaim { worker: WorkerId(1) };
        let in_pool = |work| Command::from(PoolChange::Work(work).in_pool("a"));
        let drop_group = QueryCommand::DropResourceGroup { name: "a".to_owned() };
        let cases = [
            ("put of 64 KiB", put(64 * 1024), false),
            ("large put", put(INLINE_ENTRY_BYTES_MAX), true),
            ("allocate ids", AllocId { count: 1_000 }.into(), false),
            ("create a collection", create("a"), false),
            (
                "create many partitions",
                create_with("a", |create| create.partitions = 4_096),
                true,
            ),
            ("drop a collection", drop_collection("a"), true),
            ("drop a resource group", drop_group.into(), true),
            ("expire no session", expire(0), false),
            ("expire a session", expire(1), true),
            ("assign one item", assign(1).into(), false),
            ("assign a full batch", assign(512).into(), true),
            ("assign one item of a pool", in_pool(assign(1)), false),
            ("assign a full batch of a pool", in_pool(assign(512)), true),
            ("reclaim", reclaim().into(), true),
            ("reclaim in a pool", in_pool(reclaim()), true),
            (
                "evict clients",
                Command::EvictClients { clients: Vec::new() },
                true,
            ),
        ];
        for (name, command, is_bulk) in cases {
            let entry = DecodedEntry::new(Index(0), &command.encode(1, None)).expect(name);
            assert_eq!(entry.is_bulk(), is_bulk, "{name}");
        }
    }

    #[test]
    fn genesis_has_the_default_database_and_revision_one() {
        let image = Machine::genesis().image();
        assert_eq!(image.applied_index(), None);
        assert_eq!(
            (image.revision().0, image.feature_level(), image.log_time().0),
            (1, 1, 0)
        );
        assert_eq!(image.describe_database("").map(|database| database.id.0), Ok(1));
        let first: Vec<_> = image.history(image.history_floor()).expect("history").collect();
        assert_eq!(first.len(), 1);
        assert!(image.audit().is_ok());
    }

    #[test]
    fn entries_come_in_order_and_an_error_changes_nothing() {
        let mut machine = Machine::genesis();
        let entry = create("books").encode(7, None);
        assert!(matches!(
            machine.apply(Index(1), &entry),
            Err(ApplyError::Gap { .. })
        ));
        assert!(matches!(machine.skip(Index(1)), Err(ApplyError::Gap { .. })));
        assert!(machine.skip(Index(0)).is_ok());
        assert!(machine.apply(Index(1), &entry).is_ok());
        let before = machine.image();
        let raise = Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX + 1,
        }
        .encode(9, None);
        let errors = [
            machine.apply(Index(1), &entry),
            machine.apply(Index(3), &entry),
            machine.apply(Index(2), b"\x01garbage"),
            machine.apply(Index(2), &raise),
        ];
        assert!(errors.iter().all(Result::is_err));
        let after = machine.image();
        assert_eq!(
            (after.applied_index(), after.digest()),
            (Some(Index(1)), before.digest())
        );
    }

    #[test]
    fn log_time_is_the_running_maximum_of_entry_timestamps() {
        let mut node = TestMachine::new();
        for (stamp, want) in [
            (5, 5),
            (3, 5),
            (0, 5),
            (9, 9),
            (u64::MAX, u64::MAX),
            (1, u64::MAX),
        ] {
            node.apply_at(stamp, None, &create("books"));
            assert_eq!(node.machine.image().log_time(), LogTime(want));
        }
    }

    #[test]
    fn an_image_is_not_affected_by_later_commands() {
        let mut node = TestMachine::new();
        let before = node.machine.image();
        let digest = before.digest();
        assert!(node.apply(&create("books")).is_ok());
        assert!(!before.has_collection("", "books"));
        assert_eq!(before.digest(), digest);
        assert!(node.machine.image().has_collection("", "books"));
    }

    #[test]
    fn an_image_without_history_has_its_rows_and_none_of_the_changes() {
        let mut node = TestMachine::new();
        assert!(node.apply(&create("books")).is_ok());
        let image = node.machine.image().without_history();
        assert!(image.has_collection("", "books"));
        assert_eq!(image.counts().history_changes, 0);
        let next = image.revision().next();
        assert_eq!(image.history_floor(), next);
        assert!(image.history(image.revision()).is_err());
        assert_eq!(image.history(next).map(Iterator::count), Ok(0));
    }

    #[test]
    fn raising_the_feature_level_above_the_work_level_does_not_change_the_content_digest() {
        let mut node = TestMachine::new();
        let mut contents = |level| {
            assert!(node.apply(&Command::RaiseFeatureLevel { level }).is_ok());
            let image = node.machine.image();
            (image.feature_level(), image.content_digest())
        };
        let (work, last) = (contents(feature::WORK), contents(FEATURE_LEVEL_MAX));
        assert_eq!((work.0, last.0), (feature::WORK, FEATURE_LEVEL_MAX));
        assert_eq!(work.1, last.1);
    }

    #[test]
    fn images_are_send_and_sync() {
        fn is_shared<T: Send + Sync + Clone + 'static>() {}
        is_shared::<StateImage>();
        is_shared::<ChangeSet>();
    }
}
