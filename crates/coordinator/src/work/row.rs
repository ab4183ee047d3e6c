//! The tables of work items (channels, segments and index tasks) and of their assignments to workers.

use prost::Message;
use quorate_format::v1;
use quorate_state::{FixedKey, Rows, Table, TableTag, Value, stored_row};
use quorate_types::{Epoch, LogTime};

use super::item::{WorkItemId, WorkKind};
use super::state::WorkState;
use super::target::{OffTargetKey, name_hash};
use crate::object_id::{CollectionId, WorkerId};
use crate::session::Session;

pub(crate) const WORK_ITEMS: Table<WorkItemId, WorkState> = Table::new(TableTag::Work);
/// For reads. Writes go through [`ASSIGNMENTS_WITH_TOKENS`].
pub(crate) const ASSIGNMENTS: Table<(WorkerId, WorkItemId), Assignment> = Table::new(TableTag::Assignment);
pub(crate) const ASSIGNMENTS_WITH_TOKENS: Table<(WorkerId, WorkItemId), WithToken> =
    Table::new(TableTag::Assignment);
/// The unassigned work items, by kind and in placement order.
pub(crate) const UNASSIGNED: Table<(WorkKind, (QueueOrder, WorkItemId)), ()> =
    Table::new(TableTag::UnassignedWork);
pub(crate) const SET_ASIDE: Table<WorkItemId, ()> = Table::new(TableTag::SetAsideWork);
/// The items that are in transit, by the worker that is to run them, or 0.
pub(crate) const IN_TRANSIT: Table<(WorkerId, WorkItemId), ()> = Table::new(TableTag::WorkInTransit);
/// The items that run after a failure, by the time at which the run will have lasted.
pub(crate) const REVIEWS: Table<(u64, WorkItemId), ()> = Table::new(TableTag::WorkReview);
/// The copies of each worker, with their ids.
pub(crate) const COPIES: Table<((WorkerId, WorkItemId), u64), ()> = Table::new(TableTag::WorkCopy);
/// The items that were in crashes, by `u32::MAX` less their count.
pub(crate) const CRASHED: Table<(u32, WorkItemId), ()> = Table::new(TableTag::CrashedWork);
/// The items whose holders run an earlier payload.
pub(crate) const OUTDATED: Table<WorkItemId, ()> = Table::new(TableTag::OutdatedWork);
/// In a [`QueueOrder`], the time's bits from here on hold [`UnassignedWork::lane`].
const LANE_SHIFT: u32 = 62;

/// The order of an unassigned item: `(u32::MAX - priority, earliest time at which it may be assigned)`.
pub(crate) type QueueOrder = (u32, u64);

/// A work item that is assigned to a worker, with the worker's last confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment {
    /// The work item.
    pub work: WorkItemId,
    /// Whether the worker must give the item up.
    pub release: bool,
    /// The version of the item's content that the worker should load.
    pub generation: u32,
    /// The epoch in which the worker last confirmed that it holds the item; 0 if it never has. Each session
    /// has a new epoch, so an old epoch means that the worker has restarted since.
    pub held_epoch: Epoch,
    /// The generation that the worker confirmed.
    pub held_generation: u32,
    /// When the worker was told to load, reload or release the item; 0 below feature level 13.
    pub ordered_at: LogTime,
    /// When the session with `held_epoch` first confirmed the item; 0 below feature level 13.
    pub ready_at: LogTime,
}

impl Assignment {
    /// Whether the worker has ever confirmed that it holds the item. No session has epoch 0.
    pub fn was_confirmed(&self) -> bool {
        self.held_epoch != Epoch(0)
    }

    /// Whether the worker has confirmed the current generation in `epoch`, the epoch of its current session.
    pub fn is_held(&self, epoch: Epoch) -> bool {
        self.held_epoch == epoch && self.held_generation == self.generation
    }

    /// Whether the session with this epoch has yet to load, build or release the item.
    pub fn is_pending(&self, epoch: Epoch) -> bool {
        self.release || self.work.kind().is_task() || !self.is_held(epoch)
    }

    /// Whether the session with this epoch serves the item, if only in an older generation.
    pub fn is_served(&self, epoch: Epoch) -> bool {
        self.held_epoch == epoch && !self.work.kind().is_task()
    }
}

pub(crate) fn queue_key(work: WorkItemId, work_state: &WorkState) -> (WorkKind, (QueueOrder, WorkItemId)) {
    let lane = match work_state.retry {
        Some(_) if work_state.is_throttled() => 2,
        Some(_) if work_state.failures >= 3 => 1,
        _ => 0,
    };
    (
        work.kind(),
        (queue_order(work_state.priority, lane, work_state.free_at), work),
    )
}

fn queue_order(priority: u32, lane: u64, free_at: LogTime) -> QueueOrder {
    (u32::MAX - priority, (lane << LANE_SHIFT) | free_at.0)
}

pub(crate) fn transit_key(work: WorkItemId, state: &WorkState) -> Option<(WorkerId, WorkItemId)> {
    state
        .in_transit
        .then(|| (state.next.or(state.holder).unwrap_or(WorkerId(0)), work))
}

pub(crate) fn off_target_key(work: WorkItemId, state: &WorkState) -> Option<OffTargetKey> {
    let name = name_hash(&state.target.as_ref()?.worker);
    if state.needs_worker() {
        return Some((name, (state.free_at.0, (0, work))));
    }
    let needs_move = state.is_off_target && !(state.is_moving() || state.is_stopping || state.revoked);
    let due_at = state
        .copy_failures
        .as_ref()
        .map_or(0, |failures| failures.retry_at.0);
    needs_move.then_some((name, (due_at, (1, work))))
}

pub(crate) fn review_key(work: WorkItemId, state: &WorkState) -> Option<(u64, WorkItemId)> {
    Some((state.retry?.review_at.filter(|_| !state.retired)?.0, work))
}

pub(crate) fn crashed_key(work: WorkItemId, state: &WorkState) -> Option<(u32, WorkItemId)> {
    let count = state.crash_count();
    (count > 0 && !state.retired).then_some((u32::MAX - count, work))
}

pub(crate) fn outdated_key(work: WorkItemId, state: &WorkState) -> Option<WorkItemId> {
    (state.outdated && !state.retired).then_some(work)
}

/// The keys of a table without values.
pub(crate) fn keys<K: FixedKey, R: Rows>(
    rows: &R,
    prefix: Vec<u8>,
) -> impl Iterator<Item = K> + use<'_, K, R> {
    keys_after(rows, prefix, None)
}

pub(crate) fn keys_after<K: FixedKey, R: Rows>(
    rows: &R,
    prefix: Vec<u8>,
    after: Option<Vec<u8>>,
) -> impl Iterator<Item = K> + use<'_, K, R> {
    rows.scan(prefix, after.as_deref())
        .map(|(key, _)| K::read(&key[1..]).expect("a stored row decodes").0)
}

stored_row! {
    WorkState <=> v1::WorkRow {
        holder, next, former, retired, generation, weight, priority, failures, failure,
        failed_on, interruptions, attempts, previous, revoked, in_transit, retry,
        copies, copy_failures, promoted, crashes, outdated, target, is_off_target, is_stopping;
        free_at_ms: free_at, stays_until_ms: stays_until, failing_since_ms: failing_since
    }
    key WorkItemId = _ => [];
}

/// An assignment, and the epoch that was allocated when its worker became the holder, or 0.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct WithToken(pub(crate) Assignment, pub(crate) u64);

impl WithToken {
    /// Tokens and epochs share a counter, so a restarted worker that inherits the item outranks its predecessor.
    pub(crate) fn token_in(self, session: &Session) -> u64 {
        self.1.max(session.epoch.0)
    }
}

impl Value<(WorkerId, WorkItemId)> for WithToken {
    fn encode(&self) -> Vec<u8> {
        let Self(assignment, token) = *self;
        let row = v1::AssignmentRow {
            release: assignment.release,
            generation: assignment.generation,
            held_epoch: assignment.held_epoch.0,
            held_generation: assignment.held_generation,
            token,
            ordered_at_ms: assignment.ordered_at.0,
            ready_at_ms: assignment.ready_at.0,
        };
        row.encode_to_vec()
    }

    fn decode((_, work): (WorkerId, WorkItemId), bytes: &[u8]) -> Option<Self> {
        let row = v1::AssignmentRow::decode(bytes).ok()?;
        let assignment = Assignment {
            work,
            release: row.release,
            generation: row.generation,
            held_epoch: Epoch(row.held_epoch),
            held_generation: row.held_generation,
            ordered_at: LogTime(row.ordered_at_ms),
            ready_at: LogTime(row.ready_at_ms),
        };
        Some(Self(assignment, row.token))
    }
}

impl Value<(WorkerId, WorkItemId)> for Assignment {
    fn encode(&self) -> Vec<u8> {
        WithToken(*self, 0).encode()
    }

    fn decode(key: (WorkerId, WorkItemId), bytes: &[u8]) -> Option<Self> {
        Some(WithToken::decode(key, bytes)?.0)
    }
}

/// The fencing token of a live session for an item; `None` unless its worker is the holder.
pub(crate) fn token(rows: &impl Rows, session: &Session, work: WorkItemId) -> Option<u64> {
    let holder = work_state(rows, work)?
        .holder
        .filter(|holder| Some(*holder) == session.work_as)?;
    Some(
        ASSIGNMENTS_WITH_TOKENS
            .get(rows, (holder, work))?
            .token_in(session),
    )
}

pub(crate) fn work_state(rows: &impl Rows, work: WorkItemId) -> Option<WorkState> {
    WORK_ITEMS.get(rows, work)
}

pub(crate) fn of_collection<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_, R> {
    scan(rows, WORK_ITEMS.prefix((kind, collection)), None)
}

pub(crate) fn of_kind<R: Rows>(
    rows: &R,
    kind: WorkKind,
) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_, R> {
    scan(rows, WORK_ITEMS.prefix(kind), None)
}

/// Like [`of_collection`], for one `scope`: the id of a replica, or of a segment that is being indexed.
pub(crate) fn of_scope<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
    scope: u64,
) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_, R> {
    scan(rows, WORK_ITEMS.prefix((kind, (collection, scope))), None)
}

pub(crate) fn set_aside<R: Rows>(rows: &R) -> impl Iterator<Item = WorkItemId> + use<'_, R> {
    keys(rows, SET_ASIDE.table_prefix())
}

pub(crate) fn next_after(rows: &impl Rows, work: WorkItemId) -> Option<WorkItemId> {
    let prefix = WORK_ITEMS.prefix((work.kind(), work.collection()));
    let mut following = scan(rows, prefix, Some(&WORK_ITEMS.key(work)));
    following.next().map(|(work, _)| work)
}

pub(crate) fn scan<'a, R: Rows>(
    rows: &'a R,
    prefix: Vec<u8>,
    after: Option<&[u8]>,
) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'a, R> {
    WORK_ITEMS.scan(rows, prefix, after).map(|(key, work_state)| {
        let (work, _) = WorkItemId::read(&key[1..]).expect("a stored row decodes");
        (work, work_state)
    })
}

/// An unassigned work item, and its position in the queue of its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnassignedWork {
    /// Items with a higher priority come first.
    pub priority: u32,
    /// Within a priority, good items (0) come before those that keep failing (1) and those that are throttled (2).
    pub lane: u64,
    /// The log time from which it can be assigned: when it became unassigned, or when its backoff ends.
    pub free_at: LogTime,
    /// The work item.
    pub work: WorkItemId,
}

/// The unassigned work items of a kind in placement order, resuming after `after`. Items in backoff are
/// included, with a `free_at` in the future.
pub(crate) fn unassigned<R: Rows>(
    rows: &R,
    kind: WorkKind,
    after: Option<UnassignedWork>,
) -> impl Iterator<Item = UnassignedWork> + use<'_, R> {
    let queue_key = |item: UnassignedWork| (queue_order(item.priority, item.lane, item.free_at), item.work);
    let after = after.map(|item| UNASSIGNED.key((kind, queue_key(item))));
    rows.scan(UNASSIGNED.prefix(kind), after.as_deref())
        .map(|(key, _)| {
            let ((_, ((inverted_priority, assignable_at), work)), _) =
                <(WorkKind, (QueueOrder, WorkItemId))>::read(&key[1..]).expect("a stored row decodes");
            UnassignedWork {
                priority: u32::MAX - inverted_priority,
                lane: assignable_at >> LANE_SHIFT,
                free_at: LogTime(assignable_at & ((1 << LANE_SHIFT) - 1)),
                work,
            }
        })
}
