//! Maintains the rows derived from a work item: the workers' assignments and loads, and the queue of
//! unassigned items.
//!
//! Every change to a [`WorkState`] goes through [`put`], which updates all derived rows, so they cannot
//! disagree.

use quorate_types::{Epoch, LogTime};

use super::item::Work;
use super::row::{ASSIGNMENTS, Assignment, UNASSIGNED, WORK_ITEMS, queue_key};
use super::state::WorkState;
use super::worker;
use crate::txn::Txn;

/// Creates an unassigned work item (a channel, segment or index task). If it exists, updates its weight and
/// priority, undoes any [`retire`], and keeps its worker.
pub(crate) fn ensure(txn: &mut Txn<'_>, work: Work, weight: u64, priority: u32) {
    let before = WORK_ITEMS.get(txn, work);
    let mut after = before.clone().unwrap_or_else(|| WorkState {
        free_at: txn.log_time, // When the item became unassigned.
        ..WorkState::default()
    });
    (after.weight, after.priority) = (weight, priority);
    if after.retired {
        after.revive(txn.log_time);
    }
    put(txn, work, before.as_ref(), after);
}

/// Raises the generation of a work item, so that its worker reloads it in place. Does nothing if the item is
/// missing or retired.
pub(crate) fn bump_generation(txn: &mut Txn<'_>, work: Work, weight: u64) {
    if let Some(before) = WORK_ITEMS.get(txn, work).filter(|work_state| !work_state.retired) {
        let mut after = before.clone();
        after.generation = after.generation.wrapping_add(1);
        after.weight = weight;
        put(txn, work, Some(&before), after);
    }
}

/// Retires a work item, so that its workers release it. Does nothing if it is missing.
pub(crate) fn retire(txn: &mut Txn<'_>, work: Work) {
    if let Some(before) = WORK_ITEMS.get(txn, work) {
        let mut after = before.clone();
        after.retire(work.kind().is_exclusive());
        put(txn, work, Some(&before), after);
    }
}

/// Deletes a finished work item and its assignments, without waiting for a release.
pub(crate) fn finish(txn: &mut Txn<'_>, work: Work) {
    if let Some(before) = WORK_ITEMS.get(txn, work) {
        let mut after = before.clone();
        after.retire(true);
        for (worker, _) in before.assigned(work.kind().is_exclusive()) {
            after.left(worker, LogTime(0));
        }
        put(txn, work, Some(&before), after);
    }
}

/// Writes a work item, and updates the derived rows.
pub(crate) fn put(txn: &mut Txn<'_>, work: Work, before: Option<&WorkState>, mut after: WorkState) {
    // Remove a holder that no longer exists. This happens when an item moves from worker A to B: B has no
    // assignment until A releases the item, so B is deleted at once if its session ends. A's release then
    // makes the deleted B the holder. `left` removes a worker from the item.
    while let Some(gone) = after.holder.filter(|holder| worker::get(txn, *holder).is_none()) {
        after.left(gone, txn.log_time);
    }
    let (kind, exclusive) = (work.kind(), work.kind().is_exclusive());
    let old_workers: Vec<_> = before.map_or_else(Vec::new, |before| before.assigned(exclusive).collect());
    let new_workers: Vec<_> = after.assigned(exclusive).collect();
    for &(worker, _) in &old_workers {
        if !new_workers.iter().any(|(other, _)| *other == worker) {
            ASSIGNMENTS.delete(txn, (worker, work));
            worker::subtract_load(txn, worker, kind, before.map_or(0, |before| before.weight));
        }
    }
    for &(worker, release) in &new_workers {
        let existing = ASSIGNMENTS.get(txn, (worker, work));
        match (&existing, before) {
            (Some(_), Some(before)) if before.weight == after.weight => {}
            (Some(_), before) => {
                worker::subtract_load(txn, worker, kind, before.map_or(0, |before| before.weight));
                worker::add_load(txn, worker, kind, after.weight);
            }
            (None, _) => worker::add_load(txn, worker, kind, after.weight),
        }
        let (held_epoch, held_generation) = existing.as_ref().map_or((Epoch(0), 0), |existing| {
            (existing.held_epoch, existing.held_generation)
        });
        let assignment = Assignment {
            work,
            release,
            generation: after.generation,
            held_epoch,
            held_generation,
        };
        ASSIGNMENTS.replace(txn, (worker, work), existing.as_ref(), &assignment);
    }
    let old_queue_key = before
        .filter(|before| before.is_free())
        .map(|before| queue_key(work, before));
    let new_queue_key = after.is_free().then(|| queue_key(work, &after));
    if let Some(key) = old_queue_key.filter(|key| Some(*key) != new_queue_key) {
        UNASSIGNED.delete(txn, key);
    }
    if let Some(key) = new_queue_key {
        UNASSIGNED.put(txn, key, &());
    }
    if after.can_be_deleted() {
        if before.is_some() {
            WORK_ITEMS.delete(txn, work);
        }
    } else {
        WORK_ITEMS.replace(txn, work, before, &after);
    }
}
