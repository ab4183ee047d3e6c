//! The invariant checkers that compare the clients' observations with the replicas' states.
//!
//! Clients and workers record their requests, responses and assignments here. [`Invariants::check_state`]
//! checks them against each state that is newer than all earlier ones, from whichever replica has it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate::MemoryDisk;
use quorate_client::v1;
use quorate_coordinator::{CollectionId, LeaseId, ResourceChange, WorkItemId, WorkKind};
use quorate_machine::StateImage;
use quorate_testkit::invariant::holders::{Fence, HolderStatus, Holders};
use quorate_testkit::invariant::logs::{LogSummary, Logs};
use quorate_testkit::invariant::rows::ReportedRows;
use quorate_testkit::invariant::timestamps::IncreasingTimestamps;
use quorate_testkit::invariant::unique_ids::UniqueIds;
use quorate_testkit::invariant::watches::WatchChecker;
use quorate_types::{Epoch, Revision};

use super::grants::GrantChecker;
use super::owners::OwnerChecker;
use super::sessions::SessionChecker;

/// Work that stays unassigned for longer than this, by the log's clock, has been overlooked. Failed work
/// backs off for up to a second.
const UNASSIGNED_MS_MAX: u64 = 2_000;

#[derive(Debug, Default)]
pub(crate) struct Invariants {
    pub(crate) timestamps: IncreasingTimestamps,
    pub(crate) ids: UniqueIds,
    pub(crate) holders: Holders<WorkItemId>,
    /// The row counts that data nodes have reported for each collection.
    pub(crate) rows: BTreeMap<u64, ReportedRows>,
    pub(crate) watched: WatchChecker<ChangeSummary>,
    pub(crate) owners: OwnerChecker,
    pub(crate) sessions: SessionChecker,
    pub(crate) grants: GrantChecker,
    /// True while a check counts elections, which a client's leadership transfer would distort.
    pub(crate) forbids_transfers: bool,
    logs: Logs,
    newest_index: u64,
}

/// Identifies a change by the kind of resource, and whether it existed before and after.
pub(crate) type ChangeSummary = (String, bool, bool);

pub(crate) fn summarize_event(event: &v1::Event) -> (u64, ChangeSummary) {
    let kind = format!("{:?}", event.kind());
    (
        event.revision,
        (kind, event.before.is_some(), event.after.is_some()),
    )
}

/// Converts a work item from its API form if only one worker may hold it. Returns `None` for other kinds.
pub(crate) fn exclusive_work_item(work: &v1::Work) -> Option<WorkItemId> {
    let collection = CollectionId(work.collection_id);
    match work.kind() {
        v1::WorkKind::DataChannel => {
            WorkItemId::from_parts(WorkKind::DataChannel, collection, 0, work.shard.into())
        }
        v1::WorkKind::IndexTask => {
            WorkItemId::from_parts(WorkKind::IndexTask, collection, work.segment_id, work.index_id)
        }
        _ => None,
    }
}

impl Invariants {
    /// Checks the log on `disk` against all other logs, and returns the violations.
    pub(crate) fn check_log(&mut self, disk: &MemoryDisk) -> Vec<String> {
        let (Some(node), log) = disk.durable_log() else {
            return Vec::new();
        };
        let vote = log.vote.unwrap_or_default();
        let seen = LogSummary {
            node,
            term: vote.term,
            leads: vote.committed && vote.node == node,
            committed: log.committed,
            purged: log.purged,
            last: log.last,
        };
        self.logs.check(seen, |from, to| {
            let entries = disk.durable_entries(from, to).into_iter();
            entries
                .map(|entry| (entry.position, digest_of(&(entry.kind, entry.payload))))
                .collect()
        })
    }

    /// Checks watch events and assignments against `image`, unless a
    /// newer state was already checked. Returns the violations.
    pub(crate) fn check_state(&mut self, image: &StateImage) -> Vec<String> {
        let index = image.applied_index().map_or(0, |position| position.0);
        if index <= self.newest_index {
            return Vec::new();
        }
        self.newest_index = index;
        let mut violations = Vec::new();
        match image.history(Revision(self.watched.known_revision() + 1)) {
            Ok(history) => {
                for set in history {
                    let kinds = set.changes.iter().filter_map(|change| {
                        let kind = format!("{:?}", change.kind()?);
                        // A record has fields that watchers do not see. A change to only those fields
                        // produces no event.
                        let (before, after) = (change.resource_before(), change.resource_after());
                        (before != after).then(|| (kind, before.is_some(), after.is_some()))
                    });
                    self.watched.record_revision(set.revision.0, kinds.collect());
                }
            }
            Err(compacted) => violations.push(format!("the history was compacted: {compacted:?}")),
        }
        violations.extend(self.watched.check());
        violations.extend(
            self.holders
                .check(|work, fence| holder_status(image, *work, fence)),
        );
        violations
    }
}

fn digest_of(content: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

/// Whether the worker with this session id and epoch (its `Fence`) is live and is assigned `work`.
fn holder_status(image: &StateImage, work: WorkItemId, (session, epoch): Fence) -> HolderStatus {
    let session = image.session(LeaseId(session));
    match session.filter(|session| session.epoch == Epoch(epoch)) {
        None => HolderStatus::Absent,
        Some(session) if image.assignment(session.worker_or_session_id(), work).is_some() => {
            HolderStatus::Holds
        }
        Some(_) => HolderStatus::Idle,
    }
}

pub(crate) fn audit(image: &StateImage) -> Vec<String> {
    let inconsistency = image
        .audit()
        .err()
        .map(|inconsistency| format!("the state is inconsistent: {inconsistency}"));
    inconsistency.into_iter().collect()
}

/// Checks that no work item is still waiting for a worker. Call it only long after the faults have ended.
pub(crate) fn check_all_assigned(image: &StateImage) -> Vec<String> {
    let overdue_before = image.log_time().0.saturating_sub(UNASSIGNED_MS_MAX);
    let unassigned = WorkKind::ALL.iter().flat_map(|kind| image.unassigned_work(*kind));
    let overlooked = unassigned.filter_map(|(_, work)| {
        let item = image.work_state(work)?;
        (item.free_at.0 < overdue_before).then(|| {
            format!(
                "{work} is still unassigned long after the faults: {:?}",
                item.crashes
            )
        })
    });
    overlooked.collect()
}
