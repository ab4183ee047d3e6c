//! Assigns work items to workers, and reclaims them from workers whose session has ended.
//!
//! Each move is checked separately, and rejected if it is out of date: the item now has another holder,
//! or the worker has left or is draining. A worker never serves two replicas of a collection, because its
//! failure would affect both.

use quorate_types::LogTime;
use quorate_types::limits::{MANUAL_MOVE_PIN_MS, RECLAIMED_PER_COMMAND_MAX};

use super::legacy::blame;
use super::{copies, crash, health, report, target};
use crate::object_id::{CollectionId, WorkerId};
use crate::txn::Txn;
use crate::vector::index::progress::has_failed;
use crate::work;
use crate::work::command::{WorkMove, WorkReply};
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::row::{ASSIGNMENTS, WORK_ITEMS};
use crate::work::runs::is_served_by_other;
use crate::work::served::replica_served_by;

const NOT_PINNED: LogTime = LogTime(0);

pub(crate) fn assign(txn: &mut Txn<'_>, moves: &[WorkMove]) -> WorkReply {
    let (mut done, mut rejected) = (0, 0);
    for planned in moves {
        if apply_move(txn, planned, NOT_PINNED).is_some() {
            done += 1;
        } else {
            rejected += 1;
        }
    }
    WorkReply::Assigned { done, rejected }
}

/// Applies a move that an operator requested, and pins it for a while so that the balancer does not undo it.
pub(crate) fn move_manually(txn: &mut Txn<'_>, planned: &WorkMove) -> WorkReply {
    let pinned_until = LogTime(txn.log_time.0.saturating_add(MANUAL_MOVE_PIN_MS));
    let done = u32::from(apply_move(txn, planned, pinned_until).is_some());
    let rejected = 1 - done;
    WorkReply::Assigned { done, rejected }
}

fn apply_move(txn: &mut Txn<'_>, planned: &WorkMove, pinned_until: LogTime) -> Option<()> {
    let &WorkMove { work, from, to } = planned;
    let before = WORK_ITEMS.get(txn, work)?;
    // A move that was planned together with a verdict must not start the item again.
    let has_verdict = before.crashes.as_ref().is_some_and(|crashes| crashes.has_verdict);
    if has_verdict && from.is_some() && before.revoked && before.is_set_aside() {
        return None;
    }
    work::worker::get(txn, to).filter(|worker| worker.accepts(work.kind()))?;
    if serves_another_replica(txn, to, work) || !target::allows(txn, &before, to) {
        return None;
    }
    let mut after = before.clone();
    after.assign(from, to, pinned_until).ok()?;
    // The program paces a move to a target, and the item must not start again where it was.
    let is_planned = before.target.is_none();
    if is_planned
        && blame::is_enabled(txn)
        && work.kind() == WorkKind::DataChannel
        && from.is_some_and(|from| work::has_reported_held(txn, from, work))
    {
        after.previous = from;
    }
    after.in_transit |= is_planned && health::is_enabled(txn) && is_served_by_other(txn, work, &before, to);
    copies::prepare_move(txn, work, &mut after);
    work::update::put(txn, work, Some(&before), after);
    Some(())
}

pub(crate) fn cancel_moves(txn: &mut Txn<'_>, moves: &[WorkMove]) -> WorkReply {
    let mut done = 0;
    for &WorkMove { work, from, to } in moves {
        // The holder of an exclusive item may have released it already.
        if let Some(before) = WORK_ITEMS.get(txn, work)
            && !work.kind().is_exclusive()
            && (before.holder, before.next) == (from, Some(to))
        {
            let mut after = before.clone();
            after.unassign(to, txn.log_time);
            work::update::put(txn, work, Some(&before), after);
            done += 1;
        }
    }
    let rejected = moves.len() as u32 - done;
    WorkReply::Assigned { done, rejected }
}

pub(crate) fn retry(txn: &mut Txn<'_>, collection: Option<CollectionId>) -> WorkReply {
    let mut batch: Vec<_> = work::row::set_aside(txn)
        .filter(|work| collection.is_none_or(|collection| work.collection() == collection))
        .take(RECLAIMED_PER_COMMAND_MAX + 1)
        .collect();
    let more = batch.len() > RECLAIMED_PER_COMMAND_MAX;
    batch.truncate(RECLAIMED_PER_COMMAND_MAX);
    for work in &batch {
        work::update::retry(txn, *work);
    }
    let done = batch.len() as u32;
    WorkReply::Retried { done, more }
}

pub(crate) fn retry_builds(txn: &mut Txn<'_>, items: &[WorkItemId]) -> WorkReply {
    let mut done = 0;
    for work in items {
        if WORK_ITEMS.get(txn, *work).is_some_and(|task| has_failed(&task)) {
            work::update::retry(txn, *work);
            done += 1;
        }
    }
    WorkReply::Retried { done, more: false }
}

fn serves_another_replica(txn: &Txn<'_>, to: WorkerId, work: WorkItemId) -> bool {
    let replica = match work {
        WorkItemId::QueryChannel { replica, .. } | WorkItemId::QuerySegment { replica, .. } => replica.0,
        WorkItemId::DataChannel { .. } | WorkItemId::IndexTask { .. } => return false,
    };
    replica_served_by(txn, to, work.collection()).is_some_and(|current| current.0 != replica)
}

/// Reclaims a batch of assignments from a worker whose session has ended. Does nothing for a live worker.
pub(crate) fn reclaim(txn: &mut Txn<'_>, id: WorkerId) -> WorkReply {
    if !work::worker::is_gone(txn, id) {
        return WorkReply::Reclaimed { done: 0, more: false };
    }
    let crash = work::worker::get(txn, id).and_then(|worker| worker.crash);
    let mut batch: Vec<_> = ASSIGNMENTS
        .scan(txn, ASSIGNMENTS.prefix(id), None)
        .map(|(_, assignment)| assignment)
        .take(RECLAIMED_PER_COMMAND_MAX + 1)
        .collect();
    let more = batch.len() > RECLAIMED_PER_COMMAND_MAX;
    batch.truncate(RECLAIMED_PER_COMMAND_MAX);
    for run in &batch {
        let (work, had_begun) = (run.work, run.was_confirmed());
        let before = WORK_ITEMS
            .get(txn, work)
            .expect("an assignment refers to an existing work item");
        let runs_to_completion = work.kind().is_task();
        if had_begun && runs_to_completion && !blame::is_enabled(txn) {
            // An interrupted index build counts as failed: it may have crashed this worker, and may again.
            report::fail(txn, id, work, &before, "its worker was gone before it was done");
            continue;
        }
        let mut after = before.clone();
        if let Some(crash) = &crash {
            crash::mark(txn, crash, id, run, &mut after);
        }
        after.unassign(id, txn.log_time);
        work::update::put(txn, work, Some(&before), after);
    }
    WorkReply::Reclaimed {
        done: batch.len() as u32,
        more,
    }
}
