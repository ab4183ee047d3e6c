//! Maintains the rows derived from a work item: assignments, workers' loads, and the unassigned queue.
//!
//! Every change to a [`WorkState`] goes through [`put`], which keeps all derived rows consistent with it.

use quorate_state::{FixedKey, Table, feature};
use quorate_types::{Epoch, LogTime};

use super::copy::WorkCopy;
use super::item::WorkItemId;
use super::row::{
    ASSIGNMENTS, ASSIGNMENTS_WITH_TOKENS, Assignment, COPIES, CRASHED, IN_TRANSIT, OUTDATED, REVIEWS,
    SET_ASIDE, UNASSIGNED, WORK_ITEMS, WithToken, crashed_key, off_target_key, outdated_key, queue_key,
    review_key, transit_key,
};
use super::state::WorkState;
use super::target::OFF_TARGET;
use super::{name, worker};
use crate::txn::Txn;

/// Creates an unassigned work item (a channel, segment or index task). If it exists, updates its weight and
/// priority, undoes any [`retire`], and keeps its worker.
pub(crate) fn create_or_update(txn: &mut Txn<'_>, work: WorkItemId, weight: u64, priority: u32) {
    let before = WORK_ITEMS.get(txn, work);
    let mut after = before.clone().unwrap_or_else(|| WorkState {
        free_at: txn.log_time,
        ..WorkState::default()
    });
    (after.weight, after.priority) = (weight, priority);
    if after.retired {
        after.revive(txn.log_time);
    }
    put(txn, work, before.as_ref(), after);
}

/// Raises the generation of an item, so that its worker reloads it. Ignores a missing or retired item.
pub(crate) fn bump_generation(txn: &mut Txn<'_>, work: WorkItemId, weight: u64) {
    if let Some(before) = WORK_ITEMS.get(txn, work).filter(|work_state| !work_state.retired) {
        let mut after = before.clone();
        after.generation = after.generation.wrapping_add(1);
        after.weight = weight;
        put(txn, work, Some(&before), after);
    }
}

/// Retires a work item, so that its workers release it. Does nothing if it is missing.
pub(crate) fn retire(txn: &mut Txn<'_>, work: WorkItemId) {
    if let Some(before) = WORK_ITEMS.get(txn, work) {
        let mut after = before.clone();
        after.retire(work.kind().is_exclusive());
        put(txn, work, Some(&before), after);
    }
}

/// Makes the holder of an exclusive item release it, so that the item is assigned again with a new token. Its
/// copies are out of date too.
pub(crate) fn restart(txn: &mut Txn<'_>, work: WorkItemId) {
    if let Some(before) = WORK_ITEMS.get(txn, work) {
        let mut after = before.clone();
        after.revoked |= before.holder.is_some();
        (after.copies, after.copy_failures) = (Vec::new(), None);
        if after != before {
            put(txn, work, Some(&before), after);
        }
    }
}

/// Gives an item that keeps failing all its attempts back, and ends its backoff.
pub(crate) fn retry(txn: &mut Txn<'_>, work: WorkItemId) {
    if let Some(before) = WORK_ITEMS
        .get(txn, work)
        .filter(|before| before.failing_since.is_some())
    {
        let mut after = before.clone();
        after.clear_failures();
        after.free_at = after.free_at.min(txn.log_time);
        put(txn, work, Some(&before), after);
    }
}

/// Deletes a finished work item and its assignments, without waiting for a release.
pub(crate) fn delete_finished(txn: &mut Txn<'_>, work: WorkItemId) {
    if let Some(before) = WORK_ITEMS.get(txn, work) {
        let mut after = before.clone();
        after.retire(true);
        for (worker, _) in before.assigned_workers(work.kind().is_exclusive()) {
            after.unassign(worker, LogTime(0));
        }
        put(txn, work, Some(&before), after);
    }
}

/// Writes a work item, and updates the derived rows.
pub(crate) fn put(txn: &mut Txn<'_>, work: WorkItemId, before: Option<&WorkState>, mut after: WorkState) {
    // Remove a holder that no longer exists. This happens when an item moves from worker A to B: B has no
    // assignment until A releases the item, so B is deleted at once if its session ends. A's release then
    // makes the deleted B the holder.
    while let Some(gone) = after.holder.filter(|holder| !worker::exists(txn, *holder)) {
        after.previous = None;
        after.unassign(gone, txn.log_time);
    }
    if after.holder != before.and_then(|before| before.holder) {
        (after.outdated, after.is_off_target, after.is_stopping) = (false, false, false);
        after.promoted = after
            .holder
            .and_then(|holder| Some(after.remove_copy(holder)?.id));
    }
    let exclusive = work.kind().is_exclusive();
    after.in_transit &= !after.retired && !after.is_set_aside() && (exclusive || after.next.is_some());
    let old_weight = before.map(|before| before.weight);
    let old_workers: Vec<_> =
        before.map_or_else(Vec::new, |before| before.assigned_workers(exclusive).collect());
    let new_workers: Vec<_> = after.assigned_workers(exclusive).collect();
    for &(worker, _) in &old_workers {
        if !new_workers.iter().any(|(other, _)| *other == worker) {
            let existing = ASSIGNMENTS.get(txn, (worker, work));
            ASSIGNMENTS.delete(txn, (worker, work));
            worker::count_assignment(txn, worker, existing.zip(old_weight), None);
        }
    }
    for &(worker, must_release) in &new_workers {
        let stored = ASSIGNMENTS_WITH_TOKENS.get(txn, (worker, work));
        let existing = stored.map(|WithToken(assignment, _)| assignment);
        let becomes_holder =
            after.holder == Some(worker) && before.and_then(|before| before.holder) != after.holder;
        let token = if becomes_holder && txn.counters.feature_level >= feature::POOLS {
            txn.next_epoch().0
        } else {
            stored.map_or(0, |WithToken(_, token)| token)
        };
        let (confirmed_epoch, confirmed_generation) = existing.as_ref().map_or((Epoch(0), 0), |existing| {
            (existing.held_epoch, existing.held_generation)
        });
        let is_same_order = |old: &Assignment| {
            old.release == must_release
                && (old.generation == after.generation
                    || !old.was_confirmed()
                    || old.held_generation != old.generation)
        };
        let ordered_at = match existing.filter(is_same_order) {
            Some(old) => old.ordered_at,
            None if txn.counters.feature_level >= feature::LASTING_RUNS => txn.log_time,
            None => LogTime(0),
        };
        let assignment = Assignment {
            work,
            release: must_release,
            generation: after.generation,
            held_epoch: confirmed_epoch,
            held_generation: confirmed_generation,
            ordered_at,
            ready_at: existing.map_or(LogTime(0), |old| old.ready_at),
        };
        worker::count_assignment(
            txn,
            worker,
            existing.zip(old_weight),
            Some((assignment, after.weight)),
        );
        ASSIGNMENTS_WITH_TOKENS.replace(
            txn,
            (worker, work),
            stored.as_ref(),
            &WithToken(assignment, token),
        );
    }
    // This follows the assignments, because a departed worker is deleted with the last thing that it has.
    update_copies(
        txn,
        work,
        before.map_or(&[], |before| &before.copies),
        &after.copies,
    );
    let old_queue_key = before
        .filter(|before| before.is_queued())
        .map(|before| queue_key(work, before));
    let new_queue_key = after.is_queued().then(|| queue_key(work, &after));
    if let Some(key) = old_queue_key.filter(|key| Some(*key) != new_queue_key) {
        UNASSIGNED.delete(txn, key);
    }
    if let Some(key) = new_queue_key {
        UNASSIGNED.put(txn, key, &());
    }
    match (before.is_some_and(WorkState::is_set_aside), after.is_set_aside()) {
        (false, true) => SET_ASIDE.put(txn, work, &()),
        (true, false) => SET_ASIDE.delete(txn, work),
        _ => {}
    }
    move_key(
        txn,
        IN_TRANSIT,
        before.and_then(|before| transit_key(work, before)),
        transit_key(work, &after),
    );
    move_key(
        txn,
        REVIEWS,
        before.and_then(|before| review_key(work, before)),
        review_key(work, &after),
    );
    move_key(
        txn,
        CRASHED,
        before.and_then(|before| crashed_key(work, before)),
        crashed_key(work, &after),
    );
    move_key(
        txn,
        OUTDATED,
        before.and_then(|before| outdated_key(work, before)),
        outdated_key(work, &after),
    );
    move_key(
        txn,
        OFF_TARGET,
        before.and_then(|before| off_target_key(work, before)),
        off_target_key(work, &after),
    );
    if after.can_be_deleted() {
        if before.is_some() {
            WORK_ITEMS.delete(txn, work);
            name::remove(txn, work);
        }
    } else {
        WORK_ITEMS.replace(txn, work, before, &after);
    }
}

fn update_copies(txn: &mut Txn<'_>, work: WorkItemId, before: &[WorkCopy], after: &[WorkCopy]) {
    for copy in after.iter().filter(|copy| !before.contains(copy)) {
        worker::count_copy(txn, copy, 1);
        if !before.iter().any(|old| old.id == copy.id) {
            COPIES.put(txn, ((copy.worker, work), copy.id), &());
        }
    }
    for copy in before.iter().filter(|copy| !after.contains(copy)) {
        worker::count_copy(txn, copy, -1);
        if !after.iter().any(|new| new.id == copy.id) {
            COPIES.delete(txn, ((copy.worker, work), copy.id));
        }
    }
}

fn move_key<K: FixedKey + PartialEq>(txn: &mut Txn<'_>, table: Table<K, ()>, old: Option<K>, new: Option<K>) {
    if old == new {
        return;
    }
    if let Some(key) = old {
        table.delete(txn, key);
    }
    if let Some(key) = new {
        table.put(txn, key, &());
    }
}
